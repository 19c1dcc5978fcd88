//! Reads one key, and renders its value as YAML. No other code of the page's server sends values to the browser.

use std::time::Duration;

use client::Client;
use k8s::{Document, Metadata, Secrets};
use proto::etcdserverpb::{RangeRequest, RangeResponse};
use proto::mvccpb::KeyValue;
use serde_json::{Value, json};

/// Longer YAML is cut.
const YAML_BYTES_MAX: usize = 2 << 20;
/// A revision from another member's watch may arrive a moment later. The read waits this often, for 100 ms each time.
const CATCH_UP_WAITS: usize = 10;

/// Reads the key as it was at `revision`, or as it is now. The field `state` of the result is `found`, `absent` or
/// `compacted`.
pub async fn read(
    client: &Client,
    key: &[u8],
    revision: Option<i64>,
    secrets: Secrets,
) -> Result<Value, client::Error> {
    match read_at(client, key, revision.unwrap_or(0)).await {
        Ok(response) => {
            Ok(response.kvs.first().map_or(json!({ "state": "absent" }), |kv| describe(kv, secrets)))
        }
        Err(error) if error.is("etcdserver: mvcc: required revision has been compacted") => {
            // A key that has not changed since the revision still has the same value.
            let newest = read_at(client, key, 0).await?;
            let unchanged = newest.kvs.first().filter(|kv| Some(kv.mod_revision) <= revision);
            Ok(unchanged.map_or(json!({ "state": "compacted" }), |kv| describe(kv, secrets)))
        }
        Err(error) => Err(error),
    }
}

async fn read_at(client: &Client, key: &[u8], revision: i64) -> Result<RangeResponse, client::Error> {
    let request =
        RangeRequest { key: key.to_vec().into(), revision, serializable: true, ..Default::default() };
    for _ in 0..CATCH_UP_WAITS {
        match client.range(request.clone()).await {
            Err(error) if error.is("etcdserver: mvcc: required revision is a future revision") => {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            outcome => return outcome,
        }
    }
    client.range(request).await
}

fn describe(kv: &KeyValue, secrets: Secrets) -> Value {
    let decode = |secrets| Document::decode(&kv.key, &kv.value, secrets).at_revision(kv.mod_revision);
    let masked = decode(Secrets::Masked);
    let yaml = match secrets {
        Secrets::Masked => masked.to_yaml(),
        Secrets::Shown => decode(secrets).to_yaml(),
    };
    json!({
        "state": "found",
        "yaml": yaml[..yaml.floor_char_boundary(YAML_BYTES_MAX)],
        "is_cut": yaml.len() > YAML_BYTES_MAX,
        "has_secrets": masked.is_masked,
        "size_bytes": kv.value.len(),
        "mod_revision": kv.mod_revision,
        "version": kv.version,
        "lease": (kv.lease != 0).then(|| format!("{:x}", kv.lease)),
        "writer": writer(kv),
    })
}

/// Returns the manager of an object's newest change, as printable text.
pub fn writer(kv: &KeyValue) -> Option<String> {
    /// Kubernetes' own limit on the name of a manager.
    const BYTES_MAX: usize = 128;
    let name = Metadata::read(&kv.value)?.writer?;
    Some(top::escape(&name.as_bytes()[..name.floor_char_boundary(BYTES_MAX)]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_masked_answer_holds_no_secret() {
        let value =
            r#"{"apiVersion":"v1","kind":"Secret","metadata":{"name":"a"},"data":{"pin":"c2VzYW1l"}}"#;
        let kv =
            KeyValue { key: "/registry/secrets/shop/a".into(), value: value.into(), ..Default::default() };
        let masked = describe(&kv, Secrets::Masked);
        assert!(masked["has_secrets"] == true && !masked.to_string().contains("c2VzYW1l"), "{masked}");
        assert!(describe(&kv, Secrets::Shown).to_string().contains("c2VzYW1l"));
    }
}
