use coterie_common::wire::message::{Revoked, SeedId};
use coterie_common::{Rights, SecretKey, Timestamp};

use super::*;
use crate::core::entry::Applied;
use crate::core::registry::test_cluster::Cluster;

const NO_SIGNER: &str = "the token was not signed by a seed of this cluster";

impl Cluster {
    fn note_token(&mut self, token: &Token) -> Applied {
        self.apply(Body::Note(Box::new(Note::of_token(token.id(), token.record()))))
    }

    fn reader(&self, number: u64) -> Token {
        let restriction = Restriction { name: Some("alice".to_owned()), rights: Rights::ReadOnly };
        self.token(number, 1).restricted(&self.keys[0], restriction)
    }

    fn validity(&self, token: &Token) -> Result<(), String> {
        self.registry.check_valid(token, self.now).map_err(|it| it.detail)
    }
}

#[test]
fn only_tokens_listed_before_the_removal_are_kept() {
    let mut cluster = Cluster::new();
    let [used, recorded, unknown, late] = [1, 2, 3, 4].map(|number| cluster.token(number, 2));
    let reader = cluster.reader(5);
    cluster.join(1, &used).unwrap();
    cluster.note_token(&recorded);
    cluster.note_token(&reader);
    assert_eq!(cluster.apply(Body::SeedRemoveKeepingTokens(SeedId(0))), Applied::SeedRemoved);
    cluster.note_token(&late);
    // Another removal must not adopt the tokens of the first key.
    cluster.apply(Body::SeedRemoveKeepingTokens(SeedId(1)));
    for token in [&used, &recorded, &reader] {
        assert_eq!(cluster.validity(token), Ok(()));
        assert!(cluster.registry.tokens().iter().any(|it| it.id == token.id() && it.is_kept));
    }
    for token in [&unknown, &late] {
        assert_eq!(cluster.validity(token), Err(NO_SIGNER.to_owned()));
    }
    cluster.expire_tokens();
    assert!(cluster.validity(&recorded).unwrap_err().contains("expired"));
}

#[test]
fn kept_record_allows_no_other_rights() {
    let mut cluster = Cluster::new();
    let (reader, unrestricted) = (cluster.reader(1), cluster.token(2, 1));
    // The note stands for a collision of the two IDs.
    cluster.apply(Body::Note(Box::new(Note::of_token(unrestricted.id(), reader.record()))));
    cluster.apply(Body::SeedRemoveKeepingTokens(SeedId(0)));
    assert_eq!(cluster.validity(&unrestricted), Err(NO_SIGNER.to_owned()));
}

#[test]
fn revoked_token_stays_revoked() {
    let mut cluster = Cluster::new();
    let token = cluster.reader(1);
    cluster.note_token(&token);
    cluster.revoke(Revoked::Token(token.id()));
    cluster.apply(Body::SeedRemoveKeepingTokens(SeedId(0)));
    assert!(cluster.validity(&token).is_err());
}

#[test]
fn plain_removal_of_a_returned_key_ends_its_kept_tokens() {
    let mut cluster = Cluster::new();
    let token = cluster.token(1, 1);
    cluster.note_token(&token);
    cluster.apply(Body::SeedRemoveKeepingTokens(SeedId(0)));
    let key = Some(cluster.keys[0].public());
    let added = cluster.apply(Body::SeedAdd { address: "s9:1".to_owned(), key, replaces: None });
    let Applied::SeedAdded(seed) = added else { panic!("{added:?}") };
    assert_eq!(cluster.validity(&token), Ok(()));
    cluster.apply(Body::SeedRemove(seed));
    assert_eq!(cluster.validity(&token), Err(NO_SIGNER.to_owned()));
}

#[test]
fn full_table_drops_the_first_expiry_but_no_kept_token() {
    let key = SecretKey::from_bytes([1; 32]);
    let token = |expiry: usize| Token::signed(&key, 0, Timestamp::from_micros(expiry as u64), 1);
    let mut registry = Registry::default();
    registry.recorded_tokens.keep([(token(0).id(), token(0).record())].into(), &[]);
    for token in (1..=TOKEN_RECORDS_KEPT + 1).map(token) {
        registry.recorded_tokens.insert(token.id(), token.record());
    }
    assert_eq!([0, 1, 2].map(|expiry| registry.has_token_record(token(expiry).id())), [true, false, true]);
    assert_eq!(
        [1, 2, TOKEN_RECORDS_KEPT + 2].map(|expiry| registry.lacks_token_record(token(expiry).id())),
        [false, false, true]
    );
}

#[test]
fn seed_without_a_cluster_does_not_blame_the_signer() {
    let cluster = Cluster::new();
    let rejection = Registry::default().check_valid(&cluster.reader(1), cluster.now).unwrap_err();
    assert!(rejection.detail.contains("in no running cluster yet"), "{rejection:?}");
}
