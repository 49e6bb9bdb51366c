//! A malicious member of a secure cluster. It has only its own key and token.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;

use coterie_common::base::clock::entropy;
use coterie_common::identity::seed_list::SeedList;
use coterie_common::net::probe::read_message;
use coterie_common::net::tcp::{self, TcpListener};
use coterie_common::net::token_file::read_token;
use coterie_common::net::{Authenticator, ConnectionEvent, Identity, Stream, connection, listener};
use coterie_common::wire::message::{
    Cause, ClusterId, DeathReport, Joiner, JurorVote, LinkMessage, Registration, Rumor, RumorId,
    SessionMessage,
};
use coterie_common::{
    Address, Build, Incarnation, MemberId, Message, RunId, SecretKey, Timestamp, Version, Wire,
};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

use super::baseline::Baseline;
use super::shared::{peer_counter, wait_for_links};
use crate::common::{ClusterLogs, DEADLINE, LONG_TIMEOUTS, TestCluster};

/// The content of the forged broadcasts.
const FORGED: &str = "I resign";

/// The number of repetitions of each action. It exceeds every rate limit.
const TIMES: u64 = 300;

struct HostileMember {
    runtime: Runtime,
    auth: Authenticator,
    key: SecretKey,
    id: MemberId,
    run_id: RunId,
    cluster: ClusterId,
    session: Stream,
    others: Vec<MemberId>,
}

impl HostileMember {
    /// Joins normally with a valid token.
    fn join(cluster: &TestCluster) -> Self {
        let runtime = Runtime::new().unwrap();
        let key = SecretKey::from_bytes(entropy());
        let list = cluster.path().join("config.csv");
        let seeds = SeedList::parse(&list, &std::fs::read_to_string(&list).unwrap()).unwrap().seeds;
        let auth = Authenticator::for_seeds(&seeds).unwrap();
        auth.set_key(&key.clone().into());
        let token = read_token(&cluster.path().join("join.token")).unwrap();
        let seed = cluster.address(0).to_string();
        let joined = async {
            let socket = tcp::bind(SocketAddr::new(cluster.ip, 0)).unwrap();
            let me = Address::from(socket.local_addr().unwrap());
            let run_id = key.public().run_id(me);
            tokio::spawn(answer(tcp::adopt(socket).unwrap(), auth.clone(), me, run_id));
            let mut session = auth.dial_named(&seed, Identity::Seed(&seed), DEADLINE).await.unwrap();
            let named = |message| match message {
                Message::Session(SessionMessage::Cluster(cluster)) => cluster,
                _ => None,
            };
            session
                .send_message(&Message::Versions(Build::own(Version::LATEST)), Wire::Native, me)
                .await
                .unwrap();
            send(&mut session, me, SessionMessage::Cluster(None)).await;
            let cluster = read_message(&mut session, named).await.unwrap().unwrap();
            let joiner = Joiner { token: Some(Box::new(token)), ..Joiner::new(me, run_id) };
            send(&mut session, me, SessionMessage::Register(joiner)).await;
            let admitted = |message| match message {
                Message::Session(SessionMessage::Registered(Registration::Admitted {
                    incarnation,
                    roster,
                })) => Some((incarnation, roster.into_inner())),
                Message::Session(SessionMessage::Registered(Registration::Rejected(reason))) => {
                    panic!("{reason}")
                }
                _ => None,
            };
            let (incarnation, roster) = read_message(&mut session, admitted).await.unwrap().unwrap();
            let others = roster.members.iter().map(|(member, _)| member.id).filter(|id| id.address != me);
            (MemberId { address: me, incarnation }, run_id, cluster, session, others.collect())
        };
        let (id, run_id, cluster, session, others) = runtime.block_on(joined);
        HostileMember { runtime, auth, key, id, run_id, cluster, session, others }
    }

    /// Reports every other member dead with forged jury votes, and sends hints about each.
    fn report_all_members(&mut self) {
        let votes = |dead: MemberId| {
            let jurors = self.others.iter().filter(move |juror| **juror != dead);
            jurors.map(|juror| JurorVote { juror: *juror, dead: true, at: Timestamp::default() }).collect()
        };
        let report = |dead| DeathReport {
            dead,
            suspected: None,
            timestamp: Timestamp::default(),
            cause: Cause::ConnectionLost,
            votes: votes(dead),
            undecided: false,
        };
        let reports: Vec<DeathReport> = self.others.iter().map(|dead| report(*dead)).collect();
        self.runtime.block_on(async {
            for _ in 0..TIMES / 10 {
                for report in &reports {
                    send(&mut self.session, self.id.address, SessionMessage::Report(report.clone())).await;
                    for _ in 0..10 {
                        let hint =
                            SessionMessage::Hint { suspect: report.dead, cause: Cause::ConnectionLost };
                        send(&mut self.session, self.id.address, hint).await;
                    }
                }
            }
        });
    }

    /// Opens an ordinary link to a peer.
    fn open_link(&self, peer: Address) -> Stream {
        self.runtime.block_on(async {
            let mut link = self.auth.dial(peer, Identity::Any(Wire::Native), DEADLINE).await.unwrap();
            let MemberId { address, incarnation } = self.id;
            let run_id = self.run_id;
            let cluster = Some(self.cluster);
            let hello = LinkMessage::Hello { address, run_id, incarnation, is_repair: true, cluster };
            let versions = Message::Versions(Build::own(Version::LATEST));
            link.send_message(&versions, Wire::Native, address).await.unwrap();
            link.send_message(&Message::Link(hello), Wire::Native, address).await.unwrap();
            let answer = |message| matches!(message, Message::Link(LinkMessage::Hello { .. })).then_some(());
            read_message(&mut link, answer).await.unwrap().unwrap();
            link
        })
    }

    fn rumor(&self, origin: MemberId, sequence: u64, content: &str) -> Rumor {
        let id = RumorId::of(origin.address, origin.incarnation, sequence, content.as_bytes());
        let MemberId { address: origin, incarnation } = origin;
        Rumor {
            id,
            origin,
            incarnation,
            sequence,
            via: None,
            content: content.to_owned().into(),
            proof: None,
        }
    }
}

async fn send(session: &mut Stream, me: Address, message: SessionMessage) {
    session.send_message(&Message::Session(message), Wire::Native, me).await.unwrap();
}

/// Answers pings so that the seeds admit the member, and ignores all other messages.
pub(super) async fn answer(socket: TcpListener, auth: Authenticator, address: Address, run_id: RunId) {
    let (arrivals, mut streams) = mpsc::channel(16);
    let (events, mut inbox) = mpsc::channel(64);
    tokio::spawn(listener::accept_loop(socket, auth.clone(), arrivals, |stream| stream));
    let mut outboxes = BTreeMap::new();
    let mut last = 0;
    loop {
        tokio::select! {
            Some(stream) = streams.recv() => {
                last += 1;
                outboxes.insert(last, connection::spawn(last, &auth, stream, events.clone()));
            }
            Some((key, event)) = inbox.recv() => {
                if let ConnectionEvent::Message { message: Message::Ping { nonce }, wire } = event {
                    let run_id = Some(run_id);
                    let incarnation = Some(Incarnation::NONE);
                    let pong = Message::Pong { nonce, address, run_id, incarnation, ready: true };
                    let _ = outboxes[&key].send_message(&pong, wire, address);
                }
            }
        }
    }
}

#[test]
fn hostile_member_cannot_remove_or_impersonate() {
    let mut cluster = TestCluster::form_secure_with_gossip(3, 4, &LONG_TIMEOUTS);
    wait_for_links(&mut cluster);
    let peer = cluster.peers()[0];
    let receiver = cluster.peers()[1];
    let baseline = Baseline::record(&mut cluster);
    let mut hostile = HostileMember::join(&cluster);
    let mark = cluster.mark();
    hostile.report_all_members();
    let near = cluster.address(peer);
    let mut link = hostile.open_link(near);
    let other = *hostile.others.iter().find(|other| other.address != near).unwrap();
    // A listener that is not a member. It detects whether the peer probes it.
    let non_member = std::net::TcpListener::bind((cluster.ip, 0)).unwrap();
    non_member.set_nonblocking(true).unwrap();
    let me = hostile.id.address;
    let last = hostile.rumor(hostile.id, 1, "that was all").signed(&hostile.key);
    let attack = async {
        for sequence in 1..=TIMES {
            let forged = hostile.rumor(other, sequence, FORGED);
            let signed = forged.clone().signed(&hostile.key);
            let suspect =
                MemberId { address: non_member.local_addr().unwrap().into(), incarnation: Incarnation::NONE };
            let cause = Cause::ConnectionLost;
            let cluster = Some(hostile.cluster);
            let probe = LinkMessage::SuspectRequest { suspect, cause, requester: me, cluster };
            let vote = LinkMessage::SuspectResponse { suspect: other, alive: false, responder: near };
            for message in [LinkMessage::Gossip(forged), LinkMessage::Gossip(signed), probe, vote] {
                link.send_message(&Message::Link(message), Wire::Native, me).await.unwrap();
            }
        }
        link.send_message(&Message::Link(LinkMessage::Gossip(last)), Wire::Native, me).await.unwrap();
    };
    hostile.runtime.block_on(attack);
    cluster.wait_for("the final, genuine broadcast", mark, &[receiver], |_, event| {
        event.event == "GOSSIP" && event.get("content") == "that was all"
    });
    assert_eq!(peer_counter(&mut cluster, peer, "gossip_forged"), 2 * TIMES);
    assert_eq!(non_member.accept().unwrap_err().kind(), ErrorKind::WouldBlock, "a non-member was probed");
    // The seeds probe the reported members and find them alive.
    cluster.wait("a rejected report", mark, |events| {
        events.iter().any(|(_, event)| event.event == "DEAD_REJECTED")
    });
    let is_harm = |event: &str| ["DEAD_CONFIRMED", "DECLARED_DEAD"].contains(&event);
    let harmed = cluster.seen[mark..]
        .iter()
        .find(|(_, event)| is_harm(&event.event) || event.get("content") == FORGED);
    assert!(harmed.is_none(), "{harmed:?}");
    baseline.assert_restored(&mut cluster);
}
