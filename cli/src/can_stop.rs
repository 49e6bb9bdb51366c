//! `coterie seed-can-stop`: asks the seeds whether the quorum and all work would outlast the stop of one seed.

use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::clock::Clock;
use coterie_common::health::problems::{Problem, ProblemList, Severity, kinds};
use coterie_common::net::{Failure, diagnostics};
use tokio::time::sleep;

use crate::seed_client::{AnySeed, print};

/// How long the command repeats its question. The reports of a seed that has just become ready take about a second.
const REPEAT_FOR: Duration = Duration::from_secs(3);
const REPEAT_AFTER: Duration = Duration::from_millis(500);

/// Prints that the seed `name` can be stopped, or fails with the reason.
pub(crate) async fn can_stop(seed: AnySeed, name: String) -> Result<(), Failure> {
    let clock = Clock::start();
    loop {
        let list = seed.problems().await?;
        let Some(obstacle) = obstacle(&list, &name)? else {
            if list.verdicts().is_none() {
                diagnostics::print_line(
                    "the answering seed runs an older release, so the members' leases are not checked",
                );
            }
            return print(&format!("{name} can be stopped")).map(drop);
        };
        if clock.now().since(Instant::START) >= REPEAT_FOR {
            return Err(Failure::running(format!("do not stop {name}: {obstacle}")));
        }
        sleep(REPEAT_AFTER).await;
    }
}

/// Returns why the seed `name` must not be stopped. Without the seeds' verdict, any problem of a seed forbids that.
fn obstacle(list: &ProblemList, name: &str) -> Result<Option<String>, Failure> {
    let Some(mut stops) = list.verdicts().map(|it| it.stops) else {
        let is_of_seeds = |it: &Problem| {
            [kinds::NO_SEED.subject, kinds::SEED_WARNING.subject].contains(&it.subject.as_str())
        };
        let forbids = |it: &&Problem| {
            it.kind == kinds::SINGLE_SEED.name || it.severity != Severity::Note && is_of_seeds(it)
        };
        return Ok(list.problems.iter().find(forbids).map(|it| it.detail.clone()));
    };
    // A seed that has only just started does not know the others.
    let unready = [kinds::NO_QUORUM.name, kinds::SEED_NOT_READY.name];
    if let Some(problem) = list.problems.iter().find(|it| unready.contains(&it.kind.as_str())) {
        return Ok(Some(problem.summary.clone()));
    }
    stops.remove(name).ok_or_else(|| {
        let names = Vec::from_iter(stops.into_keys()).join(", ");
        Failure::usage(format!("{name} is not a seed of this cluster, which has {names}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_problem_of_an_older_seed_forbids_a_stop() {
        let forbids = |kind: &&kinds::Kind| {
            obstacle(&ProblemList::new(None, vec![Problem::new(kind, "", "so")]), "s1").unwrap().is_some()
        };
        let expected = "no_seed no_quorum no_leases seed_unavailable seed_not_ready settings_differ backups_stopped \
                        seed_warning no_fault_tolerance single_seed";
        assert_eq!(
            Vec::from_iter(kinds::ALL.into_iter().filter(forbids).map(|it| it.name)).join(" "),
            expected
        );
    }
}
