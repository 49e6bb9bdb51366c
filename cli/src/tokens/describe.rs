//! The text and the JSON that `coterie tokens` and `coterie token --inspect` share.

use std::fmt::{self, Display};

use coterie_common::{
    Amounts, OperatorRights, Pattern, Quota, Restriction, Rights, Scope, Timestamp, Value, format_tags,
};
use coterie_seed::tokio_shell::token_use::rights_name;
use serde_json::{Map, json};

/// The width of the labels of [`Fields`].
const LABEL_WIDTH: usize = 14;

/// The width to which lines are wrapped or shortened.
pub(super) const LINE_WIDTH: usize = 100;

/// Labelled values, each on its own line.
#[derive(Default)]
pub(crate) struct Fields(Vec<String>);

impl Fields {
    pub(crate) fn add(&mut self, label: &str, value: impl Display) {
        self.0.push(format!("{label:<LABEL_WIDTH$}{value}"));
    }

    /// Adds `items`, wrapped over as many lines as they need.
    pub(super) fn add_list(&mut self, label: &str, items: &[String]) {
        let Some((first, others)) = items.split_first() else { return self.add(label, "(none)") };
        self.add(label, first);
        for item in others {
            match self.0.last_mut() {
                Some(line) if line.chars().count() + item.chars().count() < LINE_WIDTH => {
                    line.push(' ');
                    line.push_str(item);
                }
                Some(_) | None => self.add("", item),
            }
        }
    }
}

impl Display for Fields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("\n"))
    }
}

/// Formats `time` as RFC 3339, in whole seconds.
pub(crate) fn rfc3339(time: Timestamp) -> String {
    time.to_string().split_once('.').map_or_default(|(seconds, _)| format!("{seconds}Z"))
}

/// Formats the distance from `now` to `time` in one unit, such as `in 3d` or `5m ago`.
pub(super) fn relative(time: Timestamp, now: Timestamp) -> String {
    let seconds = time.since(now).max(now.since(time)).as_secs();
    let units = [(365 * 86_400, 'y'), (86_400, 'd'), (3_600, 'h'), (60, 'm')];
    let (size, unit) = units.into_iter().find(|(size, _)| seconds >= 2 * size).unwrap_or((1, 's'));
    let count = (seconds + size / 2) / size;
    if time < now { format!("{count}{unit} ago") } else { format!("in {count}{unit}") }
}

/// Formats an expiry as a time and as a distance.
pub(crate) fn expiry(until: Timestamp, now: Timestamp) -> String {
    let expired = if until < now { "expired " } else { "" };
    format!("{} ({expired}{})", rfc3339(until), relative(until, now))
}

/// Returns each list of `scope` with its label. Items with special characters are quoted.
pub(super) fn scope_lists(scope: &Scope) -> [(&'static str, Vec<String>); 6] {
    let words = |patterns: &[Pattern]| patterns.iter().map(ToString::to_string).collect::<Vec<_>>();
    let tag = |key: &str, value: &str| {
        format_tags(&[(key.to_owned(), value.to_owned())].into()).trim_start().to_owned()
    };
    let allowed_tags = scope.allowed_tags.iter().map(|(key, value)| tag(key.as_str(), value.as_str()));
    [
        ("services", words(&scope.services)),
        ("elections", words(&scope.elections)),
        ("shard groups", words(&scope.shard_groups)),
        ("fixed tags", scope.fixed_tags.iter().map(|(key, value)| tag(key, value)).collect()),
        ("allowed tags", allowed_tags.collect()),
        ("addresses", scope.addresses.iter().map(|rule| Value::from(rule.as_str()).to_string()).collect()),
    ]
}

/// Lists the commands that an operator's token allows.
pub(super) fn operator_actions(rights: &OperatorRights) -> String {
    let members =
        rights.team.as_ref().map_or("all members".to_owned(), |team| format!("the members of {team}"));
    let actions = [
        rights.may_back_up.then(|| "backup save".to_owned()),
        rights.may_drain.then(|| format!("drain and tag for {members}")),
    ];
    actions.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

/// Adds the name, the rights, the scope and the quotas. With `usage`, each quota shows how much of it is taken.
pub(crate) fn restriction_fields(
    fields: &mut Fields,
    restriction: Option<&Restriction>,
    usage: Option<&Amounts>,
) {
    if let Some(name) = restriction.and_then(|restriction| restriction.name.as_deref()) {
        fields.add("name", Value::from(name));
    }
    let meaning = match restriction.map(|restriction| &restriction.rights) {
        None => "may read, broadcast, and join with any service, election, shard group and tag",
        Some(Rights::ReadOnly) => "may read, but cannot join, broadcast or change anything",
        Some(Rights::Scoped(_)) => "may read, broadcast, and join with only what is listed below",
        Some(Rights::Operator(_)) => "may read and run the commands below, but cannot join or broadcast",
    };
    fields.add("rights", format_args!("{}: {meaning}", rights_name(restriction)));
    if let Some(rights) = restriction.and_then(Restriction::operator) {
        fields.add("allows", operator_actions(rights));
    }
    let Some(scope) = restriction.and_then(Restriction::scope) else { return };
    for (label, mut items) in scope_lists(scope) {
        if label == "addresses" {
            items.insert(0, "(the member's own)".to_owned());
        }
        fields.add_list(label, &items);
    }
    let quotas = Quota::ALL.map(|quota| {
        let used = usage.map_or_default(|usage| format!("{}/", usage[quota]));
        format!("{}={used}{}", quota.name(), scope.quotas[quota])
    });
    fields.add_list("quotas", &quotas);
}

/// Returns an object with the keys `name`, `rights`, `scope` and `quotas`. With `usage`, each quota has the key `used`.
pub(crate) fn restriction_json(
    restriction: Option<&Restriction>,
    usage: Option<&Amounts>,
) -> serde_json::Value {
    let scope = restriction.and_then(Restriction::scope);
    let lists = scope.map(|scope| {
        let allowed_tags =
            scope.allowed_tags.iter().map(|(key, value)| json!({ "key": key, "value": value }));
        json!({
            "services": scope.services,
            "elections": scope.elections,
            "shard_groups": scope.shard_groups,
            "fixed_tags": scope.fixed_tags,
            "allowed_tags": allowed_tags.collect::<Vec<_>>(),
            "addresses": scope.addresses,
        })
    });
    let quotas = scope.map(|scope| {
        Map::from_iter(Quota::ALL.map(|quota| {
            let mut amounts = json!({ "limit": scope.quotas[quota] });
            if let Some(usage) = usage {
                amounts["used"] = json!(usage[quota]);
            }
            (quota.name().to_owned(), amounts)
        }))
    });
    let name = restriction.and_then(|restriction| restriction.name.as_deref());
    let mut json =
        json!({ "name": name, "rights": rights_name(restriction), "scope": lists, "quotas": quotas });
    if let Some(rights) = restriction.and_then(Restriction::operator) {
        json["operator"] =
            json!({ "backup": rights.may_back_up, "drain": rights.may_drain, "team": rights.team });
    }
    json
}
