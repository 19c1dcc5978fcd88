//! The example in `testing/support/README.md`.

use serde_json::json;
use support::certificates::Authority;
use support::cluster;
use support::failure::Outcome;
use support::member::{Programs, WAIT};

#[test]
fn a_write_survives_the_death_of_the_leader() -> Outcome {
    let dir = tempfile::tempdir()?;
    let programs = Programs::in_folder(env!("CARGO_BIN_EXE_etcd").trim_end_matches("etcd"));
    let mut members = cluster::plan::<3>(&programs, dir.path())?;
    let authority = Authority::new(&dir.path().join("ca"))?;
    members.iter_mut().try_for_each(|member| member.use_tls(&authority))?;
    cluster::start(&mut members)?;

    WAIT.until_ok(|| members[0].call("kv/put", &json!({ "key": "a2V5", "value": "dmFsdWU=" })))?;
    let leader = cluster::leader(&members)?;
    members[leader].kill();

    let survivor = &members[(leader + 1) % 3];
    let found = WAIT.until_ok(|| survivor.call("kv/range", &json!({ "key": "a2V5" })))?;
    assert_eq!(found["kvs"][0]["value"], "dmFsdWU=");
    Ok(())
}
