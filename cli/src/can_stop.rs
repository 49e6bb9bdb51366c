//! `coterie seed-can-stop`: asks the seeds whether the quorum and all work would outlast the stop of one seed.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::clock::Clock;
use coterie_common::health::problems::kinds;
use coterie_common::net::Failure;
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
        let obstacle = match list.problems.iter().find(|it| unready.contains(&it.kind.as_str())) {
            // A seed that has only just started does not know the others.
            Some(problem) => Some(problem.detail.clone()),
            None => find(list.verdicts().unwrap_or_default().stops, &name)?,
        };
        let Some(obstacle) = obstacle else {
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
