//! The safety and liveness invariants, one per file.
//!
//! Injected bugs show that each invariant can fail: see [`crate::plan::injected_bug`].

mod accuracy;
mod agreement;
mod bootstrap_version;
mod calm;
mod catalogs;
mod cluster_version;
mod comeback;
mod completeness;
mod delivered_as_sent;
mod delivered_once;
mod delivered_or_missed;
mod delivered_to_all;
mod departures;
mod durability;
mod epochs;
mod evidence;
mod followers;
mod idle_shards;
mod lapses;
mod leader_order;
mod leaders_agree;
mod leaders_elected;
mod leaders_exclusive;
mod leaders_replaced;
mod leases;
mod limits;
mod no_resurrection;
mod no_unilateral_death;
mod not_silent;
mod old_members;
mod one_history;
mod overlay;
mod pause_tolerance;
mod programs_exclusive;
mod proportion;
mod renewals;
mod restores;
mod scopes;
mod seed_directories;
mod shard_moves;
mod shard_placement;
mod shard_tokens;
mod shard_watchers;
mod shards_assigned;
mod shards_exclusive;
mod shards_kept;
mod stopped_work;
mod unreachable_members;
mod upgrades;

pub(crate) use overlay::overlay_components;

use std::time::Duration;

use coterie_common::base::knob::max_scaled;

use crate::check::invariant::Invariant;

/// Returns the factor by which bounds grow in a run with random knobs. There, limits may be four times as high and
/// pauses a quarter as long.
fn knob_slack() -> f64 {
    max_scaled(Duration::from_secs(1)).as_secs_f64()
}

/// Returns all invariants.
pub fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<agreement::Agreement>::default(),
        Box::<durability::Durability>::default(),
        Box::<no_unilateral_death::NoUnilateralDeath>::default(),
        Box::<accuracy::Accuracy>::default(),
        Box::<pause_tolerance::PauseTolerance>::default(),
        Box::new(calm::Calm),
        Box::<completeness::Completeness>::default(),
        Box::<restores::Restores>::default(),
        Box::new(comeback::Comeback),
        Box::new(delivered_as_sent::DeliveredAsSent),
        Box::<delivered_once::DeliveredOnce>::default(),
        Box::<delivered_to_all::DeliveredToAll>::default(),
        Box::<delivered_or_missed::DeliveredOrMissed>::default(),
        Box::<epochs::Epochs>::default(),
        Box::new(no_resurrection::NoResurrection),
        Box::<evidence::Evidence>::default(),
        Box::<leases::Leases>::default(),
        Box::<limits::Limits>::default(),
        Box::new(overlay::Overlay),
        Box::<departures::Departures>::default(),
        Box::<proportion::Proportion>::default(),
        Box::<seed_directories::SeedDirectories>::default(),
        Box::<one_history::OneHistory>::default(),
        Box::<not_silent::NotSilent>::default(),
        Box::<followers::Followers>::default(),
        Box::<cluster_version::ClusterVersion>::default(),
        Box::<bootstrap_version::BootstrapVersion>::default(),
        Box::<upgrades::Upgrades>::default(),
        Box::<old_members::OldMembers>::default(),
        Box::<leader_order::LeaderOrder>::default(),
        Box::<leaders_agree::LeadersAgree>::default(),
        Box::<leaders_exclusive::LeadersExclusive>::default(),
        Box::<leaders_elected::LeadersElected>::default(),
        Box::<leaders_replaced::LeadersReplaced>::default(),
        Box::<lapses::Lapses>::default(),
        Box::<catalogs::Catalogs>::default(),
        Box::<shard_tokens::ShardTokens>::default(),
        Box::<shards_kept::ShardsKept>::default(),
        Box::<shards_exclusive::ShardsExclusive>::default(),
        Box::<programs_exclusive::ProgramsExclusive>::default(),
        Box::<shards_assigned::ShardsAssigned>::default(),
        Box::<idle_shards::IdleShards>::default(),
        Box::<shard_moves::ShardMoves>::default(),
        Box::<shard_placement::ShardPlacement>::default(),
        Box::<stopped_work::StoppedWork>::default(),
        Box::<unreachable_members::UnreachableMembers>::default(),
        Box::<shard_watchers::ShardWatchers>::default(),
        Box::<scopes::Scopes>::default(),
        Box::<renewals::Renewals>::default(),
    ]
}

/// Returns the invariant with this name, or all invariants for `None`.
pub fn only(name: Option<&str>) -> Vec<Box<dyn Invariant>> {
    let mut invariants = all();
    invariants.retain(|invariant| name.is_none_or(|name| invariant.name() == name));
    invariants
}
