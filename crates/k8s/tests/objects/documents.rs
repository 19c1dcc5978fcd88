//! Whole values as YAML. `cargo xtask kubernetes --objects` compares every kind with kubectl.

#![cfg(test)]

use std::io::Write;

use k8s::{Content, Document, Metadata, Secrets, to_yaml};

use super::{CBOR, ENCRYPTED, JSON, PROTOBUF};

const POD: &[u8] = include_bytes!("../fixtures/pod.bin");
const COMPRESSED: &[u8] = include_bytes!("../fixtures/compressed.bin");

const SECRET_KEY: &[u8] = b"/registry/secrets/shop/till";
/// The password, and its base64.
const PASSWORD: [&str; 2] = ["open-sesame!", "b3Blbi1zZXNhbWUh"];
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Encodes a length-delimited field of protobuf.
fn field(number: u32, parts: &[&[u8]]) -> Vec<u8> {
    let mut out = Vec::new();
    prost::encoding::bytes::encode(number, &parts.concat(), &mut out);
    out
}

fn pair(number: u32, first: &str, second: &str) -> Vec<u8> {
    field(number, &[&field(1, &[first.as_bytes()]), &field(2, &[second.as_bytes()])])
}

fn protobuf(api_version: &str, kind: &str, fields: &[&[u8]]) -> Vec<u8> {
    [&b"k8s\0"[..], &pair(1, api_version, kind), &field(2, fields)].concat()
}

fn frame(algorithm: u8, body: &[u8]) -> Vec<u8> {
    let start = [0, b'k', b'8', b's', algorithm];
    let checksum = crc32c::crc32c(&[&start[..], body].concat());
    [&start[..], &checksum.to_le_bytes(), body].concat()
}

fn deflated(declared_size: usize, value: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    prost::encoding::encode_varint(declared_size as u64, &mut body);
    let mut encoder = flate2::write::DeflateEncoder::new(body, flate2::Compression::fast());
    encoder.write_all(value).unwrap();
    frame(1, &encoder.finish().unwrap())
}

/// Returns one Secret in protobuf, JSON and CBOR.
fn secrets() -> [Vec<u8>; 3] {
    let [plain, base64] = PASSWORD;
    let applied = format!(r#"{{"data":{{"password":"{base64}"}}}}"#);
    let metadata = field(1, &[&field(1, &[b"till"]), &field(2, &[]), &pair(12, LAST_APPLIED, &applied)]);
    let json = serde_json::json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"annotations": {LAST_APPLIED: applied}},
        "data": {"password": base64}, "stringData": {"again": plain},
    });
    let cbor = b"\xd9\xd9\xf7\xa3\x44kind\x46Secret\x4aapiVersion\x42v1\x44data\xa1\x48password\xd6\x4c";
    [
        protobuf("v1", "Secret", &[&metadata, &pair(2, "password", plain), &pair(4, "again", plain)]),
        json.to_string().into_bytes(),
        [&cbor[..], plain.as_bytes()].concat(),
    ]
}

fn shown(value: &[u8]) -> String {
    to_yaml(b"key", value, Secrets::Shown)
}

fn assert_hidden(key: &[u8], value: &[u8]) {
    let document = Document::decode(key, value, Secrets::Masked);
    let yaml = document.to_yaml();
    assert!(matches!(document.content, Content::Object(_) | Content::Withheld), "{yaml}");
    assert!(PASSWORD.iter().all(|password| !yaml.contains(password)), "{yaml}");
}

#[test]
fn real_objects_are_decoded_in_each_encoding() {
    let tree = |value| match Document::decode(b"", value, Secrets::Masked).at_revision(7).content {
        Content::Object(tree) => tree,
        other => panic!("{other:?}"),
    };
    assert_eq!(tree(PROTOBUF)["data"]["a"], "b");
    assert_eq!(tree(PROTOBUF)["metadata"]["resourceVersion"], "7");
    assert_eq!(tree(COMPRESSED)["data"]["password"], "<hidden, 11 bytes>");
    assert_eq!(Metadata::read(COMPRESSED).unwrap().name.as_deref(), Some("sample"));
    let pod = &tree(POD)["spec"];
    assert_eq!(pod["terminationGracePeriodSeconds"], 0, "a pointer to zero is kept");
    assert_eq!(pod.get("hostNetwork"), None, "a plain zero is omitted");
    assert_eq!(pod["volumes"][0], serde_json::json!({"name": "scratch", "emptyDir": {}}), "an inline field");
    for value in [JSON, CBOR] {
        assert_eq!(tree(value)["data"]["list"], serde_json::json!([1, -70000, 0.1, true, null, [], {}]));
    }
}

#[test]
fn other_values_are_text_or_base64() {
    assert_eq!(shown(b""), "\"\"\n");
    assert_eq!(shown(br#"{"leader": "a"}"#), "'{\"leader\": \"a\"}'\n");
    assert_eq!(shown(b"one\ntwo\n"), "|\n  one\n  two\n");
    assert_eq!(shown(b"\0\x01\xff"), "!!binary |\n  AAH/\n");
    assert_eq!(shown("\x1b[2J\u{9b}\u{202e}\u{2028}".as_bytes()), "\"\\e[2J\\x9B\\u202E\\L\"\n");
}

#[test]
fn an_encrypted_value_shows_its_envelope() {
    let mut value = b"k8s:enc:kms:v2:prod-2026:".to_vec();
    value.resize(1204, b':');
    let expected =
        "# encrypted by Kubernetes (kms v2, key \"prod-2026\"), 1,204 bytes: read it through the API\n";
    assert_eq!(shown(&value), expected);
    assert!(shown(ENCRYPTED).starts_with("# encrypted by Kubernetes (aesgcm v1, key \"one\"), 226 bytes"));
}

#[test]
fn unknown_kinds_and_fields_are_reported() {
    let metadata = field(1, &[&field(1, &[b"a"]), &field(15, &[])]);
    let yaml = shown(&protobuf("route.openshift.io/v1", "Route", &[&metadata, &field(2, &[b"spec"])]));
    assert!(
        yaml.starts_with("# unknown kind") && yaml.ends_with("kind: Route\nmetadata:\n  name: a\n"),
        "{yaml}"
    );
    let yaml = shown(&protobuf("v1", "ConfigMap", &[&metadata, &field(90, &[b"new"]), b"\xd8\x05\x07"]));
    assert!(yaml.starts_with("# fields that"), "{yaml}");
    assert!(yaml.ends_with("unknownField90OfConfigMap: new\nunknownField91OfConfigMap: 7\n"), "{yaml}");
}

#[test]
fn compressed_values_read_like_plain_ones() {
    let long_annotation = field(1, &[&field(1, &[b"a"]), &pair(12, "b", &"c".repeat(5000))]);
    let large = protobuf("v1", "ConfigMap", &[&long_annotation, &pair(2, "d", &"e".repeat(100_000))]);
    for value in [PROTOBUF, JSON, CBOR, &large] {
        for compressed in [frame(0, value), deflated(value.len(), value)] {
            assert_eq!(shown(&compressed), shown(value));
            assert_eq!(Metadata::read(&compressed), Some(Metadata::read(value).unwrap()));
        }
    }
}

#[test]
fn a_bad_frame_is_explained() {
    let mut flipped = deflated(JSON.len(), JSON);
    flipped[20] ^= 1;
    for (value, reason) in [
        (flipped, "its checksum is wrong"),
        (frame(2, JSON), "its algorithm 2 is unknown"),
        (deflated(3 << 20, JSON), "it would inflate to more than 2 MiB"),
        (deflated(10, JSON), "it is malformed"),
        (b"\0k8s".to_vec(), "it is malformed"),
        // The size 0, and 400 empty blocks before the final one.
        (frame(1, &[&[0][..], &[2, 8, 0x20, 0x80, 0].repeat(100), &[3, 0]].concat()), "it is malformed"),
    ] {
        assert!(shown(&value).starts_with(&format!("# compressed by Kubernetes, but {reason}\n!!binary")));
        assert_eq!(Document::decode(b"key", &value, Secrets::Masked).content, Content::Withheld);
        assert_eq!(Metadata::read(&value), None);
    }
}

#[test]
fn secrets_are_masked_in_each_encoding_under_any_key() {
    for value in secrets().into_iter().flat_map(|value| [deflated(value.len(), &value), value]) {
        assert_hidden(b"key", &value);
        assert!(to_yaml(b"key", &value, Secrets::Masked).contains("\n  password: <hidden, 12 bytes>\n"));
        assert!(shown(&value).contains(&format!("\n  password: {}\n", PASSWORD[1])));
    }
    assert_hidden(SECRET_KEY, PASSWORD[0].as_bytes());
    assert_hidden(b"/prod/secrets/shop/till", PASSWORD[0].as_bytes());
    assert_hidden(b"key", format!("kind: Secret\nstringData: {{a: {}}}", PASSWORD[0]).as_bytes());
}

#[test]
fn an_embedded_secret_is_masked_but_not_a_reference() {
    let secret: serde_json::Value = serde_json::from_slice(&secrets()[1]).unwrap();
    let mut object = serde_json::json!({
        "apiVersion": "example.com/v1", "kind": "Secret", "data": {"apiVersion": "v1", "kind": "Secret", "name": "till"},
    });
    assert!(
        !Document::decode(b"/registry/a/secrets/b", object.to_string().as_bytes(), Secrets::Masked).is_masked
    );
    object["metadata"]["annotations"][LAST_APPLIED] = secret.to_string().into();
    object["spec"] = vec![secret].into();
    assert_hidden(b"key", object.to_string().as_bytes());
}

#[test]
fn an_encoded_copy_in_a_known_annotation_is_masked() {
    let mut secret: serde_json::Value = serde_json::from_slice(&secrets()[1]).unwrap();
    for name in ["banzaicloud.com/last-applied", "objectset.rio.cattle.io/applied"] {
        secret["metadata"]["annotations"][name] = PASSWORD[1].into();
    }
    assert_hidden(b"key", secret.to_string().as_bytes());
}

#[test]
fn a_damaged_secret_stays_hidden() {
    for value in secrets() {
        assert_hidden(b"key", &value[..value.len() - 1]);
        for at in 0..value.len() {
            assert_hidden(SECRET_KEY, &value[..at]);
            for bit in 0..8 {
                let mut damaged = value.clone();
                damaged[at] ^= 1 << bit;
                assert_hidden(SECRET_KEY, &damaged);
            }
        }
    }
}

#[test]
fn deep_nesting_is_bounded_in_stack_and_output() {
    let json = |depth: usize, innermost: &str| {
        format!(
            r#"{{"apiVersion":"a/v1","kind":"A","b":{}{innermost}{}}}"#,
            "[".repeat(depth),
            "]".repeat(depth)
        )
    };
    let schema = |depth| {
        // The field `not` of JSONSchemaProps.
        let schema = (0..depth).fold(Vec::new(), |inner, _| field(28, &[&inner]));
        let spec = field(2, &[&field(5, &[&field(1, &[&schema])])]);
        protobuf("apiextensions.k8s.io/v1beta1", "CustomResourceDefinition", &[&spec])
    };
    let cbor = |depth| {
        [&b"\xd9\xd9\xf7\xa3\x44kind\x41A\x4aapiVersion\x42v1\x41b"[..], &vec![0x81; depth], b"\0"].concat()
    };
    for (depth, is_decoded) in [(190, true), (5000, false)] {
        for value in [json(depth, "0").into_bytes(), schema(depth), cbor(depth)] {
            let document = Document::decode(b"", &value, Secrets::Masked);
            assert_eq!(matches!(document.content, Content::Object(_)), is_decoded);
            assert!(document.to_yaml().len() < 100_000);
        }
    }
    let wide = json(190, &["0"; 5000].join(","));
    assert_eq!(shown(wide.as_bytes()).len(), wide.len() + 1, "one line of JSON");
    // Each empty container status stands for seven fields.
    let statuses = protobuf("v1", "Pod", &[&field(3, &[&field(8, &[]).repeat(5000)])]);
    assert!(shown(&statuses).contains("too complex to decode\n!!binary"));
}

#[test]
fn mutated_values_give_printable_text() {
    let mut state = 1_u64;
    let mut below = |limit: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % limit
    };
    for seed in [PROTOBUF, POD, JSON, CBOR, ENCRYPTED] {
        for _ in 0..500 {
            let mut value = seed.to_vec();
            for _ in 0..=below(3) {
                let at = below(value.len());
                match below(4) {
                    0 => drop(value.remove(at)),
                    1 => value.insert(at, below(256) as u8),
                    _ => value[at] = below(256) as u8,
                }
            }
            let yaml = Document::decode(b"", &value, Secrets::Masked).at_revision(1).to_yaml();
            assert!(
                yaml.ends_with('\n') && !yaml.contains(|c: char| c.is_control() && c != '\n'),
                "{yaml:?}"
            );
        }
    }
}
