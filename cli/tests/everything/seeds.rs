//! The commands that upgrade, change, save and restore the seeds.

use coterie_common::{Role, Version};
use serde_json::json;

use super::fixture::{Fixture, HELD_BACK, LEASE, RELEASE, wait_for_admission};
use crate::common::{ClusterLogs, LONG_TIMEOUTS, wait_until};

/// The index of the seed that `add` starts.
fn added(fixture: &Fixture) -> usize {
    *fixture.cluster.seeds().last().unwrap()
}

/// Starts a stopped seed, and waits until it is ready.
fn start(fixture: &mut Fixture, seed: usize) {
    let mark = fixture.cluster.mark();
    fixture.cluster.start(seed);
    fixture.cluster.wait_for("the seed to listen", mark, &[seed], |_, event| event.event == "LISTENING");
    fixture.wait_for_success(&format!("seed --check {}", fixture.cluster.address(seed)));
}

fn wait_for_voters(fixture: &Fixture) {
    let seeds =
        vec![json!({"votes": true, "status": {"members": fixture.members.len()}}); fixture.seeds.len()];
    fixture.wait_for_json("GET /v1/seeds", &json!({"seeds": seeds}));
}

fn delete_data(fixture: &Fixture, seed: usize) {
    std::fs::remove_dir_all(fixture.cluster.cluster.nodes[seed].record.data.as_ref().unwrap()).unwrap();
}

fn wait_for_exit(fixture: &mut Fixture, seed: usize) {
    wait_until("the seed to exit", || !fixture.cluster.cluster.is_alive(seed));
}

pub(super) fn upgrade(fixture: &mut Fixture, name: &str) {
    fixture.assert_fails(name, &format!("{} supports only", fixture.cluster.address(HELD_BACK)));
    assert_eq!(fixture.cluster.stop(HELD_BACK), Some(0));
    start(fixture, HELD_BACK);
    let text = fixture.wait_for_success(name);
    assert!(text.contains(&format!("version {}", Version::LATEST)), "{text}");
    fixture.wait_for_json("GET /v1/versions", &json!({"cluster_version": Version::LATEST.0}));
    let older = format!(
        "(they keep working): 1\n  {} versions=8 release={RELEASE}\n",
        fixture.member("older").address
    );
    fixture.wait_for(&older, || fixture.stdout(name), |text| text.ends_with(&older));
}

pub(super) fn add(fixture: &mut Fixture, name: &str) {
    let seed = fixture.cluster.cluster.add(Role::Seed).unwrap();
    let record = fixture.cluster.cluster.nodes[seed].record.clone();
    let text = fixture.stdout(&format!("{name} {} --key {}", record.address, record.key.unwrap()));
    assert!(text.starts_with(&format!("added seed {}", record.address)), "{text}");
    start(fixture, seed);
    fixture.seeds.push(seed);
    wait_for_voters(fixture);
}

pub(super) fn replace(fixture: &mut Fixture, name: &str) {
    let seed = added(fixture);
    let address = fixture.cluster.address(seed);
    let text = fixture.stdout(&format!("{name} {address} --force"));
    assert!(text.starts_with(&format!("replaced seed {address}")), "{text}");
    wait_for_exit(fixture, seed);
    delete_data(fixture, seed);
    start(fixture, seed);
    wait_for_voters(fixture);
}

pub(super) fn remove(fixture: &mut Fixture, name: &str) {
    let seed = added(fixture);
    let address = fixture.cluster.address(seed);
    let text = fixture.stdout(&format!("{name} {address}"));
    assert!(text.starts_with(&format!("removed seed {address}")), "{text}");
    wait_for_exit(fixture, seed);
    fixture.seeds.pop();
    wait_for_voters(fixture);
}

pub(super) fn rotate_key(fixture: &mut Fixture, name: &str) {
    let address = fixture.cluster.address(HELD_BACK);
    let text = fixture.stdout(&format!("{name} --exchange {address}"));
    assert!(text.contains("new private key"), "{text}");
    assert!(text.contains("after the restart, copy only the changed line"), "{text}");
    // Starting a node writes the seed list again, from these records.
    let list = std::fs::read_to_string(fixture.cluster.path().join("config.csv")).unwrap();
    let key = list.lines().nth(HELD_BACK).unwrap().rsplit(',').next().map(str::to_owned);
    assert_ne!(std::mem::replace(&mut fixture.cluster.cluster.nodes[HELD_BACK].record.key, key.clone()), key);
    assert_eq!(fixture.cluster.stop(HELD_BACK), Some(0));
    start(fixture, HELD_BACK);
    fixture.cluster.wait_for_all("SEED_KEY", &[0]);
    wait_for_voters(fixture);
}

fn assert_describes_cluster(fixture: &Fixture, text: &str) {
    let version = format!("version {}, secure", Version::LATEST);
    let members = format!(", {} members", fixture.members.len());
    let lease = format!("longest lease {LEASE}");
    for part in ["confirmed by a quorum", &version, &members, "tokens 2, of which 1 revoked", &lease] {
        assert!(text.contains(part), "no {part:?} in {text}");
    }
}

pub(super) fn save(fixture: &mut Fixture, name: &str) {
    assert_describes_cluster(fixture, &fixture.stdout(&format!("{name} cluster.backup")));
}

pub(super) fn verify(fixture: &mut Fixture, name: &str) {
    assert_describes_cluster(fixture, &fixture.stdout(&format!("{name} cluster.backup")));
}

/// All members must rejoin the restored seed by themselves, with their tags, services, drain state and campaigns.
pub(super) fn restore(fixture: &mut Fixture, name: &str) {
    for seed in std::mem::replace(&mut fixture.seeds, vec![0]) {
        fixture.cluster.kill(seed);
    }
    delete_data(fixture, 0);
    fixture.stdout(&format!("{name} cluster.backup --address {}", fixture.cluster.address(0)));
    // The rejoin period grows with the failure timeout. With the fixture's, the seed would serve no view for 50 s.
    let options = &mut fixture.cluster.cluster.layout.seed_args;
    "1200ms".clone_into(options.iter_mut().find(|option| *option == LONG_TIMEOUTS[1]).unwrap());
    let mark = fixture.cluster.mark();
    start(fixture, 0);
    for member in &mut fixture.members {
        let incarnation = wait_for_admission(&mut fixture.cluster, &[0], mark, member.address);
        assert!(incarnation > std::mem::replace(&mut member.incarnation, incarnation));
    }
}
