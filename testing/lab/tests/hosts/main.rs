//! Tests of host failures and network faults. Most run twice: in containers and in network namespaces.
//!
//! `docs/internals/testing.md` has the commands. Containers need a Docker engine and `COTERIE_IMAGE`, the name of an image
//! built from the Dockerfile. Namespaces need root. A test whose requirement is missing fails, unless
//! `COTERIE_TEST_SKIP_MISSING` is set.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod addresses;
mod changes;
mod compose;
mod cpu_quota;
mod disks;
mod hosts;
mod large_packets;
mod leases;
mod loss;
mod matrix;
mod names;
mod scenarios;

use std::io::Write;

use coterie_lab::{HostKind, Lab, engine_answers, may_make_disks, may_make_namespaces};
use coterie_test_support as common;
use hosts::Hosts;

/// Fails unless the developer allows skipping. It writes to stderr directly, because the harness captures the output of
/// passing tests.
fn report_skipped(reason: &str) {
    let may_skip = std::env::var_os("COTERIE_TEST_SKIP_MISSING").is_some();
    assert!(may_skip, "cannot test {reason}; set COTERIE_TEST_SKIP_MISSING=1 to skip such tests");
    let _ = writeln!(std::io::stderr(), "not run: {reason}");
}

/// Returns a command for the benchmarks' program of this build. It runs the nodes of the tested program.
fn benchmark_command() -> std::process::Command {
    let program = common::built("benchmark").expect("benchmark is missing; run cargo build --workspace");
    let mut command = std::process::Command::new(program);
    command.env("COTERIE_TESTED_PROGRAM", common::program());
    command.env(coterie_local_cluster::process::DIES_WITH, std::process::id().to_string());
    command
}

fn containers() -> Option<HostKind> {
    match std::env::var("COTERIE_IMAGE") {
        Ok(image) => {
            assert!(engine_answers(), "COTERIE_IMAGE is {image}, but no Docker engine answers");
            assert!(Lab::may_break_networks(), "network faults require root, nsenter and iptables");
            Some(HostKind::Containers { image })
        }
        Err(_) => {
            report_skipped("containers: COTERIE_IMAGE does not name an image");
            None
        }
    }
}

fn namespaces() -> Option<HostKind> {
    if may_make_namespaces() {
        return Some(HostKind::Namespaces { program: common::program() });
    }
    report_skipped("network namespaces: they require root");
    None
}

fn namespaces_with_disks() -> Option<HostKind> {
    if may_make_disks() {
        return namespaces();
    }
    report_skipped("disks that hang: there is no loop device, or no mkfs.ext4");
    None
}

#[test]
fn compose_file_starts_and_scales() {
    // This test needs neither root nor network faults.
    match std::env::var("COTERIE_IMAGE") {
        Ok(image) => compose::compose_file_starts_and_scales(&image),
        Err(_) => report_skipped("Compose: COTERIE_IMAGE does not name an image"),
    }
}

#[test]
fn cluster_works_with_mtu_black_hole() {
    // A restarted container would get a new network namespace without the rules.
    if let Some(material) = namespaces() {
        large_packets::cluster_works_with_mtu_black_hole(material);
    }
}

#[test]
fn leader_that_gets_no_long_request_gives_way() {
    if let Some(material) = namespaces() {
        large_packets::leader_behind_a_black_hole_gives_way(material, true);
    }
}

#[test]
fn leader_whose_long_proposals_are_lost_gives_way() {
    if let Some(material) = namespaces() {
        large_packets::leader_behind_a_black_hole_gives_way(material, false);
    }
}

#[test]
fn silent_name_server_does_not_delay_exit() {
    if namespaces().is_some() {
        names::silent_name_server_does_not_delay_exit();
    }
}

#[test]
fn all_addresses_of_name_are_tried() {
    if namespaces().is_some() {
        names::all_addresses_of_name_are_tried();
    }
}

#[test]
fn nodes_wait_for_late_and_stale_names() {
    if namespaces().is_some() {
        addresses::nodes_wait_for_late_and_stale_names();
    }
}

#[test]
fn both_address_families_work() {
    if namespaces().is_some() {
        addresses::both_address_families_work();
    }
}

#[test]
fn peers_follow_the_address_of_their_host() {
    if namespaces().is_some() {
        addresses::peers_follow_the_address_of_their_host();
    }
}

#[test]
fn keyless_seed_refuses_a_name_beyond_the_loopback() {
    if namespaces().is_some() {
        addresses::keyless_seed_refuses_a_name_beyond_the_loopback();
    }
}

#[test]
fn keyless_cluster_spans_hosts_if_its_seeds_opt_out() {
    if namespaces().is_some() {
        addresses::keyless_cluster_spans_hosts_if_its_seeds_opt_out();
    }
}

#[test]
fn loopback_name_is_reported() {
    if namespaces().is_some() {
        addresses::loopback_name_is_reported();
    }
}

#[test]
fn running_cluster_outlasts_its_name_server() {
    if namespaces().is_some() {
        addresses::running_cluster_outlasts_its_name_server();
    }
}

#[test]
fn auto_prefers_a_stable_address() {
    if namespaces().is_some() {
        addresses::auto_prefers_a_stable_address();
    }
}

#[test]
fn secure_members_accept_a_drain_from_any_host() {
    if namespaces().is_some() {
        addresses::secure_members_accept_a_drain_from_any_host();
    }
}

#[test]
fn nodes_behind_nat_reach_themselves() {
    if namespaces().is_some() {
        addresses::nodes_behind_nat_reach_themselves();
    }
}

#[test]
fn check_behind_hairpinning_nat_ignores_the_loopback() {
    if namespaces().is_some() {
        addresses::check_behind_hairpinning_nat_ignores_the_loopback();
    }
}

#[test]
fn seed_with_new_ip_reconnects() {
    if let Some(material) = containers() {
        scenarios::seed_with_new_ip_reconnects(material);
    }
}

#[test]
fn hung_follower_disk_is_tolerated() {
    if let Some(material) = namespaces_with_disks() {
        disks::hung_follower_disk_is_tolerated(material);
    }
}

#[test]
fn hung_leader_disk_transfers_leadership() {
    if let Some(material) = namespaces_with_disks() {
        disks::hung_leader_disk_transfers_leadership(material);
    }
}

#[test]
fn leader_killed_on_hung_disk_recovers() {
    if let Some(material) = namespaces_with_disks() {
        disks::leader_killed_on_hung_disk_recovers(material);
    }
}

#[test]
fn seed_changes_require_seed_host() {
    if let Some(material) = namespaces() {
        changes::seed_changes_require_seed_host(material);
    }
}

#[test]
fn lan_preset_detects_fast_and_tolerates_loss() {
    if let Some(material) = namespaces() {
        scenarios::lan_preset_detects_fast_and_tolerates_loss(material);
    }
}

#[test]
fn cut_off_plain_member_is_marked_and_tolerated() {
    if let Some(material) = namespaces() {
        leases::cut_off_plain_member_is_marked_and_tolerated(material);
    }
}

#[test]
fn cut_off_holder_is_marked_and_tolerated() {
    if let Some(material) = namespaces() {
        leases::cut_off_holder_is_marked_and_tolerated(material);
    }
}

#[test]
fn distant_holder_names_the_lease_that_fits() {
    if let Some(material) = namespaces() {
        leases::distant_holder_names_the_lease_that_fits(material);
    }
}

#[test]
fn cluster_recovers_from_leader_and_peer_faults() {
    if namespaces().is_some() {
        matrix::cluster_recovers_from_leader_and_peer_faults();
    }
}

#[test]
fn wan_delay_and_loss_remove_no_member() {
    if namespaces().is_some() {
        loss::wan_delay_and_loss_remove_no_member();
    }
}

/// Generates two tests for each scenario: one in containers and one in network namespaces.
macro_rules! scenario_tests {
    ($($scenario:ident)*) => {
        mod in_containers {
            $(#[test]
            fn $scenario() {
                if let Some(material) = super::containers() {
                    super::scenarios::$scenario(material);
                }
            })*
        }
        mod in_namespaces {
            $(#[test]
            fn $scenario() {
                if let Some(material) = super::namespaces() {
                    super::scenarios::$scenario(material);
                }
            })*
        }
    };
}

scenario_tests! {
    killed_peer_is_removed_and_rejoins
    killed_plain_peer_waits_for_no_tolerance_or_lease
    stopped_node_leaves_gracefully
    paused_peer_is_removed_and_rejoins
    disconnected_peer_is_removed_and_rejoins
    peer_rejoins_after_its_sessions_time_out
    killing_seeds_in_turn_loses_nothing
    restarting_all_seeds_keeps_members
    seed_with_erased_disk_exits_with_advice
    one_way_cut_removes_neither_peer
    two_way_cut_removes_neither_peer
    peer_reachable_only_by_seeds_stays
    peer_cut_from_seeds_is_removed
    isolated_leader_is_replaced
    partition_commits_on_majority_and_heals
    packet_loss_removes_only_dead_peers
    dropped_lab_cleans_up
    killed_lab_process_cleans_up
}
