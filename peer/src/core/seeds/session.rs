//! The state of one session with one seed.

use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::PINGS_PER_LEASE;
use coterie_common::wire::message::ClusterId;
use coterie_common::{Backoff, Instant, Leaders, LocalHealth, Version};

use super::digest_progress::DigestProgress;
use super::view_requests::ViewRequests;

/// The initial and maximum redial backoff. It is short enough to hide a restart, and long enough that a dead seed costs
/// little (a guess).
const REDIAL: Knob<(Duration, Duration)> =
    Knob::new("REDIAL", (Duration::from_millis(100), Duration::from_secs(2)));

/// The time within which a seed must name its cluster. A seed that takes longer is still waiting to join one. A guess:
/// a seed with a cluster names it immediately.
const CLUSTER_ID_TIMEOUT: Knob<Duration> = Knob::new("CLUSTER_ID_TIMEOUT", Duration::from_secs(1));

/// Returns the longest time between two connections of a peer that holds `lease`. It redials about as often as it would
/// ping, because it needs the grant.
pub(super) fn redial_max(lease: Duration) -> Duration {
    (lease / PINGS_PER_LEASE).max(REDIAL.get().0)
}

/// The lifecycle of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SessionState {
    /// No session is open or opening.
    Down,
    /// The shell is dialling. It enforces the timeout and reports the result.
    Opening,
    /// The session is open.
    Up {
        /// When the session opened.
        since: Instant,
        /// When the last frame arrived.
        last_frame_at: Instant,
        /// When the last ping was sent. The first is sent immediately, because only a `PONG` shows whether the seed has
        /// a quorum.
        pinged: Option<Instant>,
        /// The cluster ID that this peer sent: `None` before it sent any, and `Some(None)` if it had no cluster.
        claimed: Option<Option<ClusterId>>,
        /// Whether the seed has named its cluster.
        identified: bool,
        /// Whether the seed knows this peer's member ID.
        introduced: bool,
    },
}

/// One entry of the seed table. Its other fields outlast the sessions.
#[derive(Clone, Debug)]
pub(super) struct Slot {
    pub(super) state: SessionState,
    /// The open session, or the last one while none is open.
    pub(super) session: Session,
    /// The earliest time of the next dial.
    pub(super) not_before: Instant,
    /// Grows with each failed session, and resets on a frame from the seed.
    backoff: Backoff,
    /// Whether this is a current seed. A removed seed is dialled only if no current seed answers.
    pub(super) is_in_use: bool,
    /// Whether the last session failed and no frame has arrived since.
    pub(super) is_unanswered: bool,
    /// Whether this peer has refused a session for its cluster version, and no later one has stated a usable version.
    pub(super) is_too_old: bool,
    /// The session timeout that the seed announced.
    pub(super) session_timeout: Duration,
    /// Whether the operator was warned that this timeout differs from the peer's own.
    pub(super) warned_of_mismatch: bool,
}

/// All that this peer knows about one session. A new session replaces it whole, because the seed may have restarted.
#[derive(Clone, Debug)]
pub(super) struct Session {
    /// The cluster version, once the seed has stated it.
    pub(super) cluster_version: Option<Version>,
    /// The leaders that the seed last announced.
    pub(super) leaders: Arc<Leaders>,
    /// Until when the last progress of a transfer postpones the timeout. The next frame resets it.
    pub(super) transfer_until: Instant,
    /// Until when a long message counts as being on its way to the seed.
    pub(super) upload_until: Instant,
    /// Whether a frame has arrived.
    has_answered: bool,
    /// The minimum ping interval that the seed requested because it has many sessions.
    pub(super) min_ping_interval: Duration,
    /// The lease length that the seed announced. Zero if it has announced none.
    pub(super) lease: Duration,
    /// Whether this peer has asked for leases.
    pub(super) has_requested_lease: bool,
    /// The estimated round trip of a ping.
    pub(super) round_trip: Option<Duration>,
    /// Whether the seed last announced that it is the leader.
    pub(super) is_leader: bool,
    /// The last health score sent. It starts as healthy.
    pub(super) sent_health_score: u32,
    /// The last health warnings sent.
    pub(super) sent_warnings: Vec<String>,
    /// The progress of digest reports.
    pub(super) digests: DigestProgress,
    /// The requests for changes, digests and lists that wait for their turn.
    pub(super) view_requests: ViewRequests,
    /// Whether the seed has answered a ping.
    pub(super) has_pong: bool,
    /// Whether the seed's last `PONG` was ready.
    pub(super) is_ready: bool,
    /// Whether the seed is known to have the history of this peer's view.
    pub(super) is_verified: bool,
    /// Whether this peer sent the ID of a former incarnation while `is_verified` was false.
    pub(super) names_unverified_incarnation: bool,
}

impl Session {
    fn new() -> Self {
        Session {
            cluster_version: None,
            leaders: Arc::default(),
            transfer_until: Instant::START,
            upload_until: Instant::START,
            has_answered: false,
            min_ping_interval: Duration::ZERO,
            lease: Duration::ZERO,
            has_requested_lease: false,
            round_trip: None,
            is_leader: false,
            sent_health_score: LocalHealth::HEALTHY,
            sent_warnings: Vec::new(),
            digests: DigestProgress::default(),
            view_requests: ViewRequests::default(),
            has_pong: false,
            is_ready: false,
            is_verified: false,
            names_unverified_incarnation: false,
        }
    }
}

impl Slot {
    /// Creates the slot of a seed that has not been dialled.
    pub(super) fn new() -> Self {
        Slot {
            state: SessionState::Down,
            session: Session::new(),
            not_before: Instant::START,
            backoff: Backoff::new(REDIAL.get().0, REDIAL.get().1),
            is_in_use: true,
            is_unanswered: false,
            is_too_old: false,
            session_timeout: Duration::MAX,
            warned_of_mismatch: false,
        }
    }

    /// Returns whether the session is open.
    pub(super) fn is_up(&self) -> bool {
        matches!(self.state, SessionState::Up { .. })
    }

    /// Returns whether a frame has arrived on the current or last session.
    pub(super) fn has_answered(&self) -> bool {
        self.session.has_answered
    }

    /// Returns whether a transfer has made progress since the last frame.
    pub(super) fn has_unfinished_transfer(&self) -> bool {
        self.session.transfer_until > Instant::START
    }

    /// Returns whether no session is open or opening.
    pub(super) fn is_down(&self) -> bool {
        self.state == SessionState::Down
    }

    /// Returns whether the session is open but the seed has not named a cluster in time.
    pub(super) fn is_without_cluster(&self, now: Instant) -> bool {
        matches!(self.state, SessionState::Up { since, identified: false, .. } if now >= since + CLUSTER_ID_TIMEOUT.get())
    }

    /// Returns the seed's deadline for naming its cluster, or `Instant::NEVER` if none is pending.
    pub(super) fn cluster_id_deadline(&self, now: Instant) -> Instant {
        match self.state {
            SessionState::Up { since, identified: false, .. } if now < since + CLUSTER_ID_TIMEOUT.get() => {
                since + CLUSTER_ID_TIMEOUT.get()
            }
            SessionState::Up { .. } | SessionState::Down | SessionState::Opening => Instant::NEVER,
        }
    }

    /// Starts a new session.
    pub(super) fn handle_opened(&mut self, now: Instant) {
        self.state = SessionState::Up {
            since: now,
            last_frame_at: now,
            pinged: None,
            claimed: None,
            identified: false,
            introduced: false,
        };
        self.session = Session::new();
    }

    /// Extends the session timeout by a stall of this peer.
    pub(super) fn handle_stall(&mut self, now: Instant, time: Duration) {
        if let SessionState::Up { last_frame_at, .. } = &mut self.state {
            assert!(*last_frame_at <= now, "the last frame at {last_frame_at:?} is later than {now:?}");
            *last_frame_at = (*last_frame_at + time).min(now);
        }
    }

    /// Marks the session as failed and schedules a redial. `jitter`, from 0 to 1, keeps the peers of a restarted seed
    /// from reconnecting together.
    pub(super) fn handle_lost(&mut self, now: Instant, jitter: f64, delay_max: Option<Duration>) {
        self.state = SessionState::Down;
        self.is_unanswered = true;
        let max = delay_max.unwrap_or(Duration::MAX);
        self.not_before = now + self.backoff.next_delay().min(max).mul_f64(0.5 + jitter / 2.0);
    }

    /// Marks the session as closed by this peer, without counting it as unanswered.
    pub(super) fn handle_closed(&mut self, now: Instant, jitter: f64) {
        let was_unanswered = self.is_unanswered;
        self.handle_lost(now, jitter, None);
        self.is_unanswered = was_unanswered;
    }

    /// Records a frame and resets the backoff. An accepted connection does not reset it, because a seed at capacity
    /// accepts and then closes. Nor does the handshake of a seed whose cluster is too old.
    pub(super) fn handle_frame(&mut self, now: Instant) {
        if let SessionState::Up { last_frame_at, .. } = &mut self.state {
            *last_frame_at = now;
            if !self.is_too_old {
                self.backoff.reset();
                self.is_unanswered = false;
            }
            self.session.has_answered = true;
            self.session.transfer_until = Instant::START;
        }
    }
}
