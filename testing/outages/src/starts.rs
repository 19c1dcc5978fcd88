//! Starts that fail: wrong flags, steps in the wrong order, and data that is lost or no longer valid.

use std::net::TcpListener;

use support::failure::Outcome;

use crate::gateway::Clients;
use crate::member::{cluster, initial_cluster, plan};
use crate::{Scenario, Site, remedy};

pub const SCENARIOS: &[Scenario] = &[
    ("removed-member", removed_member),
    ("lone-survivor", lone_survivor),
    ("lost-disk-new", |site| lost_disk(site, "new", "has already been bootstrapped")),
    ("lost-disk-existing", |site| lost_disk(site, "existing", "has lost data")),
    ("join-without-add", join_without_add),
    ("join-nothing", join_nothing),
    ("port-in-use", port_in_use),
    ("directory-in-use", directory_in_use),
    ("wrong-name", wrong_name),
];

fn removed_member(site: &Site) -> Outcome {
    let [a, _b, mut c] = cluster(site, &[])?;
    let _clients = Clients::start(c.client_url);
    a.run(&format!("etcdctl member remove {}", a.id_of(&c)?))?;
    c.exits(&["was removed from its cluster"])?;
    c.start()?;
    let help = c.exits(&["was removed from its cluster"])?;
    remedy::join(&help, &mut c, &a)
}

/// The printed steps must leave the only voter its quorum.
fn lone_survivor(site: &Site) -> Outcome {
    let [a, mut b] = cluster(site, &[])?;
    a.run(&format!("etcdctl member remove {}", a.id_of(&b)?))?;
    let help = b.exits(&["was removed from its cluster"])?;
    remedy::join(&help, &mut b, &a)
}

/// Only the leader that received the member's acknowledgements can notice that they are lost. After an election
/// the member catches up instead, so the disk is then lost again.
fn lost_disk(site: &Site, state: &str, cause: &str) -> Outcome {
    let [mut a, mut b, mut c] = cluster(site, &[])?;
    let _clients = Clients::start(a.client_url);
    c.without_repair().flag(format!("--initial-cluster-state={state}"));
    for _ in 0..10 {
        c.wipe()?;
        a.wait_for_write()?;
        if c.serve().is_err() {
            break;
        }
    }
    c.exits(&[cause, "fatal"])?;
    // The member remembers the loss, even while no peer can be asked.
    a.kill();
    b.kill();
    c.start()?;
    let help = c.exits(&["this member has lost data", "an earlier start", "fatal"])?;
    b.start()?;
    a.serve()?;
    remedy::replace(&help, &mut c, &a)
}

fn join_without_add(site: &Site) -> Outcome {
    let [mut a, mut b] = plan(site)?;
    a.flag(initial_cluster([&a])).serve()?;
    b.flag("--initial-cluster-state=existing").start()?;
    let help = b.exits(&["discovery failed", "member count is unequal"])?;
    remedy::join(&help, &mut b, &a)
}

fn join_nothing(site: &Site) -> Outcome {
    let [mut a, mut b] = plan(site)?;
    a.flag("--initial-cluster-state=existing").start()?;
    a.exits(&["cannot fetch cluster info", "use --initial-cluster-state new"])?;
    a.flag("--initial-cluster-state=new").start()?;
    b.serve()
}

fn port_in_use(site: &Site) -> Outcome {
    let [mut a] = plan(site)?;
    let other = TcpListener::bind(a.client_url.address)?;
    a.start()?;
    a.exits(&["address already in use", &a.client_url.port().to_string(), "ss -ltnp"])?;
    drop(other);
    a.serve()
}

fn directory_in_use(site: &Site) -> Outcome {
    let [mut a, mut b] = plan(site)?;
    a.flag(initial_cluster([&a])).serve()?;
    b.flag(format!("--data-dir={}", a.data_dir.display())).start()?;
    b.exits(&["by another process", "fuser -v"])?;
    a.kill();
    b.serve()
}

fn wrong_name(site: &Site) -> Outcome {
    let [mut a] = plan(site)?;
    a.flag("--name=other").start()?;
    a.exits(&["couldn't find local name", "needs an entry NAME=URL"])?;
    a.flag(format!("--initial-cluster=other={}", a.peer_url)).serve()
}
