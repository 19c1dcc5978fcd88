//! Writes a member's flags as the files that installers make, and returns the start that those files describe.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use support::failure::Outcome;

/// Stands for the cluster's directory in flags. A pod has it mounted here.
pub const DIR: &str = "/cluster";

/// The lines of Debian's unit that affect the start.
const DEBIAN_UNIT: &str = "[Service]
Environment=DAEMON_ARGS=
Environment=ETCD_NAME=%H
Environment=ETCD_DATA_DIR=/var/lib/etcd/default
EnvironmentFile=-/etc/default/%p
User=etcd
ExecStart=/usr/bin/etcd $DAEMON_ARGS
";
/// The unit of Fedora and its relatives, with a filter.
const RPM_UNIT: &str = r#"[Service]
EnvironmentFile=-/etc/default/%p
User=etcd
ExecStart=/bin/bash -c "GOMAXPROCS=$(nproc) /usr/bin/etcd"
SystemCallFilter=@system-service
SystemCallFilter=~@privileged @resources
"#;
const OUR_UNIT: &str = include_str!("../../../../deploy/etcd.service");

#[derive(Clone, Copy)]
pub enum Form {
    Kubeadm,
    /// kubeadm's manifest with a byte order mark and CRLF.
    Windows,
    /// kubeadm's manifest with another start of the command.
    Wrapped(&'static str),
    /// A manifest that names a config file.
    Rke2,
    ConfigFile,
    /// A unit with an environment file.
    Debian,
    /// A unit with an environment file, which starts etcd through bash.
    Rpm,
    /// Our unit, with a drop-in that replaces its command.
    DropIn,
    /// No file that the check could read.
    Talos,
}

#[derive(Default)]
pub struct Start {
    pub arguments: Vec<String>,
    pub variables: BTreeMap<String, String>,
    /// The option of the check and its file.
    pub source: Option<(&'static str, PathBuf)>,
}

impl Form {
    /// Returns a program that the pod runs and Kelson's image lacks. Source: "Contents" in docs/image.md.
    pub fn program_outside_image(self) -> Option<&'static str> {
        let Form::Wrapped(command) = self else { return None };
        command.split(' ').next().filter(|program| !["etcd", "/usr/local/bin/etcd"].contains(program))
    }

    /// Writes the files into `folder`. All flags have the form `--name=value`.
    pub fn write(self, dir: &Path, folder: &Path, flags: &[String]) -> Outcome<Start> {
        let dir = &dir.display().to_string();
        let on_host: Vec<String> = flags.iter().map(|flag| flag.replace(DIR, dir)).collect();
        let save = |name: &str, text: &str| fs::write(folder.join(name), text).map(|()| folder.join(name));
        let mut start = Start { arguments: on_host.clone(), ..Start::default() };
        start.source = Some(match self {
            Form::Talos => return Ok(start),
            Form::Kubeadm => ("--manifest", save("etcd.yaml", &manifest(dir, flags))?),
            Form::Wrapped(command) => {
                let words = command.replace(' ', "\n    - ");
                (
                    "--manifest",
                    save("etcd.yaml", &manifest(dir, flags).replace("- etcd", &format!("- {words}")))?,
                )
            }
            Form::Windows => {
                let text = format!("\u{feff}{}", manifest(dir, flags).replace('\n', "\r\n"));
                ("--manifest", save("etcd.yaml", &text)?)
            }
            Form::Rke2 => {
                start.arguments = vec![config_flag(&save("config-on-host", &config_file(&on_host))?)];
                let flag = config_flag(&save("config", &config_file(flags))?).replace(dir, DIR);
                ("--manifest", save("etcd.yaml", &manifest(dir, &[flag]))?)
            }
            Form::ConfigFile => {
                let file = save("etcd.conf.yml", &config_file(&on_host))?;
                start.arguments = vec![config_flag(&file)];
                ("--config-file", file)
            }
            Form::Debian | Form::Rpm => {
                let unit = if matches!(self, Form::Rpm) { RPM_UNIT } else { DEBIAN_UNIT };
                let variable = |name: &str| format!("ETCD_{}", name.to_uppercase().replace('-', "_"));
                start.arguments.clear();
                start.variables =
                    pairs(&on_host).map(|(name, value)| (variable(name), value.into())).collect();
                let lines = start.variables.iter().map(|(name, value)| format!("{name}=\"{value}\"\n"));
                save("etcd", &lines.collect::<String>())?;
                ("--unit", save("etcd.service", &unit.replace("/etc/default", &folder.to_string_lossy()))?)
            }
            Form::DropIn => {
                fs::create_dir_all(folder.join("etcd.service.d"))?;
                let resets = "[Service]\nEnvironment=\nEnvironmentFile=\nExecStart=";
                let text = format!("{resets}\nExecStart=/usr/bin/etcd {}\n", on_host.join(" \\\n\t"));
                save("etcd.service.d/override.conf", &text)?;
                ("--unit", save("etcd.service", OUR_UNIT)?)
            }
        });
        Ok(start)
    }
}

fn pairs(flags: &[String]) -> impl Iterator<Item = (&str, &str)> {
    flags.iter().filter_map(|flag| flag.trim_start_matches('-').split_once('='))
}

fn manifest(dir: &str, flags: &[String]) -> String {
    let flags = flags.join("\n    - ");
    format!(
        "apiVersion: v1
kind: Pod
spec:
  containers:
  - command:
    - etcd
    - {flags}
    name: etcd
    volumeMounts:
    - mountPath: {DIR}
      name: files
  volumes:
  - hostPath:
      path: {dir}
    name: files
"
    )
}

fn config_flag(file: &Path) -> String {
    format!("--config-file={}", file.display())
}

fn config_file(flags: &[String]) -> String {
    let (mut top, mut client, mut peer) = (String::new(), String::new(), String::new());
    for (name, value) in pairs(flags) {
        match name.strip_prefix("peer-") {
            Some(name) => peer += &format!("  {name}: {value}\n"),
            None if name.ends_with("-file") || name == "client-cert-auth" => {
                client += &format!("  {name}: {value}\n")
            }
            None => top += &format!("{name}: {value}\n"),
        }
    }
    format!("{top}client-transport-security:\n{client}peer-transport-security:\n{peer}")
}
