//! When a member presents a token that has not admitted it, and what it reports about the seeds' answer.

use std::time::Duration;

use coterie_common::health::warnings::NEW_TOKEN_REJECTED;
use coterie_common::{Backoff, EventLine, Instant, RejectReason, Rejection, TokenId};
use rand::RngExt;

use crate::core::context::Context;

/// The pause before a token is presented again. A rejected one is retried too, because the seeds may not know the
/// signer's new key yet.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(15));

/// The presentation of one token.
#[derive(Clone, Debug)]
struct Presentation {
    token: TokenId,
    /// When the token is presented next. Never after the seeds have recorded it.
    due: Instant,
    backoff: Backoff,
    is_recorded: bool,
}

/// This member's renewal, if its token file has changed since its admission.
#[derive(Clone, Debug, Default)]
pub(crate) struct TokenRenewal {
    presentation: Option<Presentation>,
    /// The sequence number of the request. It rises with each token and after each rejection.
    sequence: u64,
    attempts: usize,
}

impl TokenRenewal {
    /// Ends the last presentation, and starts that of `token`.
    pub(super) fn restart(&mut self, cx: &mut Context, token: Option<TokenId>) {
        if let Some(ended) = &self.presentation {
            cx.set_warning(NEW_TOKEN_REJECTED.about(ended.token), None);
        }
        self.sequence += 1;
        self.presentation =
            token.map(|token| Presentation { token, due: cx.now, backoff: RETRY, is_recorded: false });
    }

    /// Presents the token again now. The cluster may have been upgraded, or restored to a state without the record.
    pub(crate) fn repeat(&mut self, now: Instant) {
        if let Some(presentation) = &mut self.presentation {
            presentation.due = now;
        }
    }

    /// Returns when the token is presented next.
    pub(crate) fn deadline(&self) -> Instant {
        self.presentation.as_ref().map_or(Instant::NEVER, |it| it.due)
    }

    /// Schedules the retry of a request that is being sent. Returns its sequence number and the number of the attempt.
    pub(crate) fn begin_attempt(&mut self, cx: &mut Context) -> (u64, usize) {
        if let Some(presentation) = &mut self.presentation {
            presentation.due = cx.now + presentation.backoff.next_delay_with_jitter(cx.rng.random());
        }
        self.attempts += 1;
        (self.sequence, self.attempts - 1)
    }

    /// Handles a seed's answer to the request with this `sequence` number.
    pub(crate) fn handle_answer(&mut self, cx: &mut Context, sequence: u64, result: Result<(), Rejection>) {
        let Some(presentation) = self.presentation.as_mut().filter(|_| sequence == self.sequence) else {
            return;
        };
        let warning = NEW_TOKEN_REJECTED.about(presentation.token);
        let Err(rejection) = result else {
            presentation.due = Instant::NEVER;
            presentation.backoff.reset();
            if !std::mem::replace(&mut presentation.is_recorded, true) {
                cx.log(EventLine::new("TOKEN_RENEWED").with("peer", cx.me).show("token", presentation.token));
            }
            return cx.set_warning(warning, None);
        };
        if presentation.due == Instant::NEVER {
            return;
        }
        presentation.is_recorded = false;
        self.sequence += 1;
        if matches!(
            rejection.reason,
            RejectReason::NotAllowed | RejectReason::Limit | RejectReason::BadRequest
        ) {
            cx.set_warning(warning, Some(rejection.message().to_owned()));
        }
    }
}
