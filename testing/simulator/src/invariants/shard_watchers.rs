//! A watcher sees only tables of owners that the log had at their epochs, and in the end it sees the latest. The seeds
//! push a group only to peers that have used it.

use std::collections::BTreeSet;

use coterie_common::state::record::{Topic, TopicState};
use coterie_common::state::shard_group::ShardTable;
use coterie_common::wire::message::SessionMessage;
use coterie_common::{Address, Instant, Message, Version};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::survivors::Survivors;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct ShardWatchers {
    survivors: Survivors,
    /// The groups that each running application watches.
    watched: BTreeSet<(Address, String)>,
    /// The groups that each peer has joined or watched so far.
    used: BTreeSet<(Address, String)>,
    /// The hosts that have had a program below version 9. Such a peer learns the owners without their programs.
    old: BTreeSet<Address>,
}

impl ShardWatchers {
    fn compare(
        &self,
        peer: Address,
        group: &str,
        state: &TopicState,
        logged: Option<&ShardTable>,
    ) -> Result<(), String> {
        let (epoch, table) = (state.epoch, state.shard_table().filter(|table| table.count() > 0));
        let has_same_owners =
            table.zip(logged).is_some_and(|(a, b)| a.count() == b.count() && a.owners().eq(b.owners()));
        if table == logged || has_same_owners && self.old.contains(&peer) {
            Ok(())
        } else {
            Err(format!("{peer} sees {table:?} in {group} at epoch {epoch}, but the log has {logged:?}"))
        }
    }
}

impl Invariant for ShardWatchers {
    fn name(&self) -> &'static str {
        "shard_watchers"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        self.survivors.observe(observed);
        match *observed {
            Observed::JoiningGroup { peer, group, .. } => drop(self.used.insert((peer, group.to_owned()))),
            Observed::Watching { peer, group, is_watching: true } => {
                self.used.insert((peer, group.to_owned()));
                self.watched.insert((peer, group.to_owned()));
            }
            Observed::Watching { peer, group, .. } => drop(self.watched.remove(&(peer, group.to_owned()))),
            Observed::Installed { host, max_version } if max_version < Version::NINTH => {
                self.old.insert(host.address());
            }
            Observed::Started { host } => self.watched.retain(|(peer, _)| *peer != host.address()),
            Observed::OwnersChanged { peer, group, state }
                if !self.survivors.may_have_other_history(peer, truth) =>
            {
                return self.compare(peer, group, state, truth.shard_table_at(group, state.epoch));
            }
            Observed::FrameReceived {
                by, message: Message::Session(SessionMessage::Topic(update)), ..
            } if !self.used.contains(&(by.address(), update.topic.name.clone())) => {
                return Err(format!("{by} got a push of {}, which it has never used", update.topic.name));
            }
            _ => {}
        }
        Ok(())
    }

    fn find_unconverged(&self, processes: &Processes<'_>, truth: &Truth) -> Option<String> {
        self.watched.iter().find_map(|(peer, group)| {
            let core = processes.peers.iter().find(|(address, _)| address == peer)?.1?;
            match core.topic(&Topic::shard_group(group)) {
                Some(state) => self
                    .compare(*peer, group, state, truth.shard_groups().get(group).map(|it| &*it.table))
                    .err(),
                None => Some(format!("{peer} watches {group}, and has no state of it")),
            }
        })
    }
}
