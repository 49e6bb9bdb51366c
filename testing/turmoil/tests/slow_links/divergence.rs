//! One seed returns on an older copy of its directory and forms a quorum with a lagging seed, while the third is cut off.

use std::time::Duration;

use crate::cluster::{Cluster, SOON};

/// The runs differ in which seed leads, and in which of the two logs has more terms and entries. With equal terms, only
/// the entries' content differs.
#[test]
fn seeds_with_different_commits_do_not_both_continue() {
    for run in 0..24 {
        println!("run {run}");
        let mut cluster = Cluster::new(run as u64, 3);
        cluster.roles();
        let [witness, copied, lagging] = [0, 1, 2].map(|seed| (seed + run) % 3);
        let store = cluster.data(copied).join("log.redb");
        cluster.kill(lagging);
        cluster.kill(copied);
        let copy = std::fs::read(&store).unwrap();
        cluster.start(copied);
        let lost = cluster.join([0, 4][run / 3 % 2]);
        cluster.run_for(Duration::from_secs(2));
        cluster.kill(copied);
        cluster.kill(lost);
        cluster.run_for(Duration::from_millis(10));
        cluster.isolate(&[witness]);
        std::fs::write(&store, copy).unwrap();
        for _ in 0..=run / 6 % 2 {
            cluster.start(copied);
            cluster.start(lagging);
            cluster.join(1);
        }
        cluster.network.cuts.clear();
        let has_diverged =
            |it: &Cluster, seed| it.error(seed).is_some_and(|error| error.contains("has diverged"));
        let stopped = |it: &Cluster| [witness, lagging].into_iter().find(|seed| has_diverged(it, *seed));
        cluster.run_until("a seed to stop", SOON, |it| stopped(it).is_some());
        let stopped = stopped(&cluster).unwrap();
        cluster.isolate(&[stopped]);
        cluster.start(stopped);
        assert!(has_diverged(&cluster, stopped), "the seed started again");
    }
}
