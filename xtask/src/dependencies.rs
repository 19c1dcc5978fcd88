//! `cargo xtask dependencies`: checks the licences and sources of third-party crates.
//!
//! Checking for known vulnerabilities needs the network: run `cargo deny check advisories`.

use std::iter::Peekable;

use serde_json::Value;

use crate::shell::{cargo, output};
use crate::{Command, Failure};

pub const COMMAND: Command = Command {
    name: "dependencies",
    about: "check licences and sources of third-party crates",
    run: |_| check(),
};

const LICENCES: [&str; 13] = [
    "0BSD",
    "Apache-2.0",
    "Apache-2.0 WITH LLVM-exception",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "CC0-1.0",
    "ISC",
    "MIT",
    "MIT-0",
    "NCSA",
    "Unicode-3.0",
    "Unlicense",
    "Zlib",
];

const SOURCE: &str = "registry+https://github.com/rust-lang/crates.io-index";

/// Crates that must not be dependencies, with the reason.
const BANNED: [(&str, &str); 6] = [
    ("serde_yml", "unsound"),
    ("serde_yaml", "abandoned"),
    ("rustls-pemfile", "abandoned; rustls-pki-types reads PEM"),
    ("protobuf", "prost is our one protobuf"),
    ("openssl-sys", "rustls is our one TLS"),
    ("dashmap", "no sharded locks: state has one owner"),
];

pub fn check() -> Result<(), Failure> {
    let metadata = output(&mut cargo(&["metadata", "--format-version", "1", "--locked", "--all-features"]))?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let packages = metadata["packages"].as_array().ok_or(Failure("cargo names no packages".to_owned()))?;
    let faults: Vec<String> = packages.iter().flat_map(faults).collect();
    if faults.is_empty() {
        println!("{} packages may be shipped", packages.len());
        return Ok(());
    }
    Err(Failure(format!("{} faults\n{}", faults.len(), faults.join("\n"))))
}

fn faults(package: &Value) -> Vec<String> {
    let text = |field: &str| package[field].as_str().unwrap_or_default();
    let name = text("name");
    let mut faults = Vec::new();
    if !is_allowed(text("license")) {
        faults.push(format!("{name}: its licence is {:?}", text("license")));
    }
    if let Some((_, reason)) = BANNED.iter().find(|(banned, _)| *banned == name) {
        faults.push(format!("{name} is banned: {reason}"));
    }
    let is_ours = package["source"].is_null();
    if !is_ours && text("source") != SOURCE {
        faults.push(format!("{name} comes from {}", text("source")));
    }
    let needed = package["dependencies"].as_array().map(Vec::as_slice).unwrap_or_default();
    let any_version = |needed: &&Value| needed["req"] == "*" && needed["path"].is_null();
    if let Some(needed) = needed.iter().filter(|_| is_ours).find(any_version) {
        faults.push(format!("{name} takes any version of {}", needed["name"]));
    }
    faults
}

/// Returns whether an SPDX expression can be satisfied with [`LICENCES`].
fn is_allowed(expression: &str) -> bool {
    // Old manifests write a slash for OR.
    let spaced = expression.replace('(', " ( ").replace(')', " ) ").replace('/', " OR ");
    let mut words = spaced.split_whitespace().peekable();
    any_of(&mut words) && words.next().is_none()
}

fn any_of<'a>(words: &mut Peekable<impl Iterator<Item = &'a str>>) -> bool {
    let mut any = all_of(words);
    while words.next_if_eq(&"OR").is_some() {
        any |= all_of(words);
    }
    any
}

fn all_of<'a>(words: &mut Peekable<impl Iterator<Item = &'a str>>) -> bool {
    let mut all = one(words);
    while words.next_if_eq(&"AND").is_some() {
        all &= one(words);
    }
    all
}

fn one<'a>(words: &mut Peekable<impl Iterator<Item = &'a str>>) -> bool {
    let Some(first) = words.next() else { return false };
    if first == "(" {
        return any_of(&mut *words) & (words.next() == Some(")"));
    }
    match words.next_if_eq(&"WITH").and_then(|_| words.next()) {
        Some(exception) => LICENCES.contains(&format!("{first} WITH {exception}").as_str()),
        None => LICENCES.contains(&first),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_licence_must_leave_an_allowed_choice() {
        for allowed in [
            "MIT",
            "MIT/GPL-3.0",
            "GPL-3.0 OR (MIT AND ISC)",
            "Apache-2.0 WITH LLVM-exception OR GPL-3.0",
            "ISC AND (Apache-2.0 OR GPL-3.0) AND MIT",
        ] {
            assert!(is_allowed(allowed), "{allowed}");
        }
        for refused in
            ["", "GPL-3.0", "MIT AND GPL-3.0", "(MIT OR ISC) AND GPL-3.0", "MIT WITH X", "(MIT", "MIT MIT"]
        {
            assert!(!is_allowed(refused), "{refused}");
        }
    }

    #[test]
    fn each_fault_of_a_package_is_reported() {
        let package = |source: Value| {
            let needs =
                json!([{ "name": "a", "req": "*", "path": null }, { "name": "b", "req": "*", "path": "b" }]);
            json!({ "name": "dashmap", "license": "MIT", "source": source, "dependencies": needs })
        };
        assert_eq!(faults(&package(SOURCE.into())).len(), 1, "banned");
        assert_eq!(faults(&package("git+https://example.com".into())).len(), 2, "and from elsewhere");
        assert_eq!(faults(&package(Value::Null)).len(), 2, "ours, and takes any version");
    }
}
