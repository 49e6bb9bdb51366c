//! What 5f91e979 added to the part of the `coterie` API that exists only under `--cfg coterie_simulated`.
//!
//! This file is frozen. If it stops compiling, the library has broken its users: fix the library.

#![allow(dead_code, reason = "this file only has to compile")]
#![allow(deprecated, reason = "a deprecated item still has to work")]

use coterie::testing::SimulatedCluster;

fn use_simulated_cluster(cluster: &mut SimulatedCluster) {
    cluster.heal("one", "two");
}
