//! `coterie seed-can-stop`: asks the seeds whether the quorum and all work would outlast the stop of one seed.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::clock::Clock;
use coterie_common::health::problems::{ProblemList, kinds};
use coterie_common::net::{Failure, diagnostics};
use coterie_common::{Instant, majority};
use tokio::time::sleep;

use crate::seed_client::{AnySeed, print};

/// How long the command repeats its question. The reports of a seed that has just become ready take about a second.
const REPEAT_FOR: Duration = Duration::from_secs(3);
const REPEAT_AFTER: Duration = Duration::from_millis(500);

/// For each seed, why it must not be stopped.
type Stops = BTreeMap<String, Option<String>>;

/// Prints that the seed `name` can be stopped, or fails with the reason.
pub(crate) async fn can_stop(seed: AnySeed, name: String) -> Result<(), Failure> {
    let clock = Clock::start();
    loop {
        let list = seed.problems().await?;
        let unready = [kinds::NO_SEED.name, kinds::NO_QUORUM.name, kinds::SEED_NOT_READY.name];
        let obstacle =
            match (list.problems.iter().find(|it| unready.contains(&it.kind.as_str())), list.verdicts()) {
                // A seed that has only just started does not know the others.
                (Some(problem), _) => Some(problem.detail.clone()),
                (None, Some(verdicts)) => find(verdicts.stops, &name)?,
                (None, None) => {
                    let status = seed.status().await?;
                    find(stops_of_older(&status.seeds, status.available, &list), &name)?
                }
            };
        let Some(obstacle) = obstacle else {
            if list.verdicts().is_none() {
                diagnostics::print_line(
                    "the answering seed runs an older release, so the members' leases are not checked",
                );
            }
            return print(&format!("{name} can be stopped")).map(drop);
        };
        // The client has already tried every seed, and a refused credential stays refused.
        let has_no_seed = list.problems.iter().any(|it| it.kind == kinds::NO_SEED.name);
        if has_no_seed || clock.now().since(Instant::START) >= REPEAT_FOR {
            return Err(Failure::running(format!("do not stop {name}: {obstacle}")));
        }
        sleep(REPEAT_AFTER).await;
    }
}

fn find(mut stops: Stops, name: &str) -> Result<Option<String>, Failure> {
    stops.remove(name).ok_or_else(|| {
        let names = Vec::from_iter(stops.into_keys()).join(", ");
        Failure::usage(format!("{name} is not a seed of this cluster, which has {names}"))
    })
}

/// Judges by an older seed's `list`, and by its count of the `available` voters among the `seeds`.
fn stops_of_older(seeds: &[(String, bool)], available: u64, list: &ProblemList) -> Stops {
    let voters = seeds.iter().filter(|(_, votes)| *votes).count();
    let of_kind = |kind: kinds::Kind| list.problems.iter().filter(move |it| it.kind == kind.name);
    let obstacle = |name: &String| {
        if of_kind(kinds::SEED_UNAVAILABLE).any(|it| it.key == *name) {
            None
        } else if available <= majority(voters) as u64 {
            Some(format!(
                "a quorum needs {} of {voters} seeds, and {available} are available",
                majority(voters)
            ))
        } else {
            of_kind(kinds::NO_FAULT_TOLERANCE).next().map(|it| it.detail.clone())
        }
    };
    seeds.iter().map(|(name, _)| (name.clone(), obstacle(name))).collect()
}

#[cfg(test)]
mod tests {
    use coterie_common::health::problems::Problem;

    use super::*;

    #[test]
    fn older_seeds_are_judged_by_their_quorum() {
        let spare = |seeds: usize, available, problems| {
            let seeds = Vec::from_iter((0..seeds).map(|it| (format!("s{it}"), true)));
            let stops = stops_of_older(&seeds, available, &ProblemList::new(None, problems));
            assert!(find(stops.clone(), "typo").is_err());
            Vec::from_iter(stops.into_values().map(|it| it.is_none()))
        };
        assert_eq!(spare(1, 1, vec![]), [false]);
        assert_eq!(spare(2, 2, vec![]), [false; 2]);
        assert_eq!(spare(3, 3, vec![Problem::new(&kinds::SEED_WARNING, "", "so")]), [true; 3]);
        assert_eq!(spare(3, 3, vec![Problem::new(&kinds::NO_FAULT_TOLERANCE, "", "so")]), [false; 3]);
        assert_eq!(
            spare(3, 2, vec![Problem::new(&kinds::SEED_UNAVAILABLE, "s1", "so")]),
            [false, true, false]
        );
    }
}
