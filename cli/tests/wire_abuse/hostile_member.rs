//! A malicious member of a secure cluster. It has only its own key and token.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;

use coterie_common::clock::entropy;
use coterie_common::message::{
    Candidate, Cause, ClusterId, DeathReport, JurorVote, LinkMessage, Registration, Rumor, RumorId,
    SessionMessage,
};
use coterie_common::net::probe::read_message;
use coterie_common::net::tcp::{self, TcpListener};
use coterie_common::net::token_file::read_token;
use coterie_common::net::{ConnectionEvent, Guard, Stream, Whom, connection, listener};
use coterie_common::seed_list::SeedList;
use coterie_common::{Address, Incarnation, Life, MemberId, Message, SecretKey, Timestamp, Wire};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

use super::shared::{peer_counter, wait_for_links};
use super::usual::Usual;
use crate::common::{DEADLINE, LONG_TIMEOUTS, TestCluster, Watched};

/// The content of the forged broadcasts.
const FORGED: &str = "I resign";

/// The number of repetitions of each action. It exceeds every rate limit.
const TIMES: u64 = 300;

struct Hostile {
    runtime: Runtime,
    guard: Guard,
    key: SecretKey,
    id: MemberId,
    life: Life,
    cluster: ClusterId,
    session: Stream,
    others: Vec<MemberId>,
}

impl Hostile {
    /// Joins normally with a valid token.
    fn join(cluster: &TestCluster) -> Self {
        let runtime = Runtime::new().unwrap();
        let key = SecretKey::from_bytes(entropy());
        let list = cluster.path().join("config.csv");
        let seeds = SeedList::parse(&list, &std::fs::read_to_string(&list).unwrap()).unwrap().seeds;
        let guard = Guard::of(&seeds).unwrap();
        guard.go_by(&key.clone().into());
        let token = read_token(&cluster.path().join("join.token")).unwrap();
        let seed = cluster.address(0).to_string();
        let joined = async {
            let socket = tcp::bind(SocketAddr::new(cluster.ip, 0)).unwrap();
            let me = Address::from(socket.local_addr().unwrap());
            let life = key.public().life(me);
            tokio::spawn(answer(tcp::adopt(socket).unwrap(), guard.clone(), me, life));
            let mut session = guard.dial_named(&seed, Whom::Seed(&seed), DEADLINE).await.unwrap();
            let named = |message| match message {
                Message::Session(SessionMessage::Cluster(cluster)) => cluster,
                _ => None,
            };
            say(&mut session, me, SessionMessage::Cluster(None)).await;
            let cluster = read_message(&mut session, named).await.unwrap().unwrap();
            let candidate = Candidate { token: Some(Box::new(token)), ..Candidate::new(me, life) };
            say(&mut session, me, SessionMessage::Register(candidate)).await;
            let admitted = |message| match message {
                Message::Session(SessionMessage::Registered(Registration::Admitted {
                    incarnation,
                    roster,
                })) => Some((incarnation, roster.into_inner())),
                Message::Session(SessionMessage::Registered(Registration::Refused(why))) => panic!("{why}"),
                _ => None,
            };
            let (incarnation, roster) = read_message(&mut session, admitted).await.unwrap().unwrap();
            let others = roster.members.iter().map(|(member, _)| member.id).filter(|id| id.address != me);
            (MemberId { address: me, incarnation }, life, cluster, session, others.collect())
        };
        let (id, life, cluster, session, others) = runtime.block_on(joined);
        Hostile { runtime, guard, key, id, life, cluster, session, others }
    }

    /// Reports every other member dead with forged jury votes, and sends hints about each.
    fn accuse(&mut self) {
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
                    say(&mut self.session, self.id.address, SessionMessage::Report(report.clone())).await;
                    for _ in 0..10 {
                        let hint =
                            SessionMessage::Hint { suspect: report.dead, cause: Cause::ConnectionLost };
                        say(&mut self.session, self.id.address, hint).await;
                    }
                }
            }
        });
    }

    /// Opens an ordinary link to a peer.
    fn link(&self, peer: Address) -> Stream {
        self.runtime.block_on(async {
            let mut link = self.guard.dial(peer, Whom::Anybody(Wire::Native), DEADLINE).await.unwrap();
            let MemberId { address, incarnation } = self.id;
            let life = self.life;
            let cluster = Some(self.cluster);
            let hello = LinkMessage::Hello { address, life, incarnation, mending: true, cluster };
            link.say(&Message::Link(hello), Wire::Native, address).await.unwrap();
            let answer = |message| matches!(message, Message::Link(LinkMessage::Hello { .. })).then_some(());
            read_message(&mut link, answer).await.unwrap().unwrap();
            link
        })
    }

    fn words(&self, origin: MemberId, sequence: u64, words: &str) -> Rumor {
        let id = RumorId::of(origin.address, origin.incarnation, sequence, words.as_bytes());
        let MemberId { address: origin, incarnation } = origin;
        Rumor { id, origin, incarnation, sequence, via: None, content: words.to_owned().into(), proof: None }
    }
}

async fn say(session: &mut Stream, me: Address, message: SessionMessage) {
    session.say(&Message::Session(message), Wire::Native, me).await.unwrap();
}

/// Answers pings so that the seeds admit the member, and ignores all other messages.
async fn answer(socket: TcpListener, guard: Guard, address: Address, life: Life) {
    let (arrivals, mut streams) = mpsc::channel(16);
    let (events, mut inbox) = mpsc::channel(64);
    tokio::spawn(listener::feed(socket, guard.clone(), arrivals, |stream| stream));
    let mut outboxes = BTreeMap::new();
    let mut last = 0;
    loop {
        tokio::select! {
            Some(stream) = streams.recv() => {
                last += 1;
                outboxes.insert(last, connection::spawn(last, &guard, stream, events.clone()));
            }
            Some((key, event)) = inbox.recv() => {
                if let ConnectionEvent::Message { message: Message::Ping { nonce }, wire } = event {
                    let life = Some(life);
                    let incarnation = Some(Incarnation::NONE);
                    let pong = Message::Pong { nonce, address, life, incarnation, ready: true };
                    let _ = outboxes[&key].say(&pong, wire, address);
                }
            }
        }
    }
}

#[test]
fn a_member_that_turns_against_the_others_ends_nobody_and_speaks_for_nobody() {
    let mut cluster = TestCluster::form_closed_with(3, 4, &LONG_TIMEOUTS);
    wait_for_links(&mut cluster);
    let peer = cluster.peers()[0];
    let listens = cluster.peers()[1];
    let usual = Usual::of(&mut cluster);
    let mut hostile = Hostile::join(&cluster);
    let mark = cluster.mark();
    hostile.accuse();
    let near = cluster.address(peer);
    let mut link = hostile.link(near);
    let other = *hostile.others.iter().find(|other| other.address != near).unwrap();
    // A listener that is not a member. It detects whether the peer probes it.
    let stranger = std::net::TcpListener::bind((cluster.ip, 0)).unwrap();
    stranger.set_nonblocking(true).unwrap();
    let me = hostile.id.address;
    let last = hostile.words(hostile.id, 1, "that was all").signed(&hostile.key);
    let attack = async {
        for sequence in 1..=TIMES {
            let forged = hostile.words(other, sequence, FORGED);
            let signed = forged.clone().signed(&hostile.key);
            let suspect =
                MemberId { address: stranger.local_addr().unwrap().into(), incarnation: Incarnation::NONE };
            let cause = Cause::ConnectionLost;
            let cluster = Some(hostile.cluster);
            let probe = LinkMessage::SuspectRequest { suspect, cause, requester: me, cluster };
            let vote = LinkMessage::SuspectResponse { suspect: other, alive: false, responder: near };
            for message in [LinkMessage::Gossip(forged), LinkMessage::Gossip(signed), probe, vote] {
                link.say(&Message::Link(message), Wire::Native, me).await.unwrap();
            }
        }
        link.say(&Message::Link(LinkMessage::Gossip(last)), Wire::Native, me).await.unwrap();
    };
    hostile.runtime.block_on(attack);
    cluster.wait_for("the final, genuine broadcast", mark, &[listens], |_, event| {
        event.event == "GOSSIP" && event.get("content") == "that was all"
    });
    assert_eq!(peer_counter(&mut cluster, peer, "gossip_forged"), 2 * TIMES);
    assert_eq!(stranger.accept().unwrap_err().kind(), ErrorKind::WouldBlock, "a non-member was probed");
    // The seeds probe the reported members and find them alive.
    cluster.wait("a rejected report", mark, |events| {
        events.iter().any(|(_, event)| event.event == "DEAD_REJECTED")
    });
    let is_harm = |event: &str| ["DEAD_CONFIRMED", "DECLARED_DEAD"].contains(&event);
    let harmed = cluster.seen[mark..]
        .iter()
        .find(|(_, event)| is_harm(&event.event) || event.get("content") == FORGED);
    assert!(harmed.is_none(), "{harmed:?}");
    usual.returns(&mut cluster);
}
