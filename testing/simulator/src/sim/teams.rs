//! Gives teams their scoped tokens, and counts the seeds' refusals.

use std::sync::Arc;

use coterie_common::state::record::{RecordAnswer, RecordKind};
use coterie_common::wire::message::{Registration, SessionMessage};
use coterie_common::{Quota, RejectReason, Rejection, Restriction, Rights, Scope, Timestamp, Token};
use coterie_peer::core::Input;

use super::Simulation;
use crate::check::scoped_members::is_by_token;
use crate::model::host::Host;
use crate::plan::fault::Fault;
use crate::plan::teams::Team;

/// The length of a tag's value that exceeds the quota of every team.
pub(super) const LARGE_TAG_BYTES: usize = 200;

impl Simulation {
    pub(super) fn team_of(&self, peer: usize) -> Option<&Team> {
        self.plan.swarm.teams.iter().find(|team| team.peers.contains(&peer))
    }

    /// Returns the token of a peer's team, if it belongs to one.
    pub(super) fn team_token(&self, peer: usize) -> Option<Token> {
        let team = self.team_of(peer)?;
        self.sign_scope(team.signer, team.scope.clone())
    }

    /// Returns a reusable token with `scope` that never expires, or `None` in an insecure cluster.
    pub(super) fn sign_scope(&self, seed: usize, scope: Scope) -> Option<Token> {
        let key = self.key_of(seed)?;
        let restriction = Restriction { name: None, rights: Rights::Scoped(Arc::new(scope)) };
        let token = Token::signed(&key, 0, Timestamp::from_micros(u64::MAX), Token::REUSABLE);
        Some(token.restricted(&key, restriction))
    }

    /// Returns whether `reason` is a valid cause for a peer of a team to exit. A recovery drops the keys of the lost
    /// seeds, so their tokens admit no further address.
    pub(super) fn has_lost_signer(&self, peer: usize, reason: &str) -> bool {
        self.team_of(peer).is_some()
            && self.operator.has_recovered()
            && reason.contains("not signed by a seed")
    }

    /// Replaces the tags of a peer with a single one.
    pub(super) fn set_tag(&mut self, peer: usize, key: &str, value: String) {
        self.step_peer(peer, self.peers[peer].start, Input::SetTags([(key.to_owned(), value)].into()));
    }

    /// Gives the peers of all teams tags that fit within their quota.
    pub(super) fn end_large_tags(&mut self) {
        for peer in 0..self.peers.len() {
            if self.team_of(peer).is_some() {
                self.set_tag(peer, "turn", "last".to_owned());
            }
        }
    }

    /// Stops the peers for which their team's quota has no place. The others must all become members.
    pub(super) fn stop_surplus_peers(&mut self) {
        let surplus =
            |team: &Team| team.peers.get(team.scope.quotas[Quota::Members]..).map(<[usize]>::to_vec);
        let peers: Vec<usize> = self.plan.swarm.teams.iter().filter_map(surplus).flatten().collect();
        for host in peers.into_iter().map(Host::Peer) {
            if self.has_process(host) {
                self.apply_fault(&Fault::Kill(host));
            }
        }
    }

    /// Counts a mark for each refusal by a scope or a quota in a seed's `message`.
    pub(super) fn mark_refusals(&mut self, message: &SessionMessage) {
        let (kind, rejections): (&str, Vec<&Rejection>) = match message {
            SessionMessage::Registered(Registration::Rejected(rejection)) => ("joins", vec![rejection]),
            SessionMessage::TagsRejected { rejection, .. } => ("tags", vec![rejection]),
            SessionMessage::ServicesRefused { refused, .. } => ("services", reasons(refused)),
            SessionMessage::CampaignsRefused { refused, .. } => ("campaigns", reasons(refused)),
            SessionMessage::RecordUpdated(RecordAnswer { kind, result: Ok(refused), .. }) => match kind {
                RecordKind::ShardGroups => ("candidacies", reasons(refused)),
                RecordKind::Instances => ("instances", reasons(refused)),
                RecordKind::PauseTolerance => return,
            },
            _ => return,
        };
        for rejection in rejections.into_iter().filter(|rejection| is_by_token(rejection)) {
            let bound = match rejection.reason {
                RejectReason::Limit => "quota",
                _ if rejection.detail.contains("own address") => "addresses",
                _ => "scope",
            };
            self.tally.marks.hit(&format!("{kind}_beyond_{bound}"));
        }
    }
}

fn reasons<T>(refused: &[(T, Rejection)]) -> Vec<&Rejection> {
    refused.iter().map(|(_, rejection)| rejection).collect()
}
