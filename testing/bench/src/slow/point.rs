//! The points of the sweeps, and what is measured at each.

use std::collections::BTreeMap;
use std::fmt;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// The size of the catalog in Coterie's encoding.
pub(super) const CATALOG_BYTES: usize = 600_000;

/// The number of peers that share the narrow link.
pub(super) const SITE_PEERS: usize = 40;

/// A compared system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum System {
    /// Coterie without keys or leases
    Coterie,
    /// Coterie with keys, and a lease of 10 s for each peer
    CoterieSecure,
    /// Consul without encryption
    Consul,
}

impl System {
    pub(super) fn title(self) -> &'static str {
        match self {
            System::Coterie => "Coterie",
            System::CoterieSecure => "Coterie, secure with a lease",
            System::Consul => "Consul",
        }
    }
}

/// A condition of the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Case {
    /// The leading seed becomes distant from all other nodes
    Leader,
    /// Another seed does
    Follower,
    /// Every seed does
    Seeds,
    /// Some of the peers do
    Peers,
    /// 40 peers start behind a narrow link, and return after a cut
    Site,
    /// The same with a catalog of equal size, whose metadata is typical and not random
    RealisticSite,
    /// A seed catches up behind a narrow link, from log entries
    Entries,
    /// The same from a snapshot
    Snapshot,
}

impl Case {
    /// The cases that sweep the round trip. The others sweep the rate.
    pub(super) const DISTANT: [Case; 4] = [Case::Leader, Case::Follower, Case::Seeds, Case::Peers];

    pub(super) fn is_distant(self) -> bool {
        Case::DISTANT.contains(&self)
    }

    pub(super) fn is_site(self) -> bool {
        matches!(self, Case::Site | Case::RealisticSite)
    }

    pub(super) fn title(self) -> &'static str {
        match self {
            Case::Leader => "Distant leader",
            Case::Follower => "Distant follower",
            Case::Seeds => "All seeds distant",
            Case::Peers => "Distant peers",
            Case::Site => "40 peers, random catalog",
            Case::RealisticSite => "40 peers, realistic catalog",
            Case::Entries => "Seed, by entries",
            Case::Snapshot => "Seed, by snapshot",
        }
    }

    /// Returns the quantities that a finished point has.
    pub(super) fn quantities(self) -> &'static [Quantity] {
        use Quantity::{CatchUp, Death, Join, Received, Registration, Return, ReturnReceived, Start};
        match self {
            Case::Leader | Case::Follower | Case::Seeds | Case::Peers => &[Registration, Join, Death],
            Case::Site | Case::RealisticSite => &[Start, Received, Return, ReturnReceived],
            Case::Entries | Case::Snapshot => &[CatchUp, Received],
        }
    }

    /// Formats a value of [`Point::at`] with its unit.
    pub(super) fn label(self, at: Option<u32>) -> String {
        match at {
            None => "no limit".to_owned(),
            Some(millis) if self.is_distant() => format!("{millis} ms"),
            Some(kbits) => format!("{} Mbit/s", f64::from(kbits) / 1e3),
        }
    }
}

/// A measured time or size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Quantity {
    #[serde(rename = "round_trip_s")]
    RoundTrip,
    #[serde(rename = "registration_s")]
    Registration,
    #[serde(rename = "slowest_registration_s")]
    SlowestRegistration,
    #[serde(rename = "join_s")]
    Join,
    #[serde(rename = "death_s")]
    Death,
    #[serde(rename = "start_s")]
    Start,
    #[serde(rename = "catch_up_s")]
    CatchUp,
    #[serde(rename = "received_mb")]
    Received,
    #[serde(rename = "return_s")]
    Return,
    #[serde(rename = "return_received_mb")]
    ReturnReceived,
}

impl Quantity {
    pub(super) fn title(self) -> &'static str {
        match self {
            Quantity::RoundTrip => "round trip",
            Quantity::Registration => "registration",
            Quantity::SlowestRegistration => "slowest registration",
            Quantity::Join => "join",
            Quantity::Death => "death",
            Quantity::Start => "start",
            Quantity::CatchUp => "catch-up",
            Quantity::Received => "received",
            Quantity::Return => "return",
            Quantity::ReturnReceived => "received on return",
        }
    }

    pub(super) fn is_size(self) -> bool {
        matches!(self, Quantity::Received | Quantity::ReturnReceived)
    }

    pub(super) fn unit(self) -> &'static str {
        if self.is_size() { "MB" } else { "s" }
    }
}

/// One system under one condition. Each point gets a new cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Point {
    pub(super) case: Case,
    /// The round trip in ms or the rate in kbit/s. `None` is a link without a limit.
    pub(super) at: Option<u32>,
    pub(super) system: System,
}

impl Point {
    /// Returns the seconds that a narrow link needs for one catalog per node behind it, without packet headers.
    pub(super) fn link_seconds(self) -> f64 {
        let copies = if self.case.is_site() { SITE_PEERS } else { 1 };
        self.at.map_or(0.0, |kbits| (copies * CATALOG_BYTES * 8) as f64 / (f64::from(kbits) * 1e3))
    }
}

/// Formats a point as the name of its log directory, such as `leader-200-coterie`.
impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (case, system) =
            self.case.to_possible_value().zip(self.system.to_possible_value()).ok_or(fmt::Error)?;
        let at = self.at.map_or("unlimited".to_owned(), |at| at.to_string());
        f.pad(&format!("{}-{at}-{}", case.get_name(), system.get_name()))
    }
}

/// The result of one point.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Measurement {
    #[serde(flatten)]
    pub(super) point: Point,
    /// Whether the cluster formed and the case's condition was in place.
    pub(super) is_staged: bool,
    /// The quantities that were measured before any failure.
    pub(super) values: BTreeMap<Quantity, f64>,
    /// The members that were removed while they were running and connected.
    pub(super) removed: Vec<String>,
    /// Whether another seed led after the registrations than before the delay.
    pub(super) has_new_leader: bool,
    /// The reason why the point did not finish.
    pub(super) failure: Option<String>,
}

impl Measurement {
    pub(super) fn new(point: Point) -> Self {
        Measurement {
            point,
            is_staged: false,
            values: BTreeMap::new(),
            removed: Vec::new(),
            has_new_leader: false,
            failure: None,
        }
    }

    pub(super) fn get(&self, quantity: Quantity) -> Option<f64> {
        self.values.get(&quantity).copied()
    }
}

impl fmt::Display for Measurement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let values = self.values.iter();
        let mut parts: Vec<String> =
            values.map(|(it, value)| format!("{} {value:.3} {}", it.title(), it.unit())).collect();
        parts.extend(self.has_new_leader.then(|| "new leader".to_owned()));
        parts.extend(self.removed.iter().map(|name| format!("removed {name}")));
        parts.extend(self.failure.clone());
        write!(f, "{:<34} {}", self.point, parts.join(", "))
    }
}

/// The results of a run.
pub(super) type Measurements = BTreeMap<Point, Measurement>;
