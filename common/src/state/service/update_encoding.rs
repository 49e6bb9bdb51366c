//! The binary form of an update of services.
//!
//! The released form ends with the flag `is_draining`, whose bytes are those of an enum's first two variants. The reasons
//! travel in a third variant, so an update without them keeps its released bytes.

use std::borrow::Cow::{self, Borrowed};
use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Advertisement, HealthReasons, Service, ServiceUpdate};
use crate::MemberId;

#[derive(Serialize, Deserialize)]
struct Fields<'a> {
    member: MemberId,
    sequence: u64,
    services: Cow<'a, BTreeMap<String, Service>>,
    state: State<'a>,
}

#[derive(Serialize, Deserialize)]
enum State<'a> {
    Serving,
    Draining,
    WithReasons { is_draining: bool, reasons: Cow<'a, HealthReasons> },
}

impl Serialize for ServiceUpdate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let ServiceUpdate {
            member,
            sequence,
            advertisement: Advertisement { services, is_draining },
            reasons,
        } = self;
        let state = match (reasons.is_empty(), *is_draining) {
            (true, false) => State::Serving,
            (true, true) => State::Draining,
            (false, is_draining) => State::WithReasons { is_draining, reasons: Borrowed(reasons) },
        };
        Fields { member: *member, sequence: *sequence, services: Borrowed(services), state }
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ServiceUpdate {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Fields { member, sequence, services, state } = Fields::deserialize(deserializer)?;
        let (is_draining, reasons) = match state {
            State::Serving => (false, HealthReasons::new()),
            State::Draining => (true, HealthReasons::new()),
            State::WithReasons { is_draining, reasons } => (is_draining, reasons.into_owned()),
        };
        let advertisement = Advertisement { services: services.into_owned(), is_draining };
        Ok(ServiceUpdate { member, sequence, advertisement, reasons })
    }
}
