//! The health warnings that members have reported to this seed.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::limits::{REPORTED_WARNING_BYTES_MAX, REPORTED_WARNINGS_MAX};
use coterie_common::base::short_line::short_line;
use coterie_common::wire::message::Affected;
use coterie_common::{Address, Instant};

use crate::core::effect::SessionId;

/// The number of different texts in a seed's report. The rarest others share one line.
const TEXTS_MAX: usize = 24;
const OTHER_WARNINGS: &str = "further warnings, which are too many to list";

/// How long warnings outlast their session while the seeds may still remove the member, and after they have.
const KEPT_FOR_MEMBER: Duration = Duration::from_secs(30);
const KEPT_FOR_FORMER: Duration = Duration::from_secs(3_600);

/// The number of members without a session whose warnings are kept.
const FORMER_MAX: usize = 1_024;

#[derive(Clone, Debug)]
struct Reported {
    session: SessionId,
    texts: Vec<String>,
    /// When that session was last seen to belong to the member.
    seen_at: Instant,
}

/// The last warnings from each address.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberWarnings(BTreeMap<Address, Reported>);

impl MemberWarnings {
    pub(crate) fn set(&mut self, now: Instant, session: SessionId, address: Address, texts: &[String]) {
        let mut texts: Vec<_> = texts
            .iter()
            .take(REPORTED_WARNINGS_MAX)
            .map(|it| short_line(it, REPORTED_WARNING_BYTES_MAX))
            .collect();
        texts.sort();
        texts.dedup();
        self.0.insert(address, Reported { session, texts, seen_at: now });
    }

    /// Returns the current members and the former ones, each by warning.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        is_open: impl Fn(SessionId) -> bool,
        is_member: impl Fn(Address) -> bool,
    ) -> [BTreeMap<String, Affected>; 2] {
        let mut closed = 0;
        self.0.retain(|address, it| {
            if is_open(it.session) {
                it.seen_at = now;
                return !it.texts.is_empty();
            }
            closed += 1;
            closed <= FORMER_MAX
                && now.since(it.seen_at) < if is_member(*address) { KEPT_FOR_MEMBER } else { KEPT_FOR_FORMER }
        });
        let current = self.0.iter().filter(|(address, it)| is_member(**address) && is_open(it.session));
        [group(current), group(self.0.iter().filter(|(address, _)| !is_member(**address)))]
    }
}

fn group<'a>(members: impl Iterator<Item = (&'a Address, &'a Reported)>) -> BTreeMap<String, Affected> {
    let mut all = BTreeMap::<&str, Affected>::new();
    for (address, reported) in members {
        reported.texts.iter().for_each(|text| all.entry(text).or_default().add(*address));
    }
    let mut all = Vec::from_iter(all);
    all.sort_by_key(|(_, affected)| Reverse(affected.count));
    let mut groups = BTreeMap::<String, Affected>::new();
    for (rank, (text, affected)) in all.into_iter().enumerate() {
        groups
            .entry(if rank < TEXTS_MAX { text } else { OTHER_WARNINGS }.to_owned())
            .or_default()
            .merge(&affected);
    }
    groups
}

#[cfg(test)]
mod tests {
    use coterie_common::wire::codec::encoded_size;

    use super::*;

    #[test]
    fn thousand_equal_warnings_are_one_line_among_any_others() {
        let mut warnings = MemberWarnings::default();
        for port in 1..=1_000 {
            let own = (0..20).map(|index| format!("{port} {index} {}", "x".repeat(999)));
            let texts: Vec<_> = ["shared".to_owned()].into_iter().chain(own).collect();
            warnings.set(
                Instant::START,
                SessionId(port.into()),
                Address::new([10, 0, 0, 1].into(), port),
                &texts,
            );
        }
        let [current, former] = warnings.poll(Instant::START, |_| true, |_| true);
        assert_eq!((current["shared"].count, current.len(), former.len()), (1_000, TEXTS_MAX + 1, 0));
        assert!(encoded_size(&current) < 6 << 10);
        assert_eq!(warnings.poll(Instant::START + KEPT_FOR_MEMBER, |_| false, |_| false), [former, current]);
        warnings.poll(Instant::START + KEPT_FOR_FORMER, |_| false, |_| false);
        assert!(warnings.0.is_empty());
    }
}
