//! Keeps a control plane busy on members that another program runs. `testing/archive` uses it as a load.

use std::net::SocketAddr;
use std::time::Duration;

use support::failure::Outcome;
use support::member::{Programs, Url};

use crate::bench::Bench;
use crate::control_plane::Kubernetes;
use crate::etcd::Builds;
use crate::options::Options;
use crate::wait;

const PAUSE: Duration = Duration::from_secs(2);

/// Rolls out Deployments and deletes namespaces until SIGTERM. The members serve clients without TLS.
pub fn run(options: &Options, kubernetes: &Kubernetes, members: &[SocketAddr]) -> Outcome {
    let unused = Programs::in_folder(&options.upstream);
    let builds = Builds { tested: unused.clone(), reference: unused };
    let mut bench = Bench::create(&std::path::absolute(&options.out)?, kubernetes, &builds)?;
    let urls: Vec<Url> = members.iter().map(|address| Url { scheme: "http", address: *address }).collect();
    bench.etcd.member.client_url = urls[0];
    bench.apiserver_flags.extend(urls[1..].iter().map(|url| format!("--etcd-servers={url}")));
    bench.start_apiserver("only")?;
    bench.start_controllers_and_nodes()?;
    for round in 0_u64.. {
        let namespace = format!("shop-{round}");
        for command in [
            format!("create namespace {namespace}"),
            format!("-n {namespace} create secret generic till --from-literal=round={round}"),
            format!("-n {namespace} create deployment web --image=example.com/web:1 --replicas=5"),
            format!("-n {namespace} expose deployment web --port=80"),
            format!("-n {namespace} set image deployment/web web=example.com/web:2"),
            format!("delete namespace shop-{} --ignore-not-found --wait=false", round.wrapping_sub(2)),
        ] {
            // A command may fail while a member is down.
            let ran = bench.kubectl(&command.split(' ').collect::<Vec<_>>(), None)?;
            if ran.success && command.contains("set image") {
                println!("rolling out in {namespace}");
            }
            wait::pause(PAUSE)?;
        }
        let control_plane = bench.control_plane_mut()?;
        control_plane.restart_exited_controllers()?;
        control_plane.apiserver_still_running().map_err(support::failure::Failure)?;
    }
    Ok(())
}
