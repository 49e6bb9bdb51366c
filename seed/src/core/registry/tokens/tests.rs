//! Tests of reusable tokens, and of revocations that keep the token.

use coterie_common::base::limits::{ADDRESS_BAR_TIME, FORMER_ADDRESSES_KEPT};
use coterie_common::state::record::{Record, RecordUpdate};
use coterie_common::state::shard_group::Candidacy;
use coterie_common::wire::codec::to_bytes;
use coterie_common::wire::message::{OwnAction, Revoked, SeedId};

use super::*;
use crate::core::entry::Applied;
use crate::core::registry::test_cluster::{Cluster, address};

#[test]
fn expired_reusable_token_readmits_only_its_addresses() {
    let mut cluster = Cluster::new();
    let token = cluster.token(1, Token::REUSABLE);
    let removed = cluster.join(1, &token).unwrap();
    cluster.join(2, &token).unwrap();
    cluster.expire_tokens();
    cluster.leave(removed);
    let pass = Credentials { member: Some(address(1)), token: Some(token.clone()) };
    assert!(cluster.registry.check_access(Cluster::member_key(99).public(), &pass, cluster.now).is_err());
    assert_eq!(cluster.registry.readmitted_address(&pass), Some(address(1)));
    assert_eq!(cluster.registry.readmitted_address(&Credentials { member: Some(address(3)), ..pass }), None);
    cluster.join(1, &token).unwrap();
    cluster.join(2, &token).expect("a restart replaces the member");
    assert!(cluster.join(3, &token).unwrap_err().contains("expired"));
}

#[test]
fn churn_leaves_the_records_of_other_tokens() {
    let mut cluster = Cluster::new();
    let (counted, revoked, busy) =
        (cluster.token(1, 1), cluster.token(2, 1), cluster.token(3, Token::REUSABLE));
    cluster.join(1, &counted).unwrap();
    cluster.revoke(Revoked::Token(revoked.id()));
    let before = cluster.registry.admissions.clone();
    let mut churn = |ports: std::ops::Range<usize>| {
        for port in ports.map(|port| u16::try_from(port).unwrap()) {
            cluster.registry.record_admission(&busy, address(port));
            cluster.registry.release_quotas(address(port));
            cluster.registry.reusable_tokens.remove_member(0, address(port));
        }
        to_bytes(&cluster.registry).len()
    };
    // All these ports have encodings of the same length.
    let first = 1_000 + FORMER_ADDRESSES_KEPT + 1;
    assert_eq!(churn(1_000..first), churn(first..first + 500), "the registry has stopped growing");
    assert_eq!(cluster.registry.admissions, before);
}

#[test]
fn revoked_reusable_token_readmits_only_its_members() {
    let mut cluster = Cluster::new();
    let token = cluster.token(1, Token::REUSABLE);
    let [before, after] = [1, 2].map(|port| cluster.join(port, &token).unwrap());
    cluster.leave(before);
    cluster.revoke(Revoked::Token(token.id()));
    cluster.leave(after);
    for port in [1, 3] {
        assert!(cluster.join(port, &token).unwrap_err().contains("revoked"));
        std::assert_matches!(cluster.commit_join(port, &token), Applied::Rejected(_));
    }
    cluster.join(2, &token).unwrap();
}

#[test]
fn revoking_a_member_spares_the_reusable_token_of_an_earlier_one() {
    let mut cluster = Cluster::new();
    let [earlier, own] = [1, 2].map(|number| cluster.token(number, Token::REUSABLE));
    cluster.join(1, &earlier).unwrap();
    let member = cluster.join(1, &own).unwrap();
    cluster.revoke(Revoked::Member(member));
    assert!(cluster.join(1, &own).is_err() && cluster.join(2, &own).is_err());
    cluster.join(2, &earlier).unwrap();
    assert_eq!(cluster.registry.token_counts(), (2, 1));
}

#[test]
fn keeping_the_token_needs_its_own_majority() {
    let mut cluster = Cluster::new();
    let member = cluster.join(1, &cluster.token(1, 1)).unwrap();
    cluster.support(0, Revoked::MemberOnly(member));
    cluster.support(1, Revoked::Member(member));
    assert!(cluster.registry.member(member).is_some());
    assert!(cluster.registry.supports_removal(SeedId(0), member));
    assert!(!cluster.registry.supports_removal(SeedId(2), member));
    cluster.support(2, Revoked::MemberOnly(member));
    assert_eq!((cluster.registry.members().len(), cluster.registry.token_counts()), (0, (1, 0)));
}

#[test]
fn address_is_barred_for_a_time_while_its_reusable_token_admits_others() {
    let mut cluster = Cluster::new();
    let [token, renewed] = [1, 2].map(|number| cluster.token(number, Token::REUSABLE));
    let [first, second] = [1, 2].map(|port| cluster.join(port, &token).unwrap());
    cluster.revoke(Revoked::MemberOnly(first));
    cluster.revoke(Revoked::MemberOnly(second));
    assert!(cluster.join(1, &token).unwrap_err().contains("barred until"));
    assert!(cluster.join(1, &renewed).unwrap_err().contains("barred until"));
    cluster.join(3, &token).unwrap();
    cluster.now = cluster.now.after(ADDRESS_BAR_TIME);
    cluster.join(1, &token).unwrap();
    cluster.expire_tokens();
    assert!(cluster.join(2, &token).unwrap_err().contains("expired"));
}

#[test]
fn counted_token_never_readmits_the_address_and_keeps_its_use() {
    let mut cluster = Cluster::new();
    let token = cluster.token(1, 2);
    let member = cluster.join(1, &token).unwrap();
    cluster.revoke(Revoked::MemberOnly(member));
    cluster.join(2, &token).unwrap();
    assert!(cluster.join(3, &token).unwrap_err().contains("use limit"));
    cluster.now = cluster.now.after(ADDRESS_BAR_TIME);
    assert!(cluster.join(1, &token).unwrap_err().contains("revoked for this address"));
    cluster.join(1, &cluster.token(2, 1)).unwrap();
}

#[test]
fn group_of_a_revoked_candidate_stays_and_that_of_a_leaver_ends() {
    let mut cluster = Cluster::new();
    let [revoked, leaver] = [1, 2].map(|port| {
        let member = cluster.join(port, &cluster.token(port.into(), 1)).unwrap();
        let candidacy = Candidacy {
            number: 1,
            group: format!("g{port}"),
            shards: 2,
            is_withdrawing: false,
            released: Vec::new(),
        };
        let action = OwnAction::Record(RecordUpdate {
            member,
            sequence: 1,
            record: Record::ShardGroups(vec![candidacy]),
        });
        cluster.request(member, action);
        member
    });
    cluster.revoke(Revoked::Member(revoked));
    cluster.leave(leaver);
    let groups = cluster.registry.records().shard_groups().summaries(cluster.now);
    assert_eq!(groups.iter().map(|it| (it.name.as_str(), it.unowned)).collect::<Vec<_>>(), [("g1", 2)]);
}
