//! The target for Kubernetes' keys and objects.

use k8s::{Content, Document, Metadata, ObjectKey, Secrets};

pub fn read(data: &[u8]) {
    let _ = Metadata::read(data);
    if let Some(key) = ObjectKey::parse(data) {
        assert!(data.ends_with(key.name));
        assert!(key.kind.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-./".contains(&byte)));
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    vec![
        include_bytes!("../../../crates/k8s/tests/fixtures/protobuf.bin").to_vec(),
        include_bytes!("../../../crates/k8s/tests/fixtures/json.bin").to_vec(),
        include_bytes!("../../../crates/k8s/tests/fixtures/cbor.bin").to_vec(),
        b"/registry/example.com/widgets/default/one".to_vec(),
        b"/registry/services/specs/default/one".to_vec(),
    ]
}

/// Prints a value as YAML. A compressed value gets a valid checksum first, so that mutations reach the inflater.
pub fn print(data: &[u8]) {
    let mut value = data.to_vec();
    if value.starts_with(b"\0k8s") && value.len() >= 9 {
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&value[..5]), &value[9..]);
        value[5..9].copy_from_slice(&checksum.to_le_bytes());
    }
    let _ = Metadata::read(&value);
    let yaml = Document::decode(b"key", &value, Secrets::Shown).at_revision(1).to_yaml();
    assert!(yaml.ends_with('\n') && !yaml.contains(|c: char| c.is_control() && c != '\n'), "{yaml:?}");
    let secret = Document::decode(b"/registry/secrets/a/b", &value, Secrets::Masked);
    assert!(matches!(secret.content, Content::Object(_) | Content::Withheld));
}

pub fn value_seeds() -> Vec<Vec<u8>> {
    let mut all = seeds();
    all.extend([
        include_bytes!("../../../crates/k8s/tests/fixtures/encrypted.bin").to_vec(),
        include_bytes!("../../../crates/k8s/tests/fixtures/compressed.bin").to_vec(),
        include_bytes!("../../../crates/k8s/tests/fixtures/pod.bin").to_vec(),
        br#"{"apiVersion":"apiextensions.k8s.io/v1beta1","kind":"CustomResourceDefinition","spec":{"versions":[{}],
            "additionalPrinterColumns":[{"JSONPath":".a"}],"conversion":{"webhookClientConfig":{}}}}"#
            .to_vec(),
        br#"{"apiVersion":"v1","kind":"Secret","data":{"a":"YQ=="},"metadata":{"name":"2024-02-29T1:2:3Z"}}"#.to_vec(),
    ]);
    all
}
