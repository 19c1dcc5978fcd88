//! The changes that the API server makes between reading an object and sending it.

use serde_json::{Map, Value, json};

/// The fields of a definition that v1beta1 has once if all versions agree, and their names in each version of v1.
const SHARED_BY_VERSIONS: [(&str, &str); 4] = [
    ("validation", "schema"),
    ("subresources", "subresources"),
    ("additionalPrinterColumns", "additionalPrinterColumns"),
    ("selectableFields", "selectableFields"),
];

/// A conversion that would repeat more JSON than this among the versions is left out, which bounds memory.
const REPEATED_SIZE_MAX: usize = 8 << 20;

/// Changes a stored object into the served one. Returns the size of the JSON that this has repeated.
pub fn complete(object: &mut Value, mod_revision: i64) -> usize {
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        metadata.insert("resourceVersion".into(), mod_revision.to_string().into());
    }
    match (object["apiVersion"].as_str(), object["kind"].as_str()) {
        (Some("apps/v1"), Some("StatefulSet")) => {
            // Protobuf has no place for the type of an embedded object. The API server restores it only here.
            for claim in objects_in(object.pointer_mut("/spec/volumeClaimTemplates")) {
                claim.insert("apiVersion".into(), "v1".into());
                claim.insert("kind".into(), "PersistentVolumeClaim".into());
            }
            0
        }
        (Some("apiextensions.k8s.io/v1beta1"), Some("CustomResourceDefinition")) => {
            convert_definition(object).unwrap_or(0)
        }
        _ => 0,
    }
}

/// Converts a CustomResourceDefinition to v1. It is stored in v1beta1, which has not been served since Kubernetes 1.22.
///
/// Returns the size of the repeated JSON, or `None` if the object is left unchanged.
fn convert_definition(object: &mut Value) -> Option<usize> {
    let spec = object.get_mut("spec")?.as_object_mut()?;
    let version_count = spec.get("versions")?.as_array().filter(|versions| !versions.is_empty())?.len();
    let shared = SHARED_BY_VERSIONS.iter().filter_map(|(name, _)| spec.get(*name));
    let shared_size: usize = shared.map(|value| value.to_string().len()).sum();
    let repeated_size = shared_size.checked_mul(version_count).filter(|size| *size <= REPEATED_SIZE_MAX)?;
    spec.remove("version");
    for (name, name_in_version) in SHARED_BY_VERSIONS {
        let Some(shared) = spec.remove(name) else { continue };
        for version in objects_in(spec.get_mut("versions")) {
            version.insert(name_in_version.into(), shared.clone());
        }
    }
    for version in objects_in(spec.get_mut("versions")) {
        for column in objects_in(version.get_mut("additionalPrinterColumns")) {
            let path = column.remove("JSONPath");
            column.extend(path.map(|path| ("jsonPath".to_owned(), path)));
        }
    }
    if let Some(Value::Object(conversion)) = spec.get_mut("conversion") {
        convert_webhook(conversion);
    }
    // The default is true in v1beta1, and false in v1.
    match spec.remove("preserveUnknownFields").unwrap_or(true.into()) {
        Value::Bool(false) => {}
        other => drop(spec.insert("preserveUnknownFields".into(), other)),
    }
    object["apiVersion"] = "apiextensions.k8s.io/v1".into();
    Some(repeated_size)
}

fn convert_webhook(conversion: &mut Map<String, Value>) {
    let webhook =
        match (conversion.remove("webhookClientConfig"), conversion.remove("conversionReviewVersions")) {
            (None, None) => return,
            (None, versions) => json!({"conversionReviewVersions": versions}),
            (config, versions) => json!({"clientConfig": config, "conversionReviewVersions": versions}),
        };
    conversion.insert("webhook".into(), webhook);
}

fn objects_in(list: Option<&mut Value>) -> impl Iterator<Item = &mut Map<String, Value>> {
    list.and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}
