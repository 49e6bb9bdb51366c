//! The options of `coterie token` that limit what a token allows.

use std::collections::BTreeMap;
use std::sync::Arc;

use clap::{ArgGroup, Args};
use coterie_common::{Amounts, OperatorRights, Pattern, Quota, Restriction, Rights, Scope};
use coterie_peer::tokio_shell::parse_tag;

/// The name of the group of options that give a token a scope.
pub(super) const SCOPE_OPTIONS: &str = "scope";

/// The name of the group of options that give a token an operator's rights.
pub(super) const OPERATOR_OPTIONS: &str = "operator";

/// The options that make a token scoped, read-only or an operator's.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new(SCOPE_OPTIONS).multiple(true))]
#[command(group = ArgGroup::new(OPERATOR_OPTIONS).multiple(true).conflicts_with_all([SCOPE_OPTIONS, "read_only", "uses", "reusable"]))]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(super) struct RestrictionArgs {
    /// Allow members to advertise and register this service; a final * matches any ending; repeatable
    #[arg(long, value_name = "PATTERN", group = SCOPE_OPTIONS, help_heading = "Scope")]
    service: Vec<String>,
    /// Allow members to campaign in this election; a final * matches any ending; repeatable
    #[arg(long, value_name = "PATTERN", group = SCOPE_OPTIONS, help_heading = "Scope")]
    election: Vec<String>,
    /// Allow members to be candidates in this shard group; a final * matches any ending; repeatable
    #[arg(long, value_name = "PATTERN", group = SCOPE_OPTIONS, help_heading = "Scope")]
    shard_group: Vec<String>,
    /// Give every member this tag, which it cannot change or remove; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_fixed_tag, group = SCOPE_OPTIONS)]
    #[arg(help_heading = "Scope")]
    tag: Vec<(String, String)>,
    /// Allow members to set this tag; KEY alone allows any value; repeatable
    ///
    /// A final * in the key or in the value matches any ending.
    #[arg(long, value_name = "KEY[=VALUE]", value_parser = parse_allowed_tag, group = SCOPE_OPTIONS)]
    #[arg(help_heading = "Scope")]
    allow_tag: Vec<(Pattern, Pattern)>,
    /// Allow members to register instances at this address, besides their own; repeatable
    ///
    /// The value is an IP address, a network such as 10.1.0.0/16, a host name, a domain such as `*.a.example`, or `*`.
    #[arg(long, value_name = "ADDRESS", group = SCOPE_OPTIONS, help_heading = "Scope")]
    allow_address: Vec<String>,
    #[arg(long, value_name = "KIND=N", value_parser = parse_quota, group = SCOPE_OPTIONS, help_heading = "Scope")]
    #[arg(help = "Limit what all members of the token may hold together; repeatable", long_help = quota_help())]
    quota: Vec<(Quota, usize)>,
    /// Allow only membership and what the other scope options name; each of them implies this option
    #[arg(long, group = SCOPE_OPTIONS, help_heading = "Scope")]
    scoped: bool,
    /// Allow only reads: the holder cannot join, broadcast or change anything
    #[arg(long, conflicts_with = SCOPE_OPTIONS, help_heading = "Scope")]
    read_only: bool,
    /// Name of the team, person or job in lists, logs and metrics; give a token's replacement the same name
    #[arg(long, value_name = "NAME", help_heading = "Scope")]
    name: Option<String>,
    /// Allow reads and `coterie backup save`, but no join; needs --name
    #[arg(long, group = OPERATOR_OPTIONS, help_heading = "Operator")]
    backup: bool,
    /// Allow reads, `coterie drain` and `coterie tag`, but no join; needs --name
    #[arg(long, group = OPERATOR_OPTIONS, help_heading = "Operator")]
    drain: bool,
    /// Limit --drain to the members that have joined with a scoped token of this name
    #[arg(long, value_name = "NAME", requires = "drain", group = OPERATOR_OPTIONS, help_heading = "Operator")]
    team: Option<String>,
}

impl RestrictionArgs {
    /// Returns the restriction, or `None` if no option asks for one.
    pub(super) fn into_restriction(self) -> Result<Option<Restriction>, String> {
        let is_scoped = self.scoped || !self.quota.is_empty();
        let mut quotas = Amounts::default_limits();
        for (quota, limit) in unique(self.quota, |quota| format!("--quota {}", quota.name()))? {
            quotas[quota] = limit;
        }
        let patterns = |names: Vec<String>| names.into_iter().map(Pattern::from).collect();
        let scope = Scope {
            services: patterns(self.service),
            elections: patterns(self.election),
            shard_groups: patterns(self.shard_group),
            fixed_tags: unique(self.tag, |key| format!("--tag {key:?}"))?,
            allowed_tags: self.allow_tag,
            addresses: self.allow_address,
            quotas,
        };
        if let Some((key, _)) =
            scope.allowed_tags.iter().find(|(key, _)| scope.fixed_tags.contains_key(key.as_str()))
        {
            return Err(format!("--tag fixes the tag {key}, so --allow-tag has no effect on it; choose one"));
        }
        let rights = if self.read_only {
            Rights::ReadOnly
        } else if self.backup || self.drain {
            Rights::Operator(OperatorRights {
                may_back_up: self.backup,
                may_drain: self.drain,
                team: self.team,
            })
        } else if is_scoped || scope != Scope::default() {
            Rights::Scoped(Arc::new(scope))
        } else if self.name.is_some() {
            return Err("--name needs a restricted token; add --read-only, --backup, --drain, --scoped or another scope option"
                .to_owned());
        } else {
            return Ok(None);
        };
        let restriction = Restriction { name: self.name, rights };
        restriction.check().map(|()| Some(restriction))
    }
}

/// Collects `pairs`. Fails if a key has two different values, and names that key with `option`.
fn unique<K: Ord, V: PartialEq>(
    pairs: Vec<(K, V)>,
    option: fn(&K) -> String,
) -> Result<BTreeMap<K, V>, String> {
    let mut map = BTreeMap::new();
    for (key, value) in pairs {
        if map.get(&key).is_some_and(|earlier| *earlier != value) {
            return Err(format!("{} has two different values; choose one", option(&key)));
        }
        map.insert(key, value);
    }
    Ok(map)
}

fn parse_fixed_tag(text: &str) -> Result<(String, String), String> {
    let (key, value) = parse_tag(text)?;
    if key.contains(',') || value.split_once(',').is_some_and(|(_, rest)| rest.contains('=')) {
        return Err("expected one tag; repeat the option for each tag".to_owned());
    }
    Ok((key, value))
}

fn parse_allowed_tag(text: &str) -> Result<(Pattern, Pattern), String> {
    let (key, value) =
        parse_fixed_tag(&if text.contains('=') { text.to_owned() } else { format!("{text}=*") })?;
    Ok((key.into(), value.into()))
}

fn parse_quota(text: &str) -> Result<(Quota, usize), String> {
    let (kind, limit) = text.split_once('=').ok_or("expected KIND=N, such as members=50")?;
    let quota = Quota::ALL.into_iter().find(|quota| quota.name() == kind);
    let quota = quota
        .ok_or_else(|| format!("unknown quota; use one of {}", Quota::ALL.map(Quota::name).join(", ")))?;
    let most = quota.highest_limit();
    let limit = limit.parse::<usize>().ok().filter(|limit| *limit <= most);
    let limit = limit
        .ok_or_else(|| format!("expected a whole number up to {most}, the limit of the whole cluster"))?;
    Ok((quota, limit))
}

fn quota_help() -> String {
    let defaults = Quota::ALL.map(|quota| format!("{}={}", quota.name(), quota.default_limit())).join(", ");
    format!(
        "Limit what all members of the token may hold together; repeatable\n\nThe kinds and their defaults are \
         {defaults}."
    )
}
