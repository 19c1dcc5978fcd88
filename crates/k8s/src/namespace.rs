//! Chooses the objects with which a deleted namespace is created again, and their order.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::document::Document;
use crate::key::ObjectKey;

/// The order of creation. `*` stands for all other kinds, such as custom resources.
///
/// A token needs its account, and a binding its role. Policies precede the pods that they restrict. Limits follow the
/// single pods and claims, which may be older than they. A quota is last, because it rejects all until it is counted.
const ORDER: [&str; 21] = [
    "namespaces",
    "serviceaccounts",
    "secrets",
    "configmaps",
    "roles",
    "rolebindings",
    "networkpolicies",
    "persistentvolumeclaims",
    "services",
    "endpoints",
    "*",
    "pods",
    "limitranges",
    "replicationcontrollers",
    "replicasets",
    "deployments",
    "statefulsets",
    "daemonsets",
    "jobs",
    "cronjobs",
    "resourcequotas",
];

/// Kinds that describe what was running, not what should run.
const TRANSIENT_KINDS: [&str; 4] = ["events", "leases", "leasecandidates", "podcertificaterequests"];

/// A controller would make these anew with other content: another password, an empty volume.
const KINDS_WITH_DATA: [&str; 2] = ["secrets", "persistentvolumeclaims"];

const PUBLISHED_CONFIG_MAPS: [&[u8]; 2] = [b"kube-root-ca.crt", b"openshift-service-ca.crt"];

/// Why an object is not created again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Omission {
    /// Kubernetes or the controller of its owner makes it again.
    Remade,
    Transient,
    /// A Job or a Pod that would run once more.
    Finished,
    /// Its deletion had begun.
    Deleted,
}

/// A stored object of the namespace, or the Namespace itself.
pub struct Member<'k> {
    pub stored_key: &'k [u8],
    pub key: ObjectKey<'k>,
    pub document: Document,
}

/// Sorts the objects into the order of creation. Returns for each the reason to leave it out, if there is one.
pub fn plan(members: &mut [Member<'_>]) -> Vec<Option<Omission>> {
    members.sort_by_key(|member| (rank(member.key.kind), member.key.kind, member.key.name));
    let objects = || members.iter().filter_map(|member| Some((member.key, member.document.object()?)));
    let context = Context {
        kinds_by_uid: objects()
            .filter_map(|(key, it)| Some((it["metadata"]["uid"].as_str()?, key.kind)))
            .collect(),
        services: objects()
            .filter(|(key, _)| key.kind == "services")
            .map(|(key, it)| (key.name, it))
            .collect(),
    };
    members.iter().map(|member| context.omission(member)).collect()
}

/// Returns whether the object is the account `default`, which Kubernetes creates in each new namespace.
pub fn is_default_account(key: &ObjectKey<'_>) -> bool {
    key.kind == "serviceaccounts" && key.name == b"default"
}

fn rank(kind: &str) -> Option<usize> {
    let position = |kind| ORDER.iter().position(|listed| *listed == kind);
    position(kind).or(position("*"))
}

struct Context<'a> {
    kinds_by_uid: BTreeMap<&'a str, &'a str>,
    services: BTreeMap<&'a [u8], &'a Value>,
}

impl Context<'_> {
    fn omission(&self, Member { key, document, .. }: &Member<'_>) -> Option<Omission> {
        if TRANSIENT_KINDS.contains(&key.kind) {
            return Some(Omission::Transient);
        }
        if key.kind == "configmaps" && PUBLISHED_CONFIG_MAPS.contains(&key.name) {
            return Some(Omission::Remade);
        }
        let object = document.object().filter(|_| key.namespace.is_some())?;
        if self.is_remade(key, object) {
            Some(Omission::Remade)
        } else if document.is_in_deletion() {
            Some(Omission::Deleted)
        } else {
            is_finished(key.kind, &object["status"]).then_some(Omission::Finished)
        }
    }

    fn is_remade(&self, key: &ObjectKey<'_>, object: &Value) -> bool {
        let metadata = &object["metadata"];
        let is_made_by_kubernetes = match key.kind {
            "endpoints" => self.services.get(key.name).is_some_and(|it| is_set(&it["spec"]["selector"])),
            "pods" => is_set(&metadata["annotations"]["kubernetes.io/config.mirror"]),
            _ if is_default_account(key) => {
                let settings = [&object["imagePullSecrets"], &object["automountServiceAccountToken"]];
                !settings.into_iter().chain([&metadata["annotations"], &metadata["labels"]]).any(is_set)
            }
            _ => false,
        };
        // Nothing is known about an owner outside the namespace, so its objects are restored.
        let is_remade_by =
            |owner: &Value| match owner["uid"].as_str().and_then(|uid| self.kinds_by_uid.get(uid)) {
                Some(&"pods") => true,
                Some(_) => owner["controller"] == true && !KINDS_WITH_DATA.contains(&key.kind),
                None => false,
            };
        is_made_by_kubernetes
            || metadata["ownerReferences"].as_array().is_some_and(|it| it.iter().any(is_remade_by))
    }
}

fn is_finished(kind: &str, status: &Value) -> bool {
    let is_final =
        |it: &Value| (it["type"] == "Complete" || it["type"] == "Failed") && it["status"] == "True";
    match kind {
        "pods" => status["phase"] == "Succeeded" || status["phase"] == "Failed",
        "jobs" => status["conditions"].as_array().is_some_and(|conditions| conditions.iter().any(is_final)),
        _ => false,
    }
}

fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Omission::*;
    use super::*;
    use crate::Secrets;

    #[test]
    fn objects_come_in_order_and_without_those_that_controllers_make() {
        let owned = |uid: &str, is_controller: bool| json!({"metadata": {"ownerReferences": [{"uid": uid, "controller": is_controller}]}});
        let cases = [
            ("namespaces/shop", json!({"metadata": {"deletionTimestamp": "t"}}), None),
            ("serviceaccounts/shop/default", json!({}), Some(Remade)),
            ("secrets/shop/generated", owned("example.com/gadgets/shop/a", true), None),
            ("configmaps/shop/kube-root-ca.crt", json!({}), Some(Remade)),
            ("configmaps/shop/of-a-cluster-wide-owner", owned("elsewhere", true), None),
            ("configmaps/shop/only-collected", owned("deployments/shop/web", false), None),
            ("persistentvolumeclaims/shop/ephemeral", owned("pods/shop/web-1-a", true), Some(Remade)),
            ("services/specs/shop/outside", json!({}), None),
            ("services/specs/shop/web", json!({"spec": {"selector": {"app": "web"}}}), None),
            ("services/endpoints/shop/outside", json!({}), None),
            ("services/endpoints/shop/web", json!({}), Some(Remade)),
            ("events/shop/e", json!({}), Some(Transient)),
            ("example.com/gadgets/shop/a", json!({}), None),
            ("example.com/pods/shop/leaving", json!({"metadata": {"deletionTimestamp": "t"}}), Some(Deleted)),
            ("pods/shop/web-1-a", owned("replicasets/shop/web-1", true), Some(Remade)),
            ("replicasets/shop/web-1", owned("deployments/shop/web", true), Some(Remade)),
            ("deployments/shop/web", json!({}), None),
            (
                "jobs/shop/done",
                json!({"status": {"conditions": [{"type": "Complete", "status": "True"}]}}),
                Some(Finished),
            ),
            ("resourcequotas/shop/all", json!({}), None),
        ];
        let mut members = Vec::from_iter(cases.iter().rev().map(|(path, object, _)| {
            let mut object = object.clone();
            (object["apiVersion"], object["kind"]) = ("v1".into(), "Any".into());
            object["metadata"]["uid"] = (*path).into();
            let document = Document::decode(b"", object.to_string().as_bytes(), Secrets::Shown);
            Member { stored_key: b"", key: ObjectKey::parse_path(path.as_bytes()).unwrap(), document }
        }));
        let omissions = plan(&mut members);
        let uids =
            members.iter().map(|it| it.document.object().unwrap()["metadata"]["uid"].as_str().unwrap());
        assert_eq!(Vec::from_iter(uids.zip(omissions)), cases.each_ref().map(|case| (case.0, case.2)));
    }
}
