//! The metrics that a peer exports.

use coterie_common::Histogram;
use coterie_integrations::Number;

use super::node::Look;
use crate::core::counters::{COUNTERS, explain};

/// A gauge's name, its help text, and the function that reads its value.
type Gauge = (&'static str, &'static str, fn(&Look) -> usize);

const GAUGES: [Gauge; 4] = [
    ("links", "Number of neighbours that this peer is linked to", |look| look.neighbours.len()),
    ("suspicions", "Number of members that this peer suspects", |look| look.suspicions),
    ("unwell", "Local health score, from 1 (healthy) to 8; a higher score lengthens timeouts", |look| {
        look.strain.0 as usize
    }),
    ("doubts_probes", "Number of running probes of suspected members", |look| look.strain.1),
];

const HISTOGRAMS: [&str; 2] = ["wake_delay", "link_round_trip"];

/// Converts a peer's status to metrics.
pub(super) fn metrics(look: &Look) -> Vec<Number> {
    let counters = look.counters.iter();
    let counters = counters.map(|(name, count)| Number::counter(name, explain(name).unwrap_or(name), *count));
    let gauges = GAUGES.map(|(name, help, read)| Number::gauge(name, help, read(look) as u64));
    let histograms = look.measured.iter().map(|(name, times)| Number::times(name, times.clone()));
    counters.chain(gauges).chain(histograms).collect()
}

/// Returns the metrics that a peer can export beside the common ones, with zero values.
pub fn metric_catalog() -> Vec<Number> {
    let counters = COUNTERS.map(|(name, help)| Number::counter(name, help, 0));
    let gauges = GAUGES.map(|(name, help, _)| Number::gauge(name, help, 0));
    let histograms = HISTOGRAMS.map(|name| Number::times(name, Histogram::default()));
    counters.into_iter().chain(gauges).chain(histograms).collect()
}
