//! Loads the local member's settings with the server's own code.

use std::path::Path;

use settings::command_line::{BAD_SYNTAX, Stop, UNKNOWN_FLAG};
use settings::environment::variable;
use settings::{Backups, Host, LoadError, Settings, auth_token, retention};

use super::cluster::Cluster;
use super::launch::{Launch, file_name};
use super::report::{Check, Report, Status};

/// The member on this machine. The paths in its settings need [`Launch::locate`].
pub struct Member {
    pub launch: Launch,
    pub settings: Settings,
}

impl Member {
    /// Returns `None` if the settings cannot be read; the report then has the reason.
    pub fn load(launch: Launch, report: &mut Report) -> Option<Member> {
        launch.warnings.iter().for_each(|text| report.warn(Check::Settings, text));
        launch.failures.iter().for_each(|text| report.fail(Check::Settings, text));
        let loaded = load_known_flags(&launch, report);
        let loaded =
            loaded.map_err(describe).map_err(|why| format!("{}: {why}", file_at_fault(&launch, &why)));
        let member = Member { settings: report.require(Check::Settings, loaded)?, launch };
        let retention = retention::read(&member.settings);
        report
            .require(Check::Settings, retention.map_err(|why| format!("--auto-compaction-retention: {why}")));
        report.require(Check::Settings, member.check_auth_token());
        member.report_ignored_names(report);
        member.report_backups(report);
        Some(member)
    }

    /// Checks the settings that depend on the cluster's members.
    pub fn check_against(&self, cluster: &Cluster, report: &mut Report) {
        if self.settings.force_new_cluster {
            let status = if cluster.members.len() > 1 { Status::Fail } else { Status::Warn };
            let text = "--force-new-cluster removes all other members at every start: remove the flag";
            report.push(Check::Settings, status, text);
        }
        let is_before_3_7 = cluster.running().any(|(_, running)| !running.status.version.starts_with("3.7."));
        if is_before_3_7 && self.settings.data_dir_or_default().contains("/rke2/") {
            let text = "leave one server on etcd unless your RKE2 ships etcd 3.7: rke2-server opens the data with \
                        its built-in etcd (see docs/switch/rke2.md)";
            report.warn(Check::Releases, text);
        }
        let learners = cluster.members.iter().filter(|member| member.is_learner).count();
        if learners as i64 > self.settings.max_learners {
            let text =
                format!("the cluster has too many learners for a start: set --max-learners={learners}");
            report.fail(Check::Settings, text);
        }
    }

    fn check_auth_token(&self) -> Result<(), String> {
        let options = self.settings.auth_token.split(',').map(|option| match option.split_once('=') {
            Some((name @ ("priv-key" | "pub-key"), path)) if !path.is_empty() => {
                Ok(format!("{name}={}", self.launch.locate(path)?.display()))
            }
            _ => Ok(option.to_owned()),
        });
        let auth_token = options.collect::<Result<Vec<String>, String>>()?.join(",");
        auth_token::read(&Settings { auth_token, ..Settings::default() }).map(drop)
    }

    /// Warns of backup settings. etcd ignores them, so they may be meant for somebody's own script.
    fn report_backups(&self, report: &mut Report) {
        let is_variable =
            |name: &str| self.settings.config_file.is_empty() && self.launch.variables.contains_key(name);
        let shown =
            |name: &str| Some(variable(name)).filter(|it| is_variable(it)).unwrap_or_else(|| name.to_owned());
        let names: Vec<String> = self.settings.backup_values.names().map(shown).collect();
        if names.is_empty() {
            return;
        }
        let Backups { place, snapshots, archive, problems, .. } = self.settings.backups();
        let mut effects = Vec::new();
        effects.extend(snapshots.as_ref().map(|it| format!("save snapshots in {}", it.dir.display())));
        effects.extend(
            place
                .filter(|_| snapshots.is_some() || archive.is_some())
                .map(|it| format!("write backups to {it}")),
        );
        let effect =
            if effects.is_empty() { "make no backups with them".to_owned() } else { effects.join(" and ") };
        let text = format!(
            "Kelson reads the backup settings {}, and will {effect}: rename them if they are meant for a script of yours",
            names.join(", ")
        );
        report.warn(Check::Settings, text);
        problems.iter().for_each(|problem| report.warn(Check::Settings, problem));
    }

    fn report_ignored_names(&self, report: &mut Report) {
        let Member { launch, settings } = self;
        let variables = settings.unused_variables.iter().filter(|name| !launch.variables[*name].is_empty());
        let ignored: Vec<&str> = variables.chain(&settings.unknown_keys).map(|name| name_in(name)).collect();
        let (kind, file) = match settings.config_file.as_str() {
            "" => ("flag and variable", file_name(&launch.file)),
            config_file => ("key", file_name(Path::new(config_file))),
        };
        if ignored.is_empty() {
            report.ok(Check::Settings, format!("every {kind} in {file} is known"));
        } else {
            report.warn(
                Check::Settings,
                format!("Kelson ignores these settings of {file}: {}", ignored.join(", ")),
            );
        }
    }
}

/// Loads the settings. Reports each unknown flag and continues without it, so that one run finds them all.
fn load_known_flags(launch: &Launch, report: &mut Report) -> Result<Settings, LoadError> {
    let locate = |path: &str| Ok(launch.locate(path)?.display().to_string());
    let host = Host { log: drop, locate: &locate, start_logging: &|_| Ok(()) };
    let mut arguments = launch.arguments.clone();
    loop {
        let loaded = settings::load(&arguments, &launch.variables, &host);
        let Err(LoadError::CommandLine(Stop::BadFlag(text))) = &loaded else { return loaded };
        let Some(name) = text.strip_prefix(UNKNOWN_FLAG) else { return loaded };
        let remedy = if name == name_in(name) { "remove it" } else { "put = between the flag and its value" };
        let file = file_name(&launch.file);
        report.fail(Check::Settings, format!("{file}: unknown flag --{}: {remedy}", name_in(name)));
        let is_flag = |word: &String| {
            word.starts_with('-') && word.trim_start_matches('-').split('=').next() == Some(name)
        };
        let at = arguments.iter().position(is_flag).expect("the parser took the name from an argument");
        if !arguments.remove(at).contains('=') && arguments.get(at).is_some_and(|next| !next.starts_with('-'))
        {
            arguments.remove(at);
        }
    }
}

/// Returns the name of the environment file that sets the variable in `error`, or else of the member's file.
fn file_at_fault(launch: &Launch, error: &str) -> String {
    let file = error.split([' ', ':']).find_map(|word| launch.variable_files.get(word));
    file_name(file.unwrap_or(&launch.file))
}

/// Describes an error without the misplaced text that caused it, which may be a password.
fn describe(error: LoadError) -> String {
    match error {
        LoadError::CommandLine(Stop::Help) | LoadError::Version => {
            "--help and --version start no member".into()
        }
        LoadError::CommandLine(Stop::BadFlag(text)) => match text.strip_prefix(BAD_SYNTAX) {
            Some(argument) => format!("{BAD_SYNTAX}{}", name_in(argument)),
            None => text,
        },
        LoadError::Stray(_) => {
            "an argument belongs to no flag: quote values with blanks, and write booleans as --flag=true"
                .into()
        }
        LoadError::Shadowed(variable) => format!("{variable} and its flag are both set: remove one"),
        LoadError::UnknownLevel(level) => format!("unknown --log-level {level:?}"),
        LoadError::Invalid(text) if text.contains("cannot unmarshal string") => {
            format!("{text}; write numbers and booleans without quotes, and durations in nanoseconds")
        }
        LoadError::Invalid(text) if text.ends_with("of type string") => {
            format!("{text}; put the value in quotes")
        }
        LoadError::BadUrl(text) | LoadError::Invalid(text) => text,
    }
}

/// Cuts off a value that has run into a name.
fn name_in(text: &str) -> &str {
    text.split(['=', ':', ' ', '\t']).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(arguments: &[&str]) -> String {
        let (mut launch, mut report) = (Launch::default(), Report::default());
        launch.arguments = arguments.iter().map(|&word| word.to_owned()).collect();
        launch.variables.insert("ETCD_ROOT_PASSWORD".into(), "hunter2".into());
        Member::load(launch, &mut report);
        report.to_text()
    }

    #[test]
    fn one_run_names_all_unknown_flags() {
        let text = report(&["--proxy", "off", "--enable-v2", "--name=a", "-debug=true"]);
        assert_eq!(text.matches("  fail  ").count(), 3, "{text}");
        assert!(
            ["--proxy", "--enable-v2", "--debug", "ETCD_ROOT_PASSWORD"]
                .iter()
                .all(|name| text.contains(name))
        );
    }

    #[test]
    fn a_bad_variable_is_reported_with_its_file() {
        let (mut launch, mut report) = (Launch::default(), Report::default());
        launch.variables.insert("ETCD_SNAPSHOT_COUNT".into(), "5000 # comment".into());
        launch.variable_files.insert("ETCD_SNAPSHOT_COUNT".into(), "/etc/etcd.env".into());
        Member::load(launch, &mut report);
        assert!(report.to_text().contains("etcd.env: invalid value"), "{}", report.to_text());
    }

    #[test]
    fn backup_variables_cause_a_warning_but_no_failure() {
        let (mut launch, mut report) = (Launch::default(), Report::default());
        for (name, value) in
            [("S3_BUCKET", "prod"), ("S3_SECRET_KEY", "hunter2"), ("SNAPSHOT_RETENTION", "7d")]
        {
            launch.variables.insert(format!("ETCD_{name}"), value.into());
        }
        Member::load(launch, &mut report);
        let text = report.to_text().split_whitespace().collect::<Vec<_>>().join(" ");
        for part in [
            "ETCD_S3_BUCKET, ETCD_S3_SECRET_KEY",
            "write backups to s3://prod",
            "scheduled snapshots are off",
        ] {
            assert!(text.contains(part), "{text}");
        }
        assert!(report.is_ready() && !text.contains("hunter2"), "{text}");
    }

    #[test]
    fn mistakes_show_no_secrets() {
        for arguments in [
            &["--discovery-password hunter2"][..],
            &["---discovery-password=hunter2"],
            &["--discovery-password=a", "hunter2"],
            &["--s3-proxy=ftp://root:hunter2@a:1"],
            &["--discovery-pasword", "hunter2"],
            &["--advertise-client-urls=ftp://root:hunter2@a:1"],
            &["--auth-token=jwt,sign-method=RS256,priv-key=-----BEGIN KEY-----\nhunter2"],
        ] {
            let text = report(arguments);
            assert!(text.contains("Not ready") && !text.contains("hunter2"), "{text}");
        }
    }
}
