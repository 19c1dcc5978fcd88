//! Starts lone members. All advertise the same URLs, so they get the same ids.

use std::path::Path;
use std::time::Duration;

use support::failure::Outcome;
use support::http::Client;
use support::member::{Member, Programs, Url};

/// Starts a member on new or existing data in `folder/data`, and waits until it is healthy.
pub fn start(etcd: &Path, folder: &Path, flags: &[&str]) -> Outcome<Member> {
    serve(plan(etcd, folder)?, flags)
}

/// Works like [`start`], but Kelson keeps the alarms of unknown members, as etcd does.
pub fn start_keeping_alarms(etcd: &Path, folder: &Path, flags: &[&str]) -> Outcome<Member> {
    let mut member = plan(etcd, folder)?;
    member.variable("ETCD_MAINTENANCE", "etcd");
    serve(member, flags)
}

/// Starts `etcd grpc-proxy` in front of `member`. Only the member enforces size limits.
pub fn start_proxy(member: &Member) -> Outcome<Member> {
    let mut proxy = Member::new("proxy", &member.programs, &member.dir)?;
    let mut command = proxy.command_without_flags();
    command.args(["grpc-proxy", "start", "--advertise-client-url=", "--max-send-bytes=100000000"]);
    command.arg(format!("--listen-addr={}", proxy.client_url.address));
    proxy.start_with(command.arg(format!("--endpoints={}", member.client_url.address)))?;
    proxy.wait_until("healthy", |proxy| is_healthy(proxy.client_url))?;
    Ok(proxy)
}

pub fn is_healthy(url: Url) -> bool {
    let page =
        Client::new(Duration::from_secs(10)).send("GET", format!("{url}/health?exclude=NOSPACE"), &[], b"");
    page.is_ok_and(|page| page.json()["health"] == "true")
}

fn plan(etcd: &Path, folder: &Path) -> Outcome<Member> {
    let programs =
        Programs { etcd: std::path::absolute(etcd)?, ..Programs::in_folder(etcd.with_file_name("")) };
    let mut member = Member::new("m0", &programs, folder)?;
    member.data_dir = folder.join("data");
    member.initial_cluster = Some("m0=http://127.0.0.1:23800".to_owned());
    member.flag("--advertise-client-urls=http://127.0.0.1:23790").flag("--log-level=warn");
    member
        .flag("--initial-advertise-peer-urls=http://127.0.0.1:23800")
        .flag("--initial-cluster-token=interop");
    Ok(member)
}

fn serve(mut member: Member, flags: &[&str]) -> Outcome<Member> {
    member.flags.extend(flags.iter().map(ToString::to_string));
    member.start()?;
    member.wait_until("healthy", |member| is_healthy(member.client_url))?;
    Ok(member)
}
