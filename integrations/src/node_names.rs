//! Unique names for the members, as Consul's clients expect them.
//!
//! A member's name is its `name` tag if that is a host name and no older member has it. Otherwise the name is generated
//! from the member's address. The names depend only on the view, so every node computes the same ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coterie_common::{Address, Incarnation, Member, MemberId, View};

use crate::files::managed_file::{fallback_name, is_host_name};

/// The names of the members of one view.
#[derive(Debug, Default)]
pub(crate) struct NodeNames {
    view: Arc<View>,
    /// The members that have each lower-case name as their tag or as their generated name, oldest first.
    claims: BTreeMap<String, BTreeSet<(Incarnation, Address)>>,
}

/// Returns the name of a member without a usable `name` tag, such as `peer-10-0-0-7-6001`.
pub(crate) fn generated_name(address: Address) -> String {
    format!("{}-{}", fallback_name(address.ip()), address.port())
}

/// Returns the member's `name` tag, unless it is no host name or could be the generated name of another member.
fn usable_tag(member: &Member) -> Option<&str> {
    let looks_generated = |name: &str| {
        name.to_ascii_lowercase().strip_prefix("peer-").is_some_and(|rest| {
            rest.matches('-').count() >= 3 && rest.chars().all(|c| c == '-' || c.is_ascii_hexdigit())
        })
    };
    member.tags.get("name").map(String::as_str).filter(|name| is_host_name(name) && !looks_generated(name))
}

fn claimed_names(member: &Member) -> impl Iterator<Item = String> {
    usable_tag(member).map(str::to_ascii_lowercase).into_iter().chain([generated_name(member.id.address)])
}

impl NodeNames {
    /// Changes to `view`. Returns the members that joined, ended, or have other tags or another name than before.
    pub(crate) fn update(&mut self, view: &Arc<View>) -> BTreeSet<MemberId> {
        if Arc::ptr_eq(&self.view, view) {
            return BTreeSet::new();
        }
        let old = std::mem::replace(&mut self.view, Arc::clone(view));
        let (removed, added) = (only_in(&old, view), only_in(view, &old));
        let names: BTreeSet<String> = removed.iter().chain(&added).flat_map(|it| claimed_names(it)).collect();
        let owners_before: Vec<Option<MemberId>> = names.iter().map(|name| self.owner(name)).collect();
        for member in &removed {
            for name in claimed_names(member) {
                let Some(claims) = self.claims.get_mut(&name) else { continue };
                claims.remove(&(member.id.incarnation, member.id.address));
                if claims.is_empty() {
                    self.claims.remove(&name);
                }
            }
        }
        for member in &added {
            for name in claimed_names(member) {
                self.claims.entry(name).or_default().insert((member.id.incarnation, member.id.address));
            }
        }
        let owners = owners_before.into_iter().zip(names.iter().map(|name| self.owner(name)));
        let renamed = owners.filter(|(before, after)| before != after).flat_map(<[_; 2]>::from).flatten();
        removed.iter().chain(&added).map(|member| member.id).chain(renamed).collect()
    }

    fn owner(&self, lower_case_name: &str) -> Option<MemberId> {
        let &(incarnation, address) = self.claims.get(lower_case_name)?.first()?;
        Some(MemberId { address, incarnation })
    }

    /// Returns the name of `member`.
    #[cfg(any(test, feature = "consul"))]
    pub(crate) fn name(&self, member: &Member) -> String {
        let tag = usable_tag(member).filter(|tag| self.owner(&tag.to_ascii_lowercase()) == Some(member.id));
        tag.map_or_else(|| generated_name(member.id.address), str::to_owned)
    }

    /// Returns the member with this name, in any case. A generated name also finds a member that has a better one.
    pub(crate) fn find(&self, name: &str) -> Option<&Member> {
        self.view.get(self.owner(&name.to_ascii_lowercase())?)
    }
}

/// Returns the members of `view` that `other` lacks or has with other tags.
fn only_in<'a>(view: &'a View, other: &View) -> Vec<&'a Member> {
    // Both views are ordered by address, and share the members that have not changed.
    let mut others = other.members().peekable();
    let differs = |member: &&Arc<Member>| {
        while others.next_if(|other| other.id.address < member.id.address).is_some() {}
        !others.peek().is_some_and(|other| {
            Arc::ptr_eq(*other, *member)
                || (other.id, other.life, &other.tags) == (member.id, member.life, &member.tags)
        })
    };
    view.members().filter(differs).map(AsRef::as_ref).collect()
}

#[cfg(test)]
mod tests {
    use coterie_common::{Epoch, RunId, Wire};

    use super::*;

    /// Returns a view of members that each have a port, which is also the incarnation, and a `name` tag.
    fn view(members: &[(u16, &str)]) -> Arc<View> {
        let member = |&(port, name): &(u16, &str)| {
            let address = Address::new([10, 0, 0, 7].into(), port);
            Arc::new(Member {
                id: MemberId { address, incarnation: Incarnation(port.into()) },
                life: RunId(1),
                wire: Wire::Native,
                tags: [("name".to_owned(), name.to_owned())].into(),
                updated: Epoch(1),
            })
        };
        Arc::new(View::new(Epoch(1), members.iter().map(member)))
    }

    #[test]
    fn oldest_member_gets_a_shared_name_and_no_tag_takes_a_generated_one() {
        let view = view(&[(1, "Db"), (2, "db"), (3, "PEER-10-0-0-7-2"), (4, "a b"), (5, "peer-5")]);
        let mut names = NodeNames::default();
        names.update(&view);
        let all: Vec<String> = view.members().map(|member| names.name(member)).collect();
        assert_eq!(all, ["Db", "peer-10-0-0-7-2", "peer-10-0-0-7-3", "peer-10-0-0-7-4", "peer-5"]);
        let found = ["DB", "peer-10-0-0-7-2", "peer-10-0-0-7-1", "a b"]
            .map(|name| names.find(name).map(|member| member.id.address.port()));
        assert_eq!(found, [Some(1), Some(2), Some(1), None]);
    }

    #[test]
    fn update_reports_the_members_whose_name_changes() {
        let mut names = NodeNames::default();
        let mut update = |members: &[(u16, &str)]| {
            Vec::from_iter(names.update(&view(members)).iter().map(|id| id.address.port()))
        };
        assert_eq!(update(&[(1, "a"), (2, "b")]), [1, 2]);
        assert_eq!(update(&[(1, "a"), (2, "b"), (3, "b")]), [3], "a join renames nobody");
        assert_eq!(update(&[(1, "a"), (3, "b")]), [2, 3], "the name passes on");
        assert_eq!(update(&[(1, "b"), (3, "b")]), [1, 3], "an older member takes it");
        assert_eq!(update(&[]), [1, 3]);
        assert!(names.claims.is_empty());
    }
}
