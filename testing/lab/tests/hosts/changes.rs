//! Tests of the hosts from which the seed set may be changed.

use coterie_lab::HostKind;

use super::Hosts;

pub(crate) fn seed_changes_require_seed_host(kind: HostKind) {
    let mut hosts = Hosts::start_cluster(kind, 3, 2);
    let seed = hosts.seeds()[0];
    let other_host = hosts.peers()[0];
    let own = hosts.address(seed).to_string();
    let add = ["seed-add", "192.0.2.1:5014", "--seed", &own];
    let rejected = hosts.run_on(other_host, &add);
    let stderr = String::from_utf8(rejected.stderr).unwrap();
    assert!(!rejected.status.success(), "{stderr}");
    assert!(
        stderr.contains("not_allowed: this seed's --changes-from setting does not allow this request"),
        "{stderr}"
    );
    // The request uses the host's network address, not loopback.
    let accepted = hosts.run_on(seed, &add);
    assert!(accepted.status.success(), "{}", String::from_utf8_lossy(&accepted.stderr));
    // With a seed list, the command tries each seed until one allows the change.
    let list = hosts.lab.path().join("list-of-all.csv");
    let others = [2, 1, 0].map(|seed| hosts.address(hosts.seeds()[seed]));
    std::fs::write(&list, others.map(|other| format!("{},{}\n", other.ip(), other.port())).concat()).unwrap();
    let list = list.display().to_string();
    let removed = hosts.run_on(seed, &["seed-remove", "192.0.2.1:5014", "--config", &list]);
    assert!(removed.status.success(), "{}", String::from_utf8_lossy(&removed.stderr));
}
