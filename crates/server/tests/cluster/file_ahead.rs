//! Starts from a database file that holds more than the write-ahead log.

use std::path::Path;

use disk::{Disk, MemDisk};
use server::{ClusterState, Config};

use crate::{Cluster, count, put_with_retries, runtime};

const LOG: &str = "/data/member/wal";

fn config(n: usize) -> Config {
    crate::config(n, &[0, 1, 2], ClusterState::New)
}

/// Returns a cluster and the position of its stopped member, which has 31 keys in its database file and one
/// in its log.
async fn with_file_ahead() -> (Cluster, usize) {
    let mut cluster = Cluster::of(3).await;
    let late = (cluster.leader().await + 1) % 3;
    put_with_retries(cluster.server(late), "before", "v").await;
    cluster.agree().await;
    cluster.stop(late).await;
    let disk = cluster.disks[late].clone();
    let names = disk.list(Path::new(LOG)).expect("listed");
    let log: Vec<_> = names.iter().map(|name| disk.read(&Path::new(LOG).join(name)).expect("read")).collect();
    cluster.start(config(late), late).await;
    for n in 0..30 {
        put_with_retries(cluster.server(late), &format!("k{n}"), "v").await;
    }
    cluster.agree().await;
    cluster.stop(late).await;
    disk.remove_dir_all(Path::new(LOG)).expect("removed");
    disk.create_dir_all(Path::new(LOG)).expect("made");
    for (name, bytes) in names.iter().zip(&log) {
        disk.write(&Path::new(LOG).join(name), bytes).expect("written");
    }
    (cluster, late)
}

/// The commit index must not be raised beyond the log. etcd before 3.7.4 did so, and could not start again.
#[test]
fn a_new_cluster_can_be_forced_from_a_file_ahead_of_its_log() {
    runtime().block_on(async {
        let (mut cluster, late) = with_file_ahead().await;
        cluster.stop((late + 1) % 3).await;
        cluster.stop((late + 2) % 3).await;
        for force_new_cluster in [true, false] {
            cluster.start(Config { force_new_cluster, ..config(late) }, late).await;
            put_with_retries(cluster.server(late), "after", "v").await;
            assert_eq!(count(cluster.server(late)).await, 32);
            cluster.stop(late).await;
        }
    });
}

/// An etcd follower can leave its database file ahead of its log if it is killed while writing the log.
#[test]
fn a_file_ahead_of_its_log_is_accepted_only_if_etcd_wrote_it() {
    runtime().block_on(async {
        let (mut cluster, late) = with_file_ahead().await;
        let unrepaired = Config { auto_repair: false, ..config(late) };
        let refused =
            cluster.try_start(unrepaired, late).await.expect_err("it would vote without what it promised");
        assert!(refused.to_string().contains("it has lost entries"), "{refused}");
        unsign(&cluster.disks[late]);
        for round in 0..2 {
            cluster.start(config(late), late).await;
            put_with_retries(cluster.server(late), "after", &round.to_string()).await;
            cluster.agree().await;
            assert_eq!(count(cluster.server(late)).await, 32);
            cluster.stop(late).await;
        }
    });
}

/// Makes the database file look written by bbolt, by zeroing the signature and the seal after the first 80 bytes of
/// each meta page.
fn unsign(disk: &MemDisk) {
    let path = Path::new("/data/member/snap/db");
    let mut file = disk.read(path).expect("read");
    for page in [0, 4096] {
        file[page + 80..page + 128].fill(0);
    }
    disk.write(path, &file).expect("written");
}
