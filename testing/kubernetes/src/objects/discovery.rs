//! The resources that an API server stores, according to its discovery.

use serde_json::Value;
use support::failure::Outcome;

use super::create::NAMESPACE;
use crate::api_client::Client;

/// Each resource in each of its versions.
pub struct Resources(pub Vec<Resource>);

pub struct Resource {
    pub api_version: String,
    pub kind: String,
    pub is_namespaced: bool,
    /// The URL's path of the collection.
    pub path: String,
}

impl Resources {
    pub fn discover(client: &mut Client) -> Outcome<Resources> {
        let groups = client.get("/apis")?.must("list the API groups")?;
        let versions = items(&groups["groups"]).flat_map(|group| items(&group["versions"]));
        let versions = versions.map(|version| ("apis", text(&version["groupVersion"])));
        let mut all = Vec::new();
        for (root, api_version) in [("api", "v1")].into_iter().chain(versions) {
            let base = format!("/{root}/{api_version}");
            let listed = client.get(&base)?.must(&base)?;
            // Reviews cannot be watched, and subresources have a slash.
            let is_stored = |resource: &&Value| {
                items(&resource["verbs"]).any(|verb| verb == "watch")
                    && !text(&resource["name"]).contains('/')
            };
            all.extend(items(&listed["resources"]).filter(is_stored).map(|resource| {
                let is_namespaced = resource["namespaced"] == true;
                let scope = if is_namespaced { format!("/namespaces/{NAMESPACE}") } else { String::new() };
                Resource {
                    api_version: api_version.to_owned(),
                    kind: text(&resource["kind"]).to_owned(),
                    is_namespaced,
                    path: format!("{base}{scope}/{}", text(&resource["name"])),
                }
            }));
        }
        Ok(Resources(all))
    }

    /// Returns an object's resource in the object's version, or else in the most preferred one.
    pub fn of(&self, object: &Value) -> Option<&Resource> {
        let kind = group_kind(text(&object["apiVersion"]), text(&object["kind"]));
        let versions = self.0.iter().filter(|resource| resource.group_kind() == kind);
        versions.min_by_key(|resource| object["apiVersion"] != *resource.api_version)
    }
}

impl Resource {
    pub fn group_kind(&self) -> String {
        group_kind(&self.api_version, &self.kind)
    }
}

/// Returns a name such as `Deployment.apps` or `Pod`.
fn group_kind(api_version: &str, kind: &str) -> String {
    api_version.split_once('/').map_or(kind.to_owned(), |(group, _)| format!("{kind}.{group}"))
}

pub fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
