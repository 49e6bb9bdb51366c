//! Members' requests to leave or to change their tags.
//!
//! These need no ballot, because the member has signed them. They need no timeout either, because the forwarding seed
//! retries them and an election clears them.

use std::collections::BTreeMap;

use coterie_common::MemberId;
use coterie_common::wire::message::{OwnAction, OwnRequest};

use crate::core::context::Context;
use crate::core::entry::Body;
use crate::core::request::RequestId;

/// The proposed member requests, each with the forwarded requests that wait for its result.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnRequests(BTreeMap<OwnRequest, Vec<RequestId>>);

impl OwnRequests {
    /// Proposes a member's request unless it is already proposed. Duplicates share one entry, because otherwise every
    /// failure would double the number of proposals.
    pub(crate) fn open(&mut self, cx: &mut Context, own_request: OwnRequest, request: RequestId) {
        let requests = self.0.entry(own_request.clone()).or_default();
        let is_first = requests.is_empty();
        // A resent request keeps its ID and is answered once.
        if !requests.contains(&request) {
            requests.push(request);
        }
        if is_first {
            cx.propose(Body::Own(own_request));
        }
    }

    /// Closes a request that was applied or has failed, and returns the IDs that wait for it here. After a failure, the
    /// caller reopens it for each of them if the member still exists.
    pub(crate) fn close(&mut self, own_request: &OwnRequest) -> Vec<RequestId> {
        self.0.remove(own_request).unwrap_or_default()
    }

    /// Returns the members whose proposed requests list a campaign or a candidacy.
    pub(crate) fn candidates(&self) -> impl Iterator<Item = MemberId> {
        let is_candidate = |request: &&OwnRequest| match &request.action {
            OwnAction::Campaigns(update) | OwnAction::FailedCampaigns { update, .. } => {
                !update.campaigns.is_empty()
            }
            OwnAction::Record(update) => !update.record.candidacies().is_empty(),
            OwnAction::Leave(_) | OwnAction::Update(_) | OwnAction::Services(_) => false,
        };
        self.0.keys().filter(is_candidate).map(OwnRequest::member)
    }

    /// Returns the number of proposed requests.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Panics if an invariant is violated.
    pub(super) fn verify(&self) {
        let orphan = self.0.iter().find(|(_, requests)| requests.is_empty());
        assert!(orphan.is_none(), "member request without a request ID: {orphan:?}");
    }
}
