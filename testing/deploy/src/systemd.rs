//! Runs `deploy/etcd.service`, and the unit from "Kubernetes the Hard Way", under a real systemd.

use std::fs;
use std::path::Path;
use std::time::Duration;

use support::failure::{During, Outcome};

use crate::machine::{self, ADDRESS, Machine, NAME};
use crate::options::Options;
use crate::shell::{Output, wait_until};
use crate::transcript::Transcript;
use crate::{Side, compare, pki};

/// The time limit for a killed member to return. The unit waits five seconds before restarting it.
const BACK_LIMIT: Duration = Duration::from_secs(90);

const PKI: &str = "/etc/etcd/pki";

pub fn run(options: &Options) -> Outcome {
    let unit = fs::read_to_string(options.root.join("deploy").join("etcd.service"));
    let unit = unit.during("deploy/etcd.service")?;
    let reference = options.go("etcd 3.7.5", "3.7");
    compare(&in_machine(&reference, &unit)?, &in_machine(&options.ours(), &unit)?)
}

fn in_machine(side: &Side, unit: &str) -> Outcome<Transcript> {
    let mut transcript = Transcript::new(side.name);
    let host = Machine::boot(&side.programs, |root| install_files(root, unit))?;
    let mut member = Member { host };
    let steps: [Step; 7] =
        [shipped_unit, environment, restarts_and_signals, hardened, wrong_files, reboot, course_unit];
    for step in steps {
        step(&mut member, &mut transcript).map_err(|error| member.host.with_journal(side.name, error))?;
    }
    Ok(transcript)
}

fn install_files(root: &Path, unit: &str) -> Outcome {
    let write = |name: &str, text: &str| {
        let path = root.join("etc").join(name);
        fs::write(&path, text).during(path.display())
    };
    let pki = root.join("etc/etcd/pki");
    pki::write(&pki, &["127.0.0.1", ADDRESS, "localhost"])?;
    machine::chown_to_etcd(&pki)?;
    write("systemd/system/etcd.service", unit)?;
    write("systemd/system/course.service", &course())
}

/// Returns the unit from the course "Kubernetes the Hard Way", with its spelling of every flag.
fn course() -> String {
    format!(
        "[Unit]\nDescription=etcd\n\n[Service]\nType=notify\nExecStart=/usr/local/bin/etcd \\\n  \
         --name {NAME} \\\n  --cert-file={PKI}/server.crt \\\n  --key-file={PKI}/server.key \\\n  \
         --peer-cert-file={PKI}/server.crt \\\n  --peer-key-file={PKI}/server.key \\\n  \
         --trusted-ca-file={PKI}/ca.crt \\\n  --peer-trusted-ca-file={PKI}/ca.crt \\\n  \
         --peer-client-cert-auth \\\n  --client-cert-auth \\\n  \
         --initial-advertise-peer-urls https://{ADDRESS}:2380 \\\n  --listen-peer-urls https://{ADDRESS}:2380 \\\n  \
         --listen-client-urls https://{ADDRESS}:2379,https://127.0.0.1:2379 \\\n  \
         --advertise-client-urls https://{ADDRESS}:2379 \\\n  --initial-cluster-token etcd-cluster-0 \\\n  \
         --initial-cluster {NAME}=https://{ADDRESS}:2380 \\\n  --initial-cluster-state new \\\n  \
         --data-dir=/var/lib/course\nRestart=on-failure\nRestartSec=5\n\n[Install]\nWantedBy=multi-user.target\n"
    )
}

type Step = fn(&mut Member, &mut Transcript) -> Outcome;

struct Member {
    host: Machine,
}

impl Member {
    fn systemctl(&self, words: &[&str]) -> Outcome<Output> {
        self.host.run(&[&["systemctl"], words].concat())
    }

    fn etcdctl(&self, words: &[&str]) -> Outcome<Output> {
        let (ca, cert, key) = (file("ca.crt"), file("client.crt"), file("client.key"));
        let tls = ["--cacert", &ca, "--cert", &cert, "--key", &key];
        self.host.run(&[&["etcdctl", "--endpoints=https://127.0.0.1:2379"], &tls[..], words].concat())
    }

    fn greeting(&self) -> Outcome<String> {
        Ok(self.etcdctl(&["get", "greeting", "--print-value-only"])?.line())
    }

    /// Returns properties of a unit in the requested order.
    fn show(&self, unit: &str, properties: &[&str]) -> Outcome<String> {
        let list = properties.join(",");
        let text = self.systemctl(&["show", unit, "--property", &list])?.text;
        let mut lines: Vec<&str> = text.lines().collect();
        let place = |line: &&str| properties.iter().position(|name| line.starts_with(&format!("{name}=")));
        lines.sort_by_key(place);
        Ok(lines.join(" "))
    }

    /// Reports whether the unit's journal for the current boot contains `text`.
    fn find_in_log(&self, unit: &str, text: &str) -> Outcome<&'static str> {
        // journald stores lines asynchronously.
        let found = wait_until("the line is in the journal", BACK_LIMIT, || {
            let journal = self.host.run(&["journalctl", "--no-pager", "-o", "cat", "-b", "-u", unit])?;
            Ok(journal.text.contains(text).then_some(()))
        });
        Ok(if found.is_ok() { "logged" } else { "not logged" })
    }
}

fn file(name: &str) -> String {
    format!("{PKI}/{name}")
}

fn shipped_unit(member: &mut Member, transcript: &mut Transcript) -> Outcome {
    member.host.systemctl(&["enable", "etcd"])?;
    member.host.systemctl(&["start", "etcd"])?;
    // Do not wait: the member must serve as soon as `systemctl start` returns.
    let health = member.etcdctl(&["endpoint", "health"])?;
    transcript.expect("health at the moment when start returns", health.exit(), "exit code 0")?;
    transcript.remark(health.text.trim());
    let state = member.show("etcd", &["Type", "ActiveState", "SubState", "NRestarts"])?;
    transcript.expect("the unit", state, "Type=notify ActiveState=active SubState=running NRestarts=0")?;
    let members = member.etcdctl(&["member", "list", "-w", "simple"])?.text;
    let members = members.trim().split_once(", ").map_or("none", |(_id, rest)| rest).to_owned();
    transcript.note("the member, without its id", members);
    let (ca, cert, key) = (file("ca.crt"), file("stranger.crt"), file("stranger.key"));
    for (who, words) in [
        ("a client without a certificate", vec!["--cacert", &ca]),
        ("a client of another authority", vec!["--cacert", &ca, "--cert", &cert, "--key", &key]),
    ] {
        let command = [
            &["etcdctl", "--endpoints=https://127.0.0.1:2379", "--command-timeout=2s", "--dial-timeout=2s"],
            &words[..],
            &["get", "a"],
        ];
        let ran = member.host.run(&command.concat())?;
        transcript.expect(who, if ran.is_ok() { "served" } else { "refused" }, "refused")?;
    }
    let plain = ["etcdctl", "--endpoints=http://127.0.0.1:2379", "--command-timeout=2s", "get", "a"];
    let plain = member.host.run(&plain)?;
    transcript.expect("a client without TLS", if plain.is_ok() { "served" } else { "refused" }, "refused")?;
    let logged = member.find_in_log("etcd", "rejected connection on client endpoint")?;
    transcript.expect("refusals in the journal", logged, "logged")?;
    let owner = member.host.run(&["stat", "--format", "%U %a", "/var/lib/etcd/member"])?;
    transcript.expect("owner and mode of the data", owner.line(), "etcd 700")
}

fn environment(member: &mut Member, transcript: &mut Transcript) -> Outcome {
    let path = member.host.root().join("etc/etcd/etcd.env");
    let write = |text: &str| fs::write(&path, text).during(path.display());
    write("ETCD_QUOTA_BACKEND_BYTES=1234567890\nETCD_SNAPSHOT_COUNT=5000\n")?;
    member.host.systemctl(&["restart", "etcd"])?;
    let metrics = member.host.run(&["curl", "-s", "http://127.0.0.1:2381/metrics"])?;
    let quota = metrics.text.lines().find_map(|line| line.strip_prefix("etcd_server_quota_backend_bytes "));
    // Compare the parsed value, because Go formats large numbers differently.
    let quota = quota.and_then(|quota| quota.parse::<f64>().ok());
    let quota = quota.map_or("missing".to_owned(), |quota| quota.to_string());
    transcript.expect("the quota from the environment file", quota, "1234567890")?;
    let logged = member.find_in_log("etcd", "recognized and used environment variable")?;
    transcript.expect("its use", logged, "logged")?;

    write("ETCD_DATA_DIR=/x\n")?;
    member.host.systemctl(&["stop", "etcd"])?;
    restart_never(member)?;
    let start = member.systemctl(&["start", "etcd"])?;
    let state = member.show("etcd", &["ActiveState", "Result", "ExecMainStatus"])?;
    transcript.note("a flag and its variable at once", format!("exit code {}: {state}", start.code));
    let why = "conflicting environment variable is shadowed by corresponding command-line flag";
    transcript.expect("the reason", member.find_in_log("etcd", why)?, "logged")?;
    fs::remove_file(&path)?;
    restart_as_shipped(member)?;
    member.host.systemctl(&["start", "etcd"])
}

/// Disables restarts, so that the failed state can be inspected.
fn restart_never(member: &Member) -> Outcome {
    drop_in(member, "[Service]\nRestart=no\n")
}

fn drop_in(member: &Member, text: &str) -> Outcome {
    let folder = member.host.root().join("etc/systemd/system/etcd.service.d");
    fs::create_dir_all(&folder).and_then(|()| fs::write(folder.join("test.conf"), text))?;
    member.host.systemctl(&["daemon-reload"])
}

fn restart_as_shipped(member: &Member) -> Outcome {
    let folder = member.host.root().join("etc/systemd/system/etcd.service.d");
    fs::remove_dir_all(folder)?;
    member.host.systemctl(&["daemon-reload"])?;
    member.host.systemctl(&["reset-failed"])
}

fn restarts_and_signals(member: &mut Member, transcript: &mut Transcript) -> Outcome {
    let put = member.etcdctl(&["put", "greeting", "hello"])?;
    transcript.note("put", put.line());
    member.host.systemctl(&["restart", "etcd"])?;
    transcript.expect("after a restart", member.greeting()?, "hello")?;

    member.host.systemctl(&["kill", "--signal=KILL", "etcd"])?;
    wait_until("the member comes back", BACK_LIMIT, || {
        let state = member.show("etcd", &["ActiveState", "NRestarts"])?;
        Ok((state == "ActiveState=active NRestarts=1").then_some(()))
    })?;
    transcript.expect("killed, and restarted by systemd", member.greeting()?, "hello")?;

    member.host.systemctl(&["stop", "etcd"])?;
    let state = member.show("etcd", &["ActiveState", "Result", "ExecMainCode", "ExecMainStatus"])?;
    transcript.note("stopped", state);
    member.host.systemctl(&["start", "etcd"])?;
    member.host.systemctl(&["kill", "--signal=TERM", "etcd"])?;
    wait_until("SIGTERM ends the member", BACK_LIMIT, || {
        Ok(member.show("etcd", &["ActiveState"])?.ends_with("=inactive").then_some(()))
    })?;
    transcript.note("ended by SIGTERM", member.show("etcd", &["Result", "NRestarts", "ExecMainStatus"])?);
    member.host.systemctl(&["start", "etcd"])
}

/// Runs the member under the system call filter that `systemd-analyze security` recommends.
fn hardened(member: &mut Member, transcript: &mut Transcript) -> Outcome {
    let filter = "SystemCallFilter=@system-service\nSystemCallFilter=~@privileged @resources";
    drop_in(member, &format!("[Service]\nRestart=no\n{filter}\nMemoryDenyWriteExecute=yes\n"))?;
    member.host.systemctl(&["restart", "etcd"])?;
    for command in ["put filtered yes", "compaction --physical 3", "defrag", "endpoint hashkv"] {
        let ran = member.etcdctl(&command.split(' ').collect::<Vec<_>>())?;
        transcript.expect(&format!("{command} under a filter"), ran.exit(), "exit code 0")?;
    }
    restart_as_shipped(member)?;
    member.host.systemctl(&["restart", "etcd"])
}

fn wrong_files(member: &mut Member, transcript: &mut Transcript) -> Outcome {
    member.host.systemctl(&["stop", "etcd"])?;
    for (what, variable, name, message) in [
        ("a missing certificate", "ETCD_CERT_FILE", "missing.crt", "missing.crt: no such file or directory"),
        ("a missing key", "ETCD_KEY_FILE", "missing.key", "missing.key: no such file or directory"),
        (
            "a missing CA",
            "ETCD_TRUSTED_CA_FILE",
            "missing-ca.crt",
            "missing-ca.crt: no such file or directory",
        ),
        (
            "a key of another certificate",
            "ETCD_KEY_FILE",
            "client.key",
            "private key does not match public key",
        ),
    ] {
        let setting = format!("Environment={variable}={}", file(name));
        drop_in(member, &format!("[Service]\nRestart=no\n{setting}\n"))?;
        let start = member.systemctl(&["start", "etcd"])?;
        // etcd reports readiness before it opens these files, so `systemctl start` may succeed.
        transcript.remark(&format!("systemctl start: exit code {}", start.code));
        wait_until("the member gives up", BACK_LIMIT, || {
            Ok(member.show("etcd", &["ActiveState"])?.ends_with("=failed").then_some(()))
        })?;
        let state = member.show("etcd", &["ActiveState", "Result", "ExecMainStatus"])?;
        transcript.note(what, state);
        transcript.expect("the reason", member.find_in_log("etcd", message)?, "logged")?;
    }
    restart_as_shipped(member)?;
    member.host.systemctl(&["start", "etcd"])
}

fn reboot(member: &mut Member, transcript: &mut Transcript) -> Outcome {
    member.host.reboot()?;
    let state = member.show("etcd", &["ActiveState", "NRestarts"])?;
    transcript.expect("the unit after a reboot", state, "ActiveState=active NRestarts=0")?;
    transcript.expect("the data after a reboot", member.greeting()?, "hello")?;
    member.host.systemctl(&["disable", "--now", "etcd"])
}

fn course_unit(member: &mut Member, transcript: &mut Transcript) -> Outcome {
    member.host.systemctl(&["start", "course"])?;
    let health = member.etcdctl(&["endpoint", "health"])?;
    transcript.expect("the course's unit: health when start returns", health.exit(), "exit code 0")?;
    let members = member.etcdctl(&["member", "list", "-w", "table"])?.text;
    let wanted = format!("https://{ADDRESS}:2379");
    let shown = if members.contains(&wanted) { wanted.clone() } else { members };
    transcript.expect("its member", shown, &wanted)?;
    member.host.systemctl(&["stop", "course"])
}
