//! Watches whether the log can commit, and removes learners that are no longer seeds.

use std::time::Duration;

use coterie_common::Instant;
use coterie_common::limits::SEED_SILENCE_MAX;

use super::Node;

/// The pause between two attempts to remove learners.
const REMOVE_LEARNERS_EVERY: Duration = Duration::from_secs(1);

/// Measures for how long the log has made no progress.
#[derive(Debug, Default)]
pub(super) struct CommitWatch {
    /// Since when entries have waited without any being applied, and the last applied index.
    waiting: Option<(Instant, u64)>,
    /// Since when a leadership transfer has been pending.
    transferring: Option<Instant>,
    /// The earliest time of the next attempt to remove learners.
    next_removal: Instant,
}

impl CommitWatch {
    /// Takes the present state of the log. Returns why it cannot commit, once that has lasted for `limit`.
    fn observe(
        &mut self,
        now: Instant,
        applied: u64,
        last: u64,
        is_transferring: bool,
        limit: Duration,
    ) -> Option<String> {
        let unchanged = self.waiting.filter(|(_, index)| *index == applied);
        self.waiting = (applied < last).then(|| unchanged.unwrap_or((now, applied)));
        self.transferring = is_transferring.then(|| self.transferring.unwrap_or(now));
        if self.transferring.is_some_and(|since| now.since(since) >= limit) {
            return Some(
                "no other seed has accepted this seed's leadership transfer; restart this seed".to_owned(),
            );
        }
        let (since, _) = self.waiting?;
        (now.since(since) >= limit)
            .then(|| format!("entry {} is in the log but is not being committed", applied + 1))
    }
}

impl Node {
    /// Notifies the core if the log cannot commit, so that the seed reports not ready. Also removes stale learners.
    pub(super) fn watch_commits(&mut self) {
        let Some(consensus) = self.log.consensus() else { return };
        let now = self.clock.now();
        let registry = self.core.registry();
        if now >= self.log.commits.next_removal && self.core.is_ready() {
            self.log.commits.next_removal = now + REMOVE_LEARNERS_EVERY;
            let stale = consensus.stale_learners(|seed| registry.seeds().contains_key(&seed));
            if !stale.is_empty() {
                let consensus = consensus.clone();
                tokio::spawn(async move {
                    if let Err(error) = consensus.remove_learners(stale).await {
                        tracing::debug!("cannot remove learners yet: {error}");
                    }
                });
            }
        }
        let limit = self.options.patience.scale(SEED_SILENCE_MAX.get()).max(SEED_SILENCE_MAX.get());
        let applied = registry.applied();
        let last = self.log.store.last_index();
        let stall = self.log.commits.observe(now, applied, last, consensus.is_transferring(), limit);
        self.core.set_commit_stall(stall);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(3);

    fn at(seconds: u64) -> Instant {
        Instant::START + Duration::from_secs(seconds)
    }

    #[test]
    fn busy_log_that_commits_is_not_stalled() {
        let mut watch = CommitWatch::default();
        assert!((0..10).all(|second| watch.observe(at(second), second, second + 5, false, LIMIT).is_none()));
    }

    #[test]
    fn uncommitted_entry_stalls_until_it_is_applied() {
        let mut watch = CommitWatch::default();
        let stalls = [0, 2, 3].map(|second| watch.observe(at(second), 7, 8 + second, false, LIMIT));
        assert_eq!(stalls, [None, None, Some("entry 8 is in the log but is not being committed".to_owned())]);
        assert_eq!(watch.observe(at(4), 8, 11, false, LIMIT), None);
    }

    #[test]
    fn pending_transfer_stalls_until_it_ends() {
        let mut watch = CommitWatch::default();
        let stalls = [0, 2, 3].map(|second| watch.observe(at(second), 7, 7, true, LIMIT).is_some());
        assert_eq!(stalls, [false, false, true]);
        assert_eq!(watch.observe(at(4), 7, 7, false, LIMIT), None);
    }
}
