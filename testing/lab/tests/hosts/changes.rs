//! Tests of the hosts from which the seed set may be changed.

use coterie_lab::Material;

use super::Hosts;

pub(crate) fn seeds_are_changed_by_a_program_on_a_seeds_own_host(material: Material) {
    let mut hosts = Hosts::form(material, 3, 2);
    let seed = hosts.seeds()[0];
    let elsewhere = hosts.peers()[0];
    let own = hosts.address(seed).to_string();
    let add = ["seed-add", "192.0.2.1:5014", "--seed", &own];
    let refused = hosts.run_on(elsewhere, &add);
    let said = String::from_utf8(refused.stderr).unwrap();
    assert!(!refused.status.success(), "{said}");
    assert!(
        said.contains("not_allowed: this seed's --changes-from setting does not allow this request"),
        "{said}"
    );
    // The request uses the host's network address, not loopback.
    let taken = hosts.run_on(seed, &add);
    assert!(taken.status.success(), "{}", String::from_utf8_lossy(&taken.stderr));
    // With a seed list, the command tries each seed until one allows the change.
    let list = hosts.lab.path().join("list-of-all.csv");
    let others = [2, 1, 0].map(|seed| hosts.address(hosts.seeds()[seed]));
    std::fs::write(&list, others.map(|other| format!("{},{}\n", other.ip(), other.port())).concat()).unwrap();
    let list = list.display().to_string();
    let removed = hosts.run_on(seed, &["seed-remove", "192.0.2.1:5014", "--config", &list]);
    assert!(removed.status.success(), "{}", String::from_utf8_lossy(&removed.stderr));
}
