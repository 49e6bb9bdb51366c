//! The benchmark's output: one row per measurement, and the ratios that have targets.

use std::collections::BTreeMap;

use crate::Results;
use clap::ValueEnum;

use super::cases::Measurement;
use super::idle::Sample;
use super::members::Anomalies;
use super::systems::System;

/// A kind of measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Case {
    /// Time until the last receiver has 100 bytes
    Latency,
    /// Bytes on the wire per delivery of 1 MiB
    Large,
    /// Sustained rate of 100-byte messages without loss
    Rate,
    /// Traffic of an idle Coterie cluster
    Idle,
}

#[derive(Clone, Copy)]
enum Target {
    AtMost(f64),
    AtLeast(f64),
}

/// The targets for a system's figure, divided by that of another system if there is one.
const TARGETS: [(Case, System, Option<System>, Target); 7] = [
    (Case::Latency, System::Coterie, Some(System::Gossipsub), Target::AtMost(1.0)),
    (Case::Latency, System::CoterieSecure, Some(System::GossipsubSecure), Target::AtMost(1.0)),
    (Case::Latency, System::Coterie, Some(System::Serf), Target::AtMost(0.01)),
    (Case::Rate, System::Coterie, Some(System::Gossipsub), Target::AtLeast(2.0)),
    (Case::Rate, System::CoterieSecure, Some(System::GossipsubSecure), Target::AtLeast(2.0)),
    (Case::Large, System::Coterie, None, Target::AtMost(1.3)),
    (Case::Large, System::CoterieSecure, None, Target::AtMost(1.3)),
];

/// The rows for one size of cluster.
pub(super) struct Table<'a> {
    results: &'a mut Results,
    size: u16,
    /// The figures to compare. A rate is the highest that lost no message.
    figures: BTreeMap<(Case, System), f64>,
    /// Whether Coterie has lost or repeated a message, or raised a notice.
    pub(super) has_anomalies: bool,
}

impl<'a> Table<'a> {
    pub(super) fn new(results: &'a mut Results, size: u16) -> Self {
        results.print_line(format_args!("\n{size} members"));
        Table { results, size, figures: BTreeMap::new(), has_anomalies: false }
    }

    pub(super) fn add(&mut self, case: Case, system: System, measurement: Measurement) {
        let Measurement { figure, details, messages, anomalies } = measurement;
        let Anomalies { lost, duplicates, notices } = anomalies;
        let counts =
            [("messages", messages), ("lost", lost), ("duplicates", duplicates), ("notices", notices)];
        let counts = counts.map(|(name, count)| (name, count as f64));
        self.add_row(case, &system.to_string(), &[&[figure][..], &details, &counts].concat(), "");
        self.has_anomalies |= system.is_coterie() && anomalies != Anomalies::default();
        if case != Case::Rate || lost == 0 {
            let highest = self.figures.entry((case, system)).or_default();
            *highest = highest.max(figure.1);
        }
    }

    /// Adds the samples of this program, followed by those of the baseline if there is one.
    pub(super) fn add_idle(&mut self, programs: &[Vec<Sample>]) {
        let mut means = Vec::new();
        for (name, samples) in ["coterie", "baseline"].into_iter().zip(programs) {
            let rates = || samples.iter().map(|sample| sample.bytes_per_second);
            let mean = rates().sum::<f64>() / samples.len() as f64;
            let notices = samples.iter().map(|sample| sample.notices).sum();
            let values = [
                ("bytes_per_second", mean),
                ("min_bytes_per_second", rates().fold(mean, f64::min)),
                ("max_bytes_per_second", rates().fold(mean, f64::max)),
                ("links", samples.iter().map(|sample| sample.links).sum::<f64>() / samples.len() as f64),
                ("notices", notices),
            ];
            self.add_row(Case::Idle, name, &values, "");
            self.has_anomalies |= notices > 0.0;
            means.push(mean);
        }
        if let [own, baseline] = means[..] {
            self.add_row(Case::Idle, "coterie / baseline", &[("ratio", own / baseline)], "");
        }
    }

    /// Adds each ratio whose figures have been measured.
    pub(super) fn add_ratios(&mut self) {
        for (case, system, other, target) in TARGETS {
            let figure = |system| self.figures.get(&(case, system)).copied();
            if let (Some(own), Some(divisor)) = (figure(system), other.map_or(Some(1.0), figure)) {
                let other = other.map_or_else(|| "payload".to_owned(), |other| other.to_string());
                self.add_ratio(case, &format!("{system} / {other}"), own / divisor, target);
            }
        }
    }

    fn add_ratio(&mut self, case: Case, subject: &str, ratio: f64, target: Target) {
        let (bound, is_met) = match target {
            Target::AtMost(bound) => (("target_max", bound), ratio <= bound),
            Target::AtLeast(bound) => (("target_min", bound), ratio >= bound),
        };
        self.add_row(case, subject, &[("ratio", ratio), bound], if is_met { " met" } else { " MISSED" });
    }

    fn add_row(&mut self, case: Case, subject: &str, values: &[(&str, f64)], verdict: &str) {
        let case = format!("{case:?}").to_lowercase();
        let cells: String =
            values.iter().map(|(name, value)| format!(" {name}={}", rounded(*value))).collect();
        let values = [&[("members", f64::from(self.size))], values].concat();
        self.results.add(
            &format!("{case} {subject}"),
            format_args!("{case:<8}{subject:<17}{cells}{verdict}"),
            &values,
        );
    }
}

/// Drops the decimals beyond three significant digits.
fn rounded(value: f64) -> f64 {
    let scale = 10_f64.powf((2.0 - value.log10().floor()).clamp(0.0, 6.0));
    (value * scale).round() / scale
}
