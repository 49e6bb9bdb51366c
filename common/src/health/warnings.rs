//! Health warnings: a node's reports of lasting problems.
//!
//! A node that cannot do its work can look healthy from outside. It therefore logs each problem once when the problem
//! has persisted, and once when it has cleared. In between, the node's status lists it. No protocol decision depends on
//! a warning.

use std::time::Duration;

use crate::Instant;
use crate::base::knob::Knob;
use crate::base::limits::WARNINGS_MAX;

/// How long a problem must last before it is logged. An estimate that ignores startups, elections and restarts.
pub const WARN_AFTER: Knob<Duration> = Knob::new("WARN_AFTER", Duration::from_secs(5));

/// The subject of the warning about an expiring certificate.
pub const CERTIFICATE_WARNING: &str = "the HTTPS certificate needs renewal";

/// Returns the warning of a failing hook without its command, which may hold a secret. Returns `None` for other warnings.
pub fn without_hook_command(warning: &str) -> Option<String> {
    let (option, _) = warning.trim_start_matches("reloading ").split_once(' ')?;
    (option.starts_with("--") && warning.contains(" is failing")).then(|| format!("{option} is failing"))
}

/// A node's health warnings, by subject.
#[derive(Clone, Debug, Default)]
pub struct Warnings {
    /// Sorted by subject. Each step of a core clears several absent warnings, and a scan finds that faster than a map.
    all: Vec<(String, Warning)>,
}

#[derive(Clone, Debug)]
struct Warning {
    reason: String,
    since: Instant,
    /// Whether the warning is logged without delay, and only once while it lasts.
    is_urgent: bool,
    /// When the warning was last logged, and with which reason.
    logged: Option<(Instant, String)>,
    /// When the problem cleared, if it has.
    cleared_at: Option<Instant>,
}

impl Warnings {
    /// Raises or updates the warning about `subject`, or clears it if `reason` is `None`. The latest reason applies.
    #[inline]
    pub fn set(&mut self, now: Instant, subject: &str, reason: Option<String>) {
        // A healthy node clears each of its warnings in every step.
        if reason.is_some() || !self.all.is_empty() {
            self.update(now, subject, reason);
        }
    }

    fn update(&mut self, now: Instant, subject: &str, reason: Option<String>) {
        let has_capacity = self.all.len() < WARNINGS_MAX;
        match (self.get_mut(subject), reason) {
            (Some(warning), Some(reason)) => {
                warning.reason = reason;
                warning.cleared_at = None;
            }
            (Some(warning), None) => drop(warning.cleared_at.get_or_insert(now)),
            (None, Some(reason)) if has_capacity => {
                let warning =
                    Warning { reason, since: now, is_urgent: false, logged: None, cleared_at: None };
                let index = self.all.partition_point(|(other, _)| other.as_str() < subject);
                self.all.insert(index, (subject.to_owned(), warning));
            }
            (None, _) => {}
        }
    }

    /// Like `set`, for a problem that has already lasted. It is logged without delay, and only once while it lasts.
    pub fn set_urgent(&mut self, now: Instant, subject: &str, reason: Option<String>) {
        self.set(now, subject, reason);
        if let Some(warning) = self.get_mut(subject) {
            warning.is_urgent = true;
        }
    }

    fn get_mut(&mut self, subject: &str) -> Option<&mut Warning> {
        self.all.iter_mut().find(|(other, _)| other == subject).map(|(_, warning)| warning)
    }

    /// Returns the messages to log now, for warnings that have persisted or have cleared.
    ///
    /// A warning is logged again only if its reason has changed, and not within 10 s. A problem that returns within 3 s
    /// counts as uninterrupted.
    #[must_use]
    pub fn poll_messages(&mut self, now: Instant) -> Vec<String> {
        let mut messages = Vec::new();
        for (subject, warning) in &mut self.all {
            if now >= warning.due() {
                match warning.cleared_at {
                    None => {
                        warning.logged = Some((now, warning.reason.clone()));
                        messages.push(format!("{subject}: {}", warning.reason));
                    }
                    // A warning that was never logged clears silently.
                    Some(_) if warning.logged.is_none() => {}
                    Some(cleared_at) => {
                        messages.push(format!(
                            "{subject}: cleared after {} s",
                            cleared_at.since(warning.since).as_secs()
                        ));
                    }
                }
            }
        }
        self.all.retain(|(_, warning)| {
            warning.cleared_at.is_none_or(|cleared_at| now < cleared_at + CLEAR_AFTER.get())
        });
        messages
    }

    /// Returns the text and duration of each warning that was logged and has not cleared.
    pub fn active(&self, now: Instant) -> impl Iterator<Item = (String, Duration)> + '_ {
        let is_active = |warning: &Warning| warning.logged.is_some() && warning.cleared_at.is_none();
        let active = self.all.iter().filter(move |(_, warning)| is_active(warning));
        active.map(move |(subject, warning)| {
            (format!("{subject}: {}", warning.reason), now.since(warning.since))
        })
    }

    /// Returns the subject and the reason of each warning that was logged, until its clearing is logged.
    pub fn logged(&self) -> impl Iterator<Item = (&str, &str)> {
        let logged = self.all.iter().filter(|(_, warning)| warning.logged.is_some());
        logged.map(|(subject, warning)| (subject.as_str(), warning.reason.as_str()))
    }

    /// Returns when `poll_messages` next has work to do.
    pub fn deadline(&self) -> Instant {
        self.all.iter().map(|(_, warning)| warning.due()).min().unwrap_or(Instant::NEVER)
    }
}

impl Warning {
    /// Returns when the warning, or its clearing, is due to be logged.
    fn due(&self) -> Instant {
        match (&self.logged, self.cleared_at) {
            (None, None) if self.is_urgent => self.since,
            (None, None) => self.since + WARN_AFTER.get(),
            (_, Some(cleared_at)) => cleared_at + CLEAR_AFTER.get(),
            (Some((at, reason)), None) if *reason != self.reason && !self.is_urgent => {
                *at + WARN_AGAIN_AFTER.get()
            }
            (Some(_), None) => Instant::NEVER,
        }
    }
}

/// The minimum time before a warning is logged again with a different reason.
const WARN_AGAIN_AFTER: Knob<Duration> = Knob::new("WARN_AGAIN_AFTER", Duration::from_secs(10));

/// How long a problem must stay away before it counts as cleared, so that a flapping problem is logged once.
const CLEAR_AFTER: Knob<Duration> = Knob::new("CLEAR_AFTER", Duration::from_secs(3));

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::START + Duration::from_millis(ms)
    }

    #[test]
    fn lasting_warning_is_logged_and_cleared() {
        let mut warnings = Warnings::default();
        let problem = || Some("nobody answers".to_owned());
        warnings.set(at(0), "no session", problem());
        assert_eq!(warnings.deadline(), at(5_000));
        assert!(warnings.poll_messages(at(4_999)).is_empty());
        assert_eq!(warnings.active(at(4_999)).count(), 0);
        warnings.set(at(5_000), "no session", Some("refused".to_owned()));
        assert_eq!(warnings.poll_messages(at(5_000)), ["no session: refused"]);
        let active: Vec<_> = warnings.active(at(8_000)).collect();
        assert_eq!(active, [("no session: refused".to_owned(), Duration::from_secs(8))]);
        assert!(warnings.poll_messages(at(60_000)).is_empty(), "a warning is logged once");
        warnings.set(at(60_000), "no session", Some("silent".to_owned()));
        assert_eq!(warnings.poll_messages(at(60_000)), ["no session: silent"], "a new reason is logged");
        warnings.set(at(60_500), "no session", Some("refused".to_owned()));
        assert!(warnings.poll_messages(at(60_900)).is_empty(), "new reasons are rate-limited");
        warnings.set(at(60_900), "no session", Some("silent".to_owned()));
        // A brief recovery does not clear the warning.
        warnings.set(at(61_000), "no session", None);
        warnings.set(at(63_500), "no session", Some("silent".to_owned()));
        assert!(warnings.poll_messages(at(65_000)).is_empty());
        warnings.set(at(70_000), "no session", None);
        assert!(warnings.poll_messages(at(72_999)).is_empty());
        assert_eq!(warnings.deadline(), at(73_000));
        assert_eq!(warnings.poll_messages(at(73_000)), ["no session: cleared after 70 s"]);
        assert_eq!(warnings.deadline(), Instant::NEVER);
        assert!(warnings.poll_messages(at(99_000)).is_empty());
    }

    #[test]
    fn brief_problem_is_not_logged() {
        let mut warnings = Warnings::default();
        warnings.set(at(0), "a seed", Some("refused".to_owned()));
        warnings.set(at(4_000), "a seed", None);
        assert!(warnings.poll_messages(at(4_000)).is_empty());
        assert!(warnings.poll_messages(at(7_000)).is_empty());
        warnings.set(at(7_100), "a seed", Some("refused".to_owned()));
        assert!(warnings.poll_messages(at(12_000)).is_empty(), "a new warning has its own delay");
        // A flapping problem counts as one lasting problem.
        warnings.set(at(12_050), "a seed", None);
        warnings.set(at(12_090), "a seed", Some("silent".to_owned()));
        assert_eq!(warnings.poll_messages(at(12_100)), ["a seed: silent"]);
    }

    #[test]
    fn warning_count_is_bounded() {
        let mut warnings = Warnings::default();
        for number in 0..=WARNINGS_MAX {
            warnings.set(at(0), &number.to_string(), Some("so".to_owned()));
        }
        assert_eq!(warnings.poll_messages(at(5_000)).len(), WARNINGS_MAX);
    }
}
