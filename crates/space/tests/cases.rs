//! The space policy as one table of cases, which `docs/maintenance.md` shows.

use std::time::Duration;

use disk::Capacity;
use space::{
    Action, Activity, Admission, Level, Observation, Policy, Retention, Room, Sample, Tombstones,
    stored_bytes,
};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const QUOTA: u64 = 1000 * MIB;
/// The observed member. It leads, and members 1 and 3 follow.
const ME: u64 = 2;

struct Case {
    situation: &'static str,
    outcome: &'static str,
    /// Changes the world before the observation at each second.
    script: fn(u64, &mut World),
    /// The second of each action, and of each change in the puts that pass. A run lasts 75 minutes.
    expected: &'static str,
}

const CASES: &[Case] = &[
    Case {
        situation: "The used bytes reach the quota.",
        outcome: "New keys are refused. Updates, deletes, leases and compactions pass.",
        script: |t, w| w.used([999, 1000][t.min(1) as usize]),
        expected: "1 no new keys",
    },
    Case {
        situation: "They reach 110 % of it.",
        outcome: "The next put raises the NOSPACE alarm. All members then refuse puts and lease grants.",
        script: |t, w| w.used([1099, 1100][t.min(1) as usize]),
        expected: "0 no new keys, 1 alarm",
    },
    Case {
        situation: "Many keys are deleted from a full store.",
        outcome: "Their tombstones do not count as used, so updates go on passing.",
        script: |t, w| match t {
            0 => w.used(1010),
            1 => (0..100_000).for_each(|_| w.delete(7, 2000)),
            // This compaction keeps the tombstones, and frees nothing yet.
            2 => w.tombstones.compacted(7),
            // Updates still count.
            3 => w.seen.room.live_bytes += 90 * MIB,
            _ => {}
        },
        expected: "0 no new keys, 3 alarm",
    },
    Case {
        situation: "Under its own alarm, a member is below 105 % for 10 s.",
        outcome: "It disarms that alarm, but never another member's.",
        script: |t, w| match t {
            0 => {
                w.seen.alarms = vec![1, ME];
                w.used(1050);
            }
            20 => w.used(1049),
            _ => {}
        },
        expected: "0 no new keys, 30 disarm 2",
    },
    Case {
        situation: "A removed member has left an alarm.",
        outcome: "The leader disarms it after 10 s.",
        script: |t, w| match t {
            0 => (w.seen.alarms, w.seen.orphaned_alarms, w.seen.leader) = (vec![9], vec![9], Some(1)),
            20 => w.seen.leader = Some(ME),
            _ => {}
        },
        expected: "30 disarm 9",
    },
    Case {
        situation: "The store is full, and kube-apiserver was compacting it until then.",
        outcome: "The leader compacts once a minute, and keeps 5 minutes of history.",
        script: |t, w| w.kubernetes(t, 1100..1200),
        expected: "1100 alarm, 1100 compact 800, 1160 compact 860, 1200 all",
    },
    Case {
        situation: "The leader does not compact it, because it is Go's etcd.",
        outcome: "A follower does, 3 s later.",
        script: |t, w| {
            w.seen.leader = Some(1);
            w.kubernetes(t, 1100..1150);
        },
        expected: "1100 alarm, 1103 compact 803, 1150 all",
    },
    Case {
        situation: "The previous compaction is unfinished, here or on the leader.",
        outcome: "The next one waits.",
        script: |t, w| {
            w.kubernetes(t, 1100..1400);
            (w.seen.leader, w.seen.is_compacting) = (Some(1), t < 1300);
            w.seen.peers = vec![(1, if t < 1350 { Activity::Busy } else { Activity::Idle })];
        },
        expected: "1100 alarm, 1350 compact 1050, 1400 all",
    },
    Case {
        situation: "`--auto-compaction-retention` promises more than 5 minutes.",
        outcome: "That much history is kept, even if the store stays full.",
        script: |t, w| {
            w.retention.time = Duration::from_secs(3600);
            w.kubernetes(t, 1100..3700);
        },
        expected: "1100 alarm, 3612 compact 12, 3672 compact 72, 3700 all",
    },
    Case {
        situation: "It promises a number of revisions.",
        outcome: "They are kept too.",
        script: |t, w| {
            w.retention.revisions = 1000;
            w.kubernetes(t, 1100..1150);
        },
        expected: "1100 alarm, 1100 compact 100, 1150 all",
    },
    Case {
        situation: "No apiserver has compacted in the 15 minutes before the store ran full.",
        outcome: "The history is kept, because other clients may rely on it.",
        script: |t, w| w.kubernetes(t, 1501..4000),
        expected: "1501 alarm, 4000 all",
    },
    Case {
        situation: "A liveness probe restarts the member again and again under the alarm.",
        outcome: "It still compacts: it keeps the times of its revisions in `member/revision-times`.",
        script: |t, w| {
            w.restarts = t > 600 && t % 80 == 0;
            w.seen.is_compacting = t < 3000;
            w.kubernetes(t, 610..3030);
        },
        expected: "610 alarm, 3000 compact 2700, 3030 all",
    },
    Case {
        situation: "The file's free pages reach 256 MiB or 5 % of the quota, and the file is half empty or above 90 % of the quota.",
        outcome: "After 10 s the member defragments, at most once an hour.",
        script: |t, w| match t {
            0..100 => w.file(98, 49),
            100..200 => w.file(900, 451),
            200..300 => w.file(900, 450),
            _ => w.file(901, 851),
        },
        expected: "210 defragment, 3820 defragment",
    },
    Case {
        situation: "An automatic copy would leave less than 15 % of the disk free.",
        outcome: "It does not begin, or it is cancelled.",
        script: |t, w| {
            w.file(if t < 200 { 900 } else { 400 }, 400);
            let free_mib = [1999, 2000, 1500, 1499][[100, 115, 120].partition_point(|from| *from <= t)];
            w.seen.room.file_disk =
                Some(Capacity { reserve_bytes: GIB, ..Capacity::new(10_000 * MIB, free_mib * MIB) });
            w.seen.is_defragmenting = (111..=120).contains(&t);
        },
        expected: "110 defragment, 120 cancel",
    },
    Case {
        situation: "A compaction leaves the store full, perhaps with gaps inside its pages.",
        outcome: "The member defragments, at most every 10 minutes.",
        script: |t, w| {
            w.used(1010);
            w.seen.compact_revision = [0, 50, 90][[100, 200].partition_point(|from| *from <= t)];
            w.seen.room.file_disk =
                Some(Capacity::new(10_000 * MIB, if t < 150 { 2762 } else { 2763 } * MIB));
            w.reserve_copies_are_listed = true;
        },
        expected: "0 no new keys, 160 defragment, 770 defragment",
    },
    Case {
        situation: "Several members want to defragment.",
        outcome: "One goes after the other: the followers by id, then the leader.",
        script: |t, w| {
            use Activity::{Busy, Idle, Waiting};
            w.file(if t < 400 { 900 } else { 400 }, 400);
            w.seen.leader = Some(if t < 200 { ME } else { 1 });
            w.seen.peers = match t {
                0..100 => vec![(1, Idle), (3, Waiting)],
                100..300 => vec![(1, Waiting), (3, Busy)],
                _ => vec![(1, Waiting), (3, Waiting)],
            };
        },
        expected: "300 defragment",
    },
    Case {
        situation: "Another member's maintenance does not end.",
        outcome: "The member waits for 30 minutes.",
        script: |_, w| {
            w.seen.peers = vec![(1, Activity::Busy)];
            w.file(900, 400);
        },
        expected: "1800 defragment",
    },
    Case {
        situation: "A disk is low: its room is below 2 % of it (at most 1 GiB), or below the next growth.",
        outcome: "The condition `LowDisk`, and one attempt to hand leadership to a member with room. No alarm, and no refusal.",
        script: |t, w| {
            w.seen.room.log_disk = Some(Capacity::new(100 * GIB, if t < 50 { GIB } else { GIB - 1 }))
        },
        expected: "50 hand over",
    },
    Case {
        situation: "`df` shows nothing free, but the file has free pages or the process may use root's reserve.",
        outcome: "Both count as room.",
        script: |t, w| {
            w.is_sole_voter = true;
            w.file(800, if t < 50 { 500 } else { 800 });
            let reserve_bytes = if (50..100).contains(&t) { GIB } else { 0 };
            w.seen.room.file_disk = Some(Capacity { reserve_bytes, ..Capacity::new(10 * GIB, 0) });
        },
        expected: "100 no puts, 100 hand over",
    },
    Case {
        situation: "The file could not grow by 16 MiB beside the log's empty spare segment.",
        outcome: "The log gives up the spare segment, and reserves at most 8 MB ahead.",
        script: |t, w| {
            w.seen.room.spare_bytes = if t <= 50 { 64 * MIB } else { 0 };
            let free_mib = [16, 15, 79][[50, 51].partition_point(|from| *from <= t)];
            w.seen.room.file_disk = Some(Capacity::new(300 * MIB, free_mib * MIB));
        },
        expected: "50 give up the spare",
    },
    Case {
        situation: "On a cluster's sole voter, the next growth of the log or the file (2 to 16 MiB) would not fit.",
        outcome: "New keys are refused. In the last eighth of that room all puts are, so that a compaction still fits. No alarm.",
        script: |t, w| {
            w.is_sole_voter = true;
            w.seen.room.tail_bytes = MIB;
            w.seen.room.log_disk = Some(Capacity::new(300 * MIB, 15_u64.saturating_sub(t) * MIB));
        },
        expected: "1 no new keys, 1 hand over, 15 no puts",
    },
];

#[derive(Default)]
struct World {
    seen: Observation,
    tombstones: Tombstones,
    retention: Retention,
    is_sole_voter: bool,
    restarts: bool,
    /// Every compaction of a full store is followed by a copy, which only one case is about.
    reserve_copies_are_listed: bool,
}

impl World {
    fn file(&mut self, size_mib: u64, live_mib: u64) {
        (self.seen.room.file_bytes, self.seen.room.live_bytes) = (size_mib * MIB, live_mib * MIB);
    }

    fn used(&mut self, mib: u64) {
        self.file(mib, mib);
    }

    fn delete(&mut self, revision: u64, key_bytes: u64) {
        self.tombstones.add(revision, key_bytes);
        self.seen.room.unfolded_bytes += stored_bytes(key_bytes);
    }

    /// An apiserver announces compactions at 5 and 10 minutes. Another member's alarm stands while the store is full.
    fn kubernetes(&mut self, t: u64, full: std::ops::Range<u64>) {
        if t == 300 || t == 600 {
            self.seen.apiserver_revision = t;
        }
        self.used(if full.contains(&t) { 1100 } else { 100 });
        self.seen.alarms = Vec::from_iter(full.contains(&t).then_some(1));
    }

    fn puts(&self) -> &'static str {
        match (self.seen.level, if self.is_sole_voter { self.seen.room.admission() } else { Admission::All })
        {
            (_, Admission::NoPuts) => "no puts",
            (Level::Full, _) => "alarm",
            (Level::Normal, Admission::All) => "all",
            _ => "no new keys",
        }
    }
}

/// Runs a case on a store that gains one revision per second.
fn run(case: &Case) -> String {
    let room = Room { file_bytes: 100 * MIB, live_bytes: 100 * MIB, ..Room::default() };
    let seen = Observation {
        member: ME,
        leader: Some(ME),
        quota_bytes: Some(QUOTA),
        room,
        ..Observation::default()
    };
    let mut world = World { seen, ..World::default() };
    let (mut policy, mut saved, mut puts, mut trace) = (None, None::<Vec<Sample>>, "all", Vec::new());
    for t in 0..4500 {
        (world.seen.now, world.seen.revision) = (Duration::from_secs(t), t);
        (case.script)(t, &mut world);
        let Room { live_bytes, unfolded_bytes, spare_bytes, .. } = world.seen.room;
        world.seen.level = Level::of(live_bytes + unfolded_bytes - world.tombstones.bytes(), QUOTA);
        if std::mem::replace(&mut puts, world.puts()) != puts {
            trace.push(format!("{t} {puts}"));
        }
        if spare_bytes > 0 && !world.seen.room.allows_reserving(spare_bytes) {
            trace.push(format!("{t} give up the spare"));
        }
        let seen = &mut world.seen;
        if world.restarts {
            (policy, seen.apiserver_revision) = (None, 0);
        }
        let policy = policy.get_or_insert_with(|| Policy::new(world.retention, saved.clone(), seen.now));
        let peers = if policy.needs_peers() { seen.peers.clone() } else { Vec::new() };
        for action in policy.decide(&Observation { peers, ..seen.clone() }) {
            match action {
                Action::Save(samples) => saved = samples,
                Action::Disarm(member) => {
                    seen.alarms.retain(|other| *other != member);
                    seen.orphaned_alarms.clear();
                    trace.push(format!("{t} disarm {member}"));
                }
                Action::Compact(revision) => {
                    seen.compact_revision = revision;
                    trace.push(format!("{t} compact {revision}"));
                }
                Action::Defragment if seen.level > Level::Normal && !world.reserve_copies_are_listed => {}
                Action::Defragment => trace.push(format!("{t} defragment")),
                Action::CancelDefragmentation => trace.push(format!("{t} cancel")),
                Action::HandOver => trace.push(format!("{t} hand over")),
            }
        }
    }
    trace.join(", ")
}

#[test]
fn every_case_has_its_outcome() {
    let found: Vec<_> = CASES.iter().map(|case| (case.situation, case.expected, run(case))).collect();
    let wrong: Vec<_> = found.iter().filter(|(_, expected, found)| expected != found).collect();
    assert!(wrong.is_empty(), "situation, expected, found: {wrong:#?}");
}

#[test]
fn the_manual_shows_the_table() {
    let table: String =
        CASES.iter().map(|case| format!("| {} | {} |\n", case.situation, case.outcome)).collect();
    let page = include_str!("../../../docs/maintenance.md");
    assert!(
        page.contains(&format!("|---|---|\n{table}\n")),
        "docs/maintenance.md needs these rows:\n{table}"
    );
}
