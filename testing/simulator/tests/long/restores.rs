//! Random plans with a restore of all seeds that once failed.

use coterie_common::Version;
use coterie_simulator::plan::Plan;
use coterie_simulator::run::run;

fn assert_passes(number: u64) {
    // These plans failed without campaigns and later faults, which would change their timing.
    let marks = run(&Plan::up_to_version(number, Version::THIRD), None)
        .unwrap_or_else(|violation| panic!("{violation}"))
        .marks;
    assert!(marks.get("epoch_resets") > 0, "plan {number} no longer has a restore that loses changes");
}

/// A seed's late `Ended` about an incarnation of the discarded history made the peer give up its new incarnation.
#[test]
fn late_removal_of_a_discarded_incarnation_is_ignored() {
    assert_passes(4_643);
}

/// A removed peer delivered buffered broadcasts while it rejoined, forgot them when it reset its epochs, and delivered
/// them again.
#[test]
fn reset_during_rejoin_delivers_no_message_twice() {
    assert_passes(8_507);
}

/// The new history gives a discarded seed's ID to another host. The checker mistook the two for one process.
#[test]
fn seed_id_can_be_reused_after_a_restore() {
    assert_passes(3_500_003_673);
}

/// A peer got the same incarnation in both histories, and its first new message was dropped as a replay.
#[test]
fn message_of_a_reused_incarnation_is_delivered() {
    assert_passes(3_600_008_769);
}
