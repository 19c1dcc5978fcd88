//! Runs the links of a cluster tick by tick, on a model of TCP: a lost packet delays its report and all later ones.

use std::collections::VecDeque;

use super::*;

const TICK: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(1);
const LONG_SECS: u32 = 600;
const CUT: u64 = 100;

/// The percentage of packets that are lost from one member to another, given the leader.
type Loss = fn(from: NodeId, to: NodeId, leader: NodeId) -> u64;

#[derive(Default)]
struct Stream {
    queue: VecDeque<Report>,
    /// Ticks until the next retransmission, and the delay after that one.
    wait: u32,
    backoff: u32,
    packets: Packets,
    heard: Duration,
}

struct Cluster {
    members: BTreeMap<NodeId, Links>,
    streams: BTreeMap<(NodeId, NodeId), Stream>,
    now: Duration,
    leader: NodeId,
    term: Term,
    /// Members that run etcd, and so send no reports.
    of_etcd: Vec<NodeId>,
    unfit: Vec<NodeId>,
    transfers_fail: bool,
    random: u64,
}

impl Cluster {
    /// Returns a cluster that member 1 has led for a few healthy seconds.
    fn of(size: NodeId) -> Cluster {
        let mut cluster = Cluster::starting(size);
        assert_eq!(cluster.run(3, |_, _, _| 0), []);
        cluster
    }

    fn starting(size: NodeId) -> Cluster {
        Cluster {
            members: (1..=size).map(|id| (id, Links::new(id, TIMEOUT))).collect(),
            streams: BTreeMap::new(),
            now: Duration::ZERO,
            leader: 1,
            term: Term(2),
            of_etcd: Vec::new(),
            unfit: Vec::new(),
            transfers_fail: false,
            random: 1,
        }
    }

    /// Returns each hand-over, with the milliseconds since this call.
    fn run(&mut self, secs: u32, loss: Loss) -> Vec<(u128, HandOver)> {
        let start = self.now;
        let ticks =
            (0..secs * 10).filter_map(|_| self.tick(loss).map(|it| ((self.now - start).as_millis(), it)));
        ticks.collect()
    }

    fn tick(&mut self, loss: Loss) -> Option<HandOver> {
        self.now += TICK;
        let ids: Vec<NodeId> = self.members.keys().copied().collect();
        let others = |id| ids.iter().copied().filter(move |other| *other != id);
        for &id in &ids {
            let mut take = |to| std::mem::take(&mut self.streams.entry((id, to)).or_default().packets);
            let links = self.members.get_mut(&id).unwrap();
            links.tick(self.now, others(id).map(|to| (to, take(to))));
            let term_sought = if id == self.leader { self.term } else { Term::ZERO };
            let report =
                links.report(self.now, Standing { term_sought, can_lead: !self.unfit.contains(&id) });
            others(id).for_each(|to| self.transmit(id, to, &report, loss(id, to, self.leader)));
        }
        let is_heard = |from, to| self.now - self.streams[&(from, to)].heard < TIMEOUT;
        let peer = |id| {
            let answers = is_heard(id, self.leader) && is_heard(self.leader, id);
            Peer { id, is_voter: true, answers, is_replicating: true }
        };
        let peers: Vec<Peer> = others(self.leader).map(peer).collect();
        let hand_over = self.members.get_mut(&self.leader)?.successor(self.now, self.term, &peers)?;
        if !self.transfers_fail {
            (self.leader, self.term) = (hand_over.to, self.term.next());
        }
        Some(hand_over)
    }

    fn transmit(&mut self, from: NodeId, to: NodeId, report: &Report, loss: u64) {
        let stream = self.streams.entry((from, to)).or_default();
        stream.queue.push_back(Report::from_bytes(&report.to_bytes()).unwrap());
        if stream.wait > 0 {
            stream.wait -= 1;
            return;
        }
        // The leader's links also carry heartbeats and entries.
        let count = if from == self.leader || to == self.leader { 4 } else { 1 };
        let is_lost = |_: &u32| {
            self.random =
                self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (self.random >> 33) % 100 < loss
        };
        let lost = (0..count).filter(is_lost).count() as u32;
        stream.packets = stream.packets.plus(Packets { sent: count + lost, resent: lost });
        if lost == count {
            stream.backoff = (2 * stream.backoff).clamp(1, 16);
            stream.wait = stream.backoff;
            return;
        }
        (stream.backoff, stream.heard) = (0, self.now);
        for report in stream.queue.drain(..).filter(|_| !self.of_etcd.contains(&from)) {
            self.members.get_mut(&to).unwrap().receive(self.now, from, report);
        }
    }
}

fn between(a: NodeId, b: NodeId, from: NodeId, to: NodeId) -> u64 {
    u64::from((from, to) == (a, b) || (from, to) == (b, a))
}

fn touching(id: NodeId, from: NodeId, to: NodeId) -> u64 {
    u64::from(from == id || to == id)
}

#[track_caller]
fn only_one(hand_overs: &[(u128, HandOver)], within_millis: u128) -> HandOver {
    assert!(matches!(hand_overs, [(at, _)] if *at <= within_millis), "{hand_overs:?}");
    hand_overs[0].1
}

#[test]
fn a_leader_with_a_cut_link_hands_over_once() {
    let cuts: [Loss; 3] = [
        |from, to, _| CUT * between(1, 2, from, to),
        |from, to, _| CUT * u64::from((from, to) == (1, 2)),
        |from, to, _| CUT * u64::from((from, to) == (2, 1)),
    ];
    for (size, cut) in [3, 5].into_iter().flat_map(|size| cuts.map(|cut| (size, cut))) {
        let hand_over = only_one(&Cluster::of(size).run(120, cut), 2_000);
        assert_eq!(hand_over, HandOver { to: 3, reason: Reason::CutLink(2) });
    }
}

#[test]
fn the_successor_reaches_every_member_that_the_leader_reaches() {
    let cuts: Loss = |from, to, _| CUT * (between(1, 2, from, to) + between(3, 4, from, to));
    assert_eq!(only_one(&Cluster::of(5).run(120, cuts), 2_000).to, 5);
    assert_eq!(Cluster::of(4).run(120, cuts), []);
}

#[test]
fn a_leader_that_loses_packets_hands_over_once() {
    let losses: [Loss; 3] = [
        |from, to, _| 20 * touching(1, from, to),
        |from, _, _| 20 * u64::from(from == 1),
        |_, to, _| 20 * u64::from(to == 1),
    ];
    for (size, loss) in [3, 5].into_iter().flat_map(|size| losses.map(|loss| (size, loss))) {
        let hand_over = only_one(&Cluster::of(size).run(120, loss), 4_000);
        assert!(matches!(hand_over.reason, Reason::PacketLoss { percent: 10.. }), "{hand_over:?}");
    }
}

#[test]
fn a_short_interruption_causes_no_hand_over() {
    for ticks in 1..=7 {
        let mut cluster = Cluster::of(3);
        for _ in 0..ticks {
            assert_eq!(cluster.tick(|from, to, _| CUT * touching(1, from, to)), None);
        }
        assert_eq!(cluster.run(10, |_, _, _| 0), [], "{ticks} ticks");
    }
}

#[test]
fn a_leader_that_loses_packets_stays_if_every_quorum_needs_it() {
    let mut cluster = Cluster { unfit: vec![3], ..Cluster::of(3) };
    assert_eq!(cluster.run(60, |from, to, _| 20 * touching(1, from, to)), []);
}

#[test]
fn a_second_fault_causes_a_second_hand_over() {
    let mut cluster = Cluster::of(3);
    assert_eq!(only_one(&cluster.run(10, |from, to, _| 20 * touching(1, from, to)), 4_000).to, 2);
    assert_eq!(cluster.run(15, |_, _, _| 0), []);
    only_one(&cluster.run(60, |from, to, _| 20 * touching(2, from, to)), 4_000);
}

#[test]
fn leadership_stays_if_no_other_member_is_better_off() {
    let cases: [(&str, Loss); 7] = [
        ("healthy", |_, _, _| 0),
        ("all lose 5 %", |_, _, _| 5),
        ("all lose 10 %", |_, _, _| 10),
        ("all lose 20 %", |_, _, _| 20),
        ("a follower loses packets", |from, to, _| 20 * touching(2, from, to)),
        ("one link loses packets", |from, to, _| 20 * between(1, 2, from, to)),
        ("the followers' link is cut", |from, to, _| CUT * between(2, 3, from, to)),
    ];
    for (name, loss) in cases {
        assert_eq!(Cluster::of(3).run(LONG_SECS, loss), [], "{name}");
    }
}

#[test]
fn a_follower_that_fails_and_returns_causes_no_hand_over() {
    let mut cluster = Cluster::of(3);
    assert_eq!(cluster.run(30, |from, to, _| CUT * touching(2, from, to)), []);
    // The leader is the last to reconnect.
    assert_eq!(cluster.run(7, |from, to, _| CUT * between(1, 2, from, to)), []);
    assert_eq!(cluster.run(30, |_, _, _| 0), []);
}

#[test]
fn loss_that_follows_the_leadership_causes_one_hand_over() {
    only_one(&Cluster::of(3).run(LONG_SECS, |from, _, leader| 20 * u64::from(from == leader)), 4_000);
}

#[test]
fn a_member_that_cannot_lead_is_no_successor() {
    let mut cluster = Cluster { unfit: vec![3], ..Cluster::of(5) };
    assert_eq!(only_one(&cluster.run(30, |from, to, _| CUT * between(1, 2, from, to)), 2_000).to, 4);
}

#[test]
fn a_leader_that_reaches_a_member_of_etcd_stays() {
    let mut cluster = Cluster { of_etcd: vec![5], ..Cluster::starting(5) };
    assert_eq!(cluster.run(30, |_, _, _| 0), []);
    assert_eq!(cluster.run(30, |from, to, _| CUT * between(1, 2, from, to)), []);
}

#[test]
fn failed_hand_overs_become_rare() {
    let mut cluster = Cluster { transfers_fail: true, ..Cluster::of(3) };
    let attempts = cluster.run(200, |from, to, _| CUT * between(1, 2, from, to));
    let pauses: Vec<u128> = attempts.windows(2).map(|pair| (pair[1].0 - pair[0].0) / 1_000).collect();
    assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 64, 64]);
}

#[test]
fn an_announcement_holds_for_one_term_and_while_the_leader_is_heard() {
    let mut cluster = Cluster::of(3);
    let announced = |it: &Cluster, id, term| it.members[&2].has_announced(it.now, id, Term(term));
    assert!(announced(&cluster, 1, 2) && !announced(&cluster, 1, 3) && !announced(&cluster, 3, 2));
    cluster.run(2, |from, to, _| CUT * touching(1, from, to));
    assert!(announced(&cluster, 1, 2), "for the whole time of an election");
    cluster.run(4, |from, to, _| CUT * touching(1, from, to));
    assert!(!announced(&cluster, 1, 2));
}

#[test]
fn extreme_reports_cause_no_panic() {
    let packets = Packets { sent: 0, resent: u32::MAX };
    for number in [0, u64::MAX] {
        let mut cluster = Cluster::of(3);
        let (echo_millis, sound_millis) = (Some(number), Some(number));
        let view = |peer| report::View {
            peer,
            echo_millis,
            silent_millis: number,
            sound_millis,
            packets,
            troubled_millis: number,
        };
        let views = vec![view(1), view(3)];
        let report = Report { sent_at_millis: number, term_sought: number, can_lead: true, views };
        let leader = cluster.members.get_mut(&1).unwrap();
        leader.receive(cluster.now, 2, report);
        let peers = [2, 3].map(|id| Peer { id, is_voter: true, answers: true, is_replicating: true });
        assert_eq!(leader.successor(cluster.now, Term(2), &peers), None);
    }
    assert_eq!(Report::from_bytes(b"\x22\xff"), None);
}
