//! The usage report and its metrics in a cluster.

use std::time::Duration;

use proto::etcdserverpb::PutRequest;
use server::{ClusterState, Error, Server};
use tokio::time::{sleep, timeout};

use crate::maintenance::compact_all;
use crate::{Cluster, PATIENCE, config, put_with_retries, runtime, with_retries};

/// Waits until the report is current. Returns the objects, live bytes and history bytes of the Kubernetes
/// events.
async fn events(server: &Server) -> [u64; 3] {
    with_retries(|| server.linearizable_view()).await.expect("a view");
    let counted = async {
        loop {
            let view = server.view();
            let now = (view.revision(), view.compact_revision().unwrap_or_default());
            match server.usage() {
                Some(report) if (report.revision, report.compact_revision) == now => return report,
                _ => sleep(Duration::from_millis(20)).await,
            }
        }
    };
    let report = timeout(PATIENCE, counted).await.expect("counted in time");
    let (kind, figures) = &report.kinds.rows[0];
    assert_eq!((&**kind, &*report.details.namespaces[0].part), ("events", "private"));
    [figures.objects, figures.live_bytes, figures.history_bytes]
}

#[test]
fn the_counters_follow_a_revoke_a_snapshot_a_compaction_and_a_restart() {
    runtime().block_on(async {
        let mut cluster = Cluster::of(3).await;
        let leader = cluster.leader().await;
        let (near, far) = (cluster.server(leader).clone(), (leader + 1) % 3);
        let (lease, _) = with_retries(|| near.lease_grant(None, 1000)).await.expect("granted");
        let key = "/registry/events/private/leased".into();
        let leased = PutRequest { key, lease: lease.0, ..PutRequest::default() };
        with_retries(|| near.put(leased.clone())).await.expect("a put");
        put_with_retries(&near, "/registry/private/a", "v").await;
        assert_eq!(events(cluster.server(far)).await[0], 1);

        cluster.wires.cut(cluster.id(far));
        let revoked = with_retries(|| near.lease_revoke(lease)).await;
        assert!(matches!(revoked, Ok(_) | Err(Error::LeaseNotFound)), "{revoked:?}");
        for n in 0..400 {
            put_with_retries(&near, &format!("/registry/events/private/{}", n % 100), &"v".repeat(4096))
                .await;
        }
        cluster.wires.heal();
        cluster.leader().await;
        let [objects, live, history] = events(cluster.server(far)).await;
        assert!(cluster.wires.snapshots() > 0);
        assert!(objects == 100 && (409_600..420_000).contains(&live) && history > 3 * 409_600);
        assert_eq!(events(&near).await, [100, live, history]);

        compact_all(&near).await;
        assert_eq!(events(&near).await, [100, live, 0]);
        cluster.stop(far).await;
        cluster.start(config(far, &[], ClusterState::New), far).await;
        cluster.leader().await;
        assert_eq!(events(cluster.server(far)).await, [100, live, 0]);

        let metrics =
            prometheus::TextEncoder.encode_to_string(&near.metrics().registry.gather()).expect("text");
        assert!(metrics.contains(&format!("kelson_usage_live_bytes{{kind=\"events\"}} {live}\n")));
        assert!(metrics.contains("kelson_usage_objects{kind=\"other\"} 1\n"));
        assert!(!metrics.contains("private"));
    });
}
