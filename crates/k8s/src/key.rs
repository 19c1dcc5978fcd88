//! The layout of keys: `/registry/[<group>/]<resource>/[<namespace>/]<name>`.

/// The default of kube-apiserver's `--etcd-prefix`, and OpenShift's value.
const PREFIXES: [&[u8]; 2] = [b"/registry/", b"/kubernetes.io/"];

/// Resources that are stored under another name than the API uses.
const RENAMED: [(&str, &str); 5] = [
    ("controllers/", "replicationcontrollers"),
    ("ingress/", "ingresses"),
    ("minions/", "nodes"),
    ("services/endpoints/", "endpoints"),
    ("services/specs/", "services"),
];

const COMMON_KINDS: [&str; 12] = [
    "configmaps",
    "deployments",
    "endpoints",
    "endpointslices",
    "events",
    "jobs",
    "leases",
    "nodes",
    "pods",
    "replicasets",
    "secrets",
    "services",
];

/// Groups are DNS names. Resources and namespaces are DNS labels.
const GROUP_LEN_MAX: usize = 253;
const LABEL_LEN_MAX: usize = 63;

/// The parts of an object's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObjectKey<'k> {
    /// The resource, with its group if the key has one: `pods`, `wgpolicyk8s.io/policyreports`.
    pub kind: &'k str,
    /// `None` for a cluster-scoped object.
    pub namespace: Option<&'k str>,
    pub name: &'k [u8],
}

impl<'k> ObjectKey<'k> {
    /// Returns `None` unless the key has Kubernetes' layout. Another program may use the same layout, so only
    /// the value proves that the key is Kubernetes'.
    pub fn parse(key: &'k [u8]) -> Option<ObjectKey<'k>> {
        ObjectKey::parse_path(PREFIXES.iter().find_map(|prefix| key.strip_prefix(*prefix))?)
    }

    /// Parses the part of a key after the API server's prefix and its slash.
    pub fn parse_path(path: &'k [u8]) -> Option<ObjectKey<'k>> {
        let (directory, name) = path.split_at(path.iter().rposition(|byte| *byte == b'/')? + 1);
        let (kind, rest) = split_kind(str::from_utf8(directory).ok()?)?;
        let namespace = rest.strip_suffix('/');
        (namespace.is_none_or(is_label) && !name.is_empty()).then_some(ObjectKey { kind, namespace, name })
    }
}

/// Returns whether `kind` is one of the built-in resources that make up most of a typical store.
pub fn is_common_kind(kind: &str) -> bool {
    COMMON_KINDS.contains(&kind)
}

/// Returns the kind and the rest of `directory`, which ends with a slash.
fn split_kind(directory: &str) -> Option<(&str, &str)> {
    let renamed = RENAMED.iter().find_map(|(stored, kind)| Some((*kind, directory.strip_prefix(stored)?)));
    if renamed.is_some() {
        return renamed;
    }
    let (first, rest) = directory.split_once('/')?;
    if is_label(first) {
        return Some((first, rest));
    }
    let (resource, rest) = rest.split_once('/')?;
    let is_group = first.len() <= GROUP_LEN_MAX && first.split('.').all(is_label);
    (is_group && is_label(resource)).then(|| (&directory[..first.len() + 1 + resource.len()], rest))
}

/// Returns whether the text has the length and the characters of a DNS label, such as the name of a namespace.
pub fn is_label(text: &str) -> bool {
    (1..=LABEL_LEN_MAX).contains(&text.len())
        && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}
