//! Coverage marks: counters of the rare events that a batch of runs has reached.
//!
//! A simulation that never rejects a ballot proves nothing about rejected ballots. The cores already count rare events
//! for their metrics. A batch adds up those counters and some log events, and fails if a required mark is zero.

use std::collections::BTreeMap;

use coterie_common::EventLine;

/// The marks that a batch of a few hundred runs must reach.
pub const MARKS: [&str; 143] = [
    // links and gossip
    "links_refused_full",
    "links_duplicate",
    "dials_superfluous",
    "dials_met_other_run_id",
    "hellos_waited",
    "gossip_duplicates",
    "gossip_repaired",
    "gossip_left_out",
    "gossip_unrepaired",
    // suspicions
    "cause_connection_lost",
    "cause_pings_missed",
    "cause_connect_refused",
    "loops_late",
    "links_silent_together",
    "jurors_replaced",
    "juries_alive",
    "juries_undecided",
    "suspicions_joined",
    "reports_repeated",
    "reports_rejected",
    "probes_of_distant_sites",
    "probes_of_jittery_sites",
    // ballots
    "ballots_rejected",
    "ballots_joined",
    "ballots_retried",
    "ballots_of_absence",
    "deaths_together",
    "votes_out_of_place",
    "proposals_failed",
    "proposals_waited",
    "admissions_retried",
    // views
    "sessions_behind",
    "views_whole",
    "snapshots_installed",
    "rejoins",
    "replacements",
    "departures",
    // seeds
    "leaders_changed",
    "leaders_replaced_by_proof",
    "entries_truncated",
    "seeds_without_directory",
    "directories_restored",
    "copies_refused",
    "directories_lost_before_the_beginning",
    "directories_mistaken",
    "seeds_of_other_clusters_refused",
    "sessions_of_other_clusters",
    "seed_ids_assigned",
    "seeds_removed",
    "voter_changes",
    "seeds_changed",
    "hosts_dark",
    // middleboxes, revocations and restores
    "connections_reset",
    "connections_ended_at_proxy",
    "impostors_admitted",
    "revocations_requested",
    "revoked_peers_rejected",
    "token_files_read",
    "votes_withheld",
    "seeds_restored",
    "history_checks",
    "reads_failed",
    "epoch_resets",
    // versions
    "programs_upgraded",
    "programs_rolled_back",
    "upgrades_committed",
    "upgrades_refused",
    "outdated_logs_raised",
    "upgrades_by_snapshot",
    "old_members_admitted",
    "stores_refused",
    "outdated_seeds_rejected",
    "outdated_seeds_closed",
    "outdated_seeds_stopped",
    "outdated_seeds_upgraded",
    // elections among members
    "campaigns_led",
    "campaigns_lost_resigned",
    "campaigns_lost_left",
    "campaigns_lost_lease_lapsed",
    "campaigns_lost_cluster_changed",
    "leaders_paused",
    "leaders_killed",
    "leaders_cut_outgoing",
    "campaigns_ended",
    // shard groups
    "shards_granted",
    "shards_requested",
    "shards_dropped",
    "work_failed",
    "shards_lost_left",
    "shards_lost_lease_lapsed",
    "shards_lost_cluster_changed",
    "releases_hanging",
    "candidacies_withdrawn",
    "candidacies_rejected",
    "exits_without_leave",
    // scoped tokens
    "joins_beyond_quota",
    "tags_beyond_scope",
    "tags_beyond_quota",
    "services_beyond_scope",
    "services_beyond_quota",
    "instances_beyond_scope",
    "instances_beyond_quota",
    "campaigns_beyond_scope",
    "campaigns_beyond_quota",
    "candidacies_beyond_scope",
    "candidacies_beyond_quota",
    "instances_beyond_addresses",
    "scoped_joins_forged",
    "scoped_updates_forged",
    // recoveries and changes of the lease
    "clusters_recovered",
    "recoveries_with_lost_entries",
    "recoveries_without_latest_lease",
    "recoveries_of_a_successor",
    "recoveries_by_second_survivor",
    "leases_requested",
    "leases_set",
    "leases_raised",
    "leases_lowered",
    "leases_unset",
    // proved exits
    "deaths_proved",
    "replacements_proved",
    "exits_proved_by_peer",
    "exits_proved_by_successor",
    "heirs_joined",
    "bequests_reported",
    "shards_reclaimed",
    "claims_refused",
    "exits_proved_by_supervisor",
    "exit_reports_lost",
    "exit_reports_ignored_as_late",
    // elections and fault sequences
    "elections_without_winner",
    "sequence_mass_return",
    "sequence_mass_join",
    "sequence_seeds_change_among_losses",
    "sequence_elections_fail",
    // triggers
    "trigger_steal_cpu",
    "trigger_pause_all",
    "trigger_flood",
    "trigger_vote_requests",
    "trigger_mass_death",
    "trigger_mass_join",
    "trigger_slow_disks",
    "trigger_isolate_seeds",
];

/// The marks that a batch of runs with real nodes must reach. Those runs focus on Raft logs and disks.
pub const REAL_NODE_MARKS: [&str; 23] = [
    "ballots_rejected",
    "ballots_joined",
    "cause_connection_lost",
    "cause_pings_missed",
    "departures",
    "ended_in_mid_operation",
    "gossip_repaired",
    "hellos_waited",
    "hosts_dark",
    "juries_undecided",
    "leaders_changed",
    "proposals_failed",
    "proposals_waited",
    "rejoins",
    "replacements",
    "seed_ids_assigned",
    "seeds_changed",
    "seeds_removed",
    "seeds_without_directory",
    "seeds_without_disk",
    "sessions_behind",
    "snapshots_installed",
    "voter_changes",
];

/// Hit counts by mark name.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Marks(BTreeMap<String, u64>);

impl Marks {
    /// Counts one hit of `mark`.
    pub fn hit(&mut self, mark: &str) {
        self.add(mark, 1);
    }

    /// Counts `times` hits of `mark`.
    pub fn add(&mut self, mark: &str, times: u64) {
        match self.0.get_mut(mark) {
            // A corrupt neighbour can make a peer count any number of missed broadcasts.
            Some(count) => *count = count.saturating_add(times),
            None => drop(self.0.insert(mark.to_owned(), times)),
        }
    }

    /// Adds the counters of a core.
    pub fn add_counters(&mut self, counters: &BTreeMap<&'static str, u64>) {
        counters.iter().for_each(|(name, times)| self.add(name, *times));
    }

    /// Counts the mark, if any, that corresponds to a log event.
    pub fn record_line(&mut self, line: &EventLine) {
        match line.event() {
            "SUSPICION" => {
                if let Some(cause) = line.get("cause") {
                    self.hit(&format!("cause_{cause}"));
                }
            }
            "DECLARED_DEAD" => self.hit("rejoins"),
            "LEFT" => self.hit("departures"),
            "LEADER" => self.hit("leaders_changed"),
            _ => {}
        }
    }

    /// Adds the counts of another run.
    pub fn merge(&mut self, other: &Marks) {
        other.0.iter().for_each(|(mark, times)| self.add(mark, *times));
    }

    /// Returns the number of suspicions of any cause.
    pub fn suspicions(&self) -> u64 {
        let causes = ["connection_lost", "pings_missed", "connect_refused", "asked", "absent", "deaf"];
        causes.iter().map(|cause| self.get(&format!("cause_{cause}"))).sum()
    }

    /// Returns the number of hits of `mark`.
    pub fn get(&self, mark: &str) -> u64 {
        self.0.get(mark).copied().unwrap_or(0)
    }

    /// Returns the marks in `wanted` that have no hits.
    pub fn missing(&self, wanted: &[&'static str]) -> Vec<&'static str> {
        wanted.iter().copied().filter(|mark| self.get(mark) == 0).collect()
    }

    /// Iterates over all marks and their counts, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(mark, times)| (mark.as_str(), *times))
    }
}
