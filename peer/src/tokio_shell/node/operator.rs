//! Serves the requests of `coterie drain` and `coterie tag` on the cluster port.
//!
//! The rule follows that of a seed for its changes. The request must come from this host or a seed's, and in a secure
//! cluster the connection must prove the key of a current seed, or the request must have that seed's permit.

use std::net::IpAddr;
use std::sync::Arc;

use coterie_common::access::denials::Denial;
use coterie_common::base::clock::entropy;
use coterie_common::base::limits::{CHALLENGE_TIME_MAX, OPERATOR_REASON_BYTES_MAX};
use coterie_common::identity::seed_list::split_host_port;
use coterie_common::net::Stream;
use coterie_common::net::resolve::resolve_seed;
use coterie_common::wire::message::{
    ChangeMessage, ChangeRequest, DrainCause, LinkMessage, MemberChange, PermitSubject,
};
use coterie_common::{Address, Instant, Message, PublicKey, RejectReason, Rejection, Wire};
use tokio::task::JoinSet;

use super::change_policy::{ChangePolicy, ChangeSource, DrainStore, TagStore};
use super::{Handle, Node, OpenConnection};
use crate::core::{ConnectionId, Input};

/// The maximum number of requests in progress. Each holds a connection outside the connection limit.
const REQUESTS_MAX: usize = 16;

const NEEDS_KEY: &str = "in a secure cluster this request needs a seed's key; run coterie on a seed's host, with \
                         --key-file if the key is not in the current directory or beside the seed list; a token from \
                         `coterie token --drain` also allows it";

const INVALID_PERMIT: &str =
    "no current seed has signed the permit for this request, or it has expired; retry";

const FROM_NOWHERE: &str = "this member runs with --accept-changes-from nowhere; use its HTTP API";

const NO_TAG_CHANGES: &str = "this member accepts no tag changes on its cluster port; a `peer` in a secure cluster \
                              needs --accept-tag-changes, and other programs set their own tags";

/// What the remote end of a connection has shown about itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin {
    ip: Option<IpAddr>,
    key: Option<PublicKey>,
    /// The nonce that a permit on this connection must name, and its expiry.
    challenge: Option<(u64, Instant)>,
}

impl Origin {
    pub(super) fn of(stream: &Stream) -> Self {
        Origin {
            ip: stream.peer_addr().ok().map(|remote| Address::from(remote).ip()),
            key: stream.remote(),
            challenge: None,
        }
    }
}

/// The requests in progress, and the policy for new ones.
pub(super) struct Operators {
    pub(super) policy: ChangePolicy,
    pub(super) store: Option<Arc<dyn DrainStore>>,
    pub(super) tag_store: Option<Arc<dyn TagStore>>,
    handle: Handle,
    running: JoinSet<()>,
}

impl Operators {
    pub(super) fn new(handle: Handle) -> Self {
        Operators {
            policy: ChangePolicy::default(),
            store: None,
            tag_store: None,
            handle,
            running: JoinSet::new(),
        }
    }
}

impl Node {
    pub(super) fn handle_change_message(&mut self, id: ConnectionId, message: ChangeMessage) {
        match message {
            ChangeMessage::ChallengeRequest => {
                let Some(connection) = self.connections.get_mut(&id) else { return };
                let nonce = entropy().first_chunk().copied().map_or_default(u64::from_be_bytes);
                connection.origin.challenge = Some((nonce, self.clock.now() + CHALLENGE_TIME_MAX));
                self.send(&[id], &Message::Link(LinkMessage::Change(ChangeMessage::Challenge(nonce))));
            }
            ChangeMessage::Request(request) => self.handle_change_request(id, *request),
            // Only a member sends these.
            ChangeMessage::Challenge(_) | ChangeMessage::NotSaved(_) => {}
        }
    }

    /// Takes over the connection `id`, and answers its request from another task.
    pub(super) fn handle_change_request(&mut self, id: ConnectionId, request: ChangeRequest) {
        let Some(OpenConnection { outbox, origin, .. }) = self.remove_connection(id) else { return };
        self.step(Input::ConnectionEnded { connection: id });
        let seeds = self.core.seeds();
        let checked = self.check_change_request(origin, &seeds, &request);
        let needs_seed_host =
            self.operators.policy.source == ChangeSource::Host && !outbox.is_from_this_host();
        let (me, requester) = (self.options.address, outbox.remote());
        let campaigns = matches!(request.change, MemberChange::Drain { .. }).then(|| self.core.campaigns());
        let answer = move |result: Result<(), Rejection>, not_saved: Option<String>| {
            let messages = [
                campaigns.filter(|_| result.is_ok()).map(LinkMessage::Campaigns),
                not_saved.map(|cause| LinkMessage::Change(ChangeMessage::NotSaved(cause))),
                Some(LinkMessage::ChangeResult(result)),
            ];
            for message in messages.into_iter().flatten() {
                let _ = outbox.send_message(&Message::Link(message), Wire::Native, me);
            }
            outbox.close();
        };
        let (from, action) = (requester.clone(), request.change.name().to_owned());
        let denial = move |reason: String| Denial { from, action, reason, token: None };
        if let Err(rejection) = &checked {
            if rejection.reason == RejectReason::NotAllowed {
                self.record_denial(denial(rejection.detail.clone()));
            }
            return answer(checked, None);
        }
        let (handle, store) = (self.operators.handle.clone(), self.operators.store.clone());
        self.operators.running.spawn(async move {
            if needs_seed_host && !is_seed_host(origin.ip, seeds).await {
                let detail = format!(
                    "this member does not accept changes from {requester}; run coterie on its host or a seed's \
                     host, or restart the member with another --accept-changes-from"
                );
                handle.record_denial(denial(detail.clone())).await;
                return answer(Err(Rejection::new(RejectReason::NotAllowed, detail)), None);
            }
            let actor = match (&request.permit, origin.key) {
                (Some(permit), _) => format!("{} from {requester}", permit.operator),
                (None, Some(key)) => format!("{requester} with the key {key}"),
                (None, None) => requester.clone(),
            };
            let claim = DrainCause::claim(&format!("requested by {actor}"), &request.reason);
            let result = handle.commit_change(request.change.clone(), &requester, claim).await;
            // Without a quorum, the peer keeps trying.
            let is_kept = result.as_ref().err().is_none_or(|it| it.reason == RejectReason::NoQuorum);
            let expects_note = request.persists;
            // Another request may have saved rejected tags before the peer undid them.
            let must_save = is_kept || matches!(request.change, MemberChange::Tags(_));
            let not_saved = if must_save { save(&handle, store, request).await.err() } else { None };
            answer(result, not_saved.filter(|_| expects_note && is_kept));
        });
    }

    /// Applies the rules that need no DNS lookup.
    fn check_change_request(
        &mut self,
        origin: Origin,
        seeds: &[String],
        request: &ChangeRequest,
    ) -> Result<(), Rejection> {
        while self.operators.running.try_join_next().is_some() {}
        let (auth, policy) = (&self.options.auth, self.operators.policy);
        let is_seed = |key: Option<PublicKey>| key.is_some_and(|key| auth.is_seed_key(key, seeds));
        let (reason, detail) = if auth.is_secure() && request.permit.is_none() && !is_seed(origin.key) {
            (RejectReason::NotAllowed, NEEDS_KEY)
        } else if self.core.member().is_none() {
            // This also covers the moment between the start and the arrival of the program's policy.
            (RejectReason::NotMember, "this peer is not a member now; retry when it has joined")
        } else if request.permit.is_some() && !is_seed(self.signer_of_permit(origin, request)) {
            (RejectReason::NotAllowed, INVALID_PERMIT)
        } else if policy.source == ChangeSource::Nowhere {
            (RejectReason::NotAllowed, FROM_NOWHERE)
        } else if matches!(request.change, MemberChange::Tags(_)) && !policy.allows_tags {
            (RejectReason::NotAllowed, NO_TAG_CHANGES)
        } else if request.reason.len() > OPERATOR_REASON_BYTES_MAX {
            (RejectReason::BadRequest, "the reason is too long")
        } else if self.operators.running.len() >= REQUESTS_MAX {
            (RejectReason::TooOften, "too many changes of this member are in progress; retry later")
        } else {
            return Ok(());
        };
        Err(Rejection::new(reason, detail))
    }

    /// Returns the key that has permitted `request` for this member and for the connection's unexpired challenge.
    fn signer_of_permit(&self, origin: Origin, request: &ChangeRequest) -> Option<PublicKey> {
        let (nonce, _) = origin.challenge.filter(|(_, expiry)| self.clock.now() < *expiry)?;
        let member = self.core.member()?;
        let run_id = self.core.key().public().run_id(member.address);
        request.permit.as_ref()?.signer(&PermitSubject {
            member,
            run_id,
            nonce,
            action: request.change.name().to_owned(),
        })
    }
}

/// Makes a change outlast a restart.
async fn save(
    peer: &Handle,
    store: Option<Arc<dyn DrainStore>>,
    request: ChangeRequest,
) -> Result<(), String> {
    match (request.change, store) {
        (MemberChange::Tags(edits), _) => {
            let saved = peer.save_tags(edits.into_keys().collect()).await;
            saved.unwrap_or_else(|| Err("the peer has no state directory that it can write".to_owned()))
        }
        (MemberChange::Draining(false), None) => Ok(()),
        (MemberChange::Draining(false), Some(store)) => store.save(None, false).await,
        (change, Some(store)) => {
            store.save(Some(request.reason), change == MemberChange::Drain { resigns: true }).await
        }
        (_, None) => Err("only a `peer` keeps a drain".to_owned()),
    }
}

/// Returns whether `ip` is an address of one of the `seeds`. The names resolve concurrently, because one may be slow.
async fn is_seed_host(ip: Option<IpAddr>, seeds: Vec<String>) -> bool {
    let mut lookups = JoinSet::new();
    for seed in seeds {
        lookups.spawn(async move { resolve_seed(split_host_port(&seed)?.0, 0).await });
    }
    while let Some(found) = lookups.join_next().await {
        if found.into_iter().flatten().flatten().any(|address| Some(address.ip()) == ip) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_address_of_a_seed_is_a_seed_host() {
        let seeds = || vec!["127.0.0.2:5011".to_owned(), "[::1]:5011".to_owned()];
        for (ip, expected) in [("127.0.0.2", true), ("::1", true), ("127.0.0.3", false), ("unknown", false)] {
            assert_eq!(is_seed_host(ip.parse().ok(), seeds()).await, expected, "{ip}");
        }
    }
}
