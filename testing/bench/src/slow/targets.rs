//! Coterie's targets, and the verdict on each point.

use serde::Serialize;

use super::point::{CATALOG_BYTES, Measurement, Measurements, Point, Quantity, SITE_PEERS, System};

/// How a point compares with its targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Verdict {
    /// The point met every target.
    Met,
    /// The point is Consul's or has no rate limit, so it has no target.
    Reference,
    /// The point finished, but the reference for its time is missing.
    Unjudged,
    /// The point finished, but exceeded its time.
    Slow,
    /// The point did not finish, lost a live member, or received too many bytes.
    Failed,
    /// The benchmark could not set up the point.
    Unstaged,
}

/// Returns the highest value that meets the target, if the quantity has a target and its reference was measured.
pub(super) fn limit(all: &Measurements, point: Point, quantity: Quantity) -> Option<f64> {
    let at = point.at.filter(|_| point.system != System::Consul)?;
    let value_at = |other: Point| all.get(&other)?.get(quantity);
    let unlimited = value_at(Point { at: None, ..point });
    match quantity {
        Quantity::Registration => {
            Some(1.2 * value_at(Point { system: System::Consul, ..point })? + f64::from(at) / 1e3)
        }
        Quantity::Start => Some(1.5 * point.link_seconds() + unlimited?),
        Quantity::CatchUp => Some(2.0 * point.link_seconds() + unlimited?),
        Quantity::ReturnReceived => Some((SITE_PEERS * CATALOG_BYTES / 10) as f64 / 1e6),
        _ => None,
    }
}

/// Returns whether a quantity was measured above its limit.
pub(super) fn exceeds(all: &Measurements, result: &Measurement, quantity: Quantity) -> bool {
    result.get(quantity).zip(limit(all, result.point, quantity)).is_some_and(|(value, limit)| value > limit)
}

pub(super) fn judge(all: &Measurements, result: &Measurement) -> Verdict {
    let point = result.point;
    let (sizes, times): (Vec<Quantity>, Vec<Quantity>) =
        point.case.quantities().iter().partition(|it| it.is_size());
    let any_exceeds = |quantities: &[Quantity]| quantities.iter().any(|it| exceeds(all, result, *it));
    if !result.is_staged {
        Verdict::Unstaged
    } else if point.system == System::Consul {
        Verdict::Reference
    } else if result.failure.is_some() || !result.removed.is_empty() || any_exceeds(&sizes) {
        Verdict::Failed
    } else if point.at.is_none() {
        Verdict::Reference
    } else if any_exceeds(&times) {
        Verdict::Slow
    } else if times.iter().any(|it| limit(all, point, *it).is_some()) {
        Verdict::Met
    } else {
        Verdict::Unjudged
    }
}
