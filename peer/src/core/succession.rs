//! This peer's succession to a predecessor whose programs may still work.
//!
//! The peer presents the predecessor's bequest with its registration, and then asks the seeds what it has inherited. Until it
//! knows, it submits no work and does not leave, because either would free the inherited work.
//!
//! The seeds can end that work while the peer has no lease. So the peer adopts only an answer to a request that it has
//! sent under its present lease.

use std::time::Duration;

use coterie_common::wire::message::{ExitStatement, Heir, Inheritance};
use coterie_common::{Instant, MemberId};

use crate::core::resend::Resend;

/// The state of the succession.
#[derive(Clone, Debug, Default)]
pub(crate) struct Succession {
    /// The predecessor's bequest, until this peer's first admission.
    bequest: Option<ExitStatement>,
    /// This peer's ID, while it may have inherited work.
    member: Option<MemberId>,
    stage: Stage,
}

#[derive(Clone, Debug, Default)]
enum Stage {
    #[default]
    Settled,
    /// A registration has carried the bequest.
    Joining,
    Asking(Requests),
    /// The peer has adopted its inheritance. The leases of its predecessors last until then.
    Outlasting(Instant),
    /// They have ended.
    Outlasted,
}

#[derive(Clone, Debug, Default)]
struct Requests {
    resend: Resend,
    last: u64,
    /// The number of the first request under the present lease.
    leased_from: Option<u64>,
    /// Whether an answer has shown that there is an inheritance, so that a further request without a lease is useless.
    needs_lease: bool,
}

impl Succession {
    /// Starts with the `bequest` of a predecessor that has ended before `Instant::START`.
    pub(crate) fn new(bequest: Option<ExitStatement>) -> Self {
        Succession { bequest, ..Succession::default() }
    }

    /// Returns the request for a registration, if there is a bequest.
    pub(crate) fn request(&mut self, lease: Duration) -> Option<Box<Heir>> {
        let bequest = self.bequest.clone()?;
        self.stage = Stage::Joining;
        Some(Box::new(Heir { bequest, lease }))
    }

    pub(crate) fn handle_admission(&mut self, member: MemberId) {
        if self.bequest.take().is_some() && matches!(self.stage, Stage::Joining) {
            (self.member, self.stage) = (Some(member), Stage::Asking(Requests::default()));
        }
    }

    /// Returns whether this peer may have inherited work that it does not know yet.
    pub(crate) fn is_pending(&self) -> bool {
        self.bequest.is_some() || matches!(self.stage, Stage::Asking(_))
    }

    /// Returns whether every renewal of the predecessors has ended.
    pub(crate) fn has_outlasted_predecessors(&self) -> bool {
        matches!(self.stage, Stage::Outlasted)
    }

    /// Ends the succession if the heir is no longer the `current` member. Returns whether it has.
    pub(crate) fn end_unless(&mut self, current: Option<MemberId>) -> bool {
        let has_ended = self.member.take_if(|member| Some(*member) != current).is_some();
        if has_ended {
            self.stage = Stage::Settled;
        }
        has_ended
    }

    /// Records whether this peer has a lease. The start of one makes a request due.
    pub(crate) fn record_lease(&mut self, has_lease: bool) {
        if let Stage::Asking(requests) = &mut self.stage
            && requests.leased_from.is_some() != has_lease
        {
            requests.leased_from = has_lease.then_some(requests.last + 1);
            requests.resend.restart();
        }
    }

    /// Returns the attempt and the number of a request, if one is due.
    pub(crate) fn poll_request(&mut self, now: Instant) -> Option<(usize, u64)> {
        let is_due = now >= self.request_deadline();
        let Stage::Asking(requests) = &mut self.stage else { return None };
        is_due.then(|| {
            requests.last += 1;
            (requests.resend.record_attempt(now), requests.last)
        })
    }

    /// Handles the answer to the request with `number`. Returns the inheritance if the peer may adopt it now.
    pub(crate) fn handle_answer(
        &mut self,
        number: u64,
        answer: Option<Box<Inheritance>>,
    ) -> Option<Box<Inheritance>> {
        let Stage::Asking(requests) = &mut self.stage else { return None };
        match answer {
            None => self.stage = Stage::Settled,
            Some(inheritance) if requests.leased_from.is_some_and(|first| number >= first) => {
                self.stage = Stage::Outlasting(Instant::START + inheritance.lease);
                return Some(inheritance);
            }
            Some(_) => requests.needs_lease = true,
        }
        None
    }

    /// Returns whether the peer waits for a lease to adopt its inheritance.
    pub(crate) fn needs_lease(&self) -> bool {
        matches!(&self.stage, Stage::Asking(requests) if requests.needs_lease)
    }

    /// Returns whether the leases of the predecessors have just ended.
    pub(crate) fn poll_outlasted(&mut self, now: Instant) -> bool {
        let has_ended = now >= self.outlasted_at();
        if has_ended {
            self.stage = Stage::Outlasted;
        }
        has_ended
    }

    pub(crate) fn outlasted_at(&self) -> Instant {
        if let Stage::Outlasting(until) = self.stage { until } else { Instant::NEVER }
    }

    pub(crate) fn request_deadline(&self) -> Instant {
        match &self.stage {
            Stage::Asking(requests) if requests.leased_from.is_some() || !requests.needs_lease => {
                requests.resend.due_at()
            }
            _ => Instant::NEVER,
        }
    }
}
