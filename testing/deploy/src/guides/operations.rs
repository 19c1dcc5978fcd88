//! Causes the troubles in `docs/operations.md`, and cures them with its commands.

use support::failure::{OrFail, Outcome};

use super::cluster::Cluster;
use super::host::Host;
use super::monitoring::Prometheus;
use support::guide::Guide;

/// The errors on which the guide says to repeat a membership change.
const TOO_EARLY: &[&str] = &["unhealthy cluster", "in sync with leader"];

const CRASH: &str = "systemctl kill --kill-who=main --signal=KILL etcd; systemctl stop etcd";

pub fn full_quota(cluster: &Cluster, guide: &Guide, prometheus: &Prometheus) -> Outcome {
    let [cure] = guide.steps("A full quota")?;
    let master = &cluster.masters[0];
    let fill = "for _ in {1..500}; do head -c 500000 /dev/zero | etcdctl put filler; done";
    master.fails(fill, "database space exceeded")?;
    prometheus.wait_for(r#"ALERTS{alertname="KelsonReadOnly", alertstate="firing"}"#)?;
    prometheus.wait_for(r#"ALERTS{alertname="EtcdQuotaNearlyFull"}"#)?;
    master.fails("etcdctl put small 1", "database space exceeded")?;
    master.prints("etcdctl del probe", "1")?;

    master.prints(&cure, "alarm:NOSPACE")?;
    cluster.on_all("test $(etcdctl endpoint status -w json | jq '.[0].Status.dbSize') -lt 4000000")?;
    cluster.check_whole("hello")?;
    prometheus.wait_for(r#"absent(ALERTS{alertname=~"KelsonReadOnly|EtcdQuotaNearlyFull"})"#)
}

pub fn rolling_changes(cluster: &Cluster, guide: &Guide) -> Outcome {
    let [raise] = guide.steps("Raise the quota")?;
    cluster.in_turn(&raise)?;
    cluster.on_all("etcdctl endpoint status -w json | jq -e '.[0].Status.dbSizeQuota == 8589934592'")?;
    let [upgrade] = guide.steps("Upgrade")?;
    cluster.in_turn(&upgrade)?;
    cluster.check_whole("hello")
}

pub fn lost_member(cluster: &Cluster, guide: &Guide) -> Outcome {
    let [remove] = guide.steps("Replace a member")?;
    let [healthy, _, damaged] = &cluster.masters;
    shred(damaged)?;
    damaged.run("systemctl start etcd; test -d /var/lib/etcd/member/damaged/wal")?;
    cluster.check_whole("hello")?;

    damaged.run("echo ETCD_AUTO_REPAIR=false >> /etc/etcd/etcd.env")?;
    damage(damaged)?;
    healthy.wait_for("etcdctl put greeting two-left")?;
    healthy.retry_on(&remove, TOO_EARLY)?;
    add_member(damaged, guide)?;
    damaged.run("test -d /var/lib/etcd/member.old/wal")?;
    cluster.check_whole("two-left")?;

    damage(damaged)?;
    replace_as_printed(damaged, healthy)?;
    damaged.run("sed -i /^ETCD_AUTO_REPAIR=/d /etc/etcd/etcd.env")?;
    cluster.check_whole("two-left")
}

fn shred(master: &Host) -> Outcome {
    master.run(&format!("{CRASH}; shred -n 1 -s 64K /var/lib/etcd/member/{{snap/db,wal/*.wal}}"))
}

/// Damages a member that does not repair itself.
fn damage(master: &Host) -> Outcome {
    shred(master)?;
    master.fails("systemctl start etcd", "failed")
}

/// Runs the commands in the damaged member's last fatal line, which must have the effect of the guide's commands.
fn replace_as_printed(damaged: &Host, healthy: &Host) -> Outcome {
    let read_help = r#"journalctl -o cat -u etcd | grep '"level":"fatal"' | tail -n 1 | jq -r .help"#;
    damaged.wait_for(read_help)?;
    let help = damaged.output(read_help)?;
    let clause = |start: &str| {
        let rest = help.find(start).map(|at| &help[at..]).or_fail(format!("no {start:?} in: {help}"))?;
        Outcome::Ok([", ", ". "].iter().fold(rest, |text, mark| text.split(mark).next().unwrap_or(text)))
    };
    let id = r#""$(etcdctl member list | grep -F //10.0.0.13:2380 | cut -d, -f1)""#;
    healthy.retry_on(&clause("etcdctl member remove")?.replace("ID", id), TOO_EARLY)?;
    let files = clause("move /")?.trim_start_matches("move ").trim_end_matches(" away");
    damaged.run(&format!("systemctl stop etcd; mv --backup=numbered -T {files} {files}.old"))?;
    let add = clause("etcdctl member add")?;
    damaged.retry_on(
        &format!("ETCDCTL_ENDPOINTS=$HEALTHY {add} | grep ^ETCD_ >> /etc/etcd/etcd.env"),
        TOO_EARLY,
    )?;
    damaged.wait_for("systemctl start etcd")?;
    healthy.retry_on(&clause("etcdctl member promote")?.replace("ID", id), TOO_EARLY)
}

pub fn lost_majority(cluster: &Cluster, guide: &Guide) -> Outcome {
    let [inspect, force] = guide.steps("Recover from a lost majority")?;
    let [survivor, lost @ ..] = &cluster.masters;
    survivor.run("etcdctl put greeting survived")?;
    lost.iter().try_for_each(|master| master.run(&format!("{CRASH}; rm -r /var/lib/etcd")))?;
    survivor.wait_for("curl -s 127.0.0.1:2381/metrics | grep -x 'etcd_server_has_leader 0'")?;

    survivor.prints(&inspect, "commit index")?;
    survivor.run(&force)?;
    lost.iter().try_for_each(|master| add_member(master, guide))?;
    // This would drop the new members if the guide had left the setting in place.
    survivor.run("systemctl restart etcd")?;
    cluster.check_whole("survived")
}

fn add_member(master: &Host, guide: &Guide) -> Outcome {
    guide.commands("Add a member")?.iter().try_for_each(|step| master.retry_on(step, TOO_EARLY))
}

pub fn backup_and_restore(cluster: &Cluster, guide: &Guide) -> Outcome {
    let [save] = guide.steps("Back up")?;
    let [pipe] = guide.steps("Through a pipe")?;
    let [first, others @ ..] = &cluster.masters;
    first.run("etcdctl put greeting backed-up")?;
    first.prints(&save, "TOTAL KEYS")?;
    first.run(&pipe)?;
    first.run("grep -q backed-up trial.etcd/member/snap/db")?;

    first.run("SEEN=$(etcdctl del '' --from-key -w json | jq .header.revision); export SEEN")?;
    others[0].run(&format!("{CRASH}; rm -r /var/lib/etcd"))?;
    others.iter().try_for_each(|master| master.receive(&first.path("backup.db"), "backup.db"))?;
    guide.commands("Restore")?.iter().try_for_each(|step| cluster.on_all(step))?;

    first.run(r#"etcdctl get greeting -w json | jq -e ".header.revision > $SEEN""#)?;
    first.fails("etcdctl watch greeting --rev $SEEN", "required revision has been compacted")?;
    first.run("test -d /var/lib/etcd/member.~1~/wal")?;
    cluster.check_whole("backed-up")
}
