//! Tests of fast leader failover (`prompt_elections`).

use bytes::Bytes;

use super::*;

fn prompt(config: &mut Config) {
    config.prompt_elections = true;
}

/// Returns a cluster with prompt elections in which member 1 is the leader.
fn led_promptly(count: u64) -> Cluster {
    let mut cluster = Cluster::with(count, prompt);
    cluster.elect(1);
    cluster
}

fn leader_of(cluster: &Cluster, id: NodeId) -> Option<NodeId> {
    cluster.nodes[&id].basic_status().soft_state.leader
}

/// Ticks each member once, in order, and delivers the resulting messages.
fn tick_all(cluster: &mut Cluster, ids: &[NodeId]) {
    for &id in ids {
        cluster.tick(id, 1);
    }
}

#[test]
fn two_hinted_followers_elect_the_lower_id_without_a_tick() {
    for order in [[2, 3], [3, 2]] {
        let mut cluster = led_promptly(3);
        cluster.cut = vec![1];
        for id in order {
            assert!(cluster.node(id).leader_process_ended(1));
            assert_eq!(leader_of(&cluster, id), None, "proposals are not sent to a dead leader");
            cluster.run_until_idle();
        }
        assert_eq!((cluster.role(2), cluster.role(3)), (Role::Leader, Role::Follower), "{order:?}");
        assert_eq!(cluster.term(3), 2);
    }
}

#[test]
fn the_second_ranked_voter_campaigns_one_tick_later() {
    let mut cluster = led_promptly(5);
    cluster.cut = vec![1, 2];
    cluster.node(3).leader_process_ended(1);
    cluster.node(4).leader_process_ended(1);
    cluster.run_until_idle();
    assert_eq!(cluster.role(3), Role::Follower, "member 2 has the first turn");
    cluster.tick(3, 1);
    assert_eq!(cluster.role(3), Role::PreCandidate, "member 5 has not noticed");
    cluster.node(5).leader_process_ended(1);
    cluster.run_until_idle();
    assert_eq!((cluster.role(3), cluster.term(5)), (Role::Leader, 2));
}

/// Members 2 and 3 both learn that the leader has exited. Member 3 ticks before member 2's pre-vote arrives.
#[test]
fn of_two_rivals_the_lower_id_goes_on() {
    let mut cluster = led_promptly(3);
    cluster.node(2).leader_process_ended(1);
    cluster.node(3).leader_process_ended(1);
    cluster.node(3).tick();
    let mut under_way: Vec<Message> = [2, 3].into_iter().flat_map(|id| cluster.work(id)).collect();
    assert_eq!((cluster.role(2), cluster.role(3)), (Role::PreCandidate, Role::PreCandidate));
    cluster.cut = vec![1];
    while !under_way.is_empty() {
        under_way.drain(..).for_each(|message| cluster.deliver(message));
        under_way = [2, 3].into_iter().flat_map(|id| cluster.work(id)).collect();
        let candidates = [2, 3].into_iter().filter(|&id| cluster.role(id) == Role::Candidate);
        assert!(candidates.count() <= 1);
    }
    assert_eq!((cluster.role(2), cluster.term(2)), (Role::Leader, 2));
}

#[test]
fn a_candidate_with_a_shorter_log_does_not_delay_the_election() {
    let mut cluster = led_promptly(3);
    cluster.cut = vec![2];
    cluster.propose(1, "x");
    cluster.cut = vec![1];
    cluster.node(2).leader_process_ended(1);
    cluster.node(3).leader_process_ended(1);
    cluster.run_until_idle();
    assert_eq!(cluster.role(3), Role::Follower);
    cluster.tick(3, 1);
    assert_eq!((cluster.role(3), cluster.role(2)), (Role::Leader, Role::Follower));
    assert_eq!(cluster.payloads(2), ["x"]);
}

#[test]
fn false_hints_do_not_depose_a_live_leader() {
    for count in [3, 5, 7] {
        let mut cluster = led_promptly(count);
        let mut accepted = 0;
        for round in 0..50 {
            if cluster.node(2).leader_process_ended(1) {
                accepted += 1;
                cluster.run_until_idle();
                assert_eq!(cluster.role(2), Role::PreCandidate);
            }
            (3..=count).for_each(|id| cluster.tick(id, 1));
            if round % 2 == 0 {
                cluster.tick(2, 3);
            }
            cluster.tick(1, 1);
            assert_eq!(leader_of(&cluster, 2), Some(1), "a heartbeat brings the leader back");
            assert_eq!((cluster.role(1), cluster.term(1), cluster.term(2)), (Role::Leader, 1, 1));
        }
        // In 75 ticks, a burst of two hints is accepted, and then one per election timeout.
        assert_eq!(accepted, 9, "of {count} members");
    }
}

#[test]
fn only_hints_about_the_current_leader_count() {
    let mut cluster = led_promptly(3);
    assert!(!cluster.node(2).leader_process_ended(3), "of another member");
    assert!(!cluster.node(1).leader_process_ended(1), "of itself");
    assert_eq!(leader_of(&cluster, 2), Some(1));
    cluster.node(2).leader_process_ended(1);
    assert!(!cluster.node(2).leader_process_ended(1), "it is noted already");

    let mut as_etcd = Cluster::led(3);
    assert!(!as_etcd.node(2).leader_process_ended(1));
    let mut lease_based = Cluster::with(3, |config| {
        prompt(config);
        config.read_only = ReadOnlyOption::LeaseBased;
    });
    lease_based.elect(1);
    assert!(!lease_based.node(2).leader_process_ended(1), "its reads rely on the lease");
    assert_eq!(leader_of(&lease_based, 2), Some(1));
}

#[test]
fn a_learner_gives_up_the_lease_and_does_not_campaign() {
    let mut cluster = led_promptly(1);
    cluster.node(1).propose_conf_change(&ConfChange::add_learner(2)).unwrap();
    cluster.run_until_idle();
    let storage = MemoryStorage::with_conf_state(cluster.conf_state(1));
    let config = Config { prompt_elections: true, ..Config::new(2) };
    cluster.nodes.insert(2, RawNode::new(config, storage).unwrap());
    cluster.node(2).step(message(MessageType::Heartbeat, 1, 2, 1)).unwrap();
    assert!(cluster.node(2).leader_process_ended(1));
    (0..50).for_each(|_| cluster.node(2).tick());
    assert_eq!((cluster.role(2), leader_of(&cluster, 2)), (Role::Follower, None));
    cluster.node(2).step(message(MessageType::Vote, 3, 2, 9)).unwrap();
    assert_eq!(cluster.term(2), 9);
}

#[test]
fn the_lowest_id_succeeds_a_silent_leader() {
    for (dead, first, ticks) in [(1, 2, 11), (2, 1, 11)] {
        let mut cluster = led_promptly(5);
        if dead != 1 {
            cluster.node(1).transfer_leader(dead);
            cluster.run_until_idle();
        }
        cluster.tick(dead, 1);
        cluster.cut = vec![dead];
        let others: Vec<NodeId> = (1..=5).filter(|&id| id != dead).collect();
        for _ in 0..ticks {
            assert!(others.iter().all(|&id| cluster.role(id) == Role::Follower));
            tick_all(&mut cluster, &others);
        }
        assert_eq!(cluster.role(first), Role::Leader);
    }
}

#[test]
fn a_request_within_the_lease_is_answered_when_the_lease_ends() {
    let mut cluster = led_promptly(3);
    cluster.tick(1, 1);
    cluster.cut = vec![1];
    cluster.node(2).leader_process_ended(1);
    cluster.run_until_idle();
    let asked = cluster.sent.iter().filter(|it| it.kind == MessageType::PreVote && it.from == 2).count();
    cluster.tick(3, 9);
    assert_eq!(cluster.role(2), Role::PreCandidate);
    cluster.tick(3, 1);
    assert_eq!(cluster.role(2), Role::Leader);
    let requests = cluster.sent.iter().filter(|it| it.kind == MessageType::PreVote && it.from == 2);
    assert_eq!(requests.count(), asked, "without being asked again");
}

#[test]
fn a_heartbeat_discards_stored_pre_votes() {
    let mut cluster = led_promptly(3);
    let request = Message { index: Index(9), log_term: Term(1), ..message(MessageType::PreVote, 3, 2, 2) };
    cluster.node(2).step(request).unwrap();
    cluster.tick(1, 1);
    cluster.sent.clear();
    cluster.node(2).leader_process_ended(1);
    cluster.run_until_idle();
    assert!(!kinds(&cluster.sent).contains(&MessageType::PreVoteResp));
}

/// A member with etcd's timing ignores pre-votes until the leader's lease expires, then grants the next one.
#[test]
fn a_mixed_cluster_elects_when_the_lease_expires() {
    struct Late;
    impl ElectionTimeouts for Late {
        fn draw(&mut self, election_ticks: u32) -> u32 {
            2 * election_ticks - 1
        }
    }
    let mut cluster = Cluster::with(3, prompt);
    let storage = MemoryStorage::with_conf_state(ConfState::of_voters([1, 2, 3]));
    let as_etcd = RawNode::with_timeouts(Config::new(3), storage, Box::new(Late)).unwrap();
    cluster.nodes.insert(3, as_etcd);
    cluster.elect(1);
    cluster.tick(1, 1);
    cluster.cut = vec![1];
    cluster.node(2).leader_process_ended(1);
    for _ in 0..10 {
        assert_eq!((cluster.role(2), cluster.role(3)), (Role::PreCandidate, Role::Follower));
        tick_all(&mut cluster, &[2, 3]);
    }
    tick_all(&mut cluster, &[2, 3, 2, 3]);
    assert_eq!(cluster.role(2), Role::Leader);
}

/// Member 2 keeps requesting pre-votes, but receives no response.
#[test]
fn a_deaf_candidate_does_not_keep_others_from_asking() {
    let mut cluster = led_promptly(3);
    cluster.cut = vec![1];
    cluster.node(3).leader_process_ended(1);
    let mut asked = Vec::new();
    for tick in 1..=16 {
        let request =
            Message { index: Index(9), log_term: Term(1), ..message(MessageType::PreVote, 2, 3, 2) };
        cluster.node(3).step(request).unwrap();
        cluster.node(3).tick();
        if kinds(&cluster.work(3)).contains(&MessageType::PreVote) {
            asked.push(tick);
        }
    }
    assert_eq!(asked, [3, 6, 9, 12, 15]);
}

#[test]
fn granting_a_vote_restarts_the_election_timeout() {
    let mut cluster = led_promptly(3);
    cluster.cut = vec![1];
    cluster.node(3).leader_process_ended(1);
    let vote = Message { index: Index(9), log_term: Term(1), ..message(MessageType::Vote, 2, 3, 2) };
    cluster.node(3).step(vote).unwrap();
    cluster.tick(3, 9);
    assert_eq!(cluster.role(3), Role::Follower);
    cluster.tick(3, 5);
    assert_eq!((cluster.role(3), cluster.term(3)), (Role::Leader, 3));
}

#[test]
fn an_isolated_leader_steps_down_after_one_lease() {
    for ticks_before in 0..20 {
        let mut cluster = led_promptly(3);
        cluster.tick(1, ticks_before);
        cluster.cut = vec![2];
        cluster.tick(1, 50);
        assert_eq!(cluster.role(1), Role::Leader, "two of three are a quorum");
        cluster.cut = vec![2, 3];
        cluster.tick(1, 9);
        assert_eq!(cluster.role(1), Role::Leader);
        cluster.tick(1, 1);
        assert_eq!(cluster.role(1), Role::Follower);
    }
}

#[test]
fn prompt_elections_need_leases_and_pre_votes() {
    for (pre_vote, check_quorum) in [(true, false), (false, true)] {
        let config = Config { prompt_elections: true, pre_vote, check_quorum, ..Config::new(1) };
        let error = RawNode::new(config, MemoryStorage::new()).err();
        let expected = ConfigError::PromptElectionsWithoutPreVoteAndCheckQuorum;
        assert_eq!(error, Some(StartError::Config(expected)));
    }
}

#[test]
fn the_successor_is_a_responsive_voter_ahead_of_the_leader() {
    let mut cluster = led_promptly(5);
    cluster.node(1).propose_conf_change(&ConfChange::add_learner(9)).unwrap();
    cluster.run_until_idle();
    cluster.tick(1, 1);
    assert_eq!(cluster.nodes[&1].successor(), None, "nothing waits for a disk");
    cluster.node(1).propose(Bytes::from_static(b"x")).unwrap();
    let stalled = cluster.node(1).ready();
    assert_eq!(cluster.nodes[&1].successor(), None, "nobody has it on disk");
    cluster.cut = vec![3];
    stalled.send_now.into_iter().for_each(|append| cluster.deliver(append));
    for id in [5, 4] {
        cluster.work(id).into_iter().for_each(|ack| cluster.deliver(ack));
    }
    assert_eq!(cluster.nodes[&1].successor(), Some(5));
    assert_eq!(cluster.nodes[&4].successor(), None, "a follower hands nothing over");
    // A follower that has stopped responding is not chosen.
    (0..3).for_each(|_| cluster.node(1).tick());
    assert_eq!(cluster.nodes[&1].successor(), None);
    cluster.node(1).step(message(MessageType::HeartbeatResp, 4, 1, 1)).unwrap();
    assert_eq!(cluster.nodes[&1].successor(), Some(4));
    cluster.node(1).transfer_leader(4);
    assert_eq!(cluster.nodes[&1].successor(), None, "it is handing over");
}

/// Scenario of this test and the next: a follower gets a hint, then a delayed append, then another hint. Its
/// second pre-vote has a longer log, so a rejection of the first must not count against it.
#[test]
fn stored_pre_votes_are_never_rejected() {
    let mut cluster = led_promptly(3);
    cluster.propose(1, "x");
    let shorter = Message { index: Index(1), log_term: Term(1), ..message(MessageType::PreVote, 3, 2, 2) };
    cluster.node(2).step(shorter).unwrap();
    cluster.sent.clear();
    cluster.cut = vec![1];
    cluster.node(2).leader_process_ended(1);
    cluster.run_until_idle();
    assert!(cluster.sent.iter().all(|it| it.kind != MessageType::PreVoteResp || !it.reject));
}

#[test]
fn a_grant_counts_after_a_rejection_of_an_earlier_request() {
    for (prompt_elections, role) in [(true, Role::Candidate), (false, Role::PreCandidate)] {
        let mut node = node_with(Config { prompt_elections, ..Config::new(2) }, [1, 2, 3]);
        node.step(message(MessageType::Heartbeat, 1, 2, 1)).unwrap();
        node.campaign();
        let persist = node.ready().persist.unwrap();
        let _ = write(&mut node, persist);
        let answer = |term, reject| Message { reject, ..message(MessageType::PreVoteResp, 3, 2, term) };
        node.step(answer(1, true)).unwrap();
        node.step(answer(2, false)).unwrap();
        assert_eq!(node.basic_status().soft_state.role, role);
    }
}

#[test]
fn a_leader_that_resigns_is_replaced_even_if_its_request_is_lost() {
    for is_lost in [false, true] {
        let mut cluster = Cluster::with(3, |config| config.prompt_elections = true);
        cluster.elect(1);
        cluster.cut = if is_lost { vec![1] } else { Vec::new() };
        cluster.node(1).resign(3);
        cluster.run_until_idle();
        assert_eq!((cluster.role(1), cluster.role(3) == Role::Leader), (Role::Follower, !is_lost));
        cluster.cut.clear();
        for _ in 0..20 {
            (1..=3).for_each(|id| cluster.tick(id, 1));
        }
        assert_eq!(cluster.role(if is_lost { 2 } else { 3 }), Role::Leader);
        assert!(
            cluster
                .sent
                .iter()
                .all(|it| it.kind != MessageType::PreVote || it.from != 1 || it.term == Term(1))
        );
    }
}

#[test]
fn a_voter_with_a_longer_log_replaces_a_resigned_leaders_successor() {
    let mut cluster = Cluster::with(3, |config| config.prompt_elections = true);
    cluster.elect(1);
    cluster.cut = vec![3];
    cluster.propose(1, "not on 3");
    cluster.cut.clear();
    cluster.node(1).resign(3);
    cluster.run_until_idle();
    (1..=3).for_each(|id| cluster.tick(id, 1));
    assert_eq!(cluster.role(2), Role::Leader);
}

#[test]
fn a_resigned_leader_does_not_campaign_after_granting_a_pre_vote() {
    let mut cluster = Cluster::with(3, |config| config.prompt_elections = true);
    cluster.elect(1);
    cluster.cut = vec![1];
    cluster.node(1).resign(3);
    let request = Message { index: Index(1), log_term: Term(1), ..message(MessageType::PreVote, 2, 1, 2) };
    cluster.node(1).step(request).unwrap();
    cluster.tick(1, 29);
    assert_eq!(cluster.role(1), Role::Follower);
    cluster.tick(1, 4);
    assert_eq!(cluster.role(1), Role::PreCandidate);
}
