//! A recovery that is interrupted at every point.

use std::path::Path;

use disk::Disk;

use super::member::{Dir, Member, Writer, options, paths};
use crate::{Options, Paths, finish_interrupted, is_interrupted};

#[test]
fn no_member_starts_from_a_half_done_recovery_and_a_second_run_completes_it() {
    let mut member = Member::new(Writer::Kelson);
    member.fill("k", 3);
    let dir = member.stop();
    dir.zero_page(dir.root_page());
    let damaged = dir.disk.read(&paths().database()).unwrap();
    // The log lies outside the data directory, as with --wal-dir.
    let outside = Paths { wal_dir: "/log".into(), ..paths() };
    dir.disk.rename(&paths().wal_dir, &outside.wal_dir).unwrap();
    ["/", "/data/member"].iter().for_each(|path| dir.disk.sync_dir(Path::new(path)).unwrap());
    let segments = wal::segment_paths(&dir.disk, &outside.wal_dir).unwrap();
    let options = Options { paths: outside.clone(), ..options() };
    dir.disk.start_recording();
    dir.recover_with(&options).unwrap();
    let recording = dir.disk.recording();
    let mut finished = 0;
    for point in 0..=recording.last_point() {
        let crash = recording.crash_at(point);
        for survives in [false, true] {
            let disk = crash.image(&vec![survives; crash.pending().len()]).disk;
            let dir = Dir { disk, keys: dir.keys.clone() };
            if is_interrupted(&dir.disk, &outside).unwrap() {
                assert!(wal::sync_and_drop_cache(&dir.disk, &outside.wal_dir).is_err(), "at {point}");
                // Before Go's etcd fails on the log, it creates a missing database file.
                if !dir.disk.exists(&paths().database()).unwrap() {
                    dir.disk.write(&paths().database(), b"blank").unwrap();
                }
                // The second run finds the log without being told.
                finished += finish_interrupted(&dir.disk, &paths()).unwrap().iter().count();
            } else if dir.disk.read(&paths().database()).unwrap() == damaged {
                assert_eq!(wal::segment_paths(&dir.disk, &outside.wal_dir).unwrap(), segments);
                dir.recover_with(&options).unwrap();
            }
            assert!(dir.recover_with(&options).unwrap().is_none(), "at {point}");
            assert_eq!(dir.stored(), dir.keys, "at {point}");
            assert!(dir.disk.read(Path::new("/data/member.before-recover/snap/db")).unwrap() == damaged);
        }
    }
    assert!(finished > 10, "{finished}");
}
