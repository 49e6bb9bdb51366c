//! The state of one session.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::history::Actor;
use coterie_common::state::record::Topic;
use coterie_common::wire::message::{ClusterId, ViewDigest};
use coterie_common::{Build, Epoch, Instant, LocalHealth, MemberId, RunId, Version, Wire};

use super::rate::RateLimiter;

/// A connection from a peer or an observer.
#[derive(Clone, Debug)]
pub(super) struct Session {
    /// The wire format that the other end uses.
    pub(super) wire: Wire,
    /// The other end's statement about its program, if it made one.
    pub(super) build: Option<Build>,
    /// The origin of the connection, once it has made an operator's request.
    pub(super) actor: Option<Box<Actor>>,
    /// The last cluster version that was sent.
    pub(super) sent_cluster_version: Option<Version>,
    /// The epoch of the last leaders that were sent.
    pub(super) sent_leaders: Option<Epoch>,
    /// The last digest of its view that the other end sent.
    pub(super) digest: Option<ViewDigest>,
    /// The other end's cluster: `None` before the handshake, and `Some(None)` if it has no cluster yet.
    pub(super) cluster: Option<Option<ClusterId>>,
    /// The member that this session is bound to. Only `Sessions::bind` and `Sessions::release` change it, because they
    /// maintain the member index.
    pub(super) member: Option<MemberId>,
    /// The last epoch sent, or `None` if the session is not subscribed to pushes. A push in flight counts as sent,
    /// because a failed write ends the session.
    pub(super) sent_epoch: Option<Epoch>,
    /// The index of the last voter change sent on this session.
    pub(super) voters_sent_at: u64,
    /// Whether a push is being written. Changes made meanwhile go into the next push.
    pub(super) in_flight: bool,
    /// The epoch up to which the other end must get changes without a pause.
    pub(super) needed_epoch: Epoch,
    /// Whether the withdrawal of an instance is urgent for the other end.
    pub(super) reads_services: bool,
    /// The time of the last frame of any kind, or of the last progress of a transfer.
    pub(super) last_frame_at: Instant,
    /// Until when the last progress of a transfer postpones the silence timeout.
    pub(super) transfer_until: Instant,
    /// Whether the other end fetches its admissions.
    pub(super) holds_view: bool,
    /// The member whose admission the other end may fetch.
    pub(super) offered: Option<MemberId>,
    /// The epoch that the other end has named in its last fetch.
    pub(super) resumes_from: Option<Epoch>,
    /// The time of the first `Relay::Request` since the last frame.
    pub(super) relayed_at: Option<Instant>,
    /// The minimum ping interval that was sent to the peer, or zero for no limit.
    pub(super) ping_every: Duration,
    /// The member and the run ID that the last `Open` has named.
    pub(super) opened_as: Option<(MemberId, RunId)>,
    /// The longest lease that the member has asked for.
    pub(super) wanted_lease: Option<Duration>,
    /// The nonce of the last ping, if no lease has been granted for it yet.
    pub(super) ungranted_ping: Option<u64>,
    /// Whether the other end is a JSON client that has announced the extension of release 0.5.0.
    pub(super) needs_extension: bool,
    /// The last value of `SessionMessage::Leads` that was sent.
    pub(super) leads: bool,
    /// The time at which a quiet JSON member was last probed.
    pub(super) probed_at: Instant,
    /// Whether the last probe of a quiet JSON member failed. Any frame clears it. While it is set, the member counts as
    /// absent, which can open a ballot.
    pub(super) seems_gone: bool,
    /// The health score that the member reports.
    pub(super) health_score: u32,
    /// The topics to which the other end subscribes.
    pub(super) topics: BTreeSet<Topic>,
    /// The session's rate limiters.
    pub(super) rates: Rates,
}

/// The rate limiters of one session, by kind of request.
#[derive(Clone, Debug, Default)]
pub(super) struct Rates {
    /// Registrations.
    pub(super) registrations: RateLimiter,
    /// Reports of exits.
    pub(super) exits: RateLimiter,
    /// Hints.
    pub(super) hints: RateLimiter,
    /// Reports, leave requests and linearizable reads.
    pub(super) requests: RateLimiter,
    /// Lists and whole views.
    pub(super) views: RateLimiter,
    /// Requests for the status, the evidence of a death and the like.
    pub(super) lookups: RateLimiter,
    /// Fetches of an admission.
    pub(super) fetches: RateLimiter,
    /// Whole topics.
    pub(super) topics: RateLimiter,
}

impl Session {
    /// Creates a session whose first frame arrived at `now`.
    pub(super) fn new(now: Instant, wire: Wire) -> Self {
        Session {
            wire,
            build: None,
            actor: None,
            sent_cluster_version: None,
            sent_leaders: None,
            digest: None,
            cluster: None,
            member: None,
            sent_epoch: None,
            voters_sent_at: 0,
            in_flight: false,
            needed_epoch: Epoch(0),
            reads_services: true,
            last_frame_at: now,
            transfer_until: Instant::START,
            holds_view: false,
            offered: None,
            resumes_from: None,
            relayed_at: None,
            ping_every: Duration::ZERO,
            opened_as: None,
            wanted_lease: None,
            ungranted_ping: None,
            needs_extension: false,
            leads: false,
            probed_at: now,
            seems_gone: false,
            health_score: LocalHealth::HEALTHY,
            topics: BTreeSet::new(),
            rates: Rates::default(),
        }
    }

    /// Returns whether the other end uses the JSON protocol. Such a client need not ping, so silence does not end its session.
    pub(super) fn is_json(&self) -> bool {
        self.wire == Wire::Json
    }

    /// Returns whether the other end is a member that accepts `CompactChanges`.
    pub(super) fn accepts_compact_changes(&self) -> bool {
        self.member.is_some() && !self.is_json()
    }

    /// Returns whether half of the silence timeout has passed, so that a ping is overdue.
    pub(super) fn is_quiet(&self, now: Instant, usual: Duration) -> bool {
        now.since(self.last_frame_at) >= self.silence_timeout(usual) / 2
    }

    /// Returns the session's silence timeout: `usual`, or three ping intervals if that is longer.
    pub(super) fn silence_timeout(&self, usual: Duration) -> Duration {
        usual.max(3 * self.ping_every)
    }
}
