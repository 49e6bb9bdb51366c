//! Builds problems, and puts them in order.

use super::kinds::{self, Kind};
use crate::base::short_line::short_line;
use crate::health::warnings::{Received, WARN_AFTER};
use crate::health::wording::rough_duration;
use crate::state::pinned::{CAUSE_UNKNOWN, is_cause_unknown};
use crate::wire::message::{Affected, Problem, ProblemList, SeedStatus, Severity};
use crate::{Extensions, Timestamp, majority};

/// The number of problems of one kind in a list.
const PER_KIND_MAX: usize = 32;

/// The maximum length of a problem's key, summary and detail, in bytes.
const TEXT_BYTES_MAX: usize = 512;

impl Problem {
    /// Creates a problem that affects what `key` names, or the whole cluster if that is empty.
    pub fn new(kind: &Kind, key: &str, summary: impl AsRef<str>) -> Self {
        let (key, summary) = (short_line(key, TEXT_BYTES_MAX), short_line(summary.as_ref(), TEXT_BYTES_MAX));
        Problem {
            kind: kind.name.to_owned(),
            severity: kind.severity,
            since: None,
            subject: kind.subject.to_owned(),
            names: Vec::from_iter((!key.is_empty()).then(|| key.clone())),
            count: 1,
            detail: summary.clone(),
            summary,
            next_step: kind.next_step.replace("NAME", &key),
            key,
            extensions: Extensions::default(),
        }
    }

    /// Replaces the description, which is the summary by default.
    #[must_use]
    pub fn with_detail(self, detail: &str) -> Self {
        Problem { detail: short_line(detail, TEXT_BYTES_MAX), ..self }
    }

    /// Adds the likely cause, or states that the nodes have no evidence.
    pub fn explain(&mut self, cause: Option<&str>) {
        self.set_cause(&short_line(cause.unwrap_or(CAUSE_UNKNOWN), TEXT_BYTES_MAX));
    }

    /// Returns the cause with its label, if the problem has one.
    pub fn describe_cause(&self) -> Option<String> {
        self.cause().map(|it| if is_cause_unknown(&it) { it } else { format!("likely cause: {it}") })
    }

    /// Replaces what the problem affects.
    #[must_use]
    pub fn affecting(self, all: &[impl ToString]) -> Self {
        let names = all.iter().take(Affected::NAMES_MAX).map(ToString::to_string).collect();
        Problem { names, count: all.len() as u64, ..self }
    }

    /// Returns the severity and the age, such as `outage for 17 s`.
    pub fn state(&self, now: Timestamp) -> String {
        let age = self.since.map(|since| format!(" for {}", rough_duration(now.since(since))));
        format!("{}{}", self.severity.name(), age.unwrap_or_default())
    }

    /// Returns the problem of a seed that is not ready.
    pub fn of_unready_seed(status: &SeedStatus) -> Option<Self> {
        let (seed, available, stale_for) = (&status.seed, status.available, status.stale_for?);
        let voters = status.seeds.iter().filter(|(_, votes)| *votes).count();
        let cause = if status.cluster.is_none() {
            "is not in a cluster yet".to_owned()
        } else if available < majority(voters) as u64 {
            format!("reaches {available} of {voters} seeds")
        } else {
            "has no leader that can commit".to_owned()
        };
        let has_lost_seeds = status.term > 0 && voters > 0 && available < majority(voters) as u64;
        let problem = if has_lost_seeds || stale_for >= WARN_AFTER.get() {
            let summary = format!("no quorum: seed {seed} {cause}");
            let detail = format!(
                "{summary}; no member can join or be removed, and leaders and owners may have stopped"
            );
            let mut problem = Problem::new(&kinds::NO_QUORUM, "", summary).with_detail(&detail);
            if status.cluster.is_none() {
                problem.next_step =
                    "Start every seed of the list. `coterie status` names the missing ones.".into();
            }
            problem
        } else {
            Problem::new(&kinds::SEED_NOT_READY, seed, format!("seed {seed} {cause}"))
        };
        Some(Problem { since: Some(status.metrics.clock.before(stale_for)), ..problem })
    }

    /// Returns the problem for a health warning of `seed`.
    pub fn of_seed_warning(seed: &str, warning: &Received) -> Self {
        let summary = format!("seed {seed}: {}", warning.key);
        let mut problem = Problem::new(&kinds::SEED_WARNING, &summary, &summary);
        if let Some(kind) = warning.kind {
            problem.next_step = kind.plain_remedy();
        }
        problem.with_detail(&format!("seed {seed}: {}", warning.text)).affecting(&[seed])
    }
}

impl ProblemList {
    /// Orders `problems`, and cuts each kind to its limit.
    pub fn new(seed: Option<String>, mut problems: Vec<Problem>) -> Self {
        let mut list = ProblemList { seed, ..ProblemList::default() };
        let is_one_of = |it: &Problem, kinds: [Kind; 2]| kinds.iter().any(|kind| it.kind == kind.name);
        if problems.iter().any(|it| it.kind == kinds::NO_QUORUM.name) {
            for problem in problems
                .iter_mut()
                .filter(|it| is_one_of(it, [kinds::ELECTION_BLOCKED, kinds::SHARDS_BLOCKED]))
            {
                problem.next_step =
                    "End the seeds' outage first. No candidate can take over before that.".into();
            }
        }
        for kind in kinds::ALL {
            let mut of_kind = problems.extract_if(.., |it| it.kind == kind.name);
            list.problems.extend(of_kind.by_ref().take(PER_KIND_MAX));
            list.omitted.extend(Some((kind.name.to_owned(), of_kind.count() as u64)).filter(|it| it.1 > 0));
        }
        list
    }

    /// Returns the number of problems of `kind`, including the omitted ones.
    pub fn count(&self, kind: &Kind) -> u64 {
        let listed = self.problems.iter().filter(|it| it.kind == kind.name).count() as u64;
        listed.saturating_add(self.omitted.get(kind.name).copied().unwrap_or(0))
    }

    /// Returns the number of problems beyond the limits.
    pub fn omitted_count(&self) -> u64 {
        self.omitted.values().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// Names the first outage or else the first warning, and counts the others of that severity.
    pub fn headline(&self) -> Option<String> {
        let first = self.problems.first().filter(|it| it.severity != Severity::Note)?;
        let all: u64 =
            kinds::ALL.iter().filter(|it| it.severity == first.severity).map(|it| self.count(it)).sum();
        let more = if all > 1 { format!(", and {} more", all - 1) } else { String::new() };
        Some(format!("{}: {}{more}", first.severity.name().to_uppercase(), first.summary))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_step_of_a_seed_warning_is_its_remedy() {
        let next_step = |warning| Problem::of_seed_warning("s1", &Received::new(warning)).next_step;
        assert_eq!(
            next_step("connection limit reached: 9"),
            "Raise the limit. See Limits (docs/reference/limits.md)."
        );
        assert!(next_step("not in a cluster yet: so").ends_with(
            "add this seed (docs/operate/change-seeds.md). See also Recovery (docs/operate/recovery.md)."
        ));
        assert_eq!(next_step("a warning of a later release: so"), kinds::SEED_WARNING.next_step);
    }

    #[test]
    fn flood_of_one_kind_hides_no_other() {
        assert!(kinds::ALL.is_sorted_by_key(|kind| kind.severity));
        let flood = (0..1_000).map(|_| Problem::new(&kinds::SERVICE_UNAVAILABLE, "web", "é\n".repeat(999)));
        let list =
            ProblemList::new(None, flood.chain([Problem::new(&kinds::NO_QUORUM, "", "no quorum")]).collect());
        assert_eq!((list.problems.len(), list.omitted_count()), (33, 968));
        assert_eq!(list.headline().unwrap(), "OUTAGE: no quorum, and 1000 more");
        assert!(crate::base::short_line::is_short_line(&list.problems[1].detail, TEXT_BYTES_MAX));
    }
}
