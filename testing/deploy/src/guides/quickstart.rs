//! Follows `docs/quickstart.md`, and compares the output with the guide's.

use support::failure::Outcome;

use super::host::Host;
use support::guide::Guide;

pub fn run(host: &Host) -> Outcome {
    let guide = Guide::read("docs/quickstart.md")?;
    let [start] = guide.steps("Start a member")?;
    host.prints(&start, "is healthy")?;
    for heading in ["Write and read", "Change a key safely"] {
        host.prints(&guide.commands(heading)?.concat(), &guide.blocks(heading, "text")?.concat())?;
    }

    let [watch] = guide.steps("Watch")?;
    host.run(&format!("{} > watched & export WATCH=$!", watch.trim()))?;
    host.wait_for("grep blue watched")?;
    host.prints("kill $WATCH; cat watched", &guide.blocks("Watch", "text")?.concat())?;

    let [lease] = guide.steps("Let a key expire")?;
    host.prints(&lease, "attached keys([/app/worker])")?;

    let [stop] = guide.steps("Stop")?;
    host.run(&stop)?;
    host.wait_for("test ! -e /proc/$(cat demo.pid)")?;
    host.run(&start)?;
    host.prints("etcdctl get /app/colour", "blue")?;
    host.run(&stop)?;

    let [start_three, stop_three] = guide.steps("Three members on one machine")?;
    host.prints(&start_three, "127.0.0.1:32379 is healthy")?;
    host.prints("etcdctl --endpoints 127.0.0.1:12379 member list", "m3, http://127.0.0.1:32380")?;
    host.run(&stop_three)?;
    host.wait_for("for pid in $(cat m?.pid); do test ! -e /proc/$pid; done")?;
    guide.finish()
}
