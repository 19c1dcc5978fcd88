//! Checks that `etcdctl get -w yaml` prints every kind as `kubectl get -o yaml --show-managed-fields` does.
//!
//! The API server runs alone, with all API groups and features on.

mod awkward;
mod create;
mod discovery;
pub mod samples;

use std::collections::BTreeMap;
use std::fs;

use serde_json::{Value, json};
use support::failure::{During, OrFail, Outcome};

use crate::bench::Bench;
use create::{Created, NAMESPACE};
use discovery::Resources;

const KUBECTL_YAML: [&str; 2] = ["--output=yaml", "--show-managed-fields"];
const READ_ATTEMPTS: usize = 5;
const SECRET_KEY: &str = "/registry/secrets/shop/sample";

pub fn all(bench: &mut Bench) -> Outcome {
    start(bench)?;
    bench.transcript.step("One object of every kind that discovery lists");
    let resources = create::custom_kind(bench)?;
    let created = create::every_kind(bench, &resources)?;
    encodings(bench)?;
    whole_store(bench, &resources, &created)?;
    copy_of_namespace(bench)?;
    single_objects(bench)?;
    secret(bench)
}

fn start(bench: &mut Bench) -> Outcome {
    bench.transcript.step("etcd, and an API server with all groups and features");
    bench.apiserver_flags = ["--runtime-config=api/all=true", "--feature-gates=AllAlpha=true,AllBeta=true"]
        .map(String::from)
        .into();
    if bench.kubernetes.variant.is_next {
        // Values below 1 KiB remain uncompressed.
        let config = json!({
            "apiVersion": "apiserver.config.k8s.io/v1alpha1",
            "kind": "StorageCompressionConfiguration",
            "compressionResources": [
                {"resources": ["secrets"], "algorithm": "Deflate", "minSize": "64"},
                {"resources": ["*.*"], "algorithm": "Deflate"},
            ],
        });
        let path = bench.folder.join("compression.json");
        fs::write(&path, config.to_string()).during(path.display())?;
        bench.apiserver_flags.push(format!("--storage-compression-config={}", path.display()));
        bench.apiserver_flags.push("--min-compatibility-version=1.38".to_owned());
    }
    bench.etcd.start()?;
    bench.start_apiserver("first")
}

/// Checks that the store has each encoding, and that the metadata for the usage counters is readable in all of them.
fn encodings(bench: &mut Bench) -> Outcome {
    let stored = bench.etcd.stored("/registry/")?;
    let mut prefixes = vec![("protobuf", &b"k8s\0"[..]), ("JSON", b"{"), ("CBOR", b"\xd9\xd9\xf7")];
    prefixes.extend(bench.kubernetes.variant.is_next.then_some(("compressed", &b"\0k8s\x01"[..])));
    for (name, prefix) in prefixes {
        let count = stored.values().filter(|stored| stored.value.starts_with(prefix)).count();
        bench.transcript.check(&format!("{count} values are {name}"), count > 0);
    }
    let mut samples = stored.iter().filter(|(key, _)| key.ends_with("/sample"));
    let has_metadata = |value: &[u8]| {
        k8s::Metadata::read(value)
            .is_some_and(|meta| meta.name.as_deref() == Some("sample") && meta.writer.is_some())
    };
    let unread = samples.find(|(_, stored)| !has_metadata(&stored.value)).map(|(key, _)| key.as_str());
    bench.transcript.check_equal("each sample's name and writer are read", unread.unwrap_or_default(), "");
    Ok(())
}

/// An object's YAML, and the fields that identify this version of it.
struct Printed {
    yaml: String,
    head: Value,
}

/// Compares all objects, including those that the API server has created itself.
fn whole_store(bench: &mut Bench, resources: &Resources, created: &[Created]) -> Outcome {
    bench.transcript.step("etcdctl and kubectl print the same bytes for each object");
    // The API server writes the status of some kinds, possibly between the two reads.
    let mut pairs = BTreeMap::new();
    for _ in 0..READ_ATTEMPTS {
        pairs.extend(read_with_both(bench, resources)?);
        if created.iter().all(|object| pairs.contains_key(&object.uid)) {
            break;
        }
    }
    let missing =
        Vec::from_iter(created.iter().filter(|one| !pairs.contains_key(&one.uid)).map(|one| &one.kind));
    bench
        .transcript
        .check(&format!("both tools print each created object; missing: {missing:?}"), missing.is_empty());
    for (ours, theirs) in pairs.values() {
        let what =
            format!("{} {} {}", ours.head["apiVersion"], ours.head["kind"], ours.head["metadata"]["name"]);
        check_same(bench, &what.replace('"', ""), &ours.yaml, &theirs.yaml);
    }
    Ok(())
}

/// Returns the output of etcdctl and of kubectl, by uid, for each object that has not changed in between.
fn read_with_both(bench: &Bench, resources: &Resources) -> Outcome<BTreeMap<String, (Printed, Printed)>> {
    let mut ours = documents(&etcdctl_yaml(
        bench,
        &["/registry/", "--prefix", "--print-value-only", "--show-secrets"],
    )?)?;
    ours.retain(|_, printed| resources.of(&printed.head).is_some());
    // Each object is requested in the version in which it is stored.
    let wanted: Vec<&Value> = ours.values().map(|printed| &printed.head).collect();
    let wanted = json!({"apiVersion": "v1", "kind": "List", "items": wanted}).to_string();
    let get = ["get", "--filename=-", "--ignore-not-found", "--output=json", "--show-managed-fields"];
    let list = bench.kubectl(&get, Some(wanted.as_bytes()))?.must("kubectl get")?;
    // `get` would indent the objects as items of a list, which changes where long lines fold. A dry run of `create`
    // prints them one by one, with the same printer.
    let print =
        [&["create", "--dry-run=client", "--validate=false", "--filename=-"][..], &KUBECTL_YAML].concat();
    let printed = bench.kubectl(&print, Some(&list))?.must("kubectl create --dry-run")?;
    let pairs = documents(&String::from_utf8_lossy(&printed))?.into_iter().filter_map(|(uid, theirs)| {
        let ours = ours.remove(&uid)?;
        let is_same_version = ours.head["metadata"] == theirs.head["metadata"];
        is_same_version.then_some((uid, (ours, theirs)))
    });
    Ok(pairs.collect())
}

/// Splits a stream of documents, and returns those with a uid. The API server's own records have none.
fn documents(stream: &str) -> Outcome<BTreeMap<String, Printed>> {
    let mut all = BTreeMap::new();
    for document in stream.split_inclusive("\n---\n") {
        let yaml = document.strip_suffix("\n---\n").map_or(document.to_owned(), |yaml| format!("{yaml}\n"));
        let head = head(&yaml).during(format!("parse\n{yaml}"))?;
        if let Some(uid) = head["metadata"]["uid"].as_str() {
            all.insert(uid.to_owned(), Printed { yaml, head: head.clone() });
        }
    }
    Ok(all)
}

/// Parses only the lines that identify an object.
fn head(yaml: &str) -> Outcome<Value> {
    let mut lines = String::new();
    let mut is_in_metadata = false;
    for line in yaml.lines().filter(|line| !line.is_empty()) {
        if !line.starts_with(' ') {
            is_in_metadata = line == "metadata:";
        }
        let names: &[&str] = match is_in_metadata {
            true => &["metadata:", "  name:", "  namespace:", "  resourceVersion:", "  uid:"],
            false => &["apiVersion:", "kind:"],
        };
        if names.iter().any(|name| line.starts_with(name)) {
            lines += &format!("{line}\n");
        }
    }
    serde_saphyr::from_str(&lines).during("the identifying lines")
}

/// Checks that the API server accepts every kind as `archive get` prints it.
fn copy_of_namespace(bench: &mut Bench) -> Outcome {
    bench.transcript.step("kubectl creates a copy of the namespace from etcdctl archive get");
    let printed = bench.etcd.ctl(&["archive", "get", "--namespace", NAMESPACE], None)?;
    bench.transcript.remark(&printed.stderr);
    let yaml = String::from_utf8_lossy(&printed.must("etcdctl archive get")?).into_owned();
    let yaml = yaml.replace(&format!("name: {NAMESPACE}\n"), "name: copy\n");
    let yaml = yaml.replace(&format!("\n  namespace: {NAMESPACE}\n"), "\n  namespace: copy\n");
    let created = bench.kubectl(&["create", "--filename=-"], Some(yaml.as_bytes()))?;
    bench.transcript.remark(&created.text());
    bench.transcript.check_equal(
        "each object is accepted",
        if created.success { "" } else { &created.stderr },
        "",
    );
    Ok(())
}

fn single_objects(bench: &mut Bench) -> Outcome {
    bench.transcript.step("A single object equals the output of kubectl get, and is input for kubectl");
    for (name, key) in [
        ("pod/sample", "/registry/pods/shop/sample"),
        ("sample/sample", "/registry/example.com/samples/shop/sample"),
    ] {
        let ours = etcdctl_yaml(bench, &[key])?;
        let theirs = bench.kubectl_output(&[&["get", "-n", NAMESPACE, name][..], &KUBECTL_YAML].concat())?;
        check_same(bench, name, &ours, &theirs);
    }
    for arguments in [&["/registry/pods/shop/sample"][..], &["/registry/events/shop/", "--prefix"]] {
        let refusal = replace(bench, &etcdctl_yaml(bench, arguments)?)?;
        bench.transcript.check_equal(&format!("kubectl replace accepts {}", arguments[0]), &refusal, "");
    }
    Ok(())
}

fn secret(bench: &mut Bench) -> Outcome {
    bench.transcript.step("A Secret is masked, and cannot overwrite the real one");
    // Added only now, because the dry run of `kubectl create` rewrites this annotation.
    let applied = r#"{"kind":"Secret","stringData":{"password":"open-sesame"}}"#;
    let change =
        json!({"metadata": {"annotations": {"kubectl.kubernetes.io/last-applied-configuration": applied}}});
    bench
        .control_plane()?
        .admin()
        .patch("/api/v1/namespaces/shop/secrets/sample", &change)?
        .must("annotate")?;
    let masked = etcdctl_yaml(bench, &[SECRET_KEY])?;
    bench.transcript.remark(&masked);
    bench.transcript.check("the size is shown", masked.contains("\n  password: <hidden, 11 bytes>\n"));
    let is_hidden = ["open-sesame", "b3Blbi1zZXNhbWU"].iter().all(|password| !masked.contains(password));
    bench.transcript.check("the password is not", is_hidden);
    let refusal = replace(bench, &masked)?;
    bench.transcript.check("kubectl replace rejects the masked Secret", refusal.contains("illegal base64"));
    Ok(())
}

/// Returns the error of `kubectl replace`, or an empty text if it succeeds.
fn replace(bench: &Bench, yaml: &str) -> Outcome<String> {
    let ran = bench.kubectl(&["replace", "--validate=false", "--filename=-"], Some(yaml.as_bytes()))?;
    Ok(if ran.success { String::new() } else { format!("failed: {}", ran.stderr) })
}

fn etcdctl_yaml(bench: &Bench, arguments: &[&str]) -> Outcome<String> {
    let output = bench.etcd.ctl(&[&["get", "-w", "yaml"], arguments].concat(), None)?.must("etcdctl get")?;
    String::from_utf8(output).ok().or_fail("the output of etcdctl is not UTF-8")
}

fn check_same(bench: &mut Bench, what: &str, ours: &str, theirs: &str) {
    let difference = first_difference(ours, theirs).map(|lines| format!(": {lines}"));
    bench.transcript.check(&format!("{what}{}", difference.as_deref().unwrap_or_default()), ours == theirs);
}

fn first_difference(ours: &str, theirs: &str) -> Option<String> {
    let pairs = ours.split_inclusive('\n').chain([""]).zip(theirs.split_inclusive('\n').chain([""]));
    let (index, (ours, theirs)) = pairs.enumerate().find(|(_, (ours, theirs))| ours != theirs)?;
    Some(format!("line {} is {ours:?} instead of {theirs:?}", index + 1))
}
