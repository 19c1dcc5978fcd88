//! `check switch`: predicts whether Kelson can replace the etcd of a running member. It only reads.
//!
//! [`launch`] finds the member's arguments and variables, and [`member`] passes them to the server's own parser.
//! [`cluster`] surveys the running members. Each other module adds its findings to the [`report`].

mod access;
mod backup;
mod certificates;
mod cluster;
mod data_dir;
mod hashes;
mod launch;
mod limits;
mod member;
mod peers;
mod releases;
mod report;
mod v2_keys;

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

use cobra::{Command, Exit, Flag, Flags, Invocation, Outcome, exit, print};

use crate::connection::Session;
use crate::output::Format;
use crate::wait;
use cluster::Cluster;
use launch::{Launch, manifest, unit};
use member::Member;
use report::{Check, Report};

pub static SWITCH: Command = Command {
    name: "switch",
    usage: "switch [options]",
    short: "Check whether a running etcd cluster can switch to Kelson",
    long: "Checks whether a running etcd cluster can switch to Kelson. Changes nothing.
Run it on each member's machine, with the file that starts the member. Endpoints and certificates default to those of that member.
Exits with 0 if the member is ready to switch, and with 1 otherwise.",
    flags: &[
        Flag::text("backup", "", "Snapshot file to verify as the cluster's backup"),
        Flag::bool("compare-data", "Compare the hashes of all members' data; writes wait meanwhile"),
        Flag::text("config-file", "", "The member's configuration file"),
        Flag::text("manifest", "", "The member's static pod manifest"),
        Flag::text("unit", "", "The member's systemd unit, as a path or a name"),
    ],
    run: Some(|invocation| wait(switch(invocation)).map_err(|exit| Exit { code: exit::ERROR, ..exit })),
    ..Command::EMPTY
};

type Reader = fn(&Path) -> Result<Launch, String>;

const SOURCES: [(&str, Reader); 3] =
    [("manifest", manifest::read), ("unit", unit::read), ("config-file", Launch::of_config_file)];

async fn switch(mut invocation: Invocation) -> Outcome {
    let mut session = Session::new(&mut invocation, &[]).await?;
    session.silence_retries();
    let flags = &invocation.flags;
    let render = match session.format {
        Format::Simple { .. } | Format::Table => Report::to_text,
        Format::Json { .. } => Report::to_json,
        Format::Fields { .. } | Format::Protobuf | Format::Yaml(_) => {
            return Err(Exit::error("check switch supports the output formats simple and json"));
        }
    };
    let mut sources = SOURCES.iter().filter_map(|(flag, read)| Some((path(flags, flag)?, *read)));
    let source = sources.next();
    if sources.next().is_some() || !invocation.args.is_empty() {
        return Err(Exit::error("name the member's file with one of --manifest, --unit and --config-file"));
    }
    if source.is_some_and(|(file, _)| file.as_os_str().is_empty()) {
        return Err(Exit::error("the name of the member's file is empty"));
    }
    let report = check(session, flags, source).await;
    print(render(&report).as_bytes());
    if report.is_ready() { Ok(()) } else { Err(Exit::silent(exit::ERROR)) }
}

fn path<'a>(flags: &'a Flags, name: &str) -> Option<&'a Path> {
    flags.changed(name).then(|| Path::new(OsStr::from_bytes(flags.bytes(name))))
}

async fn check(mut session: Session, flags: &Flags, source: Option<(&Path, Reader)>) -> Report {
    let mut report = Report::default();
    let member = match source {
        Some((file, read)) => {
            report.require(Check::Settings, read(file)).and_then(|launch| Member::load(launch, &mut report))
        }
        None => {
            let text = "flags, certificates and data directory not checked: pass --manifest, --unit or \
                        --config-file on a member's machine";
            report.warn(Check::Settings, text);
            None
        }
    };
    let has_endpoints = flags.changed("endpoints") || flags.changed("discovery-srv");
    if let Some(member) = &member {
        let endpoints = if has_endpoints { session.endpoints().to_vec() } else { access::endpoints(member) };
        let tls = access::tls(member, session.tls());
        session.redirect(endpoints, tls);
    }
    let session = Arc::new(session);
    let cluster = if source.is_some() && member.is_none() && !has_endpoints {
        report.warn(Check::Members, "cluster not checked: correct the settings, or pass --endpoints");
        None
    } else {
        report.require(Check::Members, Cluster::survey(&session).await)
    };
    if let Some(cluster) = &cluster {
        cluster.check_health(&mut report);
        releases::check(cluster, &mut report);
        report.way_back = releases::way_back(cluster, member.as_ref().is_some_and(|it| it.launch.is_pod));
        if flags.bool("compare-data") {
            report.add(Check::Data, hashes::compare(&session, cluster).await);
        } else if cluster.members.len() > 1 {
            let text = "data not compared: `--compare-data` reads every member, and writes wait meanwhile";
            report.warn(Check::Data, text);
        }
    }
    if let Some(member) = &member {
        certificates::check(member, &mut report);
        limits::check(member, &mut report);
        let id = data_dir::check(member, cluster.as_ref(), &mut report);
        if let Some((cluster, id)) = cluster.as_ref().zip(id) {
            member.check_against(cluster, &mut report);
            peers::check(member, id, cluster, flags.duration("command-timeout"), &mut report).await;
        }
    }
    backup::check(path(flags, "backup"), cluster.as_ref(), &mut report);
    report
}
