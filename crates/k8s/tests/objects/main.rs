//! Reads keys and values that a real kube-apiserver wrote. `../fixtures/record.sh` holds the requests.
//! `pod.bin` and `compressed.bin` are the Pod and the Secret of `cargo xtask kubernetes --objects --next`.

mod documents;

use k8s::{Encoding, Metadata, ObjectKey};

const PROTOBUF: &[u8] = include_bytes!("../fixtures/protobuf.bin");
const JSON: &[u8] = include_bytes!("../fixtures/json.bin");
const CBOR: &[u8] = include_bytes!("../fixtures/cbor.bin");
const ENCRYPTED: &[u8] = include_bytes!("../fixtures/encrypted.bin");

#[test]
fn each_encoding_yields_the_metadata_and_the_last_writer() {
    for (value, encoding, api_version, kind, name) in [
        (PROTOBUF, Encoding::Protobuf, "v1", "ConfigMap", "protobuf"),
        (JSON, Encoding::Json, "example.com/v1", "Widget", "json"),
        (CBOR, Encoding::Cbor, "example.com/v1", "Widget", "cbor"),
    ] {
        let [api_version, kind, namespace, name, writer] =
            [api_version, kind, "default", name, "labeller"].map(|text| Some(text.to_owned()));
        let expected = Metadata { encoding, api_version, kind, namespace, name, writer };
        assert_eq!(Metadata::read(value), Some(expected));
    }
    let encrypted = Metadata::read(ENCRYPTED).unwrap();
    assert_eq!((encrypted.encoding, encrypted.writer), (Encoding::Encrypted, None));
}

#[test]
fn foreign_values_have_no_metadata() {
    let deep_json = [&b"{\"a\":"[..], &vec![b'['; 200_000]].concat();
    let deep_cbor = [&b"\xd9\xd9\xf7\xa1"[..], &vec![0x81; 200_000]].concat();
    let huge_map = [&b"\xd9\xd9\xf7\xa1\x82\xbb"[..], &[0xff; 8]].concat();
    for value in
        [&b""[..], b"k8s\0", br#"{"kind":"a"}"#, br#"["a","b",null]"#, &deep_json, &deep_cbor, &huge_map]
    {
        assert_eq!(Metadata::read(value), None);
    }
}

#[test]
fn deeply_nested_cbor_is_skipped() {
    let spec = [&b"\x44spec"[..], &vec![0x81; 10_000], b"\0"].concat();
    let value = [&b"\xd9\xd9\xf7\xa3"[..], &spec, b"\x44kind\x46Widget\x4aapiVersion\x42v1"].concat();
    assert_eq!(Metadata::read(&value).unwrap().kind.as_deref(), Some("Widget"));
}

#[test]
fn damage_causes_no_panic() {
    for value in [PROTOBUF, JSON, CBOR] {
        for at in 0..value.len() {
            Metadata::read(&value[..at]);
            for byte in [0, 0x1b, 0x5b, 0x7f, 0x80, 0xbb, 0xff] {
                Metadata::read(&[&value[..at], &[byte], &value[at + 1..]].concat());
            }
        }
    }
}

#[test]
fn real_keys_yield_the_names_of_the_api() {
    let keys = include_str!("../fixtures/keys.txt").lines();
    let keys: Vec<_> = keys.map(|key| ObjectKey::parse(key.as_bytes()).expect(key)).collect();
    for (kind, namespace, name) in [
        ("nodes", None, "one"),
        ("namespaces", None, "default"),
        ("services", Some("default"), "kubernetes"),
        ("endpoints", Some("default"), "one"),
        ("ingresses", Some("default"), "one"),
        ("example.com/widgets", Some("default"), "cbor"),
        ("apiextensions.k8s.io/customresourcedefinitions", None, "widgets.example.com"),
    ] {
        assert!(keys.contains(&ObjectKey { kind, namespace, name: name.as_bytes() }), "{kind}");
    }
}

#[test]
fn other_layouts_are_rejected() {
    let long = format!("{}/a", "k".repeat(64));
    for path in ["health", "pods/", "pods//a", "pods/a/b/c", "Pods/a", "a.b/c", "a..b/c/d", "é.b/c/d", &long]
    {
        assert_eq!(ObjectKey::parse(format!("/registry/{path}").as_bytes()), None, "{path}");
    }
    assert_eq!(ObjectKey::parse(b"/app/pods/a"), None);
}
