//! Runs our `etcdctl top --once` against each server, on a million objects, while one controller floods a small kind.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use proto::etcdserverpb as pb;
use support::failure::{OrFail, Outcome, ensure};
use support::member::WAIT;

use crate::Plan;
use crate::large_store::verify_key_count;
use crate::load::{Pool, Work};
use crate::paced::puts_during;
use crate::results::{Figures, Run, figures};
use crate::server::Server;
use crate::work::{PUT, TXN, encode, scatter};

pub const ROW: &str = "top";

const OBJECTS: u64 = 1_000_000;
const PUTS_PER_TXN: u64 = 125;
const NAMESPACES: u64 = 100;

/// The kinds, each with its percentage of the objects and its writer. The largest one sorts last, which makes the
/// count on Go's etcd most expensive.
const KINDS: [(&str, u64, &str); 6] = [
    ("wgpolicyk8s.io/policyreports", 55, "kyverno"),
    ("events", 30, "kubelet"),
    ("pods", 8, "kubelet"),
    ("replicasets", 4, "kube-controller-manager"),
    ("secrets", 2, "helm"),
    ("services/specs", 1, "helm"),
];

const FLOODER: &str = "runaway-operator";
const FLOOD_PER_SECOND: u64 = 500;

/// The flood runs for this long before `top`, so that the fill leaves the window of Kelson's rates.
const LEAD_MS: u64 = 20_000;

pub fn run(plan: &Plan, home: &Path) -> Outcome<Run> {
    let etcdctl = plan.programs.last().or_fail("no server")?.with_file_name("etcdctl");
    let side = |(side, program): (usize, &std::path::PathBuf)| {
        measure(plan, &etcdctl, &Server::start(program, &home.join(side.to_string()), plan, &[])?)
    };
    plan.programs.iter().enumerate().map(side).collect()
}

fn measure(plan: &Plan, etcdctl: &Path, server: &Server) -> Outcome<Figures> {
    let objects = plan.keys(OBJECTS);
    Pool::open(&server.endpoint, 4)?.run(16, objects / PUTS_PER_TXN, &mut Fill(0))?;
    verify_key_count(server, objects)?;
    let (pid, endpoint) = (server.member.pid().or_fail("the server has stopped")?, &server.endpoint);
    // Runs a job beside the flood. Returns its result and seconds, the server's percentage of a core, and the longest put.
    let beside_flood = |job: &(dyn Fn() -> Outcome<f64> + Sync)| {
        let cpu_seconds = || support::hardware::cpu_seconds(pid);
        let (started, cpu_before) = (Instant::now(), cpu_seconds()?);
        let (result, puts) = puts_during(endpoint, &mut Flood(0), FLOOD_PER_SECOND, job)?;
        let seconds = started.elapsed().as_secs_f64();
        Outcome::Ok((
            result,
            seconds,
            100.0 * (cpu_seconds()? - cpu_before) / seconds,
            puts.longest.as_secs_f64() * 1e3,
        ))
    };
    let lead = Duration::from_millis(plan.sized(LEAD_MS));
    let flood_alone = |duration| {
        beside_flood(&move || {
            std::thread::sleep(duration);
            Ok(0.0)
        })
    };
    flood_alone(lead)?;
    let top = || {
        let mut command = Command::new(etcdctl);
        command.env_clear().arg(format!("--endpoints={}", endpoint.url())).args(["top", "--once"]);
        command.args(endpoint.tls.iter().flat_map(|pki| pki.credentials.etcdctl_flags()));
        seconds_until_flooder(command)
    };
    // The lead of a smoke run is too short for the member to count the flood.
    let (named, seconds, cpu, longest) =
        beside_flood(&|| if plan.size == crate::Size::Smoke { WAIT.until_ok(top) } else { top() })?;
    // Go collects garbage about every two minutes, so only an equally long time is comparable.
    let (_, _, cpu_alone, longest_alone) = flood_alone(lead.max(Duration::from_secs_f64(seconds)))?;
    Ok(figures([
        ("until the flooder is named, s", named),
        ("until the table is complete, s", seconds),
        ("server's CPU for the flood alone, % of a core", cpu_alone),
        ("server's CPU for the flood and top, % of a core", cpu),
        ("longest put without top, ms", longest_alone),
        ("longest put beside top, ms", longest),
    ]))
}

/// Runs the command to its end. Returns when it first named the flooder, on stdout or stderr.
fn seconds_until_flooder(mut command: Command) -> Outcome<f64> {
    let (reader, writer) = std::io::pipe()?;
    let started = Instant::now();
    let mut child = command.stdout(writer.try_clone()?).stderr(writer).spawn()?;
    // The command holds the pipe's writing end.
    drop(command);
    let (mut named, mut output) = (None, String::new());
    for line in BufReader::new(reader).lines().map_while(Result::ok) {
        named = named.or(line.contains(FLOODER).then(|| started.elapsed().as_secs_f64()));
        output += &format!("{line}\n");
    }
    ensure!(child.wait()?.success(), "top has failed:\n{output}");
    eprint!("{output}");
    named.or_fail("top has not named the flooder")
}

fn put(kind: &str, writer: &str, number: u64) -> pb::PutRequest {
    let (namespace, name) =
        (format!("team-{}", scatter(number) % NAMESPACES), format!("{:016x}", scatter(!number)));
    let value = format!(
        r#"{{"apiVersion":"v1","kind":"Object","metadata":{{"namespace":"{namespace}","managedFields":[{{"manager":"{writer}"}}]}}}}"#
    );
    let key = format!("/registry/{kind}/{namespace}/{name}");
    pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() }
}

/// Transactions that create the objects. Holds the number of the next one.
struct Fill(u64);

impl Work for Fill {
    fn request(&mut self, _client: usize, message: &mut Vec<u8>) -> &'static str {
        let kinds =
            KINDS.iter().flat_map(|(kind, percent, writer)| (0..*percent).map(move |_| (kind, writer)));
        let kinds = kinds.cycle().skip((self.0 % 100) as usize);
        let puts = (self.0..self.0 + PUTS_PER_TXN)
            .zip(kinds)
            .map(|(number, (kind, writer))| put(kind, writer, number));
        let success =
            puts.map(|put| pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) });
        encode(&pb::TxnRequest { success: success.collect(), ..Default::default() }, message);
        self.0 += PUTS_PER_TXN;
        TXN
    }
}

/// Updates of ten objects. Holds the number of updates so far.
struct Flood(u64);

impl Work for Flood {
    fn request(&mut self, _client: usize, message: &mut Vec<u8>) -> &'static str {
        self.0 += 1;
        encode(&put("configmaps", FLOODER, self.0 % 10), message);
        PUT
    }
}
