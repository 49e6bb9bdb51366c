//! Merges the results of the checks with the seeds' list of problems, so that each fact is printed once.
//!
//! A fact can arrive several times: from a check of this host, from the status of each seed, and from the list.

use coterie_common::Timestamp;
use coterie_common::health::problems::{Problem, ProblemList, Severity, kinds};
use coterie_common::health::warnings::{
    CANNOT_COMMIT, MEMBERS_REJOINING, NOT_IN_CLUSTER, Received, SEED_NOT_CONNECTED,
};

/// The outcome of one check: what passed, or what failed and its remedy.
pub(super) type CheckResult = Result<String, String>;

/// What several checks can find. They then share one line.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Fact {
    /// The named seed cannot be reached.
    Unreachable(String),
    /// The seeds state this, in the same words.
    Stated(String),
}

/// Identifies a problem of the list by its kind and key.
type ProblemId = (&'static str, String);

/// The line of one check, or of all checks that have found one fact.
#[derive(Debug)]
pub(super) struct Finding {
    result: CheckResult,
    fact: Option<Fact>,
    /// The seed whose status shows the fact, or `None` if this host has found it.
    source: Option<String>,
    /// The further seeds whose status shows it.
    other_sources: Vec<String>,
    /// The problems that describe the same fact.
    problems: Vec<ProblemId>,
    /// What an operator should do, if `result` does not state it.
    next_step: Option<String>,
}

impl From<CheckResult> for Finding {
    fn from(result: CheckResult) -> Self {
        Finding {
            result,
            fact: None,
            source: None,
            other_sources: Vec::new(),
            problems: Vec::new(),
            next_step: None,
        }
    }
}

impl Finding {
    /// Returns the finding that this host cannot query `seed`.
    pub(super) fn of_failed_query(seed: &str, text: String) -> Self {
        Finding::from(Err(text)).about_unreachable(seed)
    }

    /// Returns a failure that other seeds may show in the same words. `predicate` follows the name of `seed`.
    pub(super) fn of_seed(seed: &str, predicate: &str) -> Self {
        Finding {
            fact: Some(Fact::Stated(predicate.to_owned())),
            source: Some(seed.to_owned()),
            ..Err(format!("{seed} {predicate}")).into()
        }
    }

    /// Returns the finding for a health warning of `seed`.
    pub(super) fn of_warning(seed: &str, warning: &Received) -> Self {
        let Problem { key, next_step, .. } = Problem::of_seed_warning(seed, warning);
        let finding = Finding {
            problems: vec![(kinds::SEED_WARNING.name, key)],
            next_step: Some(next_step),
            ..Finding::of_seed(seed, &format!("has a health warning: {}", warning.text))
        };
        match (warning.kind, &warning.name) {
            (Some(kind), Some(other)) if *kind == SEED_NOT_CONNECTED => finding.about_unreachable(other),
            (Some(kind), _) if [CANNOT_COMMIT, NOT_IN_CLUSTER, MEMBERS_REJOINING].contains(kind) => {
                finding.about_unready(seed)
            }
            _ => finding,
        }
    }

    /// Marks the finding as the reason why `seed` is not ready.
    pub(super) fn about_unready(mut self, seed: &str) -> Self {
        self.problems.push((kinds::SEED_NOT_READY.name, seed.to_owned()));
        self
    }

    fn about_unreachable(mut self, seed: &str) -> Self {
        self.problems.push((kinds::SEED_UNAVAILABLE.name, seed.to_owned()));
        Finding { fact: Some(Fact::Unreachable(seed.to_owned())), ..self }
    }

    /// Adds another finding of the same fact. The line keeps what this host has seen itself, or else the first.
    fn merge(&mut self, mut other: Finding) {
        if other.source.is_none() {
            std::mem::swap(self, &mut other);
        }
        for seed in other.source.into_iter().chain(other.other_sources) {
            if self.source.as_ref() != Some(&seed) && !self.other_sources.contains(&seed) {
                self.other_sources.push(seed);
            }
        }
        self.problems.extend(other.problems);
    }

    fn covers(&self, problem: &Problem, list: &ProblemList) -> bool {
        // That problem has no key, and is about the seed that made the list.
        let (kind, key) = match &list.seed {
            Some(seed) if problem.kind == kinds::NO_QUORUM.name => (kinds::SEED_NOT_READY.name, seed),
            _ => (problem.kind.as_str(), &problem.key),
        };
        self.problems.iter().any(|it| it.0 == kind && it.1 == *key)
    }
}

/// The findings so far, in the order of the checks.
#[derive(Debug, Default)]
pub(super) struct Report(Vec<Finding>);

impl<F: Into<Finding>> Extend<F> for Report {
    fn extend<I: IntoIterator<Item = F>>(&mut self, findings: I) {
        for finding in findings.into_iter().map(Into::into) {
            match self.0.iter_mut().find(|it| it.fact.is_some() && it.fact == finding.fact) {
                Some(earlier) => earlier.merge(finding),
                None => self.0.push(finding),
            }
        }
    }
}

impl Report {
    /// Returns the numbers of the failed checks and of all checks.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.0.iter().filter(|it| it.result.is_err()).count(), self.0.len())
    }

    /// Describes each finding. One that `list` has too gets that problem's severity and age.
    pub(super) fn describe_checks(&self, list: &ProblemList, now: Timestamp) -> Vec<String> {
        let describe = |finding: &Finding| {
            let text = match &finding.result {
                Ok(text) => return format!("ok    {text}"),
                Err(text) => text,
            };
            let problem = list.problems.iter().find(|it| finding.covers(it, list));
            let others = finding.other_sources.join(", ");
            let notes = [
                problem.map(|it| format!("{}.", it.state(now))),
                (!others.is_empty()).then(|| format!("Also reported by {others}.")),
                finding.next_step.clone().or_else(|| Some(problem?.next_step.clone())),
            ];
            match Vec::from_iter(notes.into_iter().flatten()).join(" ").as_str() {
                "" => format!("FAIL  {text}"),
                notes => {
                    format!("FAIL  {text}\n      {notes}{}", problem.map_or_default(cause_line))
                }
            }
        };
        self.0.iter().map(describe).collect()
    }

    /// Describes each problem of `list` that no finding covers, with its age and the next step.
    pub(super) fn describe_problems(&self, list: &ProblemList, now: Timestamp) -> Vec<String> {
        let describe = |problem: &Problem| {
            let mark = if problem.severity == Severity::Note { "note" } else { "WARN" };
            let Problem { detail, next_step, .. } = problem;
            format!("{mark}  {detail}\n      {}. {next_step}{}", problem.state(now), cause_line(problem))
        };
        let is_new = |problem: &&Problem| !self.0.iter().any(|it| it.covers(problem, list));
        list.problems.iter().filter(is_new).map(describe).collect()
    }
}

/// Returns a further line with the cause of `problem`, or nothing if it has none.
fn cause_line(problem: &Problem) -> String {
    problem.describe_cause().map_or_default(|cause| format!("\n      {cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the output for the `warnings` of the seeds, the `other` findings, and a list of `s1` with `problems`.
    fn output(warnings: &[(&str, &str)], other: Option<Finding>, mut problems: Vec<Problem>) -> Vec<String> {
        let mut report = Report::default();
        for (seed, text) in warnings {
            report.extend([Finding::of_warning(seed, &Received::new(text))]);
            problems.push(Problem::of_seed_warning(seed, &Received::new(text)));
        }
        report.extend(other);
        let (list, now) = (ProblemList::new(Some("s1".to_owned()), problems), Timestamp::default());
        [report.describe_checks(&list, now), report.describe_problems(&list, now)].concat()
    }

    #[test]
    fn unreachable_seed_has_one_line() {
        let warnings =
            [("s1", "seed s3 is not connected: refused"), ("s2", "seed s3 is not connected: silent")];
        let problem = || vec![Problem::new(&kinds::SEED_UNAVAILABLE, "s3", "seed s3 does not answer")];
        let query = Finding::of_failed_query("s3", "s3: no answer".to_owned());
        let next_step = &problem()[0].next_step;
        assert_eq!(
            output(&warnings, Some(query), problem()),
            [format!("FAIL  s3: no answer\n      warning. Also reported by s1, s2. {next_step}")]
        );
        assert_eq!(
            output(&warnings, None, problem()),
            [format!(
                "FAIL  s1 has a health warning: {}\n      warning. Also reported by s2. {}",
                warnings[0].1, SEED_NOT_CONNECTED.remedy
            )],
            "only the seeds cannot reach it"
        );
    }

    #[test]
    fn only_equal_warnings_share_a_line() {
        let warnings = [("s1", "disk: 1 s"), ("s2", "disk: 2 s"), ("s3", "disk: 1 s"), ("s3", "disk: 1 s")];
        assert_eq!(
            output(&warnings, None, Vec::new()),
            [
                "FAIL  s1 has a health warning: disk: 1 s\n      warning. Also reported by s3. Check the disk.",
                "FAIL  s2 has a health warning: disk: 2 s\n      warning. Check the disk."
            ]
        );
    }

    #[test]
    fn lost_quorum_joins_only_the_warning_of_the_listing_seed() {
        let outage = || vec![Problem::new(&kinds::NO_QUORUM, "", "no quorum")];
        let lines = output(&[("s1", "this seed cannot commit changes: so")], None, outage());
        assert!(lines.len() == 1 && lines[0].contains(": so\n      outage. "), "{lines:?}");
        let lines = output(&[("s2", "this seed cannot commit changes: so")], None, outage());
        assert!(lines.len() == 2 && lines[1].starts_with("WARN  no quorum\n"), "{lines:?}");
    }
}
