//! This peer's join token, and when its file is read again.
//!
//! An operator or an orchestrator may replace the file at any time. Each registration therefore waits for a read, and
//! a peer whose token is rejected exits only after a read has shown that there is no newer one.
//!
//! A member also reads the file periodically, and presents a new token to the seeds. If they reject the file's token
//! at a rejoin, the peer tries the token that last admitted it.

mod renewal;

use std::time::Duration;

use coterie_common::health::warnings::TOKEN_FILE_UNUSABLE;
use coterie_common::{Address, Instant, RejectReason, Rejection, Token};

use renewal::TokenRenewal;

use crate::core::context::Context;
use crate::core::effect::{Effect, SeedSlot};

/// The number of rejections that a peer survives while it cannot read its token file. With the registration's backoff
/// they span a few seconds, which is longer than it takes to replace a file.
const REJECTIONS_SURVIVED: u32 = 4;

/// The pause between a member's reads of its token file.
const READ_INTERVAL: Duration = Duration::from_secs(2);

/// The pause before a second read confirms that the file is invalid, and not half-written.
const CONFIRM_INVALID_AFTER: Duration = Duration::from_millis(250);

/// The progress of a read of the token file. At most one runs at a time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum FileRead {
    #[default]
    Idle,
    Running,
    /// A registration waits for the read, and is for this seed.
    Awaited(SeedSlot),
    /// The read has outlasted a registration attempt, so later attempts do not wait for it.
    Overdue,
}

/// What follows from a read of the token file.
#[derive(Debug)]
pub(crate) struct ReadOutcome {
    /// Whether the file has another token than before.
    pub(crate) is_renewed: bool,
    /// The seed whose registration waited for the read.
    pub(crate) seed: Option<SeedSlot>,
    /// The rejection that now ends the peer, because the file still has the rejected token.
    pub(crate) rejection: Option<Rejection>,
}

/// The token that this peer presents.
#[derive(Clone, Debug, Default)]
pub(crate) struct JoinToken {
    current: Option<Token>,
    read: FileRead,
    /// Whether `current` has changed since the last registration was sent.
    is_untried: bool,
    /// The final rejection of `current`, with the address that was rejected.
    rejection: Option<(Address, Rejection)>,
    /// The number of final rejections since the last admission or renewal.
    rejections: u32,
    /// The token of the last registration that may yet succeed.
    sent: Option<Token>,
    /// Whether an earlier such registration had another token, so that either may have admitted this peer.
    has_sent_others: bool,
    /// The token that last admitted this peer.
    admitted: Option<Token>,
    /// The rejection of `current` because of which this peer registers with `admitted`.
    fallback_cause: Option<Rejection>,
    /// When the last read ended.
    read_at: Option<Instant>,
    /// The number of reads in a row that have found an invalid file.
    invalid_reads: u32,
    /// The presentation of `current`, if another token admitted this member.
    pub(crate) renewal: TokenRenewal,
}

impl JoinToken {
    /// Creates the state of a peer that starts with `token`.
    pub(crate) fn new(token: Option<Token>) -> Self {
        JoinToken { current: token, ..JoinToken::default() }
    }

    /// Returns the latest token that was read, unless this peer has fallen back on the one that last admitted it.
    pub(crate) fn current(&self) -> Option<Token> {
        if self.fallback_cause.is_some() { self.admitted.clone() } else { self.current.clone() }
    }

    /// Returns the token for a registration that is being sent.
    pub(crate) fn for_registration(&mut self) -> Option<Token> {
        self.is_untried = false;
        let token = self.current();
        self.has_sent_others |= self.sent.is_some() && self.sent != token;
        self.sent.clone_from(&token);
        token
    }

    /// Returns when a member reads its file next.
    pub(crate) fn next_read(&self, cx: &Context) -> Instant {
        let pause = if self.invalid_reads == 1 { CONFIRM_INVALID_AFTER } else { READ_INTERVAL };
        let is_possible = cx.config.token_file.is_some() && self.read == FileRead::Idle;
        self.read_at.filter(|_| is_possible).map_or(Instant::NEVER, |at| at + pause)
    }

    /// Records why a read has found the file invalid, or that it has not. Warns from the second such read in a row.
    pub(crate) fn note_file_error(&mut self, cx: &mut Context, error: Option<String>) {
        self.invalid_reads = if error.is_some() { self.invalid_reads.saturating_add(1) } else { 0 };
        cx.set_warning(&TOKEN_FILE_UNUSABLE, error.filter(|_| self.invalid_reads > 1));
    }

    /// Starts a read, if the token comes from a file and no read runs.
    pub(crate) fn refresh(&mut self, cx: &mut Context) {
        if cx.config.token_file.is_some() && self.read == FileRead::Idle {
            self.read = FileRead::Running;
            cx.emit(Effect::ReadToken);
        }
    }

    /// Starts a read for a registration with `seed`. Returns whether the registration must wait for it.
    pub(crate) fn read_before_registration(&mut self, cx: &mut Context, seed: SeedSlot) -> bool {
        self.refresh(cx);
        self.read = match self.read {
            FileRead::Idle => FileRead::Idle,
            FileRead::Running => FileRead::Awaited(seed),
            FileRead::Awaited(_) | FileRead::Overdue => FileRead::Overdue,
        };
        self.read == FileRead::Awaited(seed)
    }

    /// Records the result of a read. `None` means that the file was missing or invalid, which keeps the old token.
    pub(crate) fn handle_read(&mut self, cx: &mut Context, token: Option<Token>) -> ReadOutcome {
        self.read_at = Some(cx.now);
        let seed = match std::mem::take(&mut self.read) {
            FileRead::Awaited(seed) => Some(seed),
            FileRead::Idle | FileRead::Running | FileRead::Overdue => None,
        };
        let is_unchanged = token.is_some() && token == self.current;
        let is_renewed = token.is_some() && !is_unchanged;
        if is_renewed {
            self.renewal.restart(cx, token.as_ref().map(Token::id));
            self.current = token;
            self.is_untried = true;
            self.fallback_cause = None;
            self.forget_rejections();
        }
        let rejection = self.rejection.take().filter(|(address, _)| is_unchanged && *address == cx.me);
        ReadOutcome { is_renewed, seed, rejection: rejection.map(|(_, rejection)| rejection) }
    }

    /// Records a rejection that would end the peer. Returns whether the peer first reads its token file again.
    pub(crate) fn postpone_exit(&mut self, cx: &Context, rejection: &Rejection) -> bool {
        self.rejections += 1;
        self.sent = None;
        // The rejection may concern the token that a read has replaced since.
        self.rejection = (!self.is_untried).then(|| (cx.me, rejection.clone()));
        cx.config.token_file.is_some() && self.rejections <= REJECTIONS_SURVIVED
    }

    /// Falls back on the token that last admitted this peer, after the final `rejection` of another.
    ///
    /// # Errors
    /// Returns the rejection that ends the peer, if it has no token left to try.
    pub(crate) fn fall_back(&mut self, cx: &mut Context, rejection: &Rejection) -> Result<(), Rejection> {
        if rejection.reason == RejectReason::AddressInUse {
            return Err(rejection.clone());
        }
        if self.fallback_cause.is_some() || self.admitted.is_none() || self.admitted == self.current {
            return Err(self.fallback_cause.take().unwrap_or_else(|| rejection.clone()));
        }
        cx.warn(format!(
            "the seeds reject the token in the token file: {rejection}; trying the token that last admitted this peer"
        ));
        self.fallback_cause = Some(rejection.clone());
        self.forget_rejections();
        Ok(())
    }

    /// Records an admission. The member presents the file's token, unless that is known to have admitted it.
    pub(crate) fn handle_admission(&mut self, cx: &mut Context) {
        let sent = self.sent.take();
        let is_recorded = !std::mem::take(&mut self.has_sent_others) && sent == self.current;
        self.admitted = sent.or(self.admitted.take());
        self.fallback_cause = None;
        self.forget_rejections();
        self.renewal.restart(cx, self.current.as_ref().filter(|_| !is_recorded).map(Token::id));
    }

    fn forget_rejections(&mut self) {
        self.rejection = None;
        self.rejections = 0;
    }
}
