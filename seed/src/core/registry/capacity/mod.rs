//! The limits on the size of the view and the catalog.
//!
//! Each member has an allowance of tags, and only the tags above it draw on a shared pool. The allowances of all possible
//! members exceed one message, so the view has a limit of its own.

use coterie_common::base::limits::{ALL_TAGS_BYTES_MAX, MEMBERS_MAX, TAG_ALLOWANCE_BYTES, TAG_POOL_BYTES};
use coterie_common::wire::message::{Capacity, ResourceUse};
use coterie_common::{Address, Member, RejectReason, Rejection, Tags, tag_bytes};

use super::Registry;
use super::instances::Usage;
use super::limits::Limits;
use super::replay::Rule;

/// The longest encoding of a member with an IPv4 address and of its degree, without tags.
const IPV4_MEMBER_BYTES: usize = 42;

/// The same for an IPv6 address.
const IPV6_MEMBER_BYTES: usize = 54;

/// The typical encoding of an advertised service, with its share of the member's ID.
const SERVICE_BYTES: usize = 20;

/// The shortest length whose encoding takes three bytes instead of one.
const LONG_LENGTH: usize = 251;

/// The bytes that one member, or all of them, count against the limits.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct ViewSize {
    /// The tags above the allowance.
    pooled: usize,
    /// An upper bound on the encoding in a whole view.
    encoded: usize,
}

impl ViewSize {
    fn of(address: Address, tags: &Tags) -> Self {
        let fixed = if address.socket().is_ipv4() { IPV4_MEMBER_BYTES } else { IPV6_MEMBER_BYTES };
        let lengths = tags.iter().flat_map(|(key, value)| [key.len(), value.len()]).chain([tags.len()]);
        let long_lengths = lengths.filter(|length| *length >= LONG_LENGTH).count();
        let bytes = tag_bytes(tags);
        ViewSize {
            pooled: bytes.saturating_sub(TAG_ALLOWANCE_BYTES),
            encoded: fixed + bytes + 2 * long_lengths,
        }
    }

    pub(super) fn total<'a>(members: impl Iterator<Item = &'a Member>) -> Self {
        let mut total = ViewSize::default();
        members.for_each(|member| total.add(member));
        total
    }

    pub(super) fn add(&mut self, member: &Member) {
        let size = ViewSize::of(member.id.address, &member.tags);
        self.pooled += size.pooled;
        self.encoded += size.encoded;
    }

    pub(super) fn remove(&mut self, member: &Member) {
        let size = ViewSize::of(member.id.address, &member.tags);
        self.pooled -= size.pooled;
        self.encoded -= size.encoded;
    }
}

impl Registry {
    /// Returns whether the log has enabled large views. Only the log of an earlier release lacks them, until a leader of this
    /// release proposes them.
    pub fn has_large_views(&self) -> bool {
        self.has_large_views
    }

    pub(super) fn limits(&self) -> Limits {
        if self.has_large_views { Limits::LARGE } else { Limits::STANDARD }
    }

    /// Returns what all registered instances together may take, beside the advertised services.
    pub(super) fn instance_budget(&self) -> Usage {
        let limits = self.limits();
        Usage { count: limits.instances.saturating_sub(self.services.count()), bytes: limits.instance_bytes }
    }

    /// Returns the name, the use and the limit of each resource.
    pub(crate) fn resources(&self) -> [(&'static str, usize, usize); 5] {
        let (limits, registered) = (self.limits(), self.records.instances());
        [
            ("members", self.members.len(), MEMBERS_MAX),
            ("view_bytes", self.view_size.encoded, limits.view_bytes),
            ("tag_pool_bytes", self.view_size.pooled, TAG_POOL_BYTES),
            ("instances", self.services.count() + registered.count(), limits.instances),
            ("instance_bytes", registered.bytes(), limits.instance_bytes),
        ]
    }

    /// Estimates the size of the view and the catalog that a joiner gets, before compression.
    pub(crate) fn admission_bytes(&self) -> usize {
        self.view_size.encoded + self.services.count() * SERVICE_BYTES + self.records.instances().bytes()
    }

    /// Returns how full the view and the catalog are.
    pub fn capacity(&self) -> Capacity {
        let resources = self.resources().map(|(name, used, limit)| ResourceUse {
            name: name.to_owned(),
            used: used as u64,
            limit: limit as u64,
        });
        Capacity { has_large_views: self.has_large_views, resources: resources.into(), ..Capacity::default() }
    }

    /// Checks that additional bytes of tags fit within the one limit of a log without allowances. Other logs always pass.
    pub(super) fn check_all_tags(&self, additional: usize) -> Result<(), Rejection> {
        if !Rule::TagAllowances.applies_at(self.version) && self.tag_bytes + additional > ALL_TAGS_BYTES_MAX {
            Err(Rejection::new(
                RejectReason::Limit,
                format!("the tags of all members would exceed the limit of {ALL_TAGS_BYTES_MAX} bytes"),
            ))
        } else {
            Ok(())
        }
    }

    /// Checks that a member at `address` with `tags` fits, in place of any member there. A log without allowances always passes.
    pub fn check_view_size(&self, address: Address, tags: &Tags) -> Result<(), Rejection> {
        if !Rule::TagAllowances.applies_at(self.version) {
            return Ok(());
        }
        let old = ViewSize::total(self.at(address).into_iter());
        let new = ViewSize::of(address, tags);
        let limits = self.limits();
        // An old log can have overfilled the pool. A member that takes no more of it still fits.
        if new.pooled > old.pooled && self.view_size.pooled + new.pooled - old.pooled > TAG_POOL_BYTES {
            let detail = format!(
                "the tags of all members would exceed the limit of {TAG_POOL_BYTES} bytes above their allowances; \
                 use at most {TAG_ALLOWANCE_BYTES} bytes of tags"
            );
            Err(Rejection::new(RejectReason::Limit, detail))
        } else if self.view_size.encoded + new.encoded - old.encoded > limits.view_bytes {
            Err(Limits::exceeded(limits.view_bytes, "bytes for the members and their tags"))
        } else {
            Ok(())
        }
    }

    /// Returns the cost of a whole view with its catalog, as the number of members without tags that have the same size.
    pub(crate) fn whole_view_cost(&self) -> usize {
        const BYTES_PER_MEMBER: usize = 55;
        /// An estimate for an advertised service with its share of the member's record.
        const BYTES_PER_SERVICE: usize = 30;
        /// It leaves ten requests per second, because one command makes several.
        const COST_MAX: usize = 4 * MEMBERS_MAX;
        let bytes =
            self.tag_bytes + self.services.count() * BYTES_PER_SERVICE + self.records.instances().bytes();
        (self.members.len() + bytes / BYTES_PER_MEMBER).min(COST_MAX)
    }
}

#[cfg(test)]
mod tests;
