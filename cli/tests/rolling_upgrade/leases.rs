//! The switch from the leases of cluster version 8, which all members hold or none, to those of version 9.

use std::process::Stdio;
use std::time::Duration;

use coterie_common::Address;
use coterie_common::base::clock::time_including_suspend;
use coterie_common::net::ports;
use coterie_local_cluster::NodeProcess;
use serde_json::Value;

use crate::common::candidate::Candidate;
use crate::common::http::http_address;
use crate::common::{ClusterLogs, DEADLINE, became_true, command, wait_until, with_deadline};
use crate::raft::diagnostics;
use crate::{HTTP_TOKEN, Mixed, TIMEOUTS, text};

/// A peer of this release that never asks for a lease. It is no node of the cluster's layout, because all those campaign.
pub(crate) struct PlainPeer {
    address: Address,
    process: NodeProcess,
}

impl PlainPeer {
    pub(crate) fn start(mixed: &Mixed) -> Self {
        Self::start_at(mixed, ports::free(mixed.cluster.ip, 1).unwrap()[0])
    }

    fn start_at(mixed: &Mixed, address: Address) -> Self {
        let mut peer = command();
        peer.args(["peer", &address.to_string(), "--messages=0", "--state-dir=none", "--log-file=none"]);
        peer.args(TIMEOUTS).current_dir(mixed.cluster.path()).stdin(Stdio::null()).stdout(Stdio::null());
        let process = NodeProcess::spawn(&mut peer).unwrap();
        wait_until("the plain peer's join", || mixed.listed(address).is_some());
        PlainPeer { address, process }
    }

    pub(crate) fn restart(&mut self, mixed: &Mixed) {
        self.process.terminate();
        assert_eq!(self.process.wait_or_kill(DEADLINE), Some(0));
        wait_until("the plain peer's leave", || mixed.listed(self.address).is_none());
        *self = Self::start_at(mixed, self.address);
    }

    pub(crate) fn lease(&self, mixed: &Mixed) -> Option<Duration> {
        mixed.lease_of(self.address)
    }
}

impl Mixed {
    /// Returns the entry of `coterie members` for `address`.
    fn listed(&self, address: Address) -> Option<Value> {
        let mut members = command();
        members.args(["members", "--format=json"]).current_dir(self.cluster.path());
        let mut last = None;
        assert!(became_true(|| last.insert(members.output().unwrap()).status.success()), "{last:?}");
        let list: Value = serde_json::from_slice(&last.unwrap().stdout).unwrap();
        list["members"].as_array().unwrap().iter().find(|it| it["address"] == address.to_string()).cloned()
    }

    /// Returns the lease of the member at `address`, or `None` if that member is no holder.
    fn lease_of(&self, address: Address) -> Option<Duration> {
        let member = self.listed(address).unwrap_or_else(|| panic!("{address} is not a member"));
        member["lease_ms"].as_u64().map(Duration::from_millis)
    }

    /// Takes the manual's first step: restarts each old seed with `--lease 10s`.
    pub(crate) fn enable_leases(&mut self) {
        self.wait_for_services_and_leader();
        self.lease = Duration::from_secs(10);
        self.cluster.cluster.layout.seed_args.push("--lease=10s".to_owned());
        for seed in self.cluster.seeds() {
            self.restart_seed(seed, &self.old.clone());
        }
        self.wait_for_leases();
        self.wait_for_agreement();
    }

    /// Makes each of these old `peers` lead for an HTTP client, and kills it. The client could act until its deadline, so
    /// a successor must not lead before that. Old and new nodes then detect the deaths together.
    pub(crate) fn check_successors_wait_for_killed_holders(&mut self, peers: [usize; 2]) {
        let login = format!("\r\nAuthorization: Bearer {HTTP_TOKEN}");
        let contests = peers.map(|peer| {
            assert_eq!(self.lease_of(self.cluster.address(peer)), Some(self.lease));
            let election = format!("held-by-{peer}");
            let target = format!("/v1/elections/{election}/candidates?ttl=60s");
            let client = Candidate::start_with(http_address(&self.cluster, peer), &target, &login);
            let token = client.expect("leading").token();
            let member = self.writers[0].clone();
            let successor = self.runtime.spawn(async move {
                let leadership = member.election(election).campaign().await.unwrap();
                (time_including_suspend(), leadership.token())
            });
            (client, token, successor)
        });
        let mark = self.cluster.mark();
        for (peer, (client, ..)) in peers.into_iter().zip(&contests) {
            let valid = client.renew().unwrap();
            assert!(!valid.is_zero() && valid < self.lease, "{valid:?} is not within a lease");
            self.cluster.kill(peer);
        }
        for (client, token, successor) in contests {
            let (start, next) = self.runtime.block_on(with_deadline("the successor", successor)).unwrap();
            let deadline = client.deadline();
            assert!(
                deadline < start && token < next,
                "{token} until {deadline:?}, then {next} from {start:?}"
            );
        }
        let others = self.running();
        for peer in peers {
            let dead = self.cluster.address(peer);
            self.cluster.wait_for_death(mark, dead, &others);
        }
    }

    /// Checks that neither a writer nor the new `peer` has had any work.
    fn assert_no_new_member_has_worked(&self, peer: usize) {
        assert!(self.turns.lock().unwrap().is_empty(), "a writer has led without a lease");
        let log = self.cluster.whole_log(peer);
        let work = log.iter().find(|it| ["LEADING", "SHARDS_GRANTED"].contains(&it.event.as_str()));
        assert!(work.is_none(), "{work:?}");
    }
}

/// The operator omits the manual's first step, so the old peers lead and own shards without leases.
#[test]
fn upgrade_is_refused_until_the_candidates_without_leases_have_stopped() {
    let mut mixed = Mixed::start(false);
    let (old_peers, new) = (mixed.cluster.peers(), mixed.new.clone());
    let leader = mixed.wait_for_services_and_leader();
    for seed in mixed.cluster.seeds() {
        mixed.restart_seed(seed, &new);
    }
    assert_eq!(mixed.wait_for_services_and_leader(), leader);

    let peer = mixed.add_peer(&new);
    let warning = "this peer cannot lead an election: its seeds grant no leases; restart each with --lease 10s, or run \
                   `coterie upgrade`";
    let names_remedy = became_true(|| diagnostics(&mixed.cluster, peer).contains(warning));
    assert!(names_remedy, "{}", diagnostics(&mixed.cluster, peer));

    let refused = mixed.upgrade();
    let names = |old: &usize| {
        text(&refused).contains(&format!(
            "{} is a candidate in an election or a shard group, and has no lease; first restart each seed with \
             --lease 10s, or stop the candidates",
            mixed.cluster.address(*old)
        ))
    };
    assert!(!refused.status.success() && old_peers.iter().any(names), "{refused:?}");

    mixed.agent = None;
    for old in old_peers {
        assert_eq!(mixed.cluster.stop(old), Some(0));
    }
    mixed.write(100);
    mixed.assert_no_new_member_has_worked(peer);

    let upgraded = mixed.upgrade();
    assert!(upgraded.status.success(), "{upgraded:?}");
    mixed.cluster.wait_for_all("LEADING", &[peer]);
    mixed.wait_for_agreement();
    let successor = mixed.wait_for_services_and_leader();
    assert!(successor["token"].as_u64() > leader["token"].as_u64(), "{leader} {successor}");
    assert_eq!(mixed.lease_of(mixed.cluster.address(peer)), Some(Duration::from_secs(10)));
    let death = mixed.cluster.seen.iter().find(|(_, event)| event.event == "DEAD_CONFIRMED");
    assert!(death.is_none(), "{death:?}");
}
