//! A malicious seed of a secure cluster. It has its own key and seed record, and falsifies its mesh messages.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use coterie_common::identity::seed_list::SeedList;
use coterie_common::net::key_file::{SEED_KEY_FILE, key_file_of, read_key};
use coterie_common::net::{Authenticator, ConnectionEvent, Identity, connection, listener, tcp};
use coterie_common::wire::codec::VERSION;
use coterie_common::wire::message::{
    BallotId, Cause, DeathProposal, DeathReport, DirectoryState, ForwardedRequest, MeshMessage, OwnAction,
    OwnRequest, Revocation, Revoked, SeedHello, SeedId, SoftState, Subject, Vote, VoteReply,
};
use coterie_common::{
    Address, Build, Finding, Incarnation, MemberId, Message, SecretKey, Timestamp, Version, Wire,
};
use tokio::sync::mpsc;

use super::baseline::Baseline;
use super::framed::Framed;
use super::shared::{parse_counter, wait_for_links};
use crate::common::{ClusterLogs, DEADLINE, LONG_TIMEOUTS, TestCluster, run, wait_until};

/// The number of repetitions of each message.
const TIMES: u64 = 30;

/// The malicious seed and its connections to the other seeds.
pub(super) struct HostileSeed {
    pub(super) key: SecretKey,
    pub(super) id: SeedId,
    pub(super) others: Vec<(SeedId, Framed)>,
    /// The handshake of an honest seed, which describes the cluster.
    pub(super) honest_hello: SeedHello,
    auth: Authenticator,
    me: Address,
    /// The last handshake that this seed has sent to each other seed.
    own_hellos: BTreeMap<SeedId, SeedHello>,
}

async fn read_hello(stream: &mut Framed) -> SeedHello {
    let hello = |message| match message {
        Message::Mesh(MeshMessage::Hello(hello)) => Some(*hello),
        _ => None,
    };
    stream.read(hello).await
}

impl HostileSeed {
    /// Connects in place of a stopped seed, using its key. The other seeds' handshakes supply the remaining details.
    pub(super) async fn handshake(cluster: &TestCluster, seed: usize) -> Self {
        let list = cluster.path().join("config.csv");
        let seeds = SeedList::parse(&list, &std::fs::read_to_string(&list).unwrap()).unwrap().seeds;
        let me = cluster.address(seed);
        let file = cluster.path().join(key_file_of(SEED_KEY_FILE, &me.ip().to_string(), me.port()));
        let key = read_key(&file).unwrap();
        let keys = seeds.iter().map(|seed| (seed.to_string(), seed.key.unwrap()));
        let auth = Authenticator::secure(&key, keys.clone()).unwrap();
        let mut hello = SeedHello {
            version: VERSION,
            id: SeedId(seed as u64),
            directory_id: 1,
            address: me.to_string(),
            list: keys.map(|(name, key)| (name, Some(key))).collect(),
            history: None,
            directory: DirectoryState::default(),
            key_changes: Vec::new(),
        };
        let mut others = Vec::new();
        let mut honest_hello = None;
        let mut own_hellos = BTreeMap::new();
        for other in cluster.seeds().into_iter().filter(|other| *other != seed) {
            let name = cluster.address(other).to_string();
            let stream = auth.dial_named(&name, Identity::Seed(&name), DEADLINE).await.unwrap();
            let mut stream = Framed::new(stream, me);
            stream.send(Message::Versions(Build::own(Version::LATEST))).await;
            stream.send(Message::Mesh(MeshMessage::Hello(Box::new(hello.clone())))).await;
            let answer = read_hello(&mut stream).await;
            let history = answer.history.clone().expect("the honest seed belongs to a cluster");
            let (id, record) =
                history.seed_at(&hello.address).expect("the cluster has a record of this seed");
            hello.id = id;
            hello.directory_id = record.directory_id.unwrap();
            hello.history = Some(history);
            hello.directory = DirectoryState { run: 1_000, process: 1, ..answer.directory };
            stream.send(Message::Mesh(MeshMessage::Hello(Box::new(hello.clone())))).await;
            own_hellos.insert(answer.id, hello.clone());
            others.push((answer.id, stream));
            honest_hello = Some(answer);
        }
        HostileSeed {
            key: key.secret,
            id: hello.id,
            others,
            honest_hello: honest_hello.unwrap(),
            auth,
            me,
            own_hellos,
        }
    }

    /// Accepts the connections of the other seeds, and returns the messages that they send to this one.
    pub(super) fn listen(&self) -> mpsc::UnboundedReceiver<MeshMessage> {
        let (auth, me, own_hellos) = (self.auth.clone(), self.me, self.own_hellos.clone());
        let socket = tcp::adopt(tcp::bind(SocketAddr::new(me.ip(), me.port())).unwrap()).unwrap();
        let (arrivals, mut streams) = mpsc::channel(16);
        let (events, mut inbox) = mpsc::channel(64);
        let (received, messages) = mpsc::unbounded_channel();
        tokio::spawn(listener::accept_loop(socket, auth.clone(), arrivals, |stream| stream));
        tokio::spawn(async move {
            let mut outboxes = Vec::new();
            loop {
                tokio::select! {
                    Some(stream) = streams.recv() => {
                        outboxes.push(connection::spawn(outboxes.len(), &auth, stream, events.clone()));
                    }
                    Some((key, event)) = inbox.recv() => {
                        let ConnectionEvent::Message { message, .. } = event else { continue };
                        let answer = match message {
                            Message::Versions(_) => Message::Versions(Build::own(Version::LATEST)),
                            Message::Mesh(MeshMessage::Hello(hello)) => {
                                Message::Mesh(MeshMessage::Hello(Box::new(own_hellos[&hello.id].clone())))
                            }
                            Message::Mesh(message) => {
                                let _ = received.send(message);
                                continue;
                            }
                            _ => continue,
                        };
                        let _ = outboxes[key].send_message(&answer, Wire::Native, me);
                    }
                }
            }
        });
        messages
    }

    /// Returns every message that could remove `dead`, in this seed's name and in the names of the others.
    fn forge_messages(&self, dead: MemberId, number: u64) -> Vec<MeshMessage> {
        let cluster = self.honest_hello.cluster().unwrap();
        let ballot = BallotId { term: self.honest_hello.directory.term, number };
        let vote = |seed| {
            let vote =
                Vote::new(seed, ballot, Subject::Death(dead), Finding::Refused).signed(cluster, &self.key);
            MeshMessage::Vote(VoteReply { vote, rejection: None, age_ms: 0 })
        };
        let report = DeathReport {
            dead,
            suspected: None,
            timestamp: Timestamp::default(),
            cause: Cause::ConnectionLost,
            votes: Vec::new(),
            undecided: true,
        };
        let forwarded = [
            ForwardedRequest::Own(OwnRequest::new(&self.key, OwnAction::Leave(dead))),
            ForwardedRequest::Report { report, reporter: dead },
            ForwardedRequest::Revoke(Revocation::new(cluster, &self.key, self.id, Revoked::Member(dead))),
        ];
        let requests = forwarded.into_iter().zip(3 * number..);
        let requests = requests.map(|(forwarded, number)| MeshMessage::Request { number, forwarded });
        let proposal = DeathProposal { ballot, dead, commit: 0, cause: Cause::ConnectionLost };
        let soft = SoftState { whole: true, term: ballot.term, lost: vec![dead], ..SoftState::default() };
        let ids = self.others.iter().map(|(id, _)| *id).chain([self.id]);
        let messages = [MeshMessage::DeathProposal(proposal), MeshMessage::Soft(soft)];
        messages.into_iter().chain(ids.map(vote)).chain(requests).collect()
    }
}

#[test]
fn hostile_seed_cannot_remove_members() {
    let mut cluster = TestCluster::form_secure_with_gossip(3, 4, &LONG_TIMEOUTS);
    wait_for_links(&mut cluster);
    let admitted = cluster.seen.iter().filter(|(_, event)| event.event == "REGISTERED");
    let members: BTreeSet<MemberId> = admitted
        .map(|(_, event)| {
            let incarnation = Incarnation(event.get("incarnation").parse().unwrap());
            MemberId { address: event.get("peer").parse().unwrap(), incarnation }
        })
        .collect();
    assert_eq!(members.len(), 4);
    let seed = 2;
    let honest = [0, 1];
    let baseline = Baseline::record(&mut cluster);
    cluster.kill(seed);
    let mark = cluster.mark();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut hostile = runtime.block_on(HostileSeed::handshake(&cluster, seed));
    runtime.block_on(async {
        for number in 1..=TIMES {
            for dead in &members {
                let forged = hostile.forge_messages(*dead, number);
                for (_, stream) in &mut hostile.others {
                    for message in &forged {
                        stream.send(Message::Mesh(message.clone())).await;
                    }
                }
            }
        }
    });
    // The honest seeds probe for themselves before they vote.
    cluster.wait_for("the honest seeds to find a member alive", mark, &honest, |_, event| {
        event.event == "DEAD_VOTE" && event.get("reason") == "alive"
    });
    let list = cluster.path().join("config.csv");
    for address in honest.map(|seed| cluster.address(seed).to_string()) {
        wait_until("the forged votes to be counted", || {
            let status = run(&["status", "--seed", &address, "--config", list.to_str().unwrap()]);
            parse_counter(&String::from_utf8(status.stdout).unwrap(), "votes_of_others") >= TIMES * 4
        });
    }
    cluster.poll_logs();
    let revoked = cluster.seen[mark..].iter().filter(|(_, event)| event.event == "REVOKE").count();
    assert!(
        revoked <= honest.len() * members.len(),
        "{revoked} entries: a repeated revocation must not be logged again"
    );
    let is_harm = |event: &str| ["DEAD_CONFIRMED", "DECLARED_DEAD", "LEFT"].contains(&event);
    let harmed = cluster.seen[mark..].iter().find(|(_, event)| is_harm(&event.event));
    assert!(harmed.is_none(), "{harmed:?}");
    drop(hostile);
    // The operator replaces the seed with an honest one that has an empty directory.
    std::fs::remove_dir_all(cluster.cluster.nodes[seed].record.data.clone().unwrap()).unwrap();
    let replaced =
        run(&["seed-replace", &cluster.address(seed).to_string(), "--config", list.to_str().unwrap()]);
    assert!(replaced.status.success(), "{}", String::from_utf8_lossy(&replaced.stderr));
    cluster.start(seed);
    cluster
        .wait_for("the replacement to follow the leader", mark, &[seed], |_, event| event.event == "LEADER");
    baseline.assert_restored(&mut cluster);
}
