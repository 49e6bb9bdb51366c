//! The part of the `coterie` API of 0.5.0 that exists only under `--cfg coterie_simulated`.
//!
//! This file is frozen. If it stops compiling, the library has broken its users: fix the library.

#![allow(dead_code, reason = "this file only has to compile")]

use std::time::Duration;

use coterie::Join;
use coterie::testing::{SimulatedCluster, turmoil};

fn use_simulated_cluster(time: Duration) {
    let mut cluster = SimulatedCluster::new(1_u64, 3_usize);
    cluster.add("one", |join: Join| async move {
        let _member = join.await?;
        let _ = turmoil::elapsed();
        Ok::<(), Box<dyn std::error::Error>>(())
    });
    cluster.run_for(time);
    let _: Duration = cluster.run_until(time, || true);
    cluster.cut("one", "two");
    cluster.heal("one", "two");
    cluster.pause("one");
    cluster.resume("one");
    cluster.kill("one");
    cluster.start("one");
}
