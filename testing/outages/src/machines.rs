//! Unusual machines: system call filters, and a disk that cannot deliver a mapped page. Needs `systemd-analyze`.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use support::failure::{During, Outcome, fail};
use support::process;

use crate::beside_etcd::{Service, compare};
use crate::evidence::expect_parts;
use crate::member::{Member, WAIT, cluster, plan, start_all};
use crate::{Scenario, Site, gateway};

pub const SCENARIOS: &[Scenario] = &[
    ("strict-filter", |site| compare(site, Service::Right, strict_filter)),
    ("lenient-filter", |site| compare(site, Service::Right, lenient_filter)),
    ("unreadable-page", |site| compare(site, Service::Refused, unreadable_page)),
];

/// systemd sets this variable for each service.
const AS_SERVICE: &str = "INVOCATION_ID=1";
const NORMAL_PRIORITY: &str = "background work runs at normal priority";

/// The strictest of the usual filters, which covers the others. `a` is a service of systemd, so it must not probe.
/// The probe of `b` is killed.
fn strict_filter(site: &Site) -> Outcome<Service> {
    let mut allowed = calls_in("@system-service")?;
    for group in ["@resources", "@privileged"] {
        allowed = &allowed - &calls_in(group)?;
    }
    let mut members = plan::<2>(site)?;
    confine(&mut members[0], &allowed, &[], &[AS_SERVICE])?;
    confine(&mut members[1], &allowed, &[], &[])?;
    let service = serve_and_maintain(&mut members);
    if site.is_kelson() && service == Service::Right {
        expect_parts(&members[0].log(), &[NORMAL_PRIORITY, "KELSON_LOW_PRIORITY=try"])?;
        expect_parts(&members[1].log(), &[NORMAL_PRIORITY])?;
        if members[1]
            .dir
            .read_dir()?
            .flatten()
            .any(|it| it.file_name().as_encoded_bytes().starts_with(b"core"))
        {
            return fail("the probe left a core dump");
        }
    }
    Ok(service)
}

/// A filter that allows `setpriority`, as that of kubeadm's pod does. `b` is a service that permits the probe. `c`
/// cannot fork.
fn lenient_filter(site: &Site) -> Outcome<Service> {
    let allowed = calls_in("@system-service")?;
    let mut members = plan::<3>(site)?;
    confine(&mut members[0], &allowed, &[], &[])?;
    confine(&mut members[1], &allowed, &[], &[AS_SERVICE, "KELSON_LOW_PRIORITY=try"])?;
    confine(&mut members[2], &allowed, &["-DNO_FORK"], &[])?;
    let service = serve_and_maintain(&mut members);
    if site.is_kelson() && service == Service::Right {
        for member in &mut members[..2] {
            let id = member.process()?.id();
            member.process()?.wait_until("a low-priority thread", WAIT, |_| has_two_priorities(id))?;
        }
        expect_parts(&members[2].log(), &[NORMAL_PRIORITY])?;
    }
    Ok(service)
}

/// Returns the system calls in one of systemd's groups.
fn calls_in(group: &str) -> Outcome<BTreeSet<String>> {
    let text = process::output(Command::new("systemd-analyze").args(["syscall-filter", group]))?;
    let mut calls = BTreeSet::new();
    for name in text.lines().skip(1).map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        calls.extend(if name.starts_with('@') { calls_in(name)? } else { [name.to_owned()].into() });
    }
    if calls.is_empty() { fail(format!("systemd-analyze lists no call in {group}")) } else { Ok(calls) }
}

/// Makes the member start under a filter. `options` are those of `confine.c`.
fn confine(member: &mut Member, allowed: &BTreeSet<String>, options: &[&str], variables: &[&str]) -> Outcome {
    let rules = allowed.iter().map(|call| format!("#ifdef SYS_{call}\nALLOW(SYS_{call})\n#endif\n"));
    fs::write(member.dir.join("allowed.h"), rules.collect::<String>())?;
    fs::write(member.dir.join("confine.c"), include_str!("confine.c"))?;
    let mut compile = Command::new("cc");
    compile.args(options).args(["-o", "confine", "confine.c"]).current_dir(&member.dir);
    process::output(&mut compile).during("compile confine.c")?;
    member.launcher = [&["env"], variables, &["./confine"]].concat().into_iter().map(str::to_owned).collect();
    Ok(())
}

/// Starts the members, lets each do all kinds of background work, and restarts them.
fn serve_and_maintain(members: &mut [Member]) -> Service {
    let mut run = || -> Outcome {
        start_all(members)?;
        // Fill enough pages for the read-ahead of long walks.
        let put = format!(r#"{{"key":"aw==","value":"{}"}}"#, "dnZ2".repeat(1000));
        (0..24).try_for_each(|_| gateway::post(members[0].client_url, "put", &put).map(drop))?;
        members[0].run("etcdctl compaction --physical 2")?;
        for member in &*members {
            let add_user = format!("user add {}:password", member.name);
            for command in ["defrag", "endpoint hashkv", "snapshot save backup.db", &add_user] {
                // The retry of a request that has timed out may find its effect.
                match member.run(&format!("etcdctl {command}")) {
                    Err(error) if !error.0.contains("already exists") => return Err(error),
                    _ => {}
                }
            }
        }
        start_all(members)
    };
    Service::right_if(run().inspect_err(|error| println!("       {error}")).is_ok())
}

/// Returns whether the threads of a process differ in their niceness.
fn has_two_priorities(process_id: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{process_id}/task")).into_iter().flatten().flatten();
    let niceness = |stat: String| Some(stat.rsplit_once(") ")?.1.split(' ').nth(16)?.to_owned());
    let values = threads.filter_map(|thread| niceness(fs::read_to_string(thread.path().join("stat")).ok()?));
    values.collect::<BTreeSet<String>>().len() > 1
}

/// Cuts the database file, which gives the same signal as a bad sector.
fn unreadable_page(site: &Site) -> Outcome<Service> {
    let [mut a] = cluster(site, &[])?;
    let value = "v".repeat(100_000);
    a.run(&format!("etcdctl put large {value}"))?;
    // A write after the cut would extend the file again, so the member must have nothing left to write.
    a.wait_until("a storage version", |a| {
        a.http("GET", "/version", "").is_ok_and(|it| it.text().contains(r#""storage":"3."#))
    })?;
    a.terminate()?;
    a.serve()?;
    a.run("etcdctl defrag")?;
    let db = a.data_dir.join("member/snap/db");
    fs::File::options().write(true).open(&db)?.set_len(0)?;
    let service = match gateway::post(a.client_url, "range", r#"{"key":"bGFyZ2U="}"#) {
        Ok(response) if response.contains(&"dnZ2".repeat(value.len() / 3)) => Service::Right,
        Ok(response) if response.contains(r#""header""#) => Service::Wrong,
        _ => Service::Refused,
    };
    if site.is_kelson() {
        let title = r#""msg":"failed to read a page of the database file""#;
        let help =
            a.exits(&[r#""level":"fatal""#, title, r#"member/snap/db","page":"#, "has only 0 bytes"])?;
        expect_parts(&help, &["cut or overwritten", "etcdctl member add", "etcdutl snapshot restore"])?;
    }
    Ok(service)
}
