//! Detects that stale registrations are about to fill a peer.
//!
//! A program that registers under a new ID at each start leaves one unhealthy instance behind with each crash.

use std::collections::BTreeMap;

use coterie_common::Health;
use coterie_common::base::limits::{
    CHECKS_PER_MEMBER_MAX, INSTANCE_BYTES_PER_MEMBER_MAX, INSTANCES_PER_MEMBER_MAX,
};

use super::table::{Registration, Table};

/// Returns the warning if the registrations use three quarters of a limit, and a quarter of them is unhealthy.
pub(super) fn stale_warning(table: &Table) -> Option<String> {
    let stale = || table.instances().filter(|it| it.own_health() == Health::Unhealthy);
    let (count, stale_count) = (table.instances().count(), stale().count());
    if 4 * stale_count < count {
        return None;
    }
    let sum = |size: fn(&Registration) -> usize| table.instances().map(size).sum();
    let uses = [
        (count, INSTANCES_PER_MEMBER_MAX, "instances"),
        (sum(|it| it.checks.len()), CHECKS_PER_MEMBER_MAX, "checks"),
        (sum(|it| it.instance().size()), INSTANCE_BYTES_PER_MEMBER_MAX, "bytes of instances"),
    ];
    let (used, limit, unit) = uses.into_iter().find(|(used, limit, _)| 4 * used >= 3 * limit)?;
    let mut by_service = BTreeMap::<&str, usize>::new();
    stale().for_each(|it| *by_service.entry(&it.definition.service).or_default() += 1);
    let (service, _) = by_service.into_iter().max_by_key(|(_, count)| *count)?;
    Some(format!(
        "this peer has {used} of {limit} {unit}, and {stale_count} instances are unhealthy, most often of {service}; \
         deregister those whose program is gone, and give their checks deregister_after"
    ))
}
