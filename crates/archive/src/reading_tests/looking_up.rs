//! Tests of [`Lookup`]. They delete the files that it must not need.

use std::fs::remove_file;

use bytes::Bytes;
use proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};

use super::*;
use crate::changes::{Action, Lookup, Selector, TableName};

impl Cluster {
    fn look_up<T>(&self, selector: Selector, work: impl FnOnce(&mut Lookup<'_, '_>) -> T) -> T {
        let (catalog, path) = (self.catalog(), self.dir.path().join("scratch"));
        with_run(|run| work(&mut Lookup::new(&self.archive, &catalog, vec![selector], path, run).unwrap()))
    }

    /// Returns the keys of `selector` at `moment`, as `key=value`.
    fn selected(&self, selector: Selector, moment: Moment) -> Result<String, Error> {
        let (_, versions) = self.look_up(selector, |lookup| lookup.state(moment))?;
        let pairs =
            versions.iter().map(|(key, it)| format!("{}={}", key.escape_ascii(), it.value.escape_ascii()));
        Ok(pairs.collect::<Vec<_>>().join(" "))
    }

    fn write_tables(&self) {
        crate::proof::run(&self.archive, self.timeline, self.dir.path(), &mut || ControlFlow::Continue(()))
            .unwrap();
    }
}

fn k() -> Selector {
    Selector::Key("k".into())
}

#[test]
fn every_moment_has_the_same_answer_with_and_without_tables() {
    let cluster = Cluster::steady(60, &[10, 30]);
    let check = || {
        for secs in 10..=60 {
            let expected = format!("k={}", secs / 5 * 5);
            assert_eq!(cluster.selected(k(), Moment::Time(at(secs))).unwrap(), expected);
            assert_eq!(
                cluster.selected(k(), Moment::Revision(revision(1 + secs as u64 / 5))).unwrap(),
                expected
            );
        }
        assert!(cluster.selected(k(), Moment::Revision(revision(14))).is_err());
    };
    check();
    cluster.write_tables();
    check();
}

#[test]
fn a_value_in_a_table_needs_only_its_piece() {
    let cluster = Cluster::steady(60, &[10, 30]);
    cluster.write_tables();
    [cluster.base_at(10), cluster.base_at(30), cluster.piece_at(40), cluster.piece_at(60)]
        .into_iter()
        .for_each(damage);
    assert_eq!(cluster.selected(k(), Moment::Revision(revision(10))).unwrap(), "k=45");
    let times =
        |age| cluster.look_up(k(), |lookup| lookup.rows(b"k", age)).unwrap().map(|era| era.rows[0].time);
    assert_eq!([0, 1, 2].map(times), [Some(at(35)), Some(at(15)), None]);
    assert!(cluster.selected(k(), Moment::Revision(revision(8))).unwrap_err().is_damage());
    cluster.overlapping_piece(41, 6, 8);
    assert_eq!(cluster.selected(k(), Moment::Revision(revision(8))).unwrap(), "k=35");
}

#[test]
fn a_damaged_table_is_replaced_by_a_replay_and_a_gap_is_reported() {
    let cluster = Cluster::steady(60, &[10, 40]);
    cluster.write_tables();
    let tables = cluster.archive.list::<TableName>(cluster.timeline, None).unwrap();
    tables.iter().for_each(|table| damage(cluster.path_of(&table.blob)));
    remove_file(cluster.piece_at(30)).unwrap();
    cluster.look_up(k(), |lookup| {
        let eras = [0, 1].map(|age| lookup.rows(b"k", age).unwrap().unwrap());
        assert_eq!(eras.map(|era| (era.rows.len(), era.ends_in_gap)), [(4, false), (2, true)]);
        assert_eq!(lookup.notes.len(), 2);
        assert!(lookup.versions(&"k".into(), &[revision(7)]).is_err());
    });
}

#[test]
fn a_namespace_joins_its_base_with_later_puts_and_expired_leases() {
    let put = |key: &'static str, value: &'static str| PutRequest {
        key: key.into(),
        value: value.into(),
        ..Default::default()
    };
    let mut cluster = Cluster::new();
    cluster.commit(1, Command::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 60 }));
    cluster.commit(2, Command::Put(PutRequest { lease: 7, ..put("/a/shop/leased", "1") }));
    cluster.commit(3, Command::Put(put("/b/shop/kept", "2")));
    cluster.commit(4, Command::Put(put("/b/shops/other", "3")));
    cluster.piece(5);
    cluster.base(5);
    cluster.commit(6, Command::Put(put("/c/shop/new", "4")));
    for key in ["/b/shop/kept", "/c/shop/new"] {
        cluster.commit(7, Command::Put(PutRequest { ignore_value: true, ..put(key, "") }));
    }
    cluster.piece(8);
    cluster.write_tables();
    cluster.commit(9, Command::LeaseRevoke(LeaseRevokeRequest { id: 7 }));
    cluster.piece(10);
    let shop = |moment| cluster.selected(Selector::Parent("shop".into()), moment).unwrap();
    assert_eq!(shop(Moment::Time(at(8))), "/a/shop/leased=1 /b/shop/kept=2 /c/shop/new=4");
    assert_eq!(shop(Moment::Newest), "/b/shop/kept=2 /c/shop/new=4");
    let key = Bytes::from("/b/shop/kept");
    let era = cluster.look_up(Selector::Key(key.clone()), |lookup| lookup.rows(&key, 0)).unwrap().unwrap();
    assert_eq!(era.rows[0].action, Action::Keep);
}
