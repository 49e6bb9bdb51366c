//! The load and the checks for services, elections, shards and leases.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use coterie::{Error, Leadership, LocalMember, ServiceInstance};
use serde_json::Value;

use crate::Mixed;
use crate::common::http::{get, http_address};
use crate::common::{ClusterLogs, wait_until, with_deadline};

/// The number of writers that take turns as the leader.
const CANDIDATES: usize = 3;

/// How long each of them leads.
const TURN: Duration = Duration::from_millis(100);

/// The size of each shard group.
pub(crate) const SHARDS: u32 = 8;

/// The peers' service `db` is healthy while this file exists in the cluster's directory.
pub(crate) const HEALTH_FILE: &str = "healthy";

/// The election in which the writers take turns. A failed assertion poisons its lock, which fails the test.
#[derive(Default)]
pub(crate) struct Turns {
    /// The leaderships that their members have not resigned, by token.
    held: BTreeMap<u64, Leadership>,
    tokens: Vec<u64>,
}

impl Turns {
    /// Returns whether no writer has ever been elected.
    pub(crate) fn is_empty(&self) -> bool {
        self.held.is_empty() && self.tokens.is_empty()
    }

    fn begin(&mut self, leadership: Result<Leadership, Error>) -> u64 {
        let leadership = leadership.unwrap();
        let token = leadership.token();
        // A leadership can be lost before its task runs.
        if leadership.is_leader() {
            assert!(
                !self.held.values().any(Leadership::is_leader),
                "{token} overlaps {:?}",
                self.held.keys()
            );
            assert!(self.tokens.last() < Some(&token), "{token} follows {:?}", self.tokens.last());
            self.tokens.push(token);
        }
        self.held.insert(token, leadership);
        token
    }
}

async fn take_turns(member: LocalMember, turns: Arc<Mutex<Turns>>) {
    loop {
        let leadership = member.election("turns").campaign().await;
        // The members stop when the test ends.
        if matches!(leadership, Err(Error::Ended)) {
            return;
        }
        let token = turns.lock().unwrap().begin(leadership);
        tokio::time::sleep(TURN).await;
        turns.lock().unwrap().held.remove(&token);
    }
}

impl Mixed {
    pub(crate) fn start_turns(&self) {
        for member in &self.writers[..CANDIDATES] {
            self.runtime.spawn(take_turns(member.clone(), Arc::clone(&self.turns)));
        }
    }

    /// Waits for further hand-overs, and checks the leaders that the nodes have logged so far.
    pub(crate) fn check_elections(&mut self) {
        let count = || self.turns.lock().unwrap().tokens.len();
        let goal = count() + CANDIDATES;
        wait_until("the writers to take turns", || count() >= goal);

        self.cluster.mark();
        let (mut leaders, mut highest) = (BTreeMap::new(), BTreeMap::new());
        for (node, event) in &self.cluster.seen {
            let leader = match event.event.as_str() {
                "ELECTED" => event.get("peer"),
                "LEADING" => &event.node,
                _ => continue,
            };
            let (election, token) = (event.get("election"), event.number("token").unwrap());
            assert_eq!(*leaders.entry((election, token)).or_insert(leader), leader, "{}", event.line);
            assert!(highest.insert((node, election), token) <= Some(token), "{}", event.line);
        }
        assert!(leaders.len() > CANDIDATES, "{leaders:?}");
    }

    /// Changes the health of the peers' `db`, and waits until every node has the health that each member last set.
    pub(crate) fn check_health(&mut self) {
        let file = self.cluster.path().join(HEALTH_FILE);
        let is_healthy = !file.exists();
        if is_healthy { std::fs::write(file, "") } else { std::fs::remove_file(file) }.unwrap();
        let running = self.running();
        let peers = self.cluster.peers().into_iter().filter(|peer| running.contains(peer));
        let of_peers = peers.map(|peer| (self.cluster.address(peer).to_string(), is_healthy)).collect();
        for node in running {
            wait_until("the health of the peers", || self.health_at(node, "db") == of_peers);
            wait_until("the health of the writers", || {
                self.health_at(node, "api") == *self.health.lock().unwrap()
            });
        }
    }

    /// Returns the health of each member's instance of `service`, as `node` has it.
    fn health_at(&self, node: usize, service: &str) -> BTreeMap<String, bool> {
        let (_, _, body) = get(http_address(&self.cluster, node), &format!("/v1/services/{service}"));
        let service: Value = serde_json::from_str(&body).unwrap();
        let instances = service["instances"].as_array().into_iter().flatten();
        instances
            .map(|it| (it["member"].as_str().unwrap().to_owned(), it["healthy"].as_bool().unwrap()))
            .collect()
    }

    /// Waits until every node has the instance of each running peer, and the same owners for all shards. Checks that a
    /// shard's token has risen if its owner has changed.
    pub(crate) fn check_shards_and_instances(&mut self) {
        let running = self.running();
        let peers = self.cluster.peers().into_iter().filter(|peer| running.contains(peer));
        let peers: BTreeMap<_, _> =
            peers.map(|peer| (self.cluster.address(peer).to_string(), true)).collect();
        for node in &running {
            wait_until("the peers' instances", || self.health_at(*node, "queue?instance_tag=blue") == peers);
        }
        let serving: BTreeSet<_> = self.serving_peers().iter().map(ToString::to_string).collect();
        let mut owners = Vec::new();
        wait_until("the serving peers to share all shards", || {
            owners = self.owners_at(running[0]);
            let addresses: BTreeSet<_> = owners.iter().filter_map(|it| it["address"].as_str()).collect();
            addresses.into_iter().eq(&serving)
                && owners.iter().all(|owner| owner["releasing"] == false)
                && running.iter().all(|node| self.owners_at(*node) == owners)
        });
        for (before, now) in self.owners.iter().zip(&owners) {
            assert!(now == before || now["token"].as_u64() > before["token"].as_u64(), "{before} {now}");
        }
        self.owners = owners;
    }

    /// Returns the owner of each shard of the peers' group, as `node` has it.
    fn owners_at(&self, node: usize) -> Vec<Value> {
        let (_, _, body) = get(http_address(&self.cluster, node), "/v1/shard-groups/work/owners");
        let group: Value = serde_json::from_str(&body).unwrap();
        group["owners"].as_array().into_iter().flatten().map(|it| it["owner"].clone()).collect()
    }

    /// Waits until every writer and every running peer holds a lease.
    pub(crate) fn wait_for_leases(&mut self) {
        wait_until("the writers' leases", || {
            self.writers.iter().all(|writer| writer.active_until().is_some())
        });
        let running = self.running();
        for peer in self.cluster.peers().into_iter().filter(|peer| running.contains(peer)) {
            wait_until("a peer's lease", || {
                self.cluster.mark();
                let events = self.cluster.seen.iter().filter(|(node, _)| *node == peer);
                events.map(|(_, it)| it.event.as_str()).rfind(|name| ["ACTIVE", "INACTIVE"].contains(name))
                    == Some("ACTIVE")
            });
        }
    }

    /// A member that joined the old seeds owns shards and registers an instance, without a restart.
    pub(crate) fn check_new_work_starts(&self) {
        let member = &self.writers[0];
        self.runtime.block_on(with_deadline("all shards and the registration", async {
            let mut candidacy = member.shard_group("jobs", SHARDS).join().await.unwrap();
            let (mut shards, mut indexes) = (Vec::new(), BTreeSet::new());
            while !indexes.iter().copied().eq(0..SHARDS) {
                let shard = candidacy.next().await.unwrap();
                indexes.insert(shard.index());
                shards.push(shard);
            }
            member.register(ServiceInstance::new("cache", 11_211).with_tag("new")).await.unwrap();
        }));
        let expected = [(member.address().to_string(), true)].into();
        for seed in 0..3 {
            wait_until("the registered instance", || {
                self.health_at(seed, "cache?instance_tag=new") == expected
            });
        }
    }
}
