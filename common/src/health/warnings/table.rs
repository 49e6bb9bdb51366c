//! A node's table of raised warnings, and the times at which it logs them.

use std::time::Duration;

use super::kind::Warning;
use crate::base::knob::Knob;
use crate::base::limits::WARNINGS_MAX;
use crate::{Instant, Role};

/// How long a problem must last before it is logged. An estimate that ignores startups, elections and restarts.
pub const WARN_AFTER: Knob<Duration> = Knob::new("WARN_AFTER", Duration::from_secs(5));

/// A node's health warnings.
#[derive(Clone, Debug, Default)]
pub struct Warnings {
    /// Sorted by key. Each step of a core clears several absent warnings, and a scan finds that faster than a map.
    all: Vec<Raised>,
}

/// A warning whose problem exists, or has just cleared.
#[derive(Clone, Debug)]
struct Raised {
    warning: Warning,
    detail: String,
    since: Instant,
    /// When the warning was last logged, and with which detail.
    logged: Option<(Instant, String)>,
    /// When the problem cleared, if it has.
    cleared_at: Option<Instant>,
}

impl Warnings {
    /// Raises or updates `warning`, or clears it if `detail` is `None`. The latest detail applies.
    #[inline]
    pub fn set(&mut self, now: Instant, warning: impl Into<Warning>, detail: Option<String>) {
        // A node clears each of its absent warnings in every step.
        let warning = warning.into();
        if detail.is_some() || self.all.iter().any(|it| it.warning.key == warning.key) {
            self.update(now, warning, detail);
        }
    }

    fn update(&mut self, now: Instant, warning: Warning, detail: Option<String>) {
        let has_capacity = self.all.len() < WARNINGS_MAX;
        match (self.all.iter_mut().find(|it| it.warning.key == warning.key), detail) {
            (Some(raised), Some(detail)) => {
                raised.detail = detail;
                raised.cleared_at = None;
            }
            (Some(raised), None) => drop(raised.cleared_at.get_or_insert(now)),
            (None, Some(detail)) if has_capacity => {
                debug_assert!(
                    warning.kind.around_name().is_none() || warning.key != warning.kind.key,
                    "`{}` needs a name",
                    warning.key
                );
                let index = self.all.partition_point(|it| it.warning.key < warning.key);
                self.all
                    .insert(index, Raised { warning, detail, since: now, logged: None, cleared_at: None });
            }
            (None, _) => {}
        }
    }

    /// Returns the messages to log now, for warnings that have persisted or have cleared.
    ///
    /// A warning is logged again only if its detail has changed, and not within 10 s. A problem that returns within 3 s
    /// counts as uninterrupted.
    #[must_use]
    pub fn poll_messages(&mut self, now: Instant) -> Vec<String> {
        let mut messages = Vec::new();
        for raised in self.all.iter_mut().filter(|it| now >= it.due()) {
            match raised.cleared_at {
                None => {
                    raised.logged = Some((now, raised.detail.clone()));
                    messages.push(raised.warning.own_text(&raised.detail));
                }
                // A warning that was never logged clears silently.
                Some(_) if raised.logged.is_none() => {}
                Some(cleared_at) => {
                    let seconds = cleared_at.since(raised.since).as_secs();
                    messages.push(raised.warning.own_text(&format!("cleared after {seconds} s")));
                }
            }
        }
        self.all.retain(|it| it.cleared_at.is_none_or(|cleared_at| now < cleared_at + CLEAR_AFTER.get()));
        messages
    }

    /// Returns the public text and the duration of each warning that was logged and has not cleared.
    pub fn active(&self, now: Instant, role: Role) -> impl Iterator<Item = (String, Duration)> + '_ {
        self.lasting().map(move |it| (it.warning.public_text(role, &it.detail), now.since(it.since)))
    }

    /// Like [`active`](Self::active), with the texts for a seed's status. Each has a colon and a detail.
    pub fn for_status(&self, now: Instant) -> impl Iterator<Item = (String, Duration)> + '_ {
        self.lasting().map(move |it| (it.warning.status_text(&it.detail), now.since(it.since)))
    }

    fn lasting(&self) -> impl Iterator<Item = &Raised> {
        self.all.iter().filter(|it| it.logged.is_some() && it.cleared_at.is_none())
    }

    /// Returns the texts that a member reports: the public text of each logged warning, until its clearing is logged.
    pub fn reported(&self) -> impl Iterator<Item = String> {
        let logged = self.all.iter().filter(|it| it.logged.is_some());
        logged.map(|it| it.warning.public_text(Role::Peer, &it.detail))
    }

    /// Returns when `poll_messages` next has work to do.
    pub fn deadline(&self) -> Instant {
        self.all.iter().map(Raised::due).min().unwrap_or(Instant::NEVER)
    }
}

impl Raised {
    /// Returns when the warning, or its clearing, is due to be logged.
    fn due(&self) -> Instant {
        let is_urgent = self.warning.kind.is_urgent;
        match (&self.logged, self.cleared_at) {
            (None, None) if is_urgent => self.since,
            (None, None) => self.since + WARN_AFTER.get(),
            (_, Some(cleared_at)) => cleared_at + CLEAR_AFTER.get(),
            (Some((at, detail)), None) if *detail != self.detail && !is_urgent => {
                *at + WARN_AGAIN_AFTER.get()
            }
            (Some(_), None) => Instant::NEVER,
        }
    }
}

/// The minimum time before a warning is logged again with a different detail.
const WARN_AGAIN_AFTER: Knob<Duration> = Knob::new("WARN_AGAIN_AFTER", Duration::from_secs(10));

/// How long a problem must stay away before it counts as cleared, so that a flapping problem is logged once.
const CLEAR_AFTER: Knob<Duration> = Knob::new("CLEAR_AFTER", Duration::from_secs(3));

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::warnings::{
        CANNOT_ACCEPT, HOOK_FAILING, LEADER_FAILING, NO_LINKS, SEED_NOT_CONNECTED, SERVICES_DIR_NOT_APPLIED,
    };

    fn at(ms: u64) -> Instant {
        Instant::START + Duration::from_millis(ms)
    }

    #[test]
    fn lasting_warning_is_logged_and_cleared() {
        let mut warnings = Warnings::default();
        let problem = || Some("nobody answers".to_owned());
        warnings.set(at(0), &NO_LINKS, problem());
        assert_eq!(warnings.deadline(), at(5_000));
        assert!(warnings.poll_messages(at(4_999)).is_empty());
        assert_eq!(warnings.active(at(4_999), Role::Peer).count(), 0);
        warnings.set(at(5_000), &NO_LINKS, Some("refused".to_owned()));
        assert_eq!(warnings.poll_messages(at(5_000)), ["no link to any other peer: refused"]);
        let active: Vec<_> = warnings.active(at(8_000), Role::Peer).collect();
        assert_eq!(active, [("no link to any other peer".to_owned(), Duration::from_secs(8))]);
        assert!(warnings.poll_messages(at(60_000)).is_empty(), "a warning is logged once");
        warnings.set(at(60_000), &NO_LINKS, Some("silent".to_owned()));
        assert_eq!(
            warnings.poll_messages(at(60_000)),
            ["no link to any other peer: silent"],
            "a new reason is logged"
        );
        warnings.set(at(60_500), &NO_LINKS, Some("refused".to_owned()));
        assert!(warnings.poll_messages(at(60_900)).is_empty(), "new reasons are rate-limited");
        warnings.set(at(60_900), &NO_LINKS, Some("silent".to_owned()));
        // A brief recovery does not clear the warning.
        warnings.set(at(61_000), &NO_LINKS, None);
        warnings.set(at(63_500), &NO_LINKS, Some("silent".to_owned()));
        assert!(warnings.poll_messages(at(65_000)).is_empty());
        warnings.set(at(70_000), &NO_LINKS, None);
        assert!(warnings.poll_messages(at(72_999)).is_empty());
        assert_eq!(warnings.deadline(), at(73_000));
        assert_eq!(warnings.poll_messages(at(73_000)), ["no link to any other peer: cleared after 70 s"]);
        assert_eq!(warnings.deadline(), Instant::NEVER);
        assert!(warnings.poll_messages(at(99_000)).is_empty());
    }

    #[test]
    fn brief_problem_is_not_logged() {
        let mut warnings = Warnings::default();
        warnings.set(at(0), &NO_LINKS, Some("refused".to_owned()));
        warnings.set(at(4_000), &NO_LINKS, None);
        assert!(warnings.poll_messages(at(4_000)).is_empty());
        assert!(warnings.poll_messages(at(7_000)).is_empty());
        warnings.set(at(7_100), &NO_LINKS, Some("refused".to_owned()));
        assert!(warnings.poll_messages(at(12_000)).is_empty(), "a new warning has its own delay");
        // A flapping problem counts as one lasting problem.
        warnings.set(at(12_050), &NO_LINKS, None);
        warnings.set(at(12_090), &NO_LINKS, Some("silent".to_owned()));
        assert_eq!(warnings.poll_messages(at(12_100)), ["no link to any other peer: silent"]);
    }

    #[test]
    fn only_the_log_has_a_private_name_or_detail() {
        let mut warnings = Warnings::default();
        let hook = HOOK_FAILING.about_private("--on-event notify secret", "--on-event");
        for warning in
            [hook, (&CANNOT_ACCEPT).into(), (&LEADER_FAILING).into(), (&SERVICES_DIR_NOT_APPLIED).into()]
        {
            warnings.set(at(0), warning, Some("so".to_owned()));
        }
        assert_eq!(warnings.poll_messages(at(5_000))[0], "--on-event notify secret is failing: so");
        let mut expected = [
            "--on-event is failing",
            "a leader keeps failing: so",
            "an edit of --services-dir is not applied, so a restart may fail",
            "cannot accept connections",
        ];
        assert_eq!(Vec::from_iter(warnings.reported()), expected);
        expected[3] = "cannot accept connections: so";
        assert_eq!(Vec::from_iter(warnings.active(at(5_000), Role::Seed).map(|(text, _)| text)), expected);
        expected[0] = "--on-event is failing: see the seed's log";
        expected[2] = "an edit of --services-dir is not applied, so a restart may fail: see the seed's log";
        assert_eq!(Vec::from_iter(warnings.for_status(at(5_000)).map(|(text, _)| text)), expected);
    }

    #[test]
    fn warning_count_is_bounded() {
        let mut warnings = Warnings::default();
        for number in 0..=WARNINGS_MAX {
            warnings.set(at(0), SEED_NOT_CONNECTED.about(number), Some("so".to_owned()));
        }
        assert_eq!(warnings.poll_messages(at(5_000)).len(), WARNINGS_MAX);
    }
}
