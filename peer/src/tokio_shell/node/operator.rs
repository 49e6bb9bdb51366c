//! Serves the requests of `coterie drain` and `coterie tag` on the cluster port.
//!
//! The rule follows that of a seed for its changes. The request must come from this host or a seed's, and in a secure
//! cluster the connection must prove the key of a current seed.

use std::net::IpAddr;

use coterie_common::denials::Denial;
use coterie_common::message::{LinkMessage, MemberChange};
use coterie_common::net::Stream;
use coterie_common::net::resolve::resolve_all;
use coterie_common::seed_list::split_host_port;
use coterie_common::{Address, Message, PublicKey, RejectReason, Rejection, Wire};
use tokio::task::JoinSet;

use super::change_policy::{ChangePolicy, ChangeSource};
use super::own_state::name_of;
use super::{Handle, Node, OpenConnection};
use crate::core::{ConnectionId, Input};

/// The maximum number of requests in progress. Each holds a connection outside the connection limit.
const REQUESTS_MAX: usize = 16;

const NEEDS_KEY: &str = "in a secure cluster this request needs a seed's key; run coterie on a seed's host, with \
                         --key-file if the key is not in the current directory or beside the seed list";

const FROM_NOWHERE: &str = "this member runs with --accept-changes-from nowhere; use its HTTP API";

const NO_TAG_CHANGES: &str = "this member accepts no tag changes on its cluster port; a `peer` in a secure cluster \
                              needs --accept-tag-changes, and other programs set their own tags";

/// What the remote end of a connection has shown about itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin {
    ip: Option<IpAddr>,
    key: Option<PublicKey>,
}

impl Origin {
    pub(super) fn of(stream: &Stream) -> Self {
        Origin { ip: stream.peer_addr().ok().map(|remote| Address::from(remote).ip()), key: stream.remote() }
    }
}

/// The requests in progress, and the policy for new ones.
pub(super) struct Operators {
    pub(super) policy: ChangePolicy,
    handle: Handle,
    running: JoinSet<()>,
}

impl Operators {
    pub(super) fn new(handle: Handle) -> Self {
        Operators { policy: ChangePolicy::default(), handle, running: JoinSet::new() }
    }
}

impl Node {
    /// Takes over the connection `id`, and answers its request from another task.
    pub(super) fn handle_change_request(&mut self, id: ConnectionId, change: MemberChange) {
        let Some(OpenConnection { outbox, origin, .. }) = self.remove_connection(id) else { return };
        self.step(Input::ConnectionEnded { connection: id });
        let seeds = self.core.seeds();
        let checked = self.check_change_request(origin, &seeds, &change);
        let needs_seed_host =
            self.operators.policy.source == ChangeSource::Host && !outbox.is_from_this_host();
        let (me, requester) = (self.options.address, outbox.remote());
        let campaigns = matches!(change, MemberChange::Drain { .. }).then(|| self.core.campaigns());
        let answer = move |result: Result<(), Rejection>| {
            if let Some(campaigns) = campaigns.filter(|_| result.is_ok()) {
                let _ =
                    outbox.send_message(&Message::Link(LinkMessage::Campaigns(campaigns)), Wire::Native, me);
            }
            let _ = outbox.send_message(&Message::Link(LinkMessage::ChangeResult(result)), Wire::Native, me);
            outbox.close();
        };
        let (from, action) = (requester.clone(), name_of(&change).to_owned());
        let denial = move |reason: String| Denial { from, action, reason, token: None };
        if let Err(rejection) = &checked {
            if rejection.reason == RejectReason::NotAllowed {
                self.record_denial(denial(rejection.detail.clone()));
            }
            return answer(checked);
        }
        let handle = self.operators.handle.clone();
        self.operators.running.spawn(async move {
            if needs_seed_host && !is_seed_host(origin.ip, seeds).await {
                let detail = format!(
                    "this member does not accept changes from {requester}; run coterie on its host or a seed's \
                     host, or restart the peer with another --accept-changes-from"
                );
                handle.record_denial(denial(detail.clone())).await;
                return answer(Err(Rejection::new(RejectReason::NotAllowed, detail)));
            }
            let key = origin.key.map(|key| format!(" with the key {key}")).unwrap_or_default();
            answer(handle.commit_change(change, &requester, format!("requested by {requester}{key}")).await);
        });
    }

    /// Applies the rules that need no DNS lookup.
    fn check_change_request(
        &mut self,
        origin: Origin,
        seeds: &[String],
        change: &MemberChange,
    ) -> Result<(), Rejection> {
        while self.operators.running.try_join_next().is_some() {}
        let (auth, policy) = (&self.options.auth, self.operators.policy);
        let (reason, detail) =
            if auth.is_secure() && !origin.key.is_some_and(|key| auth.is_seed_key(key, seeds)) {
                (RejectReason::NotAllowed, NEEDS_KEY)
            } else if self.core.member().is_none() {
                // This also covers the moment between the start and the arrival of the program's policy.
                (RejectReason::NotMember, "this peer is not a member now; retry when it has joined")
            } else if policy.source == ChangeSource::Nowhere {
                (RejectReason::NotAllowed, FROM_NOWHERE)
            } else if matches!(change, MemberChange::Tags(_)) && !policy.allows_tags {
                (RejectReason::NotAllowed, NO_TAG_CHANGES)
            } else if self.operators.running.len() >= REQUESTS_MAX {
                (RejectReason::TooOften, "too many changes of this member are in progress; retry later")
            } else {
                return Ok(());
            };
        Err(Rejection::new(reason, detail))
    }
}

/// Returns whether `ip` is an address of one of the `seeds`. The names resolve concurrently, because one may be slow.
async fn is_seed_host(ip: Option<IpAddr>, seeds: Vec<String>) -> bool {
    let mut lookups = JoinSet::new();
    for seed in seeds {
        lookups.spawn(async move { resolve_all(split_host_port(&seed)?.0, 0).await });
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
