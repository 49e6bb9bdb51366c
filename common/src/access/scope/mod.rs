//! The scope of a join token: what its members may advertise, lead, own and set.
//!
//! A scope allows nothing that it does not name. Every seed runs these checks when it applies an entry, so a change to
//! them needs a new cluster version. A member may run them too, to fail early.

mod pattern;
mod quota;

use std::fmt::Display;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::state::election::check_name;
use crate::state::service::is_host;
use crate::{
    RejectReason, Rejection, ServiceInstance, TaggedAddress, Tags, Value, check_catalog_name, tag_bytes,
};

pub use pattern::Pattern;
pub use quota::{Amounts, Quota};

/// The number of characters that a rejection quotes of a tag, and of the list of what the token allows.
const QUOTED_CHARS_MAX: usize = 256;

/// The permissions of a scoped token's members. The default allows membership alone, within the default quotas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    /// The services that they may advertise or register.
    pub services: Vec<Pattern>,
    /// The elections in which they may campaign.
    pub elections: Vec<Pattern>,
    /// The shard groups in which they may be candidates.
    pub shard_groups: Vec<Pattern>,
    /// The tags that the seeds give each member when it joins, and that it cannot change or remove.
    pub fixed_tags: Tags,
    /// The other tags that they may set, each as a key and a value.
    pub allowed_tags: Vec<(Pattern, Pattern)>,
    /// The addresses of their instances, besides their own IP address. Each entry is an IP address, a network such as
    /// `10.1.0.0/16`, a host name, a domain such as `*.a.example`, or `*`.
    pub addresses: Vec<String>,
    /// The quotas that they share.
    pub quotas: Amounts,
}

impl Default for Scope {
    fn default() -> Self {
        Scope {
            services: Vec::new(),
            elections: Vec::new(),
            shard_groups: Vec::new(),
            fixed_tags: Tags::new(),
            allowed_tags: Vec::new(),
            addresses: Vec::new(),
            quotas: Amounts::default_limits(),
        }
    }
}

impl Scope {
    /// Checks that every entry can match something, and that one member fits within the quotas.
    pub fn check(&self) -> Result<(), String> {
        check_patterns("service", &self.services, |name| check_catalog_name(name).is_ok())?;
        check_patterns("election", &self.elections, |name| check_name(name).is_ok())?;
        check_patterns("shard group", &self.shard_groups, |name| check_name(name).is_ok())?;
        let fixed_bytes = tag_bytes(&self.fixed_tags);
        if let Some(rule) = self.addresses.iter().find(|rule| !is_address_rule(rule)) {
            Err(format!(
                "invalid address {rule:?}: use an IP address, a network such as 10.1.0.0/16, a host name, a domain \
                 such as *.a.example, or *"
            ))
        } else if self.fixed_tags.contains_key("")
            || self.allowed_tags.iter().any(|(key, _)| key.as_str().is_empty())
        {
            Err("a tag needs a key".to_owned())
        } else if self.quotas[Quota::Members] == 0 {
            Err("the quota members=0 would admit no member".to_owned())
        } else if fixed_bytes > self.quotas[Quota::TagBytes] {
            Err(format!("the fixed tags take {fixed_bytes} bytes, which exceeds the quota tag-bytes"))
        } else {
            Ok(())
        }
    }

    /// Checks that a member may advertise the service `name`.
    pub fn check_service(&self, name: &str) -> Result<(), Rejection> {
        check_listed("service", name, &self.services)
    }

    /// Checks that a member may campaign in the election `name`.
    pub fn check_election(&self, name: &str) -> Result<(), Rejection> {
        check_listed("election", name, &self.elections)
    }

    /// Checks that a member may be a candidate in the shard group `name`.
    pub fn check_shard_group(&self, name: &str) -> Result<(), Rejection> {
        check_listed("shard group", name, &self.shard_groups)
    }

    /// Checks that the member at `own` may register `instance`.
    pub fn check_instance(&self, own: IpAddr, instance: &ServiceInstance) -> Result<(), Rejection> {
        self.check_service(&instance.service)?;
        let tagged =
            instance.consul.iter().flat_map(|it| it.tagged_addresses.values()).map(TaggedAddress::host);
        let is_allowed = |address: &str| {
            address.is_empty()
                || address.parse() == Ok(own)
                || self.addresses.iter().any(|rule| allows_address(rule, address))
        };
        let mut addresses = instance.address.as_deref().into_iter().chain(tagged);
        let Some(address) = addresses.find(|it| !is_allowed(it)).map(shortened) else { return Ok(()) };
        let allowed =
            [format!("the member's own address {own}")].into_iter().chain(self.addresses.iter().cloned());
        Err(not_allowed(format_args!("an instance of service {} at {address}", instance.service), allowed))
    }

    /// Returns `tags` together with the fixed tags that they lack.
    pub fn with_fixed_tags(&self, tags: &Tags) -> Tags {
        self.fixed_tags.iter().chain(tags).map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    /// Checks that a member may have exactly these `tags`. They must include the fixed ones.
    pub fn check_tags(&self, tags: &Tags) -> Result<(), Rejection> {
        if let Some((key, value)) = self.fixed_tags.iter().find(|(key, value)| tags.get(*key) != Some(value))
        {
            let detail =
                format!("the token fixes the tag {}, so it cannot be changed or removed", tag(key, value));
            return Err(Rejection::new(RejectReason::NotAllowed, detail));
        }
        let is_allowed = |key: &str, value: &str| {
            self.fixed_tags.contains_key(key)
                || self.allowed_tags.iter().any(|(keys, values)| keys.matches(key) && values.matches(value))
        };
        let Some((key, value)) = tags.iter().find(|(key, value)| !is_allowed(key, value)) else {
            return Ok(());
        };
        let allowed = self.allowed_tags.iter().map(|(keys, values)| tag(keys.as_str(), values.as_str()));
        let fixed = self.fixed_tags.iter().map(|(key, value)| tag(key, value));
        Err(not_allowed(format_args!("the tag {}", tag(key, value)), allowed.chain(fixed)))
    }

    /// Checks that `total` is within `quota`. `subject` names what would exceed it.
    pub fn check_quota(&self, quota: Quota, total: usize, subject: impl Display) -> Result<(), Rejection> {
        let limit = self.quotas[quota];
        if total <= limit { Ok(()) } else { Err(quota.exceeded(&subject.to_string(), limit)) }
    }
}

fn check_patterns(kind: &str, patterns: &[Pattern], is_valid: fn(&str) -> bool) -> Result<(), String> {
    match patterns.iter().find(|pattern| !pattern.can_match(is_valid)) {
        Some(pattern) => Err(format!(
            "no {kind} can match {:?}: use a valid name, or the start of one followed by *",
            pattern.as_str()
        )),
        None => Ok(()),
    }
}

fn check_listed(kind: &str, name: &str, patterns: &[Pattern]) -> Result<(), Rejection> {
    if patterns.iter().any(|pattern| pattern.matches(name)) {
        Ok(())
    } else if patterns.is_empty() {
        Err(not_allowed(format_args!("{kind} {name}"), [format!("no {kind}")]))
    } else {
        Err(not_allowed(format_args!("{kind} {name}"), patterns.iter().map(|it| it.as_str().to_owned())))
    }
}

fn not_allowed(subject: impl Display, allowed: impl IntoIterator<Item = String>) -> Rejection {
    let list = allowed.into_iter().collect::<Vec<_>>().join(", ");
    let list = if list.is_empty() { "none".to_owned() } else { shortened(&list) };
    Rejection::new(RejectReason::NotAllowed, format!("the token does not allow {subject}; it allows {list}"))
}

fn tag(key: &str, value: &str) -> String {
    let word = |text: &str| if text == "*" { text.to_owned() } else { Value::from(text).to_string() };
    shortened(&format!("{}={}", word(key), word(value)))
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(QUOTED_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

fn is_address_rule(rule: &str) -> bool {
    let is_domain = |domain: &str| is_host(domain) && domain.parse::<IpAddr>().is_err();
    rule == "*"
        || rule.parse::<IpNet>().is_ok()
        || is_host(rule)
        || rule.strip_prefix("*.").is_some_and(is_domain)
}

/// Returns whether `rule` covers `address`. The seeds resolve no name, so a network covers no host name.
fn allows_address(rule: &str, address: &str) -> bool {
    if rule == "*" {
        return true;
    }
    if let Ok(ip) = address.parse::<IpAddr>() {
        return rule.parse() == Ok(ip) || rule.parse::<IpNet>().is_ok_and(|network| network.contains(&ip));
    }
    let canonical = |name: &str| name.trim_suffix('.').to_ascii_lowercase();
    let (rule, address) = (canonical(rule), canonical(address));
    rule.strip_prefix('*').map_or(rule == address, |domain| is_host(&address) && address.ends_with(domain))
}

#[cfg(test)]
mod tests;
