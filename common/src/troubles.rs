//! Health warnings: a node's reports of lasting problems.
//!
//! A node that cannot do its work can look healthy from outside. It therefore logs each problem once when the problem
//! has persisted, and once when it has cleared. In between, the node's status lists it. No protocol decision depends on
//! a warning.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Instant;
use crate::knob::Knob;
use crate::limits::TROUBLES_MAX;

/// How long a problem must last before it is logged. An estimate that ignores startups, elections and restarts.
pub const TOLD_AFTER: Knob<Duration> = Knob::new("TOLD_AFTER", Duration::from_secs(5));

/// A node's health warnings, by subject.
#[derive(Clone, Debug, Default)]
pub struct Troubles {
    all: BTreeMap<String, Trouble>,
}

#[derive(Clone, Debug)]
struct Trouble {
    why: String,
    since: Instant,
    /// Whether the warning is logged without delay, and only once while it lasts.
    is_urgent: bool,
    /// When the warning was last logged, and with which reason.
    told: Option<(Instant, String)>,
    /// When the problem cleared, if it has.
    over: Option<Instant>,
}

impl Troubles {
    /// Raises or updates the warning about `subject`, or clears it if `reason` is `None`. The latest reason applies.
    pub fn note(&mut self, now: Instant, what: &str, why: Option<String>) {
        let has_room = self.all.len() < TROUBLES_MAX;
        match (self.all.get_mut(what), why) {
            (Some(trouble), Some(why)) => {
                trouble.why = why;
                trouble.over = None;
            }
            (Some(trouble), None) => drop(trouble.over.get_or_insert(now)),
            (None, Some(why)) if has_room => {
                let trouble = Trouble { why, since: now, is_urgent: false, told: None, over: None };
                self.all.insert(what.to_owned(), trouble);
            }
            (None, _) => {}
        }
    }

    /// Like `set`, for a problem that has already lasted. It is logged without delay, and only once while it lasts.
    pub fn note_urgent(&mut self, now: Instant, what: &str, why: Option<String>) {
        self.note(now, what, why);
        if let Some(trouble) = self.all.get_mut(what) {
            trouble.is_urgent = true;
        }
    }

    /// Returns the messages to log now, for warnings that have persisted or have cleared.
    ///
    /// A warning is logged again only if its reason has changed, and not within 10 s. A problem that returns within 3 s
    /// counts as uninterrupted.
    #[must_use]
    pub fn news(&mut self, now: Instant) -> Vec<String> {
        let mut news = Vec::new();
        for (what, trouble) in &mut self.all {
            if now >= trouble.due() {
                match trouble.over {
                    None => {
                        trouble.told = Some((now, trouble.why.clone()));
                        news.push(format!("{what}: {}", trouble.why));
                    }
                    // A warning that was never logged clears silently.
                    Some(_) if trouble.told.is_none() => {}
                    Some(over) => {
                        news.push(format!("{what}: cleared after {} s", over.since(trouble.since).as_secs()));
                    }
                }
            }
        }
        self.all.retain(|_, trouble| trouble.over.is_none_or(|over| now < over + SETTLES.get()));
        news
    }

    /// Returns the text and duration of each warning that was logged and has not cleared.
    pub fn told(&self, now: Instant) -> impl Iterator<Item = (String, Duration)> + '_ {
        let is_told = |trouble: &Trouble| trouble.told.is_some() && trouble.over.is_none();
        let told = self.all.iter().filter(move |(_, trouble)| is_told(trouble));
        told.map(move |(what, trouble)| (format!("{what}: {}", trouble.why), now.since(trouble.since)))
    }

    /// Returns when `poll_messages` next has work to do.
    pub fn deadline(&self) -> Instant {
        self.all.values().map(Trouble::due).min().unwrap_or(Instant::NEVER)
    }
}

impl Trouble {
    /// Returns when the warning, or its clearing, is due to be logged.
    fn due(&self) -> Instant {
        match (&self.told, self.over) {
            (None, None) if self.is_urgent => self.since,
            (None, None) => self.since + TOLD_AFTER.get(),
            (_, Some(over)) => over + SETTLES.get(),
            (Some((at, why)), None) if *why != self.why && !self.is_urgent => *at + TOLD_AGAIN_AFTER.get(),
            (Some(_), None) => Instant::NEVER,
        }
    }
}

/// The minimum time before a warning is logged again with a different reason.
const TOLD_AGAIN_AFTER: Knob<Duration> = Knob::new("TOLD_AGAIN_AFTER", Duration::from_secs(10));

/// How long a problem must stay away before it counts as cleared, so that a flapping problem is logged once.
const SETTLES: Knob<Duration> = Knob::new("common/troubles/SETTLES", Duration::from_secs(3));

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::START + Duration::from_millis(ms)
    }

    #[test]
    fn what_lasts_is_told_once_and_once_more_when_it_is_over() {
        let mut troubles = Troubles::default();
        let wrong = || Some("nobody answers".to_owned());
        troubles.note(at(0), "no session", wrong());
        assert_eq!(troubles.deadline(), at(5_000));
        assert!(troubles.news(at(4_999)).is_empty());
        assert_eq!(troubles.told(at(4_999)).count(), 0);
        troubles.note(at(5_000), "no session", Some("refused".to_owned()));
        assert_eq!(troubles.news(at(5_000)), ["no session: refused"]);
        let told: Vec<_> = troubles.told(at(8_000)).collect();
        assert_eq!(told, [("no session: refused".to_owned(), Duration::from_secs(8))]);
        assert!(troubles.news(at(60_000)).is_empty(), "a warning is logged once");
        troubles.note(at(60_000), "no session", Some("silent".to_owned()));
        assert_eq!(troubles.news(at(60_000)), ["no session: silent"], "a new reason is logged");
        troubles.note(at(60_500), "no session", Some("refused".to_owned()));
        assert!(troubles.news(at(60_900)).is_empty(), "new reasons are rate-limited");
        troubles.note(at(60_900), "no session", Some("silent".to_owned()));
        // A brief recovery does not clear the warning.
        troubles.note(at(61_000), "no session", None);
        troubles.note(at(63_500), "no session", Some("silent".to_owned()));
        assert!(troubles.news(at(65_000)).is_empty());
        troubles.note(at(70_000), "no session", None);
        assert!(troubles.news(at(72_999)).is_empty());
        assert_eq!(troubles.deadline(), at(73_000));
        assert_eq!(troubles.news(at(73_000)), ["no session: cleared after 70 s"]);
        assert_eq!(troubles.deadline(), Instant::NEVER);
        assert!(troubles.news(at(99_000)).is_empty());
    }

    #[test]
    fn what_does_not_last_is_never_told() {
        let mut troubles = Troubles::default();
        troubles.note(at(0), "a seed", Some("refused".to_owned()));
        troubles.note(at(4_000), "a seed", None);
        assert!(troubles.news(at(4_000)).is_empty());
        assert!(troubles.news(at(7_000)).is_empty());
        troubles.note(at(7_100), "a seed", Some("refused".to_owned()));
        assert!(troubles.news(at(12_000)).is_empty(), "a new warning has its own delay");
        // A flapping problem counts as one lasting problem.
        troubles.note(at(12_050), "a seed", None);
        troubles.note(at(12_090), "a seed", Some("silent".to_owned()));
        assert_eq!(troubles.news(at(12_100)), ["a seed: silent"]);
    }

    #[test]
    fn there_are_not_more_than_the_limit() {
        let mut troubles = Troubles::default();
        for number in 0..=TROUBLES_MAX {
            troubles.note(at(0), &number.to_string(), Some("so".to_owned()));
        }
        assert_eq!(troubles.news(at(5_000)).len(), TROUBLES_MAX);
    }
}
