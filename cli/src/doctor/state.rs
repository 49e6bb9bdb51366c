//! Compares the seeds' applied state at one log index.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::net::observer::Observer;
use coterie_common::wire::message::{SessionMessage, StateMessage};
use coterie_common::{Backoff, Extensions};
use futures_util::future::join_all;
use tokio::time::sleep;

/// The number of attempts to get every seed's digest at one index.
const ROUNDS: usize = 5;

/// The first and the longest pause between two attempts. A seed with a large registry needs the longest.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_millis(1_600));

/// The time to wait for a digest. It covers a supported round trip and a large registry.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// The result of the comparison.
pub(super) struct Comparison {
    /// Whether the state is equal, if at least two seeds answered at one index.
    pub(super) result: Option<Result<String, String>>,
    /// A line for each seed that is not part of that result.
    pub(super) warnings: Vec<String>,
}

/// The names of the seeds, by index and hash.
#[derive(Default)]
struct Digests(BTreeMap<u64, BTreeMap<[u8; 32], BTreeSet<String>>>);

/// Compares the seeds of `sessions`, which belong to one cluster and have sent their status.
pub(super) async fn compare(mut sessions: Vec<Observer>) -> Comparison {
    if sessions.len() < 2 {
        return Comparison { result: None, warnings: Vec::new() };
    }
    let (mut digests, mut pauses) = (Digests::default(), PAUSES);
    let mut index = 0;
    for round in 1..=ROUNDS {
        let before = digests.highest_index();
        let answers = join_all(sessions.iter_mut().map(|session| request_digest(session, index))).await;
        for (session, (index, hash)) in
            sessions.iter().zip(&answers).filter_map(|(it, answer)| Some((it, (*answer)?)))
        {
            digests.insert(session.name(), index, hash);
        }
        if round == ROUNDS || digests.best().map_or(0, |(_, groups)| groups.concat().len()) == sessions.len()
        {
            break;
        }
        // In a busy cluster, aim at an index that no seed will have passed after the next, longer pause.
        let highest = digests.highest_index().unwrap_or(0);
        index = highest.saturating_add(before.map_or(0, |before| (highest - before).saturating_mul(3)));
        sleep(pauses.next_delay()).await;
    }
    let compared =
        digests.best().map(|(_, groups)| groups.concat()).filter(|seeds| seeds.len() > 1).unwrap_or_default();
    let missed = sessions.iter().filter(|it| !compared.contains(&it.name()));
    let warnings = missed.map(|it| {
        format!(
            "the state of {} was not compared, because no other seed answered at the same entry",
            it.name()
        )
    });
    Comparison { result: digests.verdict(), warnings: warnings.collect() }
}

async fn request_digest(session: &mut Observer, index: u64) -> Option<(u64, [u8; 32])> {
    session.send(SessionMessage::State(StateMessage::Request { index, extensions: Extensions::default() }));
    let is_answer = |message| match message {
        SessionMessage::State(StateMessage::Digest { index, hash, .. }) => Some((index, hash)),
        _ => None,
    };
    session.wait_for(ANSWER_TIME, is_answer).await.ok()
}

impl Digests {
    fn insert(&mut self, seed: &str, index: u64, hash: [u8; 32]) {
        self.0.entry(index).or_default().entry(hash).or_default().insert(seed.to_owned());
    }

    fn highest_index(&self) -> Option<u64> {
        self.0.keys().next_back().copied()
    }

    /// Returns an index at which seeds differ, or else the one with the most seeds. Groups those seeds by their state.
    fn best(&self) -> Option<(u64, Vec<Vec<&str>>)> {
        let rank = |states: &BTreeMap<_, BTreeSet<_>>| (states.len() > 1, states.values().flatten().count());
        let (index, states) = self.0.iter().max_by_key(|(_, states)| rank(states))?;
        Some((*index, states.values().map(|seeds| seeds.iter().map(String::as_str).collect()).collect()))
    }

    fn verdict(&self) -> Option<Result<String, String>> {
        let (index, groups) = self.best()?;
        if let [seeds] = groups.as_slice() {
            return (seeds.len() > 1)
                .then(|| Ok(format!("{} seeds have the same state at entry {index}", seeds.len())));
        }
        let groups: Vec<String> = groups.iter().map(|seeds| format!("[{}]", seeds.join(", "))).collect();
        Some(Err(format!(
            "the seeds have diverged: at entry {index}, the state differs between {}. Keep every data directory, and \
             read \"A seed has diverged\" in docs/operate/recovery.md",
            groups.join(" and ")
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_digests_of_one_index_are_compared() {
        let mut digests = Digests::default();
        digests.insert("a", 7, [1; 32]);
        digests.insert("b", 8, [2; 32]);
        assert_eq!(digests.verdict(), None);
        digests.insert("a", 8, [2; 32]);
        assert_eq!(digests.verdict(), Some(Ok("2 seeds have the same state at entry 8".to_owned())));
        digests.insert("c", 7, [3; 32]);
        let error = digests.verdict().unwrap().unwrap_err();
        assert!(error.contains("at entry 7, the state differs between [a] and [c]"), "{error}");
    }
}
