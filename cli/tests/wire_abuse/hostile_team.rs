//! A member that breaks the scope of its token, and a seed that helps it.

use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::clock::wall;
use coterie_common::net::key_file::read_key;
use coterie_common::state::record::Record;
use coterie_common::state::shard_group::Candidacy;
use coterie_common::wire::message::{
    Answer, BallotId, ForwardedRequest, Joiner, MeshMessage, RegisterProposal, SeedId, SessionMessage,
    Subject, Vote, VoteReply,
};
use coterie_common::{
    Address, Incarnation, Message, Quota, RejectReason, Rejection, Restriction, Rights, Scope, SecretKey,
    ServiceInstance, Token, Version,
};
use coterie_seed::core::entry::{Applied, Body};
use coterie_seed::core::{Entry, Registry};
use tokio::runtime::Runtime;
use tokio::sync::mpsc::UnboundedReceiver;

use super::hostile_seed::HostileSeed;
use super::scoped_client::{ScopedClient, StubPeer, holdings_at, tags};
use super::shared::assert_no_panics;
use crate::cluster::secure::key_of;
use crate::common::{DEADLINE, LONG_TIMEOUTS, TestCluster};

const NOT_SIGNED: &str = "the token was not signed by a seed of this cluster";
const NO_TOKEN: &str = "this cluster is secure and requires a token; create one with `coterie token`";
const FIXED_TAG: &str = "the token fixes the tag team=a, so it cannot be changed or removed";
const OTHER_TAG: &str = "the token does not allow the tag name=db; it allows zone=*, team=a";
const OTHER_SERVICE: &str = "the token does not allow service web; it allows a-*";
const OTHER_ELECTION: &str = "the token does not allow election cron; it allows a-*";

fn team_scope() -> Scope {
    let mut scope = Scope {
        services: vec!["a-*".into()],
        elections: vec!["a-*".into()],
        shard_groups: vec!["a-*".into()],
        fixed_tags: tags(&[("team", "a")]),
        allowed_tags: vec![("zone".into(), "*".into())],
        ..Scope::default()
    };
    let quotas = [
        (Quota::Members, 2),
        (Quota::TagBytes, 40),
        (Quota::Instances, 2),
        (Quota::Elections, 1),
        (Quota::Shards, 8),
    ];
    quotas.into_iter().for_each(|(quota, limit)| scope.quotas[quota] = limit);
    scope
}

fn restriction(scope: Scope) -> Restriction {
    Restriction { name: None, rights: Rights::Scoped(Arc::new(scope)) }
}

/// Returns the team's restriction with every service allowed.
fn widened() -> Restriction {
    restriction(Scope { services: vec!["*".into()], ..team_scope() })
}

fn team_token(cluster: &TestCluster) -> Token {
    let key = read_key(&key_of(cluster, 0)).unwrap().secret;
    Token::signed(&key, 1, wall().after(Duration::from_secs(86_400)), Token::REUSABLE)
        .restricted(&key, restriction(team_scope()))
}

fn not_allowed(detail: &str) -> Rejection {
    Rejection::new(RejectReason::NotAllowed, detail)
}

/// Returns the joiners that no seed may admit, each with its rejection.
fn invalid_joiners(stub: &StubPeer, token: &Token) -> Vec<(Joiner, Rejection)> {
    let with_token = |token: Token| stub.joiner(Some(&token), tags(&[]));
    let with_tag = |key, value| stub.joiner(Some(token), tags(&[(key, value)]));
    let own_key = SecretKey::from_bytes([7; 32]);
    vec![
        (stub.joiner(None, tags(&[])), not_allowed(NO_TOKEN)),
        (with_token(Token { restriction: None, ..token.clone() }), not_allowed(NOT_SIGNED)),
        (
            with_token(Token { restriction: Some(Arc::new(widened())), ..token.clone() }),
            not_allowed(NOT_SIGNED),
        ),
        (with_token(token.clone().restricted(&own_key, widened())), not_allowed(NOT_SIGNED)),
        (with_tag("team", "b"), not_allowed(FIXED_TAG)),
        (with_tag("name", "db"), not_allowed(OTHER_TAG)),
        (with_tag("zone", &"z".repeat(40)), Quota::TagBytes.exceeded("the tags", 40)),
    ]
}

fn candidacies(groups: &[(&str, u32)]) -> Record {
    let candidacy = |(number, (group, shards)): (u64, &(&str, u32))| Candidacy {
        number,
        group: (*group).to_owned(),
        shards: *shards,
        is_withdrawing: false,
        released: Vec::new(),
    };
    Record::ShardGroups((0..).zip(groups).map(candidacy).collect())
}

/// Sends an update of each kind with an allowed item, an item beyond the scope and an item beyond a quota.
async fn exceed_scope(member: &mut ScopedClient) {
    let long = "z".repeat(40);
    for (tags, rejection) in [
        (tags(&[]), not_allowed(FIXED_TAG)),
        (tags(&[("team", "b")]), not_allowed(FIXED_TAG)),
        (tags(&[("team", "a"), ("name", "db")]), not_allowed(OTHER_TAG)),
        (tags(&[("team", "a"), ("zone", &long)]), Quota::TagBytes.exceeded("the tags", 40)),
    ] {
        let request = member.tag_update(tags.clone());
        assert_eq!(member.refusal_of(request).await, SessionMessage::TagsRejected { tags, rejection });
    }

    let request = member.campaign_update(&["cron", "a-cron", "a-more"]);
    let refused =
        vec![(0, not_allowed(OTHER_ELECTION)), (2, Quota::Elections.exceeded("election a-more", 1))];
    assert_eq!(member.refusal_of(request).await, SessionMessage::CampaignsRefused { sequence: 1, refused });

    let refused = member.refused_items(candidacies(&[("queue", 4), ("a-queue", 4), ("a-large", 5)])).await;
    let reasons: Vec<_> = refused.iter().map(|(number, rejection)| (*number, rejection.reason)).collect();
    assert_eq!(reasons, [(0, RejectReason::NotAllowed), (2, RejectReason::Limit)], "{refused:?}");
    assert_eq!(refused[0].1.detail, "the token does not allow shard group queue; it allows a-*");
    assert!(
        refused[1].1.detail.contains("a-large") && refused[1].1.detail.contains("shards=8"),
        "{refused:?}"
    );

    let own = member.id.address.ip();
    let instance = |id: &str, service: &str| ServiceInstance::new(service, 80).with_id(id);
    let elsewhere = not_allowed(&format!(
        "the token does not allow an instance of service a-db at 127.0.0.0; it allows the member's own address {own}"
    ));
    let instances =
        vec![instance("1", "a-db"), instance("2", "web"), instance("3", "a-db").with_address("127.0.0.0")];
    assert_eq!(
        member.refused_items(Record::Instances(instances)).await,
        [(1, not_allowed(OTHER_SERVICE)), (2, elsewhere.clone())]
    );
    // An accepted instance cannot move beyond the scope, but it can still fail.
    let moved = instance("1", "a-db").with_address("127.0.0.0").with_health(false.into());
    assert_eq!(member.refused_items(Record::Instances(vec![moved])).await, [(0, elsewhere)]);

    for (sequence, is_healthy) in [(5, true), (6, false)] {
        let request = member.service_update(&["a-api", "a-more", "web"], is_healthy);
        let refused = vec![
            ("a-more".to_owned(), Quota::Instances.exceeded("service a-more", 2)),
            ("web".to_owned(), not_allowed(OTHER_SERVICE)),
        ];
        assert_eq!(member.refusal_of(request).await, SessionMessage::ServicesRefused { sequence, refused });
    }
}

#[test]
fn hostile_member_cannot_leave_its_scope() {
    let mut cluster = TestCluster::form_secure_with(3, 1, &LONG_TIMEOUTS);
    let token = team_token(&cluster);
    Runtime::new().unwrap().block_on(async {
        let seed = cluster.address(0);
        let [first, second, third] = [(); 3].map(|()| StubPeer::start(&cluster));
        let valid = |stub: &StubPeer| stub.joiner(Some(&token), tags(&[]));
        let mut member = first.join(seed, valid(&first)).await.unwrap();
        // The seeds know the token now, which must not make them accept a changed copy.
        for (joiner, rejection) in invalid_joiners(&second, &token) {
            assert_eq!(second.join(seed, joiner).await.err(), Some(rejection));
        }
        let other = second.join(seed, valid(&second)).await.unwrap();
        let rejection = third.join(seed, valid(&third)).await.err();
        assert_eq!(rejection, Some(Quota::Members.exceeded("another member", 2)));

        exceed_scope(&mut member).await;
        let allowed = [
            "election a-cron",
            "group a-queue",
            "instance a-db None unhealthy",
            "service a-api healthy=false",
            "tag team=a",
        ];
        for seed in cluster.seeds() {
            assert_eq!(holdings_at(&cluster, seed, member.id).await, allowed, "at seed {seed}");
            assert_eq!(holdings_at(&cluster, seed, other.id).await, ["tag team=a"], "at seed {seed}");
        }
    });
    assert_no_panics(&mut cluster);
}

/// A hostile seed that also receives the answers of the honest ones.
struct Accomplice {
    seed: HostileSeed,
    inbox: UnboundedReceiver<MeshMessage>,
}

impl Accomplice {
    /// Sends `message` to the honest seed `to` until `wanted` accepts an answer. That seed drops its answers until it has
    /// connected to this one.
    async fn request<T>(
        &mut self,
        to: SeedId,
        message: MeshMessage,
        wanted: impl Fn(MeshMessage) -> Option<T>,
    ) -> T {
        let (_, connection) = self.seed.others.iter_mut().find(|(id, _)| *id == to).unwrap();
        let mut resend = tokio::time::interval(Duration::from_millis(250));
        let answer = async {
            loop {
                tokio::select! {
                    _ = resend.tick() => connection.send(Message::Mesh(message.clone())).await,
                    Some(received) = self.inbox.recv() => {
                        if let Some(found) = wanted(received) {
                            return found;
                        }
                    }
                }
            }
        };
        tokio::time::timeout(DEADLINE, answer).await.expect("an answer before the deadline")
    }

    /// Opens a ballot on `joiner` as a leader does, and returns the votes of the honest seeds.
    async fn collect_votes(&mut self, number: u64, joiner: &Joiner) -> Vec<VoteReply> {
        let ballot = BallotId { term: self.seed.honest_hello.directory.term, number };
        let proposal =
            RegisterProposal { ballot, joiner: joiner.clone(), replaces: Incarnation::NONE, commit: 0 };
        let honest: Vec<SeedId> = self.seed.others.iter().map(|(id, _)| *id).collect();
        let mut replies = Vec::new();
        for voter in honest {
            let vote = |message| match message {
                MeshMessage::Vote(reply) if (reply.vote.seed, reply.vote.ballot) == (voter, ballot) => {
                    Some(reply)
                }
                _ => None,
            };
            replies.push(self.request(voter, MeshMessage::RegisterProposal(proposal.clone()), vote).await);
        }
        replies
    }

    /// Forwards a request to the honest seed `leader` without any check, and returns the answer.
    async fn forward(&mut self, leader: Address, number: u64, forwarded: ForwardedRequest) -> Answer {
        let answer = |message| match message {
            MeshMessage::Reply { number: answered, answer } if answered == number => Some(answer),
            _ => None,
        };
        let history = self.seed.honest_hello.history.as_ref().unwrap();
        let (leader, _) = history.seed_at(&leader.to_string()).unwrap();
        self.request(leader, MeshMessage::Request { number, forwarded }, answer).await
    }

    /// Returns what an honest seed of this cluster does with an entry that admits `joiner` with `votes` and this
    /// seed's own vote.
    fn apply_join(&self, joiner: &Joiner, mut votes: Vec<Vote>) -> Applied {
        let history = self.seed.honest_hello.history.as_ref().unwrap();
        let seeds = history.seeds.clone();
        let mut registry = Registry::default();
        registry.set_voter_sets(0, vec![seeds.keys().copied().collect()]);
        let bootstrap = Entry::new(Body::Bootstrap { cluster: history.cluster, seeds });
        registry.apply(1, &Entry { version: Version::LATEST, ..bootstrap });
        let (ballot, replaces) = (votes[0].ballot, Incarnation::NONE);
        let own = Vote::new(self.seed.id, ballot, Subject::admission(joiner, replaces), votes[0].finding);
        votes.push(own.signed(history.cluster, &self.seed.key));
        let join = Body::Join { ballot, joiner: joiner.clone(), replaces, votes };
        registry.apply(2, &Entry::new(join)).applied
    }
}

/// Checks that the honest seeds sign no vote for an invalid joiner, and that their votes admit no other token.
async fn forge_joins(hostile: &mut Accomplice, stub: &StubPeer, token: &Token) {
    let bad_votes = Applied::Rejected(RejectReason::BadVotes.into());
    let invalid = invalid_joiners(stub, token);
    for ((joiner, rejection), number) in invalid.iter().zip(1_000..) {
        let replies = hostile.collect_votes(number, joiner).await;
        assert!(replies.iter().all(|reply| reply.rejection.as_ref() == Some(rejection)), "{replies:?}");
        let votes = replies.into_iter().map(|reply| reply.vote).collect();
        assert_eq!(hostile.apply_join(joiner, votes), bad_votes);
    }

    let valid = stub.joiner(Some(token), tags(&[]));
    let replies = hostile.collect_votes(2_000, &valid).await;
    let votes: Vec<Vote> = replies.into_iter().map(|reply| reply.vote).collect();
    assert_eq!(hostile.apply_join(&valid, votes.clone()), Applied::Joined(Incarnation(2)));
    // The hostile seed can sign valid tokens, but the votes were not given for them.
    let unrestricted = Token::signed(&hostile.seed.key, token.number, token.until, token.uses);
    let swapped = [unrestricted.clone(), unrestricted.restricted(&hostile.seed.key, widened())];
    let swapped = swapped.map(|token| stub.joiner(Some(&token), tags(&[])));
    for joiner in invalid.into_iter().map(|(joiner, _)| joiner).chain(swapped) {
        assert_eq!(hostile.apply_join(&joiner, votes.clone()), bad_votes);
        let subject = Subject::admission(&joiner, Incarnation::NONE);
        let relabelled = votes.iter().map(|vote| Vote { subject: subject.clone(), ..vote.clone() }).collect();
        assert_eq!(hostile.apply_join(&joiner, relabelled), bad_votes);
    }
}

#[test]
fn hostile_seed_cannot_free_a_member_from_its_scope() {
    let mut cluster = TestCluster::form_secure_with(3, 1, &LONG_TIMEOUTS);
    let token = team_token(&cluster);
    let leader = cluster.leader();
    let seed = (leader + 1) % 3;
    let leader = cluster.address(leader);
    cluster.kill(seed);
    Runtime::new().unwrap().block_on(async {
        let hostile = HostileSeed::handshake(&cluster, seed).await;
        let mut hostile = Accomplice { inbox: hostile.listen(), seed: hostile };
        let stub = StubPeer::start(&cluster);
        forge_joins(&mut hostile, &stub, &token).await;

        let joiner = stub.joiner(Some(&token), tags(&[]));
        let mut member = stub.join(leader, joiner).await.unwrap();
        let request = ForwardedRequest::Own(member.tag_update(tags(&[("team", "b")])));
        assert_eq!(hostile.forward(leader, 0, request).await, Answer::Rejected(not_allowed(FIXED_TAG)));
        let requests = [
            member.service_update(&["a-api", "web"], true),
            member.campaign_update(&["a-cron", "cron"]),
            member.record_update(candidacies(&[("a-queue", 4), ("queue", 4)])),
            member.record_update(Record::Instances(vec![ServiceInstance::new("web", 80)])),
        ];
        for (request, number) in requests.into_iter().zip(1..) {
            let answer = hostile.forward(leader, number, ForwardedRequest::Own(request)).await;
            assert!(matches!(answer, Answer::Recorded { .. }), "{answer:?}");
        }
        let allowed = ["election a-cron", "group a-queue", "service a-api healthy=true", "tag team=a"];
        for honest in cluster.seeds().into_iter().filter(|other| *other != seed) {
            assert_eq!(holdings_at(&cluster, honest, member.id).await, allowed, "at seed {honest}");
        }
    });
}
