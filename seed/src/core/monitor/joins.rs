//! The joiners that this seed keeps rejecting.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::limits::REPORTED_WARNING_BYTES_MAX;
use coterie_common::base::short_line::short_line;
use coterie_common::wire::message::Affected;
use coterie_common::{Address, Instant, RejectReason, Rejection, TokenId};

/// The number of addresses in the record. Further ones are not counted.
const ADDRESSES_MAX: usize = 1_024;

/// A reason is listed after this many rejections over this time. A process may get a new address for each attempt.
const REJECTIONS_MIN: u32 = 3;
const SPAN_MIN: Duration = Duration::from_secs(5);

/// The bounds of the time for which a joiner stays after its last attempt. A supervisor's delay grows with each attempt,
/// so the time is twice the span of the attempts.
const KEPT_FOR: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(600));

#[derive(Clone, Debug)]
struct Joiner {
    first: Instant,
    last: Instant,
    rejections: u32,
    rejection: Rejection,
}

/// The last rejection of each address that has not joined since.
#[derive(Clone, Debug, Default)]
pub(crate) struct FailingJoins(BTreeMap<Address, Joiner>);

impl FailingJoins {
    /// Records a rejection of a joiner that has presented `token`. Returns whether it has added the address.
    pub(crate) fn record(
        &mut self,
        now: Instant,
        address: Address,
        token: Option<TokenId>,
        rejection: &Rejection,
    ) -> bool {
        use RejectReason::{Ended, LeaseGranted, PauseTolerance};
        // These are steps of an ordinary restart or rejoin.
        if matches!(rejection.reason, Ended | LeaseGranted | PauseTolerance) {
            return false;
        }
        let (first, rejections) =
            self.0.remove(&address).map_or((now, 1), |it| (it.first, it.rejections.saturating_add(1)));
        let has_room = self.0.len() < ADDRESSES_MAX;
        if has_room {
            let mut text = short_line(rejection.message(), REPORTED_WARNING_BYTES_MAX);
            if let Some(token) = token.filter(|_| rejection.reason == RejectReason::NotAllowed) {
                text += &format!("; {address} presents the token {token}");
            }
            let rejection = Rejection::new(rejection.reason, text);
            self.0.insert(address, Joiner { first, last: now, rejections, rejection });
        }
        has_room && rejections == 1
    }

    pub(crate) fn handle_joined(&mut self, address: Address) {
        self.0.remove(&address);
    }

    /// Forgets the joiners that have given up, and returns the others by reason.
    pub(crate) fn poll(&mut self, now: Instant) -> BTreeMap<String, (String, Affected)> {
        self.0
            .retain(|_, it| now.since(it.last) < (2 * it.last.since(it.first)).clamp(KEPT_FOR.0, KEPT_FOR.1));
        let mut groups = BTreeMap::new();
        for (address, joiner) in &self.0 {
            let empty = || (Joiner { rejections: 0, ..joiner.clone() }, Affected::default());
            let (all, affected) = groups.entry(joiner.rejection.reason.as_str()).or_insert_with(empty);
            (all.first, all.last) = (all.first.min(joiner.first), all.last.max(joiner.last));
            all.rejections = all.rejections.saturating_add(joiner.rejections);
            affected.add(*address);
        }
        groups
            .retain(|_, (all, _)| all.rejections >= REJECTIONS_MIN && all.last.since(all.first) >= SPAN_MIN);
        groups
            .into_iter()
            .map(|(reason, (all, affected))| (reason.to_owned(), (all.rejection.detail, affected)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_rejections_are_listed_and_they_expire() {
        let (mut joins, at) =
            (FailingJoins::default(), |seconds| Instant::START + Duration::from_secs(seconds));
        let (address, rejection) =
            (|port| Address::new([10, 0, 0, 1].into(), port), RejectReason::NotAllowed.into());
        (1..=2_000).for_each(|port| _ = joins.record(at(0), address(port), None, &rejection));
        joins.record(at(5), address(1), None, &RejectReason::LeaseGranted.into());
        assert!(joins.poll(at(5)).is_empty());
        joins.record(at(5), address(1), None, &rejection);
        assert_eq!(joins.poll(at(5))["not_allowed"].1.count, ADDRESSES_MAX as u64);
        assert!(joins.poll(at(65)).is_empty() && joins.0.is_empty());
    }
}
