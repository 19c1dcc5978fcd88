//! Tests of the peer port's responses to members and to unknown senders.

use membership::{ClusterId, MemberId};
use raft::{Message, MessageType, Snapshot, Term};
use server::{JoinAs, Network};

use crate::fake::{FakePeer, Identity, Line, framed, request, send_request};
use crate::member::{PATIENCE, TestMember, eventually, runtime, until};

fn heartbeat(term: u64) -> Message {
    Message { term: Term(term), ..Message::new(MessageType::Heartbeat, 0) }
}

#[test]
fn bad_requests_get_etcds_errors() {
    runtime().block_on(async {
        let member = TestMember::alone().await;
        let good = Identity::of(7, &member);
        let wrong = [
            ("cluster ID mismatch\n", Identity { cluster_id: ClusterId(1), ..good.clone() }),
            ("incompatible version\n", Identity { version: "2.3.8".to_owned(), ..good.clone() }),
            ("incompatible version\n", Identity { version: "nonsense".to_owned(), ..good.clone() }),
            ("incompatible version\n", Identity { min_version: "3.8.0".to_owned(), ..good.clone() }),
        ];
        for (text, caller) in wrong {
            for (method, path) in
                [("POST", "/raft"), ("POST", "/raft/snapshot"), ("GET", "/raft/stream/message/7")]
            {
                let answer = caller.send_request(&member.address, method, path, b"").await;
                assert_eq!((answer.status(), answer.text().as_str()), (412, text), "{path}");
                let own = member.server().cluster_id().to_string();
                assert_eq!(answer.header("X-Etcd-Cluster-ID"), Some(own.as_str()), "{path}");
            }
        }
        let table = [
            ("GET", "/raft/stream/message/7", 404, "error sender not found\n"),
            ("GET", "/raft/stream/message/+7", 404, "invalid from\n"),
            ("GET", "/raft/stream/message/zz", 404, "invalid from\n"),
            ("GET", "/raft/stream/other/7", 404, "invalid path\n"),
            ("POST", "/raft/stream/message/7", 405, "Method Not Allowed\n"),
            ("GET", "/raft", 405, "Method Not Allowed\n"),
            ("GET", "/nothing", 404, "404 page not found\n"),
            ("POST", "/raft", 400, "error unmarshalling raft message\n"),
            ("POST", "/members", 405, "Method Not Allowed\n"),
            ("POST", "/members/promote/abc", 404, "member abc not found in cluster\n"),
            ("POST", "/members/promote/5", 404, "membership: ID not found\n"),
        ];
        for (method, path, status, text) in table {
            let answer = good.send_request(&member.address, method, path, b"\xff\xff").await;
            assert_eq!((answer.status(), answer.text().as_str()), (status, text), "{method} {path}");
        }
        let probe = send_request(&member.address, "GET", "/raft/probing", &[], b"").await;
        assert!(probe.text().starts_with("{\"OK\":true,\"Now\":\""), "{}", probe.text());
    });
}

#[test]
fn messages_with_a_wrong_recipient_or_sender_are_rejected() {
    runtime().block_on(async {
        let fake = FakePeer::listen().await;
        let member = TestMember::beside(&fake.url).await;
        let other = member.other_id().await;
        let caller = Identity::of(other.0, &member);
        let term = || member.server().raft().term().0;
        let elsewhere = Identity { to: MemberId(99), ..caller.clone() };
        let stranger = Identity { from: MemberId(77), ..caller.clone() };
        for message in [elsewhere.message(heartbeat(50)), stranger.message(heartbeat(50))] {
            let answer = caller.send_request(&member.address, "POST", "/raft", &message).await;
            assert_eq!((answer.status(), answer.text().as_str()), (500, "error processing raft message\n"));
        }
        assert!(term() < 50, "neither of them reached raft");
        let answer =
            caller.send_request(&member.address, "POST", "/raft", &caller.message(heartbeat(50))).await;
        assert_eq!(answer.status(), 204);
        until("the message is taken", || term() == 50).await;
    });
}

#[test]
fn an_unknown_sender_is_answered_at_the_urls_that_it_names() {
    runtime().block_on(async {
        let member = TestMember::alone().await;
        let fake = FakePeer::listen().await;
        let stranger = Identity { urls: fake.url.clone(), ..Identity::of(7, &member) };
        // A heartbeat with a stale term makes raft respond with the current term.
        let late = stranger.message(heartbeat(1));
        let answer = stranger.send_request(&member.address, "POST", "/raft", &late).await;
        assert_eq!(answer.status(), 204);
        let response = fake.posted().await;
        assert_eq!((response.kind, response.to, response.from), (MessageType::AppResp, 7, member.id().0));
    });
}

#[test]
fn a_removed_member_gets_410_for_streams_and_500_for_posts() {
    runtime().block_on(async {
        let member = TestMember::alone().await;
        let urls = ["http://127.0.0.1:1".to_owned()];
        let (added, _) = member.server().member_add(&urls, JoinAs::Learner).await.expect("added");
        let removed = Identity::of(added.id.0, &member);
        let mut stream = removed.open(&member.address, "message").await;
        assert_eq!(stream.receive().await.expect("an answer").status(), 200);
        member.server().member_remove(added.id).await.expect("removed");
        while stream.read_chunk().await.is_some() {}
        // The status must not be 403, which an etcd member reads as notice of its own removal.
        let path = format!("/raft/stream/message/{}", added.id);
        let gone = eventually("the removal reaches the peer side", || async {
            let answer = removed.send_request(&member.address, "GET", &path, b"").await;
            Some(answer).filter(|answer| answer.status() == 410)
        });
        assert_eq!(gone.await.text(), "removed member\n");
        let message = removed.message(heartbeat(50));
        let answer = removed.send_request(&member.address, "POST", "/raft", &message).await;
        assert_eq!((answer.status(), answer.text().as_str()), (500, "error processing raft message\n"));
        let image = [framed(&removed.message(snapshot_message(9))), b"a database".to_vec()].concat();
        let answer = removed.send_request(&member.address, "POST", "/raft/snapshot", &image).await;
        assert_eq!(answer.status(), 500);
        assert!(answer.text().contains("cannot process message from removed member"), "{}", answer.text());
    });
}

fn snapshot_message(index: u64) -> Message {
    let mut snapshot = Snapshot::default();
    snapshot.metadata.index = raft::Index(index);
    snapshot.metadata.term = Term(1);
    Message { snapshot: Some(snapshot), term: Term(1), ..Message::new(MessageType::Snap, 0) }
}

#[test]
fn truncated_or_malformed_snapshots_are_rejected() {
    runtime().block_on(async {
        let fake = FakePeer::listen().await;
        let member = TestMember::beside(&fake.url).await;
        let other = member.other_id().await;
        let caller = Identity::of(other.0, &member);
        let post = async |body: &[u8]| {
            let answer = caller.send_request(&member.address, "POST", "/raft/snapshot", body).await;
            (answer.status(), answer.text())
        };
        let (status, text) = post(&u64::MAX.to_be_bytes()).await;
        assert!(status == 400 && text.starts_with("failed to decode raft message ("), "{status} {text}");
        let (status, text) = post(b"\0\0\0").await;
        assert!(status == 400 && text.contains("unexpected EOF"), "{status} {text}");
        let no_snapshot = framed(&caller.message(heartbeat(1)));
        assert_eq!(post(&no_snapshot).await, (400, "wrong raft message type\n".to_owned()));

        // Send only part of the announced body, then close the connection.
        let body = [framed(&caller.message(snapshot_message(1_000))), vec![1; 1000]].concat();
        let (from, cluster) = (caller.from.to_string(), caller.cluster_id.to_string());
        let head = request(
            "POST",
            "/raft/snapshot",
            &[
                ("X-Server-From", &from),
                ("X-Server-Version", "3.7.5"),
                ("X-Min-Cluster-Version", "3.0.0"),
                ("X-Etcd-Cluster-ID", &cluster),
                ("Content-Length", "1000000"),
            ],
            &body,
        );
        let mut line = Line::to(&member.address).await;
        line.write(&head).await;
        until("the snapshot begins to come in", || {
            member.metric("etcd_network_snapshot_receive_inflights_total") > 0.0
        })
        .await;
        drop(line);
        until("it is given up", || {
            member.metric("etcd_network_snapshot_receive_inflights_total") == 0.0
                && member.metric("etcd_network_snapshot_receive_failures") >= 1.0
        })
        .await;
    });
}

#[test]
fn stalled_connections_do_not_block_others() {
    runtime().block_on(async {
        let fake = FakePeer::listen().await;
        let member = TestMember::beside(&fake.url).await;
        let other = member.other_id().await;
        let caller = Identity::of(other.0, &member);
        let mut stalled = Vec::new();
        for _ in 0..100 {
            let mut line = Line::to(&member.address).await;
            line.write(b"POST /raft HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n").await;
            stalled.push(line);
        }
        // A stream that is opened and never read.
        let mut deaf = caller.open(&member.address, "msgapp").await;
        assert_eq!(deaf.receive().await.expect("an answer").status(), 200);
        let context = bytes::Bytes::from(vec![0; 64 << 10]);
        let large = || Message {
            from: member.id().0,
            term: Term(1),
            context: context.clone(),
            ..Message::new(MessageType::App, other.0)
        };
        until("the queue is full", || {
            member.network.send((0..64).map(|_| large()).collect());
            member.metric("etcd_network_peer_sent_failures_total") > 0.0
        })
        .await;
        // The peer's other stream and other clients are unaffected.
        let mut stream = caller.open(&member.address, "message").await;
        assert_eq!(stream.receive().await.expect("an answer").status(), 200);
        assert!(stream.read_chunk().await.is_some());
        assert_eq!(send_request(&member.address, "GET", "/version", &[], b"").await.status(), 200);
        drop(stalled);
    });
}

#[test]
fn a_newer_stream_ends_the_older_one() {
    runtime().block_on(async {
        let fake = FakePeer::listen().await;
        let member = TestMember::beside(&fake.url).await;
        let other = member.other_id().await;
        let caller = Identity::of(other.0, &member);
        let mut older = caller.open(&member.address, "message").await;
        let answer = older.receive().await.expect("an answer");
        assert_eq!((answer.status(), answer.header("X-Server-Version")), (200, Some("3.7.5")));
        let mut newer = caller.open(&member.address, "message").await;
        assert_eq!(newer.receive().await.expect("an answer").status(), 200);
        while older.read_chunk().await.is_some() {}
        assert!(newer.read_chunk().await.is_some());
    });
}

/// Reads the next message of a stream. `bytes` buffers leftovers, because chunks and frames do not align.
async fn read_message(line: &mut Line, bytes: &mut Vec<u8>) -> Message {
    loop {
        if let Some((head, rest)) = bytes.split_first_chunk() {
            let len = usize::try_from(u64::from_be_bytes(*head)).expect("a length");
            if rest.len() >= len {
                let frame: Vec<u8> = bytes.drain(..8 + len).skip(8).collect();
                return raft::codec::decode_message(frame.into()).expect("a message");
            }
        }
        bytes.extend(line.read_chunk().await.expect("a chunk"));
    }
}

/// A stream request need not be the first request on its connection.
#[test]
fn a_stream_opens_on_any_connection() {
    runtime().block_on(async {
        let fake = FakePeer::listen().await;
        let member = TestMember::beside(&fake.url).await;
        let other = member.other_id().await;
        let caller = Identity::of(other.0, &member);
        let cluster = caller.cluster_id.to_string();
        for requests_before in 0..2 {
            let mut line = Line::to(&member.address).await;
            for _ in 0..requests_before {
                line.write(&request("GET", "/raft/stream/other/7", &[], b"")).await;
                assert_eq!(line.receive().await.expect("an answer").status(), 412);
            }
            caller.request_stream(&mut line, "message").await;
            let answer = line.receive().await.expect("an answer");
            assert_eq!(answer.line, "HTTP/1.1 200 OK");
            assert_eq!(answer.header("X-Etcd-Cluster-ID"), Some(cluster.as_str()));
            assert_eq!(answer.header("Transfer-Encoding"), Some("chunked"));
            assert!(answer.header("Date").is_some_and(|date| date.ends_with(" GMT")), "{answer:?}");
            let mut own = answer.headers.iter().map(|(name, _)| name.as_str());
            assert!(own.any(|name| name == "X-Server-Version"), "{answer:?}");

            let wanted = Message {
                from: member.id().0,
                term: Term(1),
                commit: raft::Index(77),
                ..Message::new(MessageType::Heartbeat, other.0)
            };
            member.network.send(vec![wanted]);
            // Skip link heartbeats and the member's pre-votes.
            let mut bytes = Vec::new();
            let coming = async {
                loop {
                    let message = read_message(&mut line, &mut bytes).await;
                    if (message.kind, message.commit) == (MessageType::Heartbeat, raft::Index(77)) {
                        break;
                    }
                }
            };
            tokio::time::timeout(PATIENCE, coming).await.expect("the message comes in time");
        }
        // Data after a stream request closes the connection.
        let mut line = caller.open(&member.address, "message").await;
        assert_eq!(line.receive().await.expect("an answer").status(), 200);
        line.write(b"GET / HTTP/1.1\r\n\r\n").await;
        line.ended().await;
    });
}

#[test]
fn a_peer_is_connected_while_it_reads_one_of_our_streams() {
    runtime().block_on(async {
        let member = TestMember::beside("http://127.0.0.1:1").await;
        let other = member.other_id().await;
        assert_eq!(member.network.active_for(other), None);
        let mut stream = Identity::of(other.0, &member).open(&member.address, "message").await;
        assert_eq!(stream.receive().await.expect("an answer").status(), 200);
        assert!(member.network.active_for(other).is_some());
        drop(stream);
        until("it is disconnected", || member.network.active_for(other).is_none()).await;
    });
}

#[test]
fn a_peer_is_connected_once_it_has_accepted_a_message() {
    runtime().block_on(async {
        let fake = FakePeer::listen().await;
        let member = TestMember::beside(&fake.url).await;
        let other = member.other_id().await;
        eventually("it is connected", || async {
            fake.posted().await;
            member.network.active_for(other)
        })
        .await;
        drop(fake);
        until("it is disconnected", || member.network.active_for(other).is_none()).await;
    });
}
