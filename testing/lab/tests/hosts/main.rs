//! Tests of host failures and network faults. Most run twice: in containers and in network namespaces.
//!
//! Run `cargo test --profile optimized -p coterie-lab --features hosts --test hosts`. Containers need a Docker engine
//! and `COTERIE_IMAGE`, the name of an image built from the Dockerfile. Namespaces need root. A test whose requirement
//! is missing prints one line and passes.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod changes;
#[path = "../../../../cli/tests/common/mod.rs"]
mod common;
mod compose;
mod disks;
mod hosts;
mod large_packets;
mod matrix;
mod names;
mod scenarios;
mod soak;

use std::io::Write;

use coterie_lab::{Lab, Material, engine_answers, may_make_disks, may_make_namespaces};
use hosts::Hosts;

/// Reports a skipped test. It writes to stderr directly, because the harness captures the output of passing tests.
fn say_missing(what: &str) {
    let _ = writeln!(std::io::stderr(), "not run: {what}");
}

fn containers() -> Option<Material> {
    match std::env::var("COTERIE_IMAGE") {
        Ok(image) => {
            assert!(engine_answers(), "COTERIE_IMAGE is {image}, but no Docker engine answers");
            assert!(Lab::may_break_networks(), "network faults require root, nsenter and iptables");
            Some(Material::Containers { image })
        }
        Err(_) => {
            say_missing("containers: COTERIE_IMAGE does not name an image");
            None
        }
    }
}

fn namespaces() -> Option<Material> {
    if may_make_namespaces() {
        return Some(Material::Namespaces { program: common::program() });
    }
    say_missing("network namespaces: they require root");
    None
}

fn namespaces_with_disks() -> Option<Material> {
    if may_make_disks() {
        return namespaces();
    }
    say_missing("disks that hang: there is no loop device, or no mkfs.ext4");
    None
}

#[test]
fn the_compose_file_starts_nine_healthy_nodes_and_more_on_request() {
    // This test needs neither root nor network faults.
    if let Ok(image) = std::env::var("COTERIE_IMAGE") {
        compose::the_compose_file_starts_nine_healthy_nodes_and_more_on_request(&image);
    }
}

#[test]
fn a_path_on_which_large_packets_are_lost_is_good_enough() {
    // A restarted container would get a new network namespace without the rules.
    if let Some(material) = namespaces() {
        large_packets::a_path_on_which_large_packets_are_lost_is_good_enough(material);
    }
}

#[test]
fn a_name_server_that_is_silent_holds_up_no_end() {
    if namespaces().is_some() {
        names::a_name_server_that_is_silent_holds_up_no_end();
    }
}

#[test]
fn of_a_name_with_several_addresses_all_are_tried() {
    if namespaces().is_some() {
        names::of_a_name_with_several_addresses_all_are_tried();
    }
}

#[test]
fn a_seed_that_returns_under_another_address_is_found_again() {
    if let Some(material) = containers() {
        scenarios::a_seed_that_returns_under_another_address_is_found_again(material);
    }
}

#[test]
fn a_follower_whose_disk_hangs_is_missed_by_nobody() {
    if let Some(material) = namespaces_with_disks() {
        disks::a_follower_whose_disk_hangs_is_missed_by_nobody(material);
    }
}

#[test]
fn a_leader_whose_disk_hangs_is_missed_by_nobody() {
    if let Some(material) = namespaces_with_disks() {
        disks::a_leader_whose_disk_hangs_is_missed_by_nobody(material);
    }
}

#[test]
fn a_leader_that_is_killed_while_its_disk_hangs_comes_back() {
    if let Some(material) = namespaces_with_disks() {
        disks::a_leader_that_is_killed_while_its_disk_hangs_comes_back(material);
    }
}

#[test]
fn seeds_are_changed_by_a_program_on_a_seeds_own_host() {
    if let Some(material) = namespaces() {
        changes::seeds_are_changed_by_a_program_on_a_seeds_own_host(material);
    }
}

#[test]
fn on_a_quick_network_silence_is_found_quickly_and_lost_packets_end_nobody() {
    if let Some(material) = namespaces() {
        scenarios::on_a_quick_network_silence_is_found_quickly_and_lost_packets_end_nobody(material);
    }
}

#[test]
fn all_others_go_on_whatever_happens_to_a_leader_or_a_peer() {
    if namespaces().is_some() {
        matrix::all_others_go_on_whatever_happens_to_a_leader_or_a_peer();
    }
}

#[test]
fn nobody_dies_of_the_way_between_two_continents() {
    if namespaces().is_some() {
        soak::nobody_dies_of_the_way_between_two_continents();
    }
}

/// Generates two tests for each scenario: one in containers and one in network namespaces.
macro_rules! tell {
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

tell! {
    a_killed_node_is_confirmed_dead_and_returns_when_it_is_started_again
    a_node_that_is_stopped_leaves_in_order
    a_paused_peer_is_removed_and_is_back_within_three_seconds
    a_disconnected_peer_is_removed_and_is_back_within_three_seconds
    seeds_may_be_killed_one_by_one_and_nothing_is_lost
    all_seeds_may_be_restarted_at_once
    a_seed_without_its_disk_ends_with_advice
    of_two_neighbours_that_hear_each_other_one_way_neither_dies
    two_peers_that_are_cut_from_each_other_both_live
    a_peer_that_only_seeds_can_reach_is_no_dead_peer
    a_peer_that_no_seed_can_reach_is_removed_and_comes_back
    a_leader_that_is_cut_from_everybody_is_succeeded
    a_split_of_the_seeds_commits_on_one_side_and_heals_within_five_seconds
    nobody_dies_of_lost_packets_and_the_dead_are_still_found
    a_lab_leaves_nothing_behind
    a_lab_whose_owner_is_killed_leaves_nothing_behind
}
