use std::fs;

use super::*;
use crate::changes::TableName;
use crate::proof::{self, ProofName, Verdict};

impl Cluster {
    pub(super) fn prove(&self) -> Result<ProofName, Error> {
        self.prove_while(&mut || ControlFlow::Continue(()))
    }

    fn prove_while(&self, keep_going: &mut dyn FnMut() -> ControlFlow<()>) -> Result<ProofName, Error> {
        let dir = self.dir.path().join("scratch");
        let proof = proof::run(&self.archive, self.timeline, &dir, keep_going);
        assert_eq!(fs::read_dir(dir).unwrap().count(), 0, "the scratch file is removed");
        Ok(proof?.name)
    }

    fn verdicts(&self) -> Vec<(u64, Verdict)> {
        let proofs = self.archive.list::<ProofName>(self.timeline, None).unwrap();
        proofs.iter().map(|proof| (proof.name.base.0, proof.name.verdict)).collect()
    }

    fn tabled(&self) -> Vec<u64> {
        let tables = self.archive.list::<TableName>(self.timeline, None).unwrap();
        tables.iter().flat_map(|table| table.name.first.0..=table.name.last.0).collect()
    }
}

#[test]
fn proofs_cover_the_whole_log_with_tables() {
    let mut cluster = Cluster::steady(60, &[10, 30, 45]);
    cluster.mark(60, |_| {});
    let proof = cluster.prove().unwrap();
    assert_eq!((proof.base, proof.index, proof.verdict), (Index(9), Index(12), Verdict::Verified));
    cluster.put(65);
    cluster.base(66);
    cluster.put(67);
    cluster.piece(70);
    cluster.prove().unwrap();
    assert_eq!(cluster.verdicts(), [(9, Verdict::Verified), (13, Verdict::Verified)]);
    assert_eq!(cluster.tabled(), Vec::from_iter(3..=14));
}

#[test]
fn each_fault_gets_a_bad_verdict_with_its_reason() {
    type Fault = fn(&mut Cluster);
    let faults: [(Fault, Verdict, &str); 6] = [
        (|it| it.mark(60, |digest| digest.keys ^= 1), Verdict::Mismatch, "keys"),
        (|it| it.mark(60, |digest| digest.leases ^= 1), Verdict::Mismatch, "leases"),
        (|it| damage(it.base_at(20)), Verdict::Damaged, "/bases/"),
        (|it| damage(it.piece_at(60)), Verdict::Damaged, "/log/"),
        (|it| fs::remove_file(it.piece_at(40)).unwrap(), Verdict::Damaged, "entry 7"),
        (|it| fs::remove_file(it.path_of(&it.catalog().marks[0].blob)).unwrap(), Verdict::Damaged, "mark"),
    ];
    for (fault, verdict, word) in faults {
        let mut cluster = Cluster::steady(60, &[20]);
        fault(&mut cluster);
        assert_eq!(cluster.prove().unwrap().verdict, verdict, "{word}");
        let stored = cluster.archive.list::<ProofName>(cluster.timeline, None).unwrap();
        let reason = proof::reason(&cluster.archive, &stored[0]).unwrap();
        assert!(reason.contains(word), "{reason}");
        assert_eq!(cluster.tabled(), [0; 0]);
    }
}

#[test]
fn an_old_damaged_base_is_noted_once_and_does_not_stop_the_proof() {
    let cluster = Cluster::steady(60, &[10, 40]);
    damage(cluster.base_at(10));
    cluster.prove().unwrap();
    cluster.prove().unwrap();
    assert_eq!(cluster.verdicts(), [(2, Verdict::Damaged), (8, Verdict::Verified), (8, Verdict::Verified)]);
}

#[test]
fn a_stop_at_any_point_stores_no_verdict() {
    let cluster = Cluster::steady(30, &[10, 20]);
    for stop_at in 0.. {
        let mut calls = 0..stop_at;
        match cluster
            .prove_while(&mut || calls.next().map_or(ControlFlow::Break(()), |_| ControlFlow::Continue(())))
        {
            Err(Error::Stopped) => assert_eq!(cluster.verdicts(), []),
            other => return assert!(other.unwrap().verdict.is_good() && stop_at > 3),
        }
    }
}

#[test]
#[expect(deprecated, reason = "most keys in use are of this kind")]
fn without_the_identity_there_is_no_verdict() {
    use age::secrecy::ExposeSecret;
    let (mut cluster, identity) = (Cluster::new(), age::x25519::Identity::generate());
    let (recipient, file) = (identity.to_public().to_string(), cluster.dir.path().join("identity"));
    cluster.archive.keys = Keys::new(&recipient, None).unwrap();
    cluster.put(5);
    cluster.base(6);
    cluster.put(7);
    cluster.piece(10);
    assert!(matches!(cluster.prove(), Err(Error::NoIdentity)));
    assert_eq!(cluster.verdicts(), []);
    fs::write(&file, identity.to_string().expose_secret()).unwrap();
    cluster.archive.keys = Keys::new(&recipient, Some(file)).unwrap();
    assert!(cluster.prove().unwrap().verdict.is_good());
}
