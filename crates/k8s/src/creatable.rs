//! Turns a stored object into one that the API server creates again, and that no controller deletes at once.
//!
//! Source: the `strategy.go` and the validation of each kind in Kubernetes 1.37, its admission plugins, and the
//! controllers of tokens and volumes.

use serde_json::Value;

/// The metadata that the API server assigns, and the owners, for whose old uids the garbage collector would delete the object.
const ASSIGNED_METADATA: [&str; 9] = [
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "selfLink",
    "managedFields",
    "ownerReferences",
];

/// Finalizers that a deletion adds, or that only the former owner would remove.
const STALE_FINALIZERS: [&str; 3] = ["foregroundDeletion", "orphan", "batch.kubernetes.io/job-tracking"];

const JOB_UID_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];

const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";

/// With `bind-completed` and without its volume, a claim would be `Lost`.
const BINDING_ANNOTATIONS: [&str; 5] = [
    "pv.kubernetes.io/bind-completed",
    BOUND_BY_CONTROLLER,
    "volume.kubernetes.io/selected-node",
    "volume.kubernetes.io/storage-provisioner",
    "volume.beta.kubernetes.io/storage-provisioner",
];

/// What was taken out of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Removed {
    /// The paths of the fields, such as `metadata.uid`.
    pub fields: Vec<String>,
    /// Consequences that the user may have to act on. May contain control characters from the object.
    pub warnings: Vec<String>,
}

pub(crate) fn strip(object: &mut Value) -> Removed {
    let managed = object["metadata"]["managedFields"].as_array().cloned().unwrap_or_default();
    let (api_version, kind) = (object["apiVersion"].clone(), object["kind"].clone());
    let mut editor = Editor { object, managed, removed: Removed::default() };
    editor.remove_all(&["metadata"], &ASSIGNED_METADATA);
    editor.remove(&[], "status");
    editor.finalizers();
    match (api_version.as_str(), kind.as_str()) {
        (Some("v1"), Some("Service")) => editor.service(),
        (Some("v1"), Some("Pod")) => editor.pod(),
        (Some("v1"), Some("Secret")) => editor.secret(),
        (Some("v1"), Some("PersistentVolumeClaim")) => editor.claim(),
        (Some("v1"), Some("PersistentVolume")) => {
            editor.remove_all(&["spec", "claimRef"], &["uid", "resourceVersion"]);
        }
        (Some("batch/v1"), Some("Job")) => editor.job(),
        _ => {}
    }
    editor.removed
}

struct Editor<'a> {
    object: &'a mut Value,
    /// The entries of `managedFields`.
    managed: Vec<Value>,
    removed: Removed,
}

impl Editor<'_> {
    fn finalizers(&mut self) {
        let Some(Value::Array(finalizers)) = self.object.pointer_mut("/metadata/finalizers") else { return };
        let is_stale = |name: &mut Value| STALE_FINALIZERS.iter().any(|stale| name == stale);
        let stale = finalizers.extract_if(.., is_stale);
        self.removed
            .fields
            .extend(stale.filter_map(|name| Some(format!("the finalizer {}", name.as_str()?))));
    }

    /// Removes the addresses and ports that the API server picked, because another Service may have them by now.
    fn service(&mut self) {
        let is_chosen =
            ["f:clusterIP", "f:clusterIPs"].iter().any(|name| self.is_requested(&["f:spec", name]));
        if !is_chosen && self.object["spec"]["clusterIP"] != "None" {
            self.remove_all(&["spec"], &["clusterIP", "clusterIPs"]);
        }
        if !self.is_requested(&["f:spec", "f:healthCheckNodePort"]) {
            self.remove(&["spec"], "healthCheckNodePort");
        }
        let ports = self.object["spec"]["ports"].as_array().cloned().unwrap_or_default();
        for (at, port) in ports.iter().enumerate() {
            let item = format!(r#"k:{{"port":{},"protocol":{}}}"#, port["port"], port["protocol"]);
            if !self.is_requested(&["f:spec", "f:ports", &item, "f:nodePort"])
                && let Some(number) = self.remove(&["spec", "ports", &at.to_string()], "nodePort")
            {
                self.removed.warnings.push(format!("gets another node port instead of {number}"));
            }
        }
    }

    fn pod(&mut self) {
        // Admission computes the first three, and rejects other values. The last is forbidden in a new pod.
        self.remove_all(&["spec"], &["priority", "preemptionPolicy", "overhead", "ephemeralContainers"]);
        if !self.is_requested(&["f:spec", "f:nodeName"]) {
            self.remove(&["spec"], "nodeName");
        }
    }

    /// The token controller deletes a token that names the uid of an earlier account, and fills an empty one.
    fn secret(&mut self) {
        if self.object["type"] == "kubernetes.io/service-account-token" {
            self.remove(&["metadata", "annotations"], "kubernetes.io/service-account.uid");
            self.remove(&["metadata", "labels"], "kubernetes.io/legacy-token-invalid-since");
            self.remove_all(&["data"], &["token", "ca.crt", "namespace"]);
            self.removed.warnings.push("gets a new token: give it to the users of the old one".to_owned());
        }
    }

    fn claim(&mut self) {
        let volume = self.object["spec"]["volumeName"].as_str().map(str::to_owned);
        if self.object["metadata"]["annotations"].get(BOUND_BY_CONTROLLER).is_some() {
            self.remove(&["spec"], "volumeName");
        }
        self.remove_all(&["metadata", "annotations"], &BINDING_ANNOTATIONS);
        self.removed.warnings.extend(volume.map(|volume| {
            format!(
                "was bound to the volume {volume}. If that still exists, first reserve it for the new claim: \
                 kubectl patch pv {volume} -p '{{\"spec\":{{\"claimRef\":{{\"uid\":null}}}}}}'"
            )
        }));
    }

    /// A generated selector holds the uid of the old Job, which validation rejects.
    fn job(&mut self) {
        if self.object["spec"]["manualSelector"] != true {
            self.remove(&["spec"], "selector");
            self.remove_all(&["metadata", "labels"], &JOB_UID_LABELS);
            self.remove_all(&["spec", "template", "metadata", "labels"], &JOB_UID_LABELS);
        }
    }

    /// Returns whether a client has set the field. A value that the API server has assigned has no manager.
    fn is_requested(&self, path: &[&str]) -> bool {
        self.managed
            .iter()
            .any(|entry| !path.iter().fold(&entry["fieldsV1"], |set, name| &set[name]).is_null())
    }

    fn remove_all(&mut self, parent: &[&str], names: &[&str]) {
        for name in names {
            self.remove(parent, name);
        }
    }

    fn remove(&mut self, parent: &[&str], name: &str) -> Option<Value> {
        let pointer: String = parent.iter().flat_map(|part| ["/", part]).collect();
        let value = self.object.pointer_mut(&pointer)?.as_object_mut()?.remove(name)?;
        let names = parent.iter().filter(|part| part.parse::<usize>().is_err());
        self.removed.fields.push(names.flat_map(|part| [part, "."]).chain([name]).collect());
        Some(value)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn stripped(api_version: &str, kind: &str, mut object: Value) -> (Value, Removed) {
        (object["apiVersion"], object["kind"]) = (api_version.into(), kind.into());
        let removed = strip(&mut object);
        (object, removed)
    }

    #[test]
    fn an_object_in_deletion_loses_all_traces_of_it() {
        let finalizers = ["foregroundDeletion", "example.com/keep"];
        let metadata = json!({"name": "a", "uid": "1", "deletionTimestamp": "t", "finalizers": finalizers});
        let (object, removed) = stripped(
            "example.com/v1",
            "Service",
            json!({"metadata": metadata, "status": {}, "spec": {"clusterIP": "x"}}),
        );
        assert_eq!(object["metadata"], json!({"name": "a", "finalizers": ["example.com/keep"]}));
        let expected =
            ["metadata.uid", "metadata.deletionTimestamp", "status", "the finalizer foregroundDeletion"];
        assert_eq!(removed.fields, expected);
    }

    #[test]
    fn a_service_keeps_only_the_addresses_that_its_author_chose() {
        let port = |port| json!({"port": port, "protocol": "TCP", "nodePort": 30000 + port});
        let fields =
            json!({"f:spec": {"f:ports": {r#"k:{"port":80,"protocol":"TCP"}"#: {"f:nodePort": {}}}}});
        let spec =
            json!({"clusterIP": "10.0.0.7", "clusterIPs": ["10.0.0.7"], "ports": [port(80), port(443)]});
        let service = json!({"metadata": {"managedFields": [{"fieldsV1": fields}]}, "spec": spec});
        let (object, removed) = stripped("v1", "Service", service);
        assert_eq!(object["spec"], json!({"ports": [port(80), {"port": 443, "protocol": "TCP"}]}));
        assert_eq!(removed.warnings, ["gets another node port instead of 30443"]);
        let headless = json!({"clusterIP": "None", "clusterIPs": ["None"]});
        assert_eq!(stripped("v1", "Service", json!({"spec": headless})).0["spec"], headless);
    }

    #[test]
    fn a_manual_selector_and_a_named_volume_stay() {
        for (is_manual, annotation) in [(true, "example.com/other"), (false, BOUND_BY_CONTROLLER)] {
            let job = json!({"spec": {"manualSelector": is_manual, "selector": {}}});
            assert_eq!(stripped("batch/v1", "Job", job).0["spec"]["selector"].is_object(), is_manual);
            let claim =
                json!({"metadata": {"annotations": {annotation: "yes"}}, "spec": {"volumeName": "pv"}});
            assert_eq!(
                stripped("v1", "PersistentVolumeClaim", claim).0["spec"]["volumeName"] == "pv",
                is_manual
            );
        }
    }

    #[test]
    fn fields_of_any_shape_are_accepted() {
        for kind in ["Service", "Pod", "Secret", "PersistentVolumeClaim", "PersistentVolume"] {
            for odd in [json!(1), json!([1]), json!({"ports": [1], "managedFields": [1], "finalizers": [1]})]
            {
                stripped("v1", kind, json!({"metadata": odd, "spec": odd}));
            }
        }
    }
}
