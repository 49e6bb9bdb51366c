//! Indexes of the members and the leaders by DNS name.
//!
//! An index catches up when a query needs it. A node that gets no such queries therefore keeps none.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use coterie_common::{Address, Event, Leaders, Member, MemberId};

use crate::cursor::Cursor;
use crate::files::managed_file::host_name;
use crate::known::{KnownMembers, Update};

/// The sorted addresses of each name. A key has the labels in reverse order, so that the names below it follow it.
#[derive(Debug, Default)]
pub(super) struct NameIndex(BTreeMap<Vec<String>, Vec<SocketAddr>>);

/// Returns the labels of `name` in lower case and in reverse order.
pub(super) fn key(name: &str) -> Vec<String> {
    name.rsplit('.').map(str::to_ascii_lowercase).collect()
}

impl NameIndex {
    /// Returns the addresses of the name with these reversed lower-case labels, or `None` if it does not exist.
    ///
    /// A name that only has names below it exists. NXDOMAIN would tell a resolver that those do not exist either.
    pub(super) fn get(&self, labels: &[String]) -> Option<&[SocketAddr]> {
        let (next, addresses) = self.0.range(labels.to_vec()..).next()?;
        if next == labels { Some(addresses) } else { next.starts_with(labels).then_some(&[]) }
    }

    /// Returns whether a longer name ends with these reversed lower-case labels.
    pub(super) fn has_names_below(&self, labels: &[String]) -> bool {
        let mut later = self.0.range(labels.to_vec()..).map(|(key, _)| key);
        later.find(|key| *key != labels).is_some_and(|key| key.starts_with(labels))
    }
}

/// The members by the names that the hosts file gives them.
#[derive(Debug, Default)]
pub(super) struct MemberNames {
    index: NameIndex,
    /// The ID and the key in `index` of the member at each address.
    members: BTreeMap<Address, (MemberId, Vec<String>)>,
    cursor: Option<Cursor>,
}

impl MemberNames {
    /// Applies the changes since the previous call, and returns the index.
    pub(super) fn catch_up(&mut self, known: &KnownMembers) -> &NameIndex {
        while let Some((cursor, update)) = known.next_update(self.cursor) {
            match update {
                Update::View(view, _) => {
                    *self = MemberNames::default();
                    view.members().for_each(|member| self.insert(member));
                }
                Update::Step(step) => step.changes.iter().for_each(|change| self.apply(&change.event)),
            }
            self.cursor = Some(cursor);
        }
        // The view of a new cluster has no members, and `next_update` does not report it.
        if known.view().is_empty() && !self.members.is_empty() {
            *self = MemberNames::default();
        }
        &self.index
    }

    fn apply(&mut self, event: &Event) {
        match event {
            Event::Joined(new) | Event::Replaced { new, .. } => self.insert(new),
            Event::Updated(member) if self.contains(member.id) => self.insert(member),
            Event::Left(id) | Event::Died(id, _) if self.contains(*id) => self.remove(id.address),
            Event::Updated(_) | Event::Left(_) | Event::Died(..) => {}
        }
    }

    fn contains(&self, id: MemberId) -> bool {
        self.members.get(&id.address).is_some_and(|(present, _)| *present == id)
    }

    fn insert(&mut self, member: &Member) {
        let address = member.id.address;
        self.remove(address);
        let key = key(&host_name(member));
        let addresses = self.index.0.entry(key.clone()).or_default();
        addresses.insert(addresses.partition_point(|other| *other < address.socket()), address.socket());
        self.members.insert(address, (member.id, key));
    }

    fn remove(&mut self, address: Address) {
        let Some((_, key)) = self.members.remove(&address) else { return };
        let Some(addresses) = self.index.0.get_mut(&key) else { return };
        addresses.retain(|other| *other != address.socket());
        if addresses.is_empty() {
            self.index.0.remove(&key);
        }
    }
}

/// The leaders by the names of their elections.
#[derive(Debug, Default)]
pub(super) struct LeaderNames {
    index: NameIndex,
    indexed: Arc<Leaders>,
}

impl LeaderNames {
    /// Returns the index of `leaders`.
    ///
    /// If the names of two elections differ only in case, the later one in ASCII order wins. Lower case sorts last.
    pub(super) fn catch_up(&mut self, leaders: Arc<Leaders>) -> &NameIndex {
        if !Arc::ptr_eq(&self.indexed, &leaders) {
            self.index.0.clear();
            for (name, leader) in &leaders.elections {
                // A record cannot hold a host name.
                let declared = leaders.programs.get(name).and_then(|it| it.address.as_ref()?.parse().ok());
                self.index.0.insert(key(name), vec![declared.unwrap_or(leader.member.address.socket())]);
            }
            self.indexed = leaders;
        }
        &self.index
    }
}
