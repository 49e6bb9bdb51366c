//! A program's own function for each death: it makes sure that the dead do nothing any more.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::{MemberId, View};

use crate::changes::ViewEvent;
use crate::error::Error;
use crate::evidence::Evidence;
use crate::member::LocalMember;

/// Between two questions for evidence that no seed could answer. A guess.
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl LocalMember {
    /// Calls `fence` for each death from now on, one after the other, with its evidence; with none, if the seeds have
    /// forgotten it. That goes on while what is returned is awaited, until this member has ended.
    ///
    /// While no majority of the seeds answers, it waits. So fence that life, not its address: another may be there by
    /// then, and it may be this member. A life that left, or was replaced by a new one at its address, has not died.
    ///
    /// Where changes are [missed](ViewEvent::Missed), it is called for those of the members known before of whose death
    /// the seeds still have evidence, perhaps twice. They keep that of 1,000 deaths, and none when they have begun
    /// anew. Nothing is kept over a restart of this program: `coterie peer --on-death-file` does that.
    ///
    /// ```no_run
    /// # async fn take_locks_from(_: coterie::MemberId) {}
    /// # async fn run(member: coterie::LocalMember) {
    /// member.on_death(|dead, _evidence| take_locks_from(dead)).await;
    /// # }
    /// ```
    pub fn on_death<F: Future<Output = ()>>(
        &self,
        mut fence: impl FnMut(MemberId, Option<Evidence>) -> F,
    ) -> impl Future<Output = ()> {
        let mut changes = self.changes();
        let mut living = Living::of(&self.view());
        async move {
            while let Some(change) = changes.next().await {
                for life in living.may_have_died(&change.event, &change.view) {
                    let Ok(evidence) = self.wait_for_evidence(life).await else { return };
                    if evidence.is_some() || change.event != ViewEvent::Missed {
                        fence(life, evidence).await;
                    }
                }
            }
        }
    }

    async fn wait_for_evidence(&self, dead: MemberId) -> Result<Option<Evidence>, Error> {
        loop {
            match self.evidence(dead).await {
                Err(Error::Unsure(_)) => self.sleep(RETRY_AFTER).await?,
                answer => return answer,
            }
        }
    }
}

/// The lives whose end has not been read. Not those of the last view: that may be ahead of its change.
struct Living(BTreeSet<MemberId>);

impl Living {
    fn of(view: &View) -> Self {
        Living(view.members().map(|member| member.id).collect())
    }

    /// Who died by that event; where changes were missed, all who are gone.
    fn may_have_died(&mut self, event: &ViewEvent, view: &View) -> Vec<MemberId> {
        match event {
            ViewEvent::Joined(member) | ViewEvent::Updated(member) => drop(self.0.insert(member.id)),
            ViewEvent::Left(life) => drop(self.0.remove(life)),
            ViewEvent::Replaced { old, new } => {
                self.0.remove(old);
                self.0.insert(new.id);
            }
            ViewEvent::Died(life, _) => {
                self.0.remove(life);
                return vec![*life];
            }
            ViewEvent::Missed => {
                let before = std::mem::replace(self, Living::of(view));
                return before.0.difference(&self.0).copied().collect();
            }
        }
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Certainty, Incarnation};

    use super::*;

    #[test]
    fn where_changes_were_missed_all_may_have_died_whose_end_was_not_read() {
        let address = "10.0.0.1:6000".parse().unwrap();
        let lives = [1, 2, 3].map(|number| MemberId { address, incarnation: Incarnation(number) });
        let (mut living, nobody) = (Living(lives.into()), View::default());
        assert_eq!(living.may_have_died(&ViewEvent::Left(lives[0]), &nobody), []);
        assert_eq!(living.may_have_died(&ViewEvent::Died(lives[1], Certainty::Refused), &nobody), [lives[1]]);
        assert_eq!(living.may_have_died(&ViewEvent::Missed, &nobody), [lives[2]]);
        assert_eq!(living.may_have_died(&ViewEvent::Missed, &nobody), []);
    }
}
