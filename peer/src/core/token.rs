//! This peer's join token, and when its file is read again.
//!
//! An operator or an orchestrator may replace the file at any time. Each registration therefore waits for a read, and
//! a peer whose token is rejected exits only after a read has shown that there is no newer one.

use coterie_common::{Address, Rejection, Token};

use crate::core::context::Context;
use crate::core::effect::{Effect, SeedSlot};

/// The number of rejections that a peer survives while it cannot read its token file. With the registration's backoff
/// they span a few seconds, which is longer than it takes to replace a file.
const REJECTIONS_SURVIVED: u32 = 4;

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
}

impl JoinToken {
    /// Creates the state of a peer that starts with `token`.
    pub(crate) fn new(token: Option<Token>) -> Self {
        JoinToken { current: token, ..JoinToken::default() }
    }

    /// Returns the latest token that was read.
    pub(crate) fn current(&self) -> Option<Token> {
        self.current.clone()
    }

    /// Returns the token for a registration that is being sent.
    pub(crate) fn for_registration(&mut self) -> Option<Token> {
        self.is_untried = false;
        self.current()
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
    pub(crate) fn handle_read(&mut self, cx: &Context, token: Option<Token>) -> ReadOutcome {
        let seed = match std::mem::take(&mut self.read) {
            FileRead::Awaited(seed) => Some(seed),
            FileRead::Idle | FileRead::Running | FileRead::Overdue => None,
        };
        let is_unchanged = token.is_some() && token == self.current;
        let is_renewed = token.is_some() && !is_unchanged;
        if is_renewed {
            *self = JoinToken { is_untried: true, ..JoinToken::new(token) };
        }
        let rejection = self.rejection.take().filter(|(address, _)| is_unchanged && *address == cx.me);
        ReadOutcome { is_renewed, seed, rejection: rejection.map(|(_, rejection)| rejection) }
    }

    /// Records a rejection that would end the peer. Returns whether the peer first reads its token file again.
    pub(crate) fn postpone_exit(&mut self, cx: &Context, rejection: &Rejection) -> bool {
        self.rejections += 1;
        // The rejection may concern the token that a read has replaced since.
        self.rejection = (!self.is_untried).then(|| (cx.me, rejection.clone()));
        cx.config.token_file.is_some() && self.rejections <= REJECTIONS_SURVIVED
    }

    /// Forgets the rejections after an admission.
    pub(crate) fn handle_admission(&mut self) {
        self.rejection = None;
        self.rejections = 0;
    }
}
