//! The registry of a secure cluster, for tests of tokens.

use coterie_common::wire::codec::{from_bytes, to_bytes};
use coterie_common::wire::message::{
    BallotId, ClusterId, Joiner, OwnAction, OwnRequest, Revocation, Revoked, SeedId, Subject, Vote,
};
use coterie_common::{Address, Finding, Incarnation, MemberId, SecretKey, Timestamp, Token, Version};

use super::Registry;
use super::tests::secure_cluster;
use crate::core::entry::{Applied, Body, Entry};

const CLUSTER: ClusterId = ClusterId([7; 16]);

pub(super) const BALLOT: BallotId = BallotId { term: 1, number: 1 };

/// The expiry of every token, in seconds.
const EXPIRY: u64 = 100_000;

pub(super) fn address(port: u16) -> Address {
    Address::new([10, 0, 0, 1].into(), port)
}

/// A secure cluster of three seeds, and its time.
pub(super) struct Cluster {
    pub(super) registry: Registry,
    pub(super) keys: [SecretKey; 3],
    pub(super) now: Timestamp,
}

impl Cluster {
    pub(super) fn new() -> Self {
        let (registry, keys) = secure_cluster();
        let mut cluster = Cluster { registry, keys, now: Timestamp::from_micros(1) };
        cluster.apply(Body::Upgrade(Version::LATEST));
        cluster
    }

    /// Applies an entry, and checks that the result is consistent and survives a snapshot.
    pub(super) fn apply(&mut self, body: Body) -> Applied {
        let entry = Entry::new(body).with_timestamp(self.now);
        let applied = self.registry.apply(self.registry.applied() + 1, &entry).applied;
        self.registry.verify();
        assert_eq!(from_bytes::<Registry>(&to_bytes(&self.registry)).unwrap(), self.registry);
        applied
    }

    pub(super) fn token(&self, number: u64, uses: u32) -> Token {
        Token::signed(&self.keys[0], number, Timestamp::from_micros(EXPIRY * 1_000_000), uses)
    }

    pub(super) fn expire_tokens(&mut self) {
        self.now = Timestamp::from_micros(EXPIRY * 1_000_000 + 1);
    }

    /// Returns the key of the member that the entry at `index` admits.
    pub(super) fn member_key(index: u64) -> SecretKey {
        let mut bytes = [9; 32];
        bytes[..8].copy_from_slice(&index.to_be_bytes());
        SecretKey::from_bytes(bytes)
    }

    pub(super) fn joiner(&self, port: u16, token: &Token) -> Joiner {
        let run_id = Self::member_key(self.registry.applied() + 1).public().run_id(address(port));
        Joiner { token: Some(Box::new(token.clone())), ..Joiner::new(address(port), run_id) }
    }

    /// Applies a join without the voters' checks.
    pub(super) fn commit_join(&mut self, port: u16, token: &Token) -> Applied {
        self.commit_joiner(self.joiner(port, token))
    }

    pub(super) fn commit_joiner(&mut self, joiner: Joiner) -> Applied {
        let replaces = self.registry.at(joiner.address).map_or(Incarnation::NONE, |it| it.id.incarnation);
        let votes = self.votes(&Subject::admission(&joiner, replaces), Finding::Alive);
        self.apply(Body::Join { ballot: BALLOT, joiner, replaces, votes })
    }

    /// Returns the signed votes of a majority.
    pub(super) fn votes(&self, subject: &Subject, finding: Finding) -> Vec<Vote> {
        let vote =
            |(seed, key)| Vote::new(SeedId(seed), BALLOT, subject.clone(), finding).signed(CLUSTER, key);
        (0..2).zip(&self.keys).map(vote).collect()
    }

    /// Applies a request that its member has signed.
    pub(super) fn request(&mut self, member: MemberId, action: OwnAction) -> Applied {
        self.apply(Body::Own(OwnRequest::new(&Self::member_key(member.incarnation.0), action)))
    }

    /// Runs the voters' checks and applies the join. Returns the detail of a rejection.
    pub(super) fn join(&mut self, port: u16, token: &Token) -> Result<MemberId, String> {
        self.registry.check_bar(address(port), self.now).map_err(|it| it.detail)?;
        self.registry.check_token(&self.joiner(port, token), self.now).map_err(|it| it.detail)?;
        match self.commit_join(port, token) {
            Applied::Joined(incarnation) => Ok(MemberId { address: address(port), incarnation }),
            other => panic!("the voters accepted a join that was not applied: {other:?}"),
        }
    }

    pub(super) fn leave(&mut self, member: MemberId) {
        assert_eq!(self.request(member, OwnAction::Leave(member)), Applied::Left);
    }

    pub(super) fn support(&mut self, seed: usize, revoked: Revoked) -> Applied {
        self.apply(Body::Revoke(Revocation::new(CLUSTER, &self.keys[seed], SeedId(seed as u64), revoked)))
    }

    pub(super) fn revoke(&mut self, revoked: Revoked) {
        (0..2).for_each(|seed| assert_eq!(self.support(seed, revoked), Applied::RevocationRecorded));
    }
}
