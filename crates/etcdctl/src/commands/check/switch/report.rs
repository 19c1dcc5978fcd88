//! Collects the findings, masks their secrets, and prints them as text or JSON.

use std::collections::BTreeMap;

use golang::json::Json;
use transport::redact;

/// The subject of a finding. Findings are printed in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    Members,
    Releases,
    Data,
    Settings,
    Certificates,
    Peers,
    Limits,
    DataDir,
    Space,
    Backup,
}

impl Check {
    fn name(self) -> &'static str {
        match self {
            Check::Members => "members",
            Check::Releases => "releases",
            Check::Data => "data",
            Check::Settings => "settings",
            Check::Certificates => "certificates",
            Check::Peers => "peers",
            Check::Limits => "limits",
            Check::DataDir => "data-dir",
            Check::Space => "space",
            Check::Backup => "backup",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Ok,
    Warn,
    /// Prevents the switch.
    Fail,
}

impl Status {
    fn name(self) -> &'static str {
        match self {
            Status::Ok => "ok",
            Status::Warn => "warn",
            Status::Fail => "fail",
        }
    }
}

#[derive(Default)]
pub struct Report {
    findings: BTreeMap<Check, Vec<(Status, String)>>,
    /// The steps that undo the switch, one paragraph each.
    pub way_back: Vec<String>,
}

impl Report {
    /// Adds a finding, unless the report has it already.
    pub fn push(&mut self, check: Check, status: Status, text: impl AsRef<str>) {
        let finding = (status, without_secrets(text.as_ref()));
        let findings = self.findings.entry(check).or_default();
        if !findings.contains(&finding) {
            findings.push(finding);
        }
    }

    /// Records a success, unless the same check has failed.
    pub fn ok(&mut self, check: Check, text: impl AsRef<str>) {
        if !self.all().any(|(other, status, _)| other == check && status == Status::Fail) {
            self.push(check, Status::Ok, text);
        }
    }

    pub fn warn(&mut self, check: Check, text: impl AsRef<str>) {
        self.push(check, Status::Warn, text);
    }

    pub fn fail(&mut self, check: Check, text: impl AsRef<str>) {
        self.push(check, Status::Fail, text);
    }

    /// Records a success or a failure.
    pub fn add(&mut self, check: Check, result: Result<String, String>) {
        if let Some(text) = self.require(check, result) {
            self.ok(check, text);
        }
    }

    /// Returns the value, or records the error as a failure.
    pub fn require<T>(&mut self, check: Check, result: Result<T, String>) -> Option<T> {
        result.map_err(|text| self.fail(check, text)).ok()
    }

    pub fn is_ready(&self) -> bool {
        self.all().all(|(_, status, _)| status != Status::Fail)
    }

    pub fn to_text(&self) -> String {
        let mut lines: Vec<String> =
            self.all().map(|(_, status, text)| format!("  {:<4}  {text}\n", status.name())).collect();
        lines.push(match self.is_ready() {
            true => format!("  Ready. Change one member at a time. {}\n", self.way_back.join("\n  ")),
            false => "  Not ready. Correct each failure above, and check again.\n".to_owned(),
        });
        lines.concat()
    }

    pub fn to_json(&self) -> String {
        let findings = self.all().map(|(check, status, text)| {
            let fields = [("check", check.name()), ("status", status.name()), ("message", text)];
            Json::Object(fields.map(|(name, value)| (name, Json::text(value))).into())
        });
        let report = Json::Object(vec![
            ("ready", Json::Bool(self.is_ready())),
            ("findings", Json::Array(findings.collect())),
            ("way_back", Json::text(&self.way_back.join(" "))),
        ]);
        format!("{report}\n")
    }

    fn all(&self) -> impl Iterator<Item = (Check, Status, &str)> {
        let groups = self.findings.iter();
        groups.flat_map(|(check, group)| group.iter().map(|(status, text)| (*check, *status, text.as_str())))
    }
}

/// Masks pasted keys and the credentials in URLs, and puts the text on one line.
fn without_secrets(text: &str) -> String {
    redact::text(&text.replace(char::is_control, " "))
}

/// Formats a size in binary units: `1.9 GiB`, `41 GiB`.
pub fn size(bytes: u64) -> String {
    let exponent = (bytes.max(1).ilog2() / 10).clamp(1, 4) as usize;
    let value = bytes as f64 / (1_u64 << (10 * exponent)) as f64;
    format!("{value:.*} {}", usize::from(value < 10.0), ["KiB", "MiB", "GiB", "TiB"][exponent - 1])
}
