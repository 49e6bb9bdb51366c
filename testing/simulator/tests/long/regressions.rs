//! Runs that once failed. Their plans are in `testing/simulator/tests/plans`, so the generator does not affect them.

use std::path::{Path, PathBuf};

use coterie_common::base::limits::ADDRESS_BAR_TIME;
use coterie_simulator::check::report::RunReport;
use coterie_simulator::plan::{Plan, file};
use coterie_simulator::run::run;

fn plan_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/plans/{name}.json"))
}

/// Runs the plan with this name under all invariants.
fn run_pinned(name: &str) -> RunReport {
    let path = plan_path(name);
    run(&file::read(&path).unwrap(), None)
        .unwrap_or_else(|violation| panic!("{violation}; to reproduce: cargo sim --plan {}", path.display()))
}

/// Runs a plan whose outcome depends on timing with 25 RNG seeds. All must pass, and one must reach `mark`.
fn assert_some_timing_reaches(name: &str, mark: &str) {
    let mut plan = file::read(&plan_path(name)).unwrap();
    let mut hits = 0;
    for _ in 0..25 {
        let report =
            run(&plan, None).unwrap_or_else(|violation| panic!("RNG seed {}: {violation}", plan.rng_seed));
        hits += report.marks.get(mark);
        plan.rng_seed += 1;
    }
    assert!(hits > 0, "{name} no longer reaches {mark}");
}

fn assert_passes_with_reset(name: &str) {
    assert!(run_pinned(name).marks.get("epoch_resets") > 0, "the restore of {name} loses no change");
}

/// The seed of a recovered cluster restarts just after a peer has moved to it. The last claims of the lost seeds were a
/// majority of the peer's list, so the peer went back to the former cluster.
#[test]
fn peer_stays_with_recovered_cluster() {
    let marks = run_pinned("peer_stays_with_recovered_cluster").marks;
    assert_eq!((marks.get("clusters_recovered"), marks.get("epoch_resets")), (1, 0));
}

/// A peer is revoked, or loses its token, around a recovery. The only seed was no majority of the peer's list, so the
/// peer retried without end, or until its bar had ended.
#[test]
fn rejected_peers_of_a_recovered_cluster_exit() {
    for name in [
        "barred_peer_with_leases",
        "barred_peer_without_leases",
        "barred_peer_with_random_knobs",
        "cut_off_peer_with_revoked_token",
    ] {
        let report = run_pinned(name);
        assert_eq!(report.marks.get("clusters_recovered"), 1, "{name}");
        assert!(report.marks.get("revoked_peers_rejected") > 0, "{name}");
        assert!(report.simulated < ADDRESS_BAR_TIME, "{name}: {:?}", report.simulated);
    }
}

/// A paused leader proposes an upgrade, learns that a seed was rolled back, and then learns that the proposal failed.
/// It proposed the entry again without a second check.
#[test]
fn upgrade_is_not_proposed_again_after_a_rollback() {
    assert!(
        run_pinned("upgrade_is_not_proposed_again_after_a_rollback").marks.get("programs_rolled_back") > 0
    );
}

/// The simulated operator must keep intact seeds that a long-isolated peer has in its list. The peer was
/// left with three addresses that would never answer again, from which no peer can recover.
#[test]
fn operator_keeps_seeds_known_to_isolated_peer() {
    run_pinned("operator_keeps_seeds_known_to_isolated_peer");
}

/// Two of five seeds restart empty while the others are down. They were a majority of their initial list of three, and
/// bootstrapped a second cluster. Bootstrap must wait until every listed seed has answered and is empty.
#[test]
fn wiped_seeds_bootstrap_no_second_cluster() {
    run_pinned("wiped_seeds_bootstrap_no_second_cluster");
}

/// Three of seven seeds lost their data directories. Two have exited, and one has just restarted empty. The leader
/// counted that one as connected and allowed another removal, which left three of six seeds. An empty seed must not
/// count towards the quorum, and the simulated operator must not request such a removal.
#[test]
fn wiped_seed_does_not_count_for_quorum() {
    run_pinned("wiped_seed_does_not_count_for_quorum");
}

/// Peers are cut off together with a seed that is being replaced. While it caught up, the seed sent them an
/// intermediate seed list without itself. They moved to two other seeds, which then lost their data directories. A seed
/// must send only the last list of a batch, and a peer whose seeds are all silent must try its older lists.
#[test]
fn peers_recover_from_intermediate_seed_list() {
    run_pinned("peers_recover_from_intermediate_seed_list");
}

/// A new leader pauses before it applies its first entry, and its disk finishes the write meanwhile. The simulator must
/// deliver that entry on resume. Otherwise the seed never starts leading and the cluster is stuck.
#[test]
fn leader_paused_during_write_resumes() {
    run_pinned("leader_paused_during_write_resumes");
}

/// A seed's late `Ended` about an incarnation of the discarded history made the peer give up its new incarnation.
#[test]
fn late_removal_of_a_discarded_incarnation_is_ignored() {
    assert_passes_with_reset("late_removal_of_a_discarded_incarnation_is_ignored");
}

/// A removed peer delivered buffered broadcasts while it rejoined, forgot them when it reset its epochs, and delivered
/// them again.
#[test]
fn reset_during_rejoin_delivers_no_message_twice() {
    assert_passes_with_reset("reset_during_rejoin_delivers_no_message_twice");
}

/// The new history gives a discarded seed's ID to another host. The checker mistook the two for one process.
#[test]
fn seed_id_can_be_reused_after_a_restore() {
    assert_passes_with_reset("seed_id_can_be_reused_after_a_restore");
}

/// A peer got the same incarnation in both histories, and its first new message was dropped as a replay.
#[test]
fn message_of_a_reused_incarnation_is_delivered() {
    assert_passes_with_reset("message_of_a_reused_incarnation_is_delivered");
}

/// A peer was still joining when the cluster was recovered. When the only seed became unreachable, the last claims of
/// the lost seeds led the peer back to the former cluster.
#[test]
fn joiner_stays_with_recovered_cluster() {
    let marks = run_pinned("joiner_stays_with_recovered_cluster").marks;
    assert_eq!((marks.get("clusters_recovered"), marks.get("epoch_resets")), (1, 0));
}

/// A peer is revoked while seeds are added, and most of the seeds that it knows then lose their data directories. The
/// others are no majority of its list, so the peer keeps retrying. It must not become a member again.
#[test]
fn revoked_peer_without_most_of_its_seeds_stays_out() {
    assert_some_timing_reaches("revoked_peer_without_most_of_its_seeds", "revoked_peers_stopped");
}

/// A peer is declared dead, and a member that shares its reusable token is then revoked. Only one of the three seeds that
/// the peer knows is left, so the peer keeps retrying. The operator stops it, although it was not revoked itself.
#[test]
fn peer_with_shared_revoked_token_and_without_most_of_its_seeds_stays_out() {
    assert_some_timing_reaches("shared_revoked_token_without_most_seeds", "peers_stopped_for_shared_token");
}

/// A new process gets the member ID that its address had before the restore, and the others still hold a broadcast of
/// that ID. They dropped the new process's first broadcast as a replay.
#[test]
fn broadcast_under_reused_member_id_is_delivered() {
    assert_passes_with_reset("broadcast_under_reused_member_id_is_delivered");
}

/// The seeds restart without `--lease`, one by one. The peer needs no new session with the last one, and must still lead
/// under the default lease.
#[test]
fn peer_campaigns_after_the_lease_option_is_removed() {
    assert!(run_pinned("peer_campaigns_after_the_lease_option_is_removed").marks.get("campaigns_led") > 0);
}

/// A peer misses a restore, and a later join replaces the only member in which the histories differ. Its services are
/// then those of the log, but it has seen them change at another epoch.
#[test]
fn peer_converges_without_detecting_the_restore() {
    assert_passes_with_reset("peer_converges_without_detecting_the_restore");
}

/// A peer that has not detected a restore gets an update without tags, of a member that its view lacks.
#[test]
fn compact_update_of_a_member_from_another_history() {
    run_pinned("compact_update_of_a_member_from_another_history");
}

/// A seed answers an update after it has applied the next one, which adds a candidacy beyond the member's scope.
#[test]
fn late_answer_refuses_no_later_candidacy() {
    run_pinned("late_answer_refuses_no_later_candidacy");
}

/// A restore discards an instance with its own address, which no advertisement shows. A later change of the same member
/// makes a peer's view equal to the seeds' before its history check has ended.
#[test]
fn histories_differ_only_in_a_registered_instance() {
    assert_passes_with_reset("histories_differ_only_in_a_registered_instance");
}

/// Three of six seeds support a revocation, and then a seed is removed. The supporters are now a majority, so a
/// repeated request must remove the member.
#[test]
fn revocation_completes_after_a_seed_is_removed() {
    run_pinned("revocation_completes_after_a_seed_is_removed");
}

/// The peers follow one recovery, and the operator then recovers another survivor. No seed serves those peers, so a leave
/// times out and the neighbours rightly suspect the member.
#[test]
fn abandoned_peer_cannot_leave() {
    let marks = run_pinned("abandoned_peer_cannot_leave").marks;
    assert_eq!(marks.get("recoveries_by_second_survivor"), 1);
    assert!(marks.get("abandoned_peers_restarted") > 0);
}

/// A member is marked as unreachable, and the mark is cleared. The first recovery loses both entries, and the second commits
/// them again. The probes from before the recoveries still justify them.
#[test]
fn mark_is_committed_again_by_a_second_survivor() {
    let marks = run_pinned("mark_is_committed_again_by_a_second_survivor").marks;
    assert_eq!(
        (marks.get("recoveries_by_second_survivor"), marks.get("recoveries_with_lost_entries")),
        (1, 2)
    );
}

/// An isolated former leader has a long log that lacks a committed entry. Only the other two seeds have that entry, so
/// the simulator must put neither back on an older copy of its directory.
#[test]
fn uncommitted_entries_do_not_permit_an_older_copy() {
    assert_some_timing_reaches(
        "uncommitted_entries_do_not_permit_an_older_copy",
        "older_copies_refused_for_other_entries",
    );
}

/// The answer to a history check is delayed. Another seed pushes a newer shard table meanwhile, and is then killed. The
/// older table of the first seed shows no restore, so the owner keeps its shards.
#[test]
fn late_history_read_keeps_shards() {
    assert!(run_pinned("late_history_read_keeps_shards").marks.get("history_checks") > 0);
}

/// A member reports one lost message. A neighbour with a faster clock then dates the next lost one before that member's join.
#[test]
fn drifting_age_hides_no_later_loss() {
    run_pinned("drifting_age_hides_no_later_loss");
}

/// Gossip and its repair must not fill an outbox, because each closed link causes a suspicion. With the plan's 16 frames,
/// a few links still close. A real outbox has 16,384.
#[test]
fn gossip_flood_with_small_outboxes() {
    run_pinned("gossip_flood_with_small_outboxes");
    let mut plan: Plan = file::read(&plan_path("gossip_flood_with_small_outboxes")).unwrap();
    plan.swarm.cpu_model.as_mut().unwrap().outbox = 128;
    let marks = run(&plan, None).unwrap().marks;
    assert!(marks.get("gossip_left_out") > 0);
    assert_eq!(marks.get("connections_cut_off"), 0);
}

/// A session may request two views per second. A rejoiner's fetch exceeded that, and the peer retried without a pause.
#[test]
fn rejoiner_with_few_views_per_second() {
    run_pinned("rejoiner_with_few_views_per_second");
}

/// A session may request two views per second. Each history check opened a session and requested the digest, so the seed
/// closed the session at the request for the list.
#[test]
fn rollback_is_found_with_few_views_per_second() {
    assert_passes_with_reset("rollback_is_found_with_few_views_per_second");
}

/// A joiner notices a restore and keeps its sessions. Its initial list lacks the seeds that it needs for a lease.
#[test]
fn joiner_keeps_the_added_seeds_over_a_restore() {
    let report = run_pinned("joiner_notices_a_restore_with_added_seeds");
    assert!(report.simulated < std::time::Duration::from_secs(300), "{:?}", report.simulated);
}

/// Two seeds restart with a lease that the leader does not know, and then most peers restart. The leader repeated each
/// join ballot after 25 ms, and every round probed the joiner.
#[test]
fn joins_back_off_for_an_unknown_lease() {
    run_pinned("joins_back_off_for_an_unknown_lease");
}

/// A decline ends while the holder of the lent shard is unreachable. That state is not balanced, because the shard returns
/// when the mark ends.
#[test]
fn lent_shard_returns_when_a_mark_ends() {
    run_pinned("lent_shard_returns_when_a_mark_ends");
}

/// Retransmissions gave a member a long round trip. The leader therefore probed for 4.8 s, and accepted evidence that was
/// too old for the invariant.
#[test]
fn lossy_member_gets_a_longer_ballot() {
    run_pinned("lossy_member_gets_a_longer_ballot");
}

/// Two workers start in the instant in which their peer's leave times out. The second must not count as waiting.
#[test]
fn peer_exits_between_two_candidacies() {
    run_pinned("peer_exits_between_two_candidacies");
}

/// All seeds lose power, and return while a holder of 1.1 s waits for the answer to a connection. Another holder is back
/// first, so the seeds wait for only one lease.
#[test]
fn short_lease_reconnects_to_returning_hosts() {
    run_pinned("short_lease_reconnects_to_returning_hosts");
}

/// After a rollback, a peer's instances hide the service in which its catalog differs from the log. The peer is still stale.
#[test]
fn instances_hide_a_service_of_a_discarded_history() {
    assert_passes_with_reset("instances_hide_a_service_of_a_discarded_history");
}

/// A seed is downgraded to version 8 before the bootstrap, so the cluster grants no leases and elects no leader. The
/// checker must not blame a peer's network cut for that.
#[test]
fn cut_blocks_no_work_in_a_cluster_without_leases() {
    run_pinned("cut_blocks_no_work_in_a_cluster_without_leases");
}
