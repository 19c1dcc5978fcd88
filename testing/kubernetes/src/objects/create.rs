//! Creates an object of every kind.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use support::failure::{During, Outcome};

use super::awkward;
use super::discovery::{Resource, Resources, items, text};
use crate::api_client::Client;
use crate::bench::{Bench, SOON};
use crate::wait;

pub const NAMESPACE: &str = "shop";

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

pub struct Created {
    /// The kind with its group.
    pub kind: String,
    pub uid: String,
}

/// Defines the kind `Sample`, and returns all resources once discovery lists it.
pub fn custom_kind(bench: &Bench) -> Outcome<Resources> {
    let mut client = bench.control_plane()?.admin();
    for definition in manifests("samples.yaml")? {
        client.post(DEFINITIONS, &definition)?.must("define the custom kind")?;
    }
    wait::until("discovery lists the custom kind", SOON, || {
        let resources = Resources::discover(&mut client)?;
        let is_listed = resources.0.iter().any(|resource| resource.kind == "Sample");
        if is_listed { Ok(resources) } else { Err("not yet".to_owned()) }
    })
}

/// Creates the objects, and checks that no resource lacks one.
pub fn every_kind(bench: &mut Bench, resources: &Resources) -> Outcome<Vec<Created>> {
    let mut client = bench.control_plane()?.admin();
    let definitions = client.get(DEFINITIONS)?.must("list the definitions")?;
    let as_created = |definition: &Value| Created {
        kind: "CustomResourceDefinition.apiextensions.k8s.io".to_owned(),
        uid: text(&definition["metadata"]["uid"]).to_owned(),
    };
    let mut created: Vec<_> = items(&definitions["items"]).map(as_created).collect();
    let small = json!({"apiVersion": "example.com/v1", "kind": "Sample", "metadata": {"name": "small"}, "options": {}});
    let awkward = json!({"apiVersion": "example.com/v1", "kind": "Sample", "spec": awkward::values()});
    for object in manifests("every-kind.yaml")?.into_iter().chain([small, awkward]) {
        let Some(resource) = resources.of(&object) else {
            bench.transcript.remark(&format!("this release does not serve {}", object["kind"]));
            continue;
        };
        match create(&mut client, resource, object) {
            Ok(uid) => created.push(Created { kind: resource.group_kind(), uid }),
            Err(error) => bench.transcript.check(&format!("{}: {error}", resource.group_kind()), false),
        }
    }
    created.push(put_as_json(bench)?);
    let served: BTreeSet<String> = resources.0.iter().map(Resource::group_kind).collect();
    let missing: Vec<_> = served.iter().filter(|kind| created.iter().all(|one| one.kind != **kind)).collect();
    let claim = format!("every-kind.yaml covers all {} kinds; missing: {missing:?}", served.len());
    bench.transcript.check(&claim, missing.is_empty());
    Ok(created)
}

/// Completes and creates an object, writes its status if it has one, and returns its uid.
fn create(client: &mut Client, resource: &Resource, mut object: Value) -> Outcome<String> {
    object["apiVersion"] = resource.api_version.as_str().into();
    let metadata = &mut object["metadata"];
    let name = metadata["name"].as_str().unwrap_or("sample").to_owned();
    metadata["name"] = name.as_str().into();
    if resource.is_namespaced {
        metadata["namespace"] = NAMESPACE.into();
    }
    metadata["labels"] = json!({"app.kubernetes.io/version": "1.10", "empty": ""});
    metadata["annotations"]["example.com/note"] = "first line\nsecond: line".into();
    let stored = client.post(&resource.path, &object)?.must("create")?;
    if let Some(status) = object.get("status") {
        let path = format!("{}/{name}/status", resource.path);
        client.patch(&path, &json!({"status": status}))?.must("write the status")?;
    }
    Ok(text(&stored["metadata"]["uid"]).to_owned())
}

/// Writes a custom resource to etcd in JSON, as an API server does by default. This one writes CBOR, and reads both.
fn put_as_json(bench: &Bench) -> Outcome<Created> {
    let uid = "00000000-0000-4000-8000-000000000002";
    let metadata = json!({
        "name": "json", "namespace": NAMESPACE, "uid": uid, "generation": 1, "creationTimestamp": "2026-01-01T00:00:00Z",
    });
    let object = json!({"apiVersion": "example.com/v1", "kind": "Sample", "metadata": metadata, "spec": awkward::values()});
    let key = format!("/registry/example.com/samples/{NAMESPACE}/json");
    bench.etcd.ctl(&["put", &key], Some(object.to_string().as_bytes()))?.must("etcdctl put")?;
    Ok(Created { kind: "Sample.example.com".to_owned(), uid: uid.to_owned() })
}

fn manifests(name: &str) -> Outcome<Vec<Value>> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("manifests").join(name);
    serde_saphyr::from_multiple(&fs::read_to_string(&path).during(path.display())?).during(name)
}
