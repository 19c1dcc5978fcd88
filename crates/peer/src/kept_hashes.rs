//! The response of `/kelson/hashes`, in JSON.

use membership::{ClusterId, MemberId};
use mvcc::{KvHash, Revision};
use serde::{Deserialize, Serialize};
use server::KeptHashes;

#[derive(Serialize, Deserialize)]
struct KeptJson {
    cluster_id: u64,
    member_id: u64,
    hashes: Vec<HashJson>,
}

#[derive(Serialize, Deserialize)]
struct HashJson {
    hash: u32,
    revision: u64,
    /// The revision of the compaction before, if there was one.
    compact_revision: Option<u64>,
}

pub fn encode(kept: &KeptHashes) -> String {
    let hash = |kept: &KvHash| HashJson {
        hash: kept.hash,
        revision: kept.revision.get(),
        compact_revision: kept.compact_revision.map(Revision::get),
    };
    let hashes = kept.hashes.iter().map(hash).collect();
    let json = KeptJson { cluster_id: kept.cluster_id.0, member_id: kept.member_id.0, hashes };
    serde_json::to_string(&json).expect("numbers always serialise")
}

/// Returns `None` if `body` is malformed.
pub fn decode(body: &[u8]) -> Option<KeptHashes> {
    let KeptJson { cluster_id, member_id, hashes } = serde_json::from_slice(body).ok()?;
    let hash = |json: HashJson| {
        let compact_revision = match json.compact_revision {
            Some(revision) => Some(Revision::new(revision)?),
            None => None,
        };
        Some(KvHash { hash: json.hash, revision: Revision::new(json.revision)?, compact_revision })
    };
    let hashes = hashes.into_iter().map(hash).collect::<Option<_>>()?;
    Some(KeptHashes { cluster_id: ClusterId(cluster_id), member_id: MemberId(member_id), hashes })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_read_back_and_malformed_ones_do_not() {
        let text = r#"{"cluster_id":1,"member_id":2,"hashes":[{"hash":7,"revision":9,"compact_revision":4},{"hash":8,"revision":4,"compact_revision":null}]}"#;
        assert_eq!(encode(&decode(text.as_bytes()).unwrap()), text);
        assert_eq!(decode(text.replace(":9", &format!(":{}", u64::MAX)).as_bytes()), None);
        assert_eq!(decode(b"404 page not found"), None);
    }
}
