//! Remembers the services whose last instance has died, so that operators see their outage.
//!
//! The catalog has no service without an instance. This list is not replicated, so a seed that restarts takes it from the
//! others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::{Advertisement, Epoch, ServiceInstance, Timestamp};

use super::registry::Registry;

/// How long a service stays in the list. Nothing else would end the outage of a service that was retired by a kill.
const KEPT_FOR: Duration = Duration::from_secs(3_600);

/// The maximum number of services in the list.
const SERVICES_MAX: usize = 256;

#[derive(Clone, Debug, Default)]
pub(super) struct LostServices {
    /// The time of the last death of an instance, by service. Until the next poll, other instances may remain.
    died_at: BTreeMap<String, Timestamp>,
    /// The epoch of the view at the last search for other instances.
    searched: Option<Epoch>,
}

impl LostServices {
    /// Records the death of a member with these services. What was draining was out of service on purpose.
    pub(super) fn record_death(
        &mut self,
        now: Timestamp,
        advertisement: &Advertisement,
        registered: &[Arc<ServiceInstance>],
    ) {
        if !advertisement.is_draining {
            let registered = registered.iter().filter(|it| !it.is_draining).map(|it| &it.service);
            self.died_at.extend(
                advertisement.services.keys().chain(registered).map(|service| (service.clone(), now)),
            );
            self.searched = None;
        }
    }

    /// Adds a loss that another seed has reported.
    pub(super) fn adopt(&mut self, service: &str, at: Timestamp) {
        if !self.died_at.contains_key(service) {
            self.died_at.insert(service.to_owned(), at);
            self.searched = None;
        }
    }

    /// Returns the time of each loss, in the order of the last poll.
    pub(super) fn times(&self) -> Vec<Timestamp> {
        self.died_at.values().copied().collect()
    }

    /// Forgets the services that have an instance or have been lost for long, and returns the others.
    pub(super) fn poll(
        &mut self,
        now: Timestamp,
        registry: &Registry,
    ) -> impl Iterator<Item = &String> + use<'_> {
        self.died_at.retain(|_, at| now.since(*at) < KEPT_FOR);
        if !self.died_at.is_empty() && self.searched.replace(registry.epoch()) != Some(registry.epoch()) {
            for service in registry.service_names() {
                self.died_at.remove(service);
                if self.died_at.is_empty() {
                    break;
                }
            }
            while self.died_at.len() > SERVICES_MAX {
                self.died_at.pop_last();
            }
        }
        self.died_at.keys()
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::Service;

    use super::*;

    #[test]
    fn list_is_bounded_in_size_and_time() {
        let services = (0..300).map(|port| (format!("s{port}"), Service { port, is_healthy: true }));
        let advertisement = Advertisement { services: services.collect(), is_draining: false };
        let (mut lost, registry, start) =
            (LostServices::default(), Registry::default(), Timestamp::default());
        lost.record_death(start, &Advertisement { is_draining: true, ..advertisement.clone() }, &[]);
        assert_eq!(lost.poll(start, &registry).count(), 0);
        lost.record_death(start, &advertisement, &[]);
        assert_eq!(lost.poll(start.after(KEPT_FOR / 2), &registry).count(), SERVICES_MAX);
        assert_eq!(lost.poll(start.after(KEPT_FOR), &registry).count(), 0);
    }
}
