//! The manual's procedures for changing, recovering and restoring the seeds, and for changing a peer.

use std::path::PathBuf;
use std::process::Stdio;

use serde_json::Value;

use super::cluster::{Cluster, Desired};
use super::convergence::wait_for;
use super::observer::get_json;
use crate::common::command;

/// The length of the cluster ID that `coterie status` shows and `--force-new-cluster` takes.
const SHORT_ID_DIGITS: usize = 4;

impl Cluster<'_> {
    /// Runs a command once, and returns its stderr if it fails.
    fn run(&self, args: &[&str]) -> Result<(), String> {
        let output = command().args(args).current_dir(self.lab.path()).stdin(Stdio::null()).output().unwrap();
        if output.status.success() {
            Ok(())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    }

    /// Repeats a command at the seed `through` until it succeeds.
    fn request(&self, through: usize, args: &[&str]) {
        let seed = format!("--seed={}", self.address(through));
        wait_for(&format!("{args:?}"), || self.run(&[args, &[&seed]].concat()));
    }

    /// Returns whether `seed` votes, or `None` if it is not a seed, according to the seed `through`.
    fn votes(&self, seed: usize, through: usize) -> Result<Option<bool>, String> {
        let answer = get_json(self.http_address(through), "/v1/seeds")?;
        let seeds = answer["seeds"].as_array().filter(|seeds| !seeds.is_empty()).ok_or("no seeds")?;
        Ok(seeds.iter().find(|it| it["seed"] == self.address(seed).to_string()).map(|it| it["votes"] == true))
    }

    /// Repeats a change of `seed` until the seed `through` lists it or not. A request that fails may still commit.
    fn change_seed(&self, change: &str, seed: usize, through: usize, is_listed: bool) {
        let args = [change, &self.address(seed).to_string(), "--seed", &self.address(through).to_string()];
        wait_for(&format!("{args:?}"), || match self.run(&args) {
            Err(error) if self.votes(seed, through)?.is_some() != is_listed => Err(error),
            Ok(()) | Err(_) => Ok(()),
        });
    }

    fn start_and_wait_for_vote(&mut self, seed: usize, through: usize) {
        self.start_node(seed);
        wait_for("the new seed's vote", || match self.votes(seed, through)? {
            Some(true) => Ok(()),
            other => Err(format!("{} votes: {other:?}", self.name(seed))),
        });
    }

    pub(super) fn add_seed(&mut self, seed: usize, through: usize) {
        self.erase(seed);
        if !self.seeds.contains(&seed) {
            self.set_seeds([&self.seeds[..], &[seed]].concat());
        }
        self.change_seed("seed-add", seed, through, true);
        self.start_and_wait_for_vote(seed, through);
    }

    pub(super) fn remove_seed(&mut self, seed: usize, through: usize) {
        self.change_seed("seed-remove", seed, through, false);
        self.wait_for_exit(seed);
        self.set_seeds(self.other_seeds(seed));
    }

    /// Replaces a seed that has lost its disk.
    pub(super) fn replace_seed(&mut self, seed: usize, through: usize) {
        self.request(through, &["seed-replace", &self.address(seed).to_string()]);
        self.start_and_wait_for_vote(seed, through);
    }

    pub(super) fn other_seeds(&self, seed: usize) -> Vec<usize> {
        self.seeds.iter().copied().filter(|other| *other != seed).collect()
    }

    /// Adds the other seeds again, after a recovery or a restore of `seed`.
    pub(super) fn add_other_seeds(&mut self, seed: usize) {
        self.other_seeds(seed).into_iter().for_each(|other| self.add_seed(other, seed));
    }

    pub(super) fn cluster_id(&self, seed: usize) -> String {
        wait_for("the cluster ID", || self.read_cluster_id(seed))
    }

    fn read_cluster_id(&self, seed: usize) -> Result<String, String> {
        match get_json(self.http_address(seed), "/v1/seeds")?["cluster_id"].take() {
            Value::String(id) => Ok(id),
            other => Err(format!("the cluster ID is {other}")),
        }
    }

    /// Waits until `seed` is ready in another cluster than `former`.
    fn wait_for_successor(&self, seed: usize, former: &str) {
        wait_for("the new cluster", || {
            if self.read_cluster_id(seed)? == former {
                return Err("the cluster ID is unchanged".to_owned());
            }
            self.run(&["seed", "--check", &self.address(seed).to_string()])
        });
    }

    /// Makes the stopped `survivor` of the cluster `former` the only seed of a new cluster.
    pub(super) fn recover(&mut self, survivor: usize, former: &str) {
        self.start_with(survivor, &["--force-new-cluster", &former[..SHORT_ID_DIGITS]]);
        self.wait_for_successor(survivor, former);
    }

    fn backup_path(&self) -> PathBuf {
        self.lab.path().join("cluster.backup")
    }

    pub(super) fn save_backup(&self, through: usize) {
        self.request(through, &["backup", "save", self.backup_path().to_str().unwrap()]);
    }

    /// Makes the erased `seed` the only seed of a new cluster, from the backup of the cluster `former`.
    pub(super) fn restore(&mut self, seed: usize, former: &str) {
        let address = format!("--address={}", self.address(seed));
        let directory = format!("--data-dir={}", self.file(seed, "data").display());
        self.run(&["backup", "restore", self.backup_path().to_str().unwrap(), &address, &directory]).unwrap();
        self.start_node(seed);
        self.wait_for_successor(seed, former);
    }

    /// Sets a peer's tag and maintenance mode.
    pub(super) fn change_peer(&self, peer: usize, desired: Desired) {
        let address = self.address(peer).to_string();
        self.request(self.seeds[0], &["tag", &address, &format!("turn={}", desired.turn)]);
        let undo: &[&str] = if desired.is_draining { &[] } else { &["--undo"] };
        self.request(self.seeds[0], &[&["drain", &address], undo].concat());
    }
}
