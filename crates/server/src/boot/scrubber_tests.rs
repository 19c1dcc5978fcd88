//! Drives a lone member and its scrubber turn by turn, on a disk whose device differs from its page cache.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use disk::{Disk, MemDisk, OpenMode};
use proto::etcdserverpb::{CompactionRequest, PutRequest, RangeRequest};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use wal::SegmentName;

use super::BootError;
use super::member::{Stage, Stages};
use crate::config::Config;
use crate::error::Error;
use crate::requests::server::Server;
use crate::state::clock::Clock;
use crate::state::damage::FileHealth;
use crate::state::environment::Environment;
use crate::state::inputs::BackendInput;

const TICK: Duration = Duration::from_millis(100);
const DAY: Duration = Duration::from_secs(24 * 3600);
const KEYS: u8 = 12;
const VALUE_BYTES: usize = 3000;
/// The key whose value is damaged.
const VICTIM: u8 = 9;

struct Site {
    server: Server,
    stages: Stages,
    _tasks: JoinSet<()>,
    disk: MemDisk,
    clock: Clock,
    runtime: Runtime,
}

fn config() -> Config {
    Config::single("a", "/data".into())
}

fn db_path() -> PathBuf {
    config().snap_dir().join("db")
}

fn value(key: u8) -> Vec<u8> {
    vec![0xa0 + key; VALUE_BYTES]
}

impl Site {
    fn start(disk: MemDisk, clock: Clock, config: Config) -> Result<Site, BootError> {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let log = wal::Options { segment_bytes: 16 << 10, zero_ahead_bytes: 0 };
        let environment =
            Environment { disk: Arc::new(disk.clone()), clock: clock.clone(), log, ..Environment::default() };
        let (server, mut stages) = Stages::assemble(config, environment, runtime.handle())?;
        stages.begin();
        let tasks = stages.start_tasks(runtime.handle());
        let mut site = Site { server, stages, _tasks: tasks, disk, clock, runtime };
        site.run_until(|site| {
            site.server.is_leader() && site.server.raft().applied_term() == site.server.raft().term()
        });
        Ok(site)
    }

    /// Starts a member and writes [`KEYS`] keys. Each value then lies only once in the database file.
    fn filled(config: Config) -> Site {
        let mut site = Site::start(MemDisk::new(), Clock::simulated(), config).unwrap();
        (0..KEYS).for_each(|key| site.put(key));
        site.defragment();
        site
    }

    fn put(&mut self, key: u8) {
        let request =
            PutRequest { key: vec![key + 1].into(), value: value(key).into(), ..PutRequest::default() };
        let server = self.server.clone();
        let put = self.runtime.spawn(async move { server.put(request).await.map(drop) });
        self.run_until(|_| put.is_finished());
        self.runtime.block_on(put).unwrap().unwrap();
    }

    fn defragment(&mut self) {
        let (reply, done) = tokio::sync::oneshot::channel();
        self.stages.shared.files.to_backend.send(BackendInput::Defragment(reply)).unwrap();
        self.run_until(|_| !done.is_empty());
    }

    /// Compacts all history, and waits until its records are deleted or the compaction has paused.
    fn compact(&mut self) -> Result<(), Error> {
        let request = CompactionRequest { revision: self.server.view().revision().to_wire(), physical: true };
        let server = self.server.clone();
        let compact = self.runtime.spawn(async move { server.compact(request).await });
        self.run_until(|_| compact.is_finished());
        self.runtime.block_on(compact).unwrap()
    }

    /// Returns the revision of the last finished compaction, and the number of records in the database file.
    fn compacted_file(&self) -> (Option<mvcc::Revision>, usize) {
        let tx = self.stages.shared.files.open_database.load_full().unwrap().db.begin_read();
        (
            storage::compactions(&tx).unwrap().finished,
            storage::pairs(&tx, storage::Bucket::Key).unwrap().len(),
        )
    }

    /// Lets a tick pass, and runs the tasks, the stages and the workers.
    fn tick(&mut self) {
        self.clock.advance(TICK);
        self.runtime.block_on(async { tokio::time::sleep(TICK).await });
        assert!(Stage::ALL.into_iter().all(|stage| self.stages.turn(stage)));
        self.stages.turn_workers();
    }

    #[track_caller]
    fn run_until(&mut self, is_reached: impl Fn(&Site) -> bool) {
        for _ in 0..1000 {
            if is_reached(self) {
                return;
            }
            self.tick();
        }
        panic!("not reached; the file is {:?}", self.health());
    }

    fn scrub(&mut self) {
        let before = self.last_finished();
        self.clock.advance(DAY);
        self.run_until(|site| site.last_finished() > before);
    }

    fn examine(&mut self) {
        self.stages.shared.local.suspect_damage("a read has failed".to_owned());
        self.run_until(|site| !matches!(site.health(), FileHealth::Suspect(_)));
    }

    /// Ends the member as a crash would, empties the page cache, and starts the member again.
    fn restart(self) -> Result<Site, BootError> {
        let (disk, clock, config) = (self.disk.clone(), self.clock.clone(), self.server.config().clone());
        let segments = self.segments();
        drop(self);
        for path in segments.iter().chain([&db_path()]) {
            disk.open(path, OpenMode::ReadOnly).unwrap().drop_cache(0..u64::MAX);
        }
        Site::start(disk, clock, config)
    }

    fn segments(&self) -> Vec<PathBuf> {
        let (dir, names) = (config().wal_dir(), self.disk.list(&config().wal_dir()).unwrap());
        names.iter().filter_map(|name| Some(SegmentName::parse(name)?.path_in(&dir))).collect()
    }

    fn victim(&self) -> u64 {
        self.middle_of(VICTIM)
    }

    /// Returns the offset of the middle of a key's value in the database file.
    fn middle_of(&self, key: u8) -> u64 {
        let file = self.disk.read(&db_path()).unwrap();
        (file.windows(100).position(|bytes| bytes == [0xa0 + key; 100]).unwrap() + VALUE_BYTES / 2) as u64
    }

    fn health(&self) -> FileHealth {
        self.stages.shared.local.file_health.borrow().clone()
    }

    fn last_finished(&self) -> i64 {
        self.server.metrics().scrub.last_finished.get()
    }

    /// Returns the numbers of bad pages, corrected pages and bad segments.
    fn counts(&self) -> [u64; 3] {
        let metrics = &self.server.metrics().scrub;
        [&metrics.bad_pages, &metrics.corrected_pages, &metrics.bad_segments].map(|counter| counter.get())
    }

    fn has_condition(&self, message: &str) -> bool {
        self.server.current_conditions().iter().any(|condition| condition.message == message)
    }

    fn count(&self, key: u8) -> Result<u64, Error> {
        let request = RangeRequest { key: vec![key + 1].into(), ..RangeRequest::default() };
        self.server.read_range(&self.server.view(), request).map(|found| found.count)
    }

    fn assert_whole(&self) {
        (0..KEYS).for_each(|key| assert_eq!(self.count(key), Ok(1)));
        assert_eq!(self.health(), FileHealth::Sound);
    }
}

#[test]
fn the_time_of_a_pass_survives_a_restart_and_an_interval_of_zero_runs_none() {
    let mut site = Site::filled(config());
    assert_eq!(site.last_finished(), 0);
    site.scrub();
    assert_eq!(site.counts(), [0, 0, 0]);
    let finished = site.last_finished();
    assert_eq!(site.restart().unwrap().last_finished(), finished);

    let mut site = Site::filled(Config { scrub_interval: None, ..config() });
    site.clock.advance(2 * DAY);
    (0..20).for_each(|_| site.tick());
    assert_eq!(site.last_finished(), 0);
}

#[test]
fn a_page_that_is_bad_or_unreadable_only_on_the_disk_is_written_again() {
    for is_readable in [true, false] {
        let mut site = Site::filled(config());
        match is_readable {
            true => site.disk.damage_device(&db_path(), site.victim(), &[0; 512]).unwrap(),
            false => site.disk.make_unreadable(&db_path(), site.victim()).unwrap(),
        }
        site.scrub();
        site.scrub();
        assert_eq!(site.counts(), [1, 1, 0]);
        site.restart().unwrap().assert_whole();
    }
}

#[test]
fn a_page_that_is_bad_only_in_the_cache_is_dropped_from_it_even_without_auto_repair() {
    let mut site = Site::filled(Config { auto_repair: false, ..config() });
    site.disk.damage_cache(&db_path(), site.victim(), &[0; 512]).unwrap();
    site.examine();
    assert_eq!(site.counts(), [1, 1, 0]);
    site.assert_whole();
}

#[test]
fn one_flipped_bit_is_corrected_with_auto_repair_and_all_other_damage_is_confirmed() {
    let flipped = [value(VICTIM)[0] ^ 4];
    for (bytes, auto_repair, is_corrected) in
        [(&flipped[..], true, true), (&flipped, false, false), (&[0; 512], true, false)]
    {
        let mut site = Site::filled(Config { auto_repair, ..config() });
        let (good, victim) = (site.disk.read(&db_path()).unwrap(), site.victim());
        site.disk.open(&db_path(), OpenMode::ReadWrite).unwrap().write_at(bytes, victim).unwrap();
        site.examine();
        assert_eq!(site.counts(), [1, is_corrected.into(), 0]);
        assert_eq!(
            site.disk.read(&db_path()).unwrap()[victim as usize] == good[victim as usize],
            is_corrected
        );
        assert_eq!(matches!(site.health(), FileHealth::Damaged(_)), !is_corrected);
    }
}

#[test]
fn the_page_that_a_read_names_is_examined_first() {
    let mut site = Site::filled(config());
    let (file, victim) = (site.disk.open(&db_path(), OpenMode::ReadWrite).unwrap(), site.victim());
    let earlier = site.middle_of(2);
    for offset in [earlier, victim] {
        file.write_at(&[0; 512], offset).unwrap();
    }
    // A page that has passed its check is trusted for a second.
    (0..30).for_each(|_| site.tick());
    assert_eq!(site.count(VICTIM), Err(Error::Damaged));
    let page = site.health().suspected_page().unwrap();
    site.run_until(|site| site.counts()[0] > 0);
    assert!(
        matches!(site.health(), FileHealth::Damaged(evidence) if evidence.starts_with(&format!("page {page}:")))
    );
}

#[test]
fn a_suspicion_without_a_bad_page_ends() {
    let mut site = Site::filled(config());
    site.examine();
    assert_eq!((site.health(), site.counts()), (FileHealth::Sound, [0, 0, 0]));
}

#[test]
fn a_pass_continues_in_the_defragmented_file() {
    let mut site = Site::filled(config());
    // The bad page ends a step in the middle of the file.
    site.disk.damage_device(&db_path(), site.victim(), &[0; 512]).unwrap();
    site.clock.advance(DAY);
    site.run_until(|site| site.counts()[0] == 1);
    let (reply, mut done) = tokio::sync::oneshot::channel();
    site.stages.shared.files.to_backend.send(BackendInput::Defragment(reply)).unwrap();
    (0..5).for_each(|_| assert!(site.stages.turn(Stage::Backend)));
    assert_eq!((done.try_recv(), site.last_finished()), (Ok(Ok(())), 0));
    site.disk.damage_device(&db_path(), site.victim(), &[0; 512]).unwrap();
    site.run_until(|site| site.last_finished() > 0);
    site.scrub();
    assert_eq!(site.counts(), [2, 2, 0]);
    site.restart().unwrap().assert_whole();
}

#[test]
fn a_paused_compaction_resumes_once_the_page_is_good_and_includes_later_ones() {
    let mut site = Site::filled(Config { compaction_batch_limit: 2, ..config() });
    let (file, offset) = (site.disk.open(&db_path(), OpenMode::ReadWrite).unwrap(), site.middle_of(5));
    (0..KEYS).for_each(|key| site.put(key));
    file.write_at(&[0; 512], offset).unwrap();
    assert_eq!(site.compact(), Err(Error::Damaged));
    site.run_until(|site| matches!(site.health(), FileHealth::Damaged(_)));
    site.put(0);
    assert_eq!(site.compact(), Err(Error::Damaged));
    let deleted = |site: &Site| site.server.metrics().mvcc.db_compaction_keys.get();
    assert!((1..6).contains(&deleted(&site)), "{}", deleted(&site));

    file.write_at(&value(5)[..512], offset).unwrap();
    // A pass that began before the damage was confirmed does not clear it.
    site.scrub();
    site.scrub();
    let finished = (Some(site.server.view().revision()), usize::from(KEYS));
    site.run_until(|site| site.compacted_file() == finished);
    assert_eq!(deleted(&site), u64::from(KEYS) + 1);
    site.assert_whole();
    site.restart().unwrap().assert_whole();
}

#[test]
fn any_damaged_segment_of_an_idle_member_is_set_aside() {
    const DAMAGED: &str = "the write-ahead log is damaged";
    for (is_current, auto_repair) in [(false, true), (true, true), (false, false)] {
        let mut site = Site::filled(Config { auto_repair, ..config() });
        site.put(0);
        let segments = site.segments();
        let damaged = if is_current { &segments[segments.len() - 1] } else { &segments[1] };
        site.disk.damage_device(damaged, 1024, b"damage").unwrap();
        site.scrub();
        assert_eq!(site.counts(), [0, 0, 1]);
        site.run_until(|site| site.has_condition(DAMAGED));
        (0..50).for_each(|_| site.tick());
        assert_eq!(site.has_condition(DAMAGED), !auto_repair);
        assert_eq!(site.disk.exists(&damaged.with_extension("wal.aside.broken")).unwrap(), auto_repair);
        match site.restart() {
            Ok(site) if auto_repair => site.assert_whole(),
            started => assert!(!auto_repair && matches!(started, Err(BootError::Wal(_)))),
        }
    }
}

#[test]
fn after_an_unreadable_page_the_start_reads_the_file_without_its_mapping() {
    let mark = config().member_dir().join("unreadable-page");
    let site = Site::filled(config());
    config().mark_unreadable_page(&site.disk, 0).unwrap();
    let site = site.restart().unwrap();
    assert!(!site.disk.exists(&mark).unwrap());

    let (disk, victim) = (site.disk.clone(), site.victim());
    disk.make_unreadable(&db_path(), victim).unwrap();
    config().mark_unreadable_page(&disk, 0).unwrap();
    let refused = site.restart().err();
    let Some(BootError::File { error: bolt::Error::Corrupt { page, .. }, .. }) = refused else {
        panic!("{refused:?}")
    };
    assert!((victim / 4096).abs_diff(page) < 4, "page {page} for offset {victim}");
    assert!(disk.exists(&mark).unwrap());
}
