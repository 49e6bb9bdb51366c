//! Tests of the tokens that members present after their admission.

use std::sync::Arc;

use coterie_common::wire::message::{Revoked, SeedRecord};
use coterie_common::{MemberId, Quota, Restriction, Rights, Scope, SecretKey, Token, TokenSummary};

use super::*;
use crate::core::entry::Body;
use crate::core::registry::test_cluster::Cluster;
use crate::core::registry::{restored_from, successor_of};

/// Returns a cluster with a member at each of the ports 1 and 2, and the token that admitted them.
fn two_members() -> (Cluster, [MemberId; 2], Token) {
    let mut cluster = Cluster::new();
    let old = cluster.token(1, Token::REUSABLE);
    let members = [1, 2].map(|port| cluster.join(port, &old).unwrap());
    (cluster, members, old)
}

fn request(member: MemberId, sequence: u64, token: &Token) -> Renewal {
    Renewal::new(&Cluster::member_key(member.incarnation.0), member, sequence, token.clone())
}

fn scoped(cluster: &Cluster, rights: Rights) -> Token {
    cluster.token(7, Token::REUSABLE).restricted(&cluster.keys[0], Restriction { name: None, rights })
}

impl Cluster {
    /// Applies `renewal` with a vote for each pair of a seed and the seed whose key signs it.
    fn commit_renewal(&mut self, renewal: Renewal, votes: &[(u64, usize)]) -> Result<(), Rejection> {
        let cluster = self.registry.cluster().unwrap();
        let votes = votes.iter().map(|(seed, key)| (SeedId(*seed), renewal.vote(cluster, &self.keys[*key])));
        let votes = votes.collect();
        match self.apply(Body::Renewal { renewal: Box::new(renewal), votes }) {
            Applied::Rejected(rejection) => Err(rejection),
            _ => Ok(()),
        }
    }

    /// Applies a member's next renewal with the votes of a majority. Returns the text of a rejection.
    fn renew(&mut self, member: MemberId, token: &Token) -> Result<(), String> {
        let renewal = request(member, self.registry.applied(), token);
        self.commit_renewal(renewal, &[(0, 0), (1, 1)]).map_err(|it| it.to_string())
    }

    fn listed(&self, token: &Token) -> Option<TokenSummary> {
        self.registry.tokens().into_iter().find(|it| it.id == token.id())
    }
}

#[test]
fn expired_token_readmits_only_the_address_that_presented_it() {
    let (mut cluster, [member, other], old) = two_members();
    let new = cluster.token(2, Token::REUSABLE);
    cluster.renew(member, &new).unwrap();
    let [of_old, of_new] = [&old, &new].map(|token| cluster.listed(token).unwrap());
    assert_eq!((of_old.members.len(), of_old.renewals.outgoing), (2, 1));
    assert_eq!((of_new.members, of_new.renewals.incoming), (Vec::new(), vec![member.address]));
    assert_eq!(of_new.signer, Some(new.seed));

    cluster.expire_tokens();
    [member, other].into_iter().for_each(|it| cluster.leave(it));
    assert!(cluster.join(2, &new).unwrap_err().contains("expired"));
    cluster.join(1, &new).unwrap();
    let of_new = cluster.listed(&new).unwrap();
    assert_eq!((of_new.members, of_new.renewals.incoming), (vec![member.address], Vec::new()));
}

#[test]
fn one_seed_cannot_record_a_token() {
    let (mut cluster, [member, other], _) = two_members();
    let new = cluster.token(2, Token::REUSABLE);
    for votes in [&[][..], &[(0, 0)], &[(0, 0), (1, 0)], &[(0, 0), (9, 1)]] {
        let rejection = cluster.commit_renewal(request(member, 1, &new), votes).unwrap_err();
        assert_eq!(rejection.reason, RejectReason::BadVotes, "{votes:?}");
    }
    let mut redirected = request(other, 1, &new);
    redirected.member = member;
    assert!(cluster.commit_renewal(redirected, &[(0, 0), (1, 1)]).unwrap_err().detail.contains("not signed"));

    let (approved, id) = (request(member, 1, &cluster.token(3, 1)), cluster.registry.cluster().unwrap());
    let votes = (0..2).zip(&cluster.keys).map(|(seed, key)| (SeedId(seed), approved.vote(id, key))).collect();
    let applied = cluster.apply(Body::Renewal { renewal: Box::new(request(member, 1, &new)), votes });
    std::assert_matches!(applied, Applied::Rejected(it) if it.reason == RejectReason::BadVotes);
    assert_eq!(cluster.listed(&new), None);
}

#[test]
fn majority_cannot_record_a_token_that_admits_no_joiner() {
    let (mut cluster, [member, other], _) = two_members();
    let [revoked, used_up, withdrawn] = [2, 3, 4].map(|number| cluster.token(number, 1));
    cluster.revoke(Revoked::Token(revoked.id()));
    cluster.join(3, &used_up).unwrap();
    let foreign = Token::signed(&SecretKey::from_bytes([99; 32]), 1, revoked.until, 1);
    for (token, reason) in [
        (foreign, "not signed by a seed"),
        (Token { uses: 2, ..used_up.clone() }, "not signed by a seed"),
        (revoked, "revoked"),
        (used_up, "use limit"),
        (scoped(&cluster, Rights::ReadOnly), "read-only"),
    ] {
        assert!(cluster.renew(member, &token).unwrap_err().contains(reason), "{reason}");
    }
    cluster.leave(other);
    assert!(cluster.renew(other, &withdrawn).unwrap_err().contains("not_member"));
    let barred = cluster.join(2, &withdrawn).unwrap();
    cluster.revoke(Revoked::MemberOnly(barred));
    cluster.now = cluster.now.after(coterie_common::base::limits::ADDRESS_BAR_TIME);
    let successor = cluster.join(2, &cluster.token(5, 1)).unwrap();
    assert!(cluster.renew(successor, &withdrawn).unwrap_err().contains("revoked for this address"));
}

#[test]
fn renewal_takes_one_use_until_the_next_renewal() {
    let (mut cluster, [member, other], old) = two_members();
    let new = cluster.token(2, 1);
    cluster.renew(member, &new).unwrap();
    cluster.renew(member, &new).unwrap();
    assert!(cluster.renew(other, &new).unwrap_err().contains("use limit (1)"));
    assert!(cluster.join(3, &new).unwrap_err().contains("use limit (1)"));
    std::assert_matches!(cluster.commit_join(3, &new), Applied::Rejected(_));

    cluster.commit_renewal(request(member, u64::MAX, &old), &[]).unwrap();
    cluster.renew(other, &new).unwrap();
    cluster.join(2, &new).unwrap();
    assert_eq!(cluster.listed(&new).unwrap().used, 1);
}

#[test]
fn renewal_is_listed_as_a_use_unless_the_token_is_reusable() {
    let (mut cluster, [member, _], _) = two_members();
    for (token, used) in [(cluster.token(2, 5), 1), (cluster.token(3, Token::REUSABLE), 0)] {
        cluster.renew(member, &token).unwrap();
        assert_eq!(cluster.listed(&token).unwrap().used, used);
    }
}

#[test]
fn late_renewal_does_not_replace_a_newer_one() {
    let (mut cluster, [member, _], _) = two_members();
    let [late, new] = [2, 3].map(|number| request(member, number, &cluster.token(number, 1)));
    cluster.commit_renewal(new.clone(), &[(0, 0), (1, 1)]).unwrap();
    assert_eq!(cluster.commit_renewal(late, &[(0, 0), (1, 1)]), Err(RejectReason::Superseded.into()));
    assert!(cluster.registry.has_renewed(&new));
}

#[test]
fn scope_and_quotas_change_only_at_the_next_join() {
    let (mut cluster, [member, _], _) = two_members();
    let new = scoped(&cluster, Rights::Scoped(Arc::new(Scope::default())));
    cluster.renew(member, &new).unwrap();
    assert_eq!(cluster.registry.scope_of(member), None);
    assert_eq!(cluster.listed(&new).unwrap().usage[Quota::Members], 0);
    cluster.expire_tokens();
    let rejoined = cluster.join(1, &new).unwrap();
    assert_eq!(cluster.registry.scope_of(rejoined), new.scope());
}

#[test]
fn revocation_of_a_member_ends_its_renewal_but_spares_that_token() {
    for kind in [Revoked::Member, Revoked::MemberOnly] {
        let (mut cluster, [member, other], old) = two_members();
        let new = cluster.token(2, Token::REUSABLE);
        [member, other].into_iter().for_each(|it| cluster.renew(it, &new).unwrap());
        cluster.revoke(kind(member));
        let is_revoked = |token| cluster.listed(token).unwrap().is_revoked;
        assert_eq!([&old, &new].map(is_revoked), [kind(member) == Revoked::Member(member), false]);
        cluster.expire_tokens();
        let cause =
            if kind(member) == Revoked::Member(member) { "revoked for this address" } else { "expired" };
        assert!(cluster.join(1, &new).unwrap_err().contains(cause));
        cluster.join(2, &new).unwrap();
    }
}

#[test]
fn renewed_token_is_barred_only_for_the_revoked_address() {
    for uses in [5, Token::REUSABLE] {
        let (mut cluster, [member, other], _) = two_members();
        let new = cluster.token(2, uses);
        [member, other].into_iter().for_each(|it| cluster.renew(it, &new).unwrap());
        cluster.revoke(Revoked::Member(member));
        cluster.revoke(Revoked::MemberOnly(other));
        assert!(cluster.registry.check_uses(&new, member.address).is_err());
        assert_eq!(cluster.registry.check_uses(&new, other.address), Ok(()));

        let seed = SeedRecord { address: "s:1".to_owned(), directory_id: Some(9), key: Some(new.seed) };
        let recovered = successor_of(cluster.registry.clone(), seed.clone(), 1_000, cluster.now);
        let restored = restored_from(cluster.registry.clone(), seed, 1_000, cluster.now);
        for registry in [&cluster.registry, &recovered, &restored] {
            let admits = |port| registry.check_token(&cluster.joiner(port, &new), cluster.now).is_ok();
            assert_eq!([1, 3].map(admits), [false, true]);
        }
        let third = cluster.token(3, 1);
        cluster.join(1, &third).unwrap();
    }
}

#[test]
fn revoked_token_readmits_no_address_that_only_presented_it() {
    for is_direct in [true, false] {
        let (mut cluster, [member, _], _) = two_members();
        let new = cluster.token(2, 5);
        let joined = cluster.join(3, &new).unwrap();
        cluster.renew(member, &new).unwrap();
        cluster.revoke(if is_direct { Revoked::Token(new.id()) } else { Revoked::Member(joined) });
        assert!(cluster.join(1, &new).unwrap_err().contains("revoked"));
    }
}

#[test]
fn record_survives_a_recovery_and_a_restore_without_the_signer() {
    let (mut cluster, [member, _], _) = two_members();
    let new = cluster.token(2, 1);
    cluster.renew(member, &new).unwrap();
    let key = Some(cluster.keys[1].public());
    let seed = SeedRecord { address: "s:1".to_owned(), directory_id: Some(9), key };
    let recovered = successor_of(cluster.registry.clone(), seed.clone(), 1_000, Timestamp::default());
    for registry in [recovered, restored_from(cluster.registry.clone(), seed, 1_000, cluster.now)] {
        let admits = |port| registry.check_token(&cluster.joiner(port, &new), cluster.now).is_ok();
        assert_eq!([1, 2].map(admits), [true, false]);
    }
}
