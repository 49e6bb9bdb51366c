//! The parameter `filter`, which selects results by an expression in Consul's syntax.
//!
//! `parser` checks an expression against `fields`, so a mistyped field is an error and never an empty result.

pub(super) mod fields;
mod parser;
#[cfg(test)]
mod tests;

use regex_lite::Regex;
use serde::Serialize;
use serde_json::Value;

use super::json::CHECK_IDS;
use fields::Field;

/// A valid expression. The default selects everything.
#[derive(Debug, Default)]
pub(super) struct Filter(Option<Expression>);

#[derive(Debug)]
enum Expression {
    Any(Vec<Expression>),
    All(Vec<Expression>),
    Not(Box<Expression>),
    Comparison(Comparison),
}

#[derive(Debug)]
struct Comparison {
    path: Vec<String>,
    test: Test,
    is_negated: bool,
    /// Whether the field is the `CheckID` of the catalog's merged checks.
    is_merged_id: bool,
    /// The value of the field where a result omits it. It is null for a missing key of a map.
    absent: Value,
}

#[derive(Debug)]
enum Test {
    Equals(Value),
    IsEmpty,
    /// The text is an item of a list, a key of a map, or a part of a text.
    Contains(String),
    Matches(Regex),
}

impl Filter {
    /// Parses an expression for results of the type `fields`.
    pub(super) fn parse(text: &str, fields: &Field) -> Result<Self, String> {
        let expression = parser::parse(text, fields)?;
        expression
            .as_ref()
            .and_then(|it| it.obstacle(&|it| it.obstacle(fields)))
            .map_or(Ok(Filter(expression)), Err)
    }

    /// Returns whether there is no expression, so that a caller need not build the result to test.
    pub(super) fn selects_all(&self) -> bool {
        self.0.is_none()
    }

    pub(super) fn selects(&self, result: &impl Serialize) -> bool {
        self.0.as_ref().is_none_or(|it| serde_json::to_value(result).is_ok_and(|result| it.holds(&result)))
    }

    /// Checks the filter against the IDs of all `instances` of a service, whatever their health.
    ///
    /// Fails if it needs a pattern for `CheckID` that matches none of them and names no merged check. That pattern was
    /// written for the instances' own checks, and an empty list would take every instance out of service.
    pub(super) fn check_patterns<'a>(
        &self,
        instances: &(impl Iterator<Item = &'a str> + Clone),
    ) -> Result<(), String> {
        let ids = || {
            let of_instances =
                instances.clone().flat_map(|id| CHECK_IDS.map(|it| it.replace(':', &format!(":{id}"))));
            of_instances.map(Value::from)
        };
        let is_unmatched = |it: &Comparison| {
            (it.seeks_own_check() && ids().next().is_some() && !ids().any(|id| it.test.passes(&id))).then(|| {
                "its pattern matches no CheckID, because the catalog merges the checks of an instance into \
                 service:ID; filter by ServiceID, or read /v1/agent/checks at the instance's peer"
                    .to_owned()
            })
        };
        self.0.as_ref().and_then(|it| it.obstacle(&is_unmatched)).map_or(Ok(()), Err)
    }
}

impl Expression {
    /// Returns why no result can match, given the obstacle `of` each comparison.
    fn obstacle(&self, of: &impl Fn(&Comparison) -> Option<String>) -> Option<String> {
        match self {
            Expression::Any(parts) => parts.iter().map(|part| part.obstacle(of)).reduce(Option::and)?,
            Expression::All(parts) => parts.iter().find_map(|part| part.obstacle(of)),
            Expression::Not(_) => None,
            Expression::Comparison(comparison) => of(comparison),
        }
    }

    fn holds(&self, result: &Value) -> bool {
        match self {
            Expression::Any(parts) => parts.iter().any(|part| part.holds(result)),
            Expression::All(parts) => parts.iter().all(|part| part.holds(result)),
            Expression::Not(inner) => !inner.holds(result),
            Expression::Comparison(comparison) => comparison.holds(result, &comparison.path),
        }
    }
}

impl Comparison {
    /// Returns whether this is a pattern for the ID of a merged check that names none of those checks.
    fn seeks_own_check(&self) -> bool {
        let pattern = match &self.test {
            Test::Contains(part) => part.as_str(),
            Test::Matches(pattern) => pattern.as_str(),
            Test::Equals(_) | Test::IsEmpty => return false,
        };
        self.is_merged_id
            && !self.is_negated
            && !["service", "maintenance", "serf"].iter().any(|it| pattern.contains(it))
    }

    /// Returns whether the test passes for one of the checks that Consul would number, such as `service:web:1`, and
    /// that the merged check `id` stands for.
    fn passes_for_numbered(&self, id: &Value) -> bool {
        let Some(id) = id.as_str().filter(|id| self.is_merged_id && id.starts_with("service:")) else {
            return false;
        };
        match &self.test {
            Test::Equals(Value::String(wanted)) => wanted
                .rsplit_once(':')
                .is_some_and(|(rest, number)| rest == id && number.parse::<u8>().is_ok()),
            // Any other pattern could match the number by chance, as `1` does.
            Test::Matches(pattern) if pattern.as_str().contains("service:") => {
                pattern.is_match(&format!("{id}:1"))
            }
            Test::Contains(part) if part.starts_with("service:") => format!("{id}:1").contains(part),
            Test::Equals(_) | Test::IsEmpty | Test::Contains(_) | Test::Matches(_) => false,
        }
    }

    /// Returns why this comparison holds for no result, if the merged checks of the catalog cause that.
    fn obstacle(&self, fields: &Field) -> Option<String> {
        let Ok((Field::Merged(values), _)) = fields.select(&self.path) else { return None };
        let may_hold = |value: &&str| match &self.test {
            _ if !value.ends_with(':') => self.holds(&Value::from(*value), &[]),
            Test::Equals(Value::String(wanted)) => self.is_negated || wanted.starts_with(value),
            _ => true,
        };
        (!values.iter().any(may_hold)).then(|| {
format!(
"it cannot match, because the catalog merges the checks of an instance, so {} is one of {}; filter by \
                ServiceID, or read /v1/agent/checks at the instance's peer",
self.path.join("."),
format!("{values:?}").replace(':', ":ID")
)
})
    }

    fn holds(&self, value: &Value, path: &[String]) -> bool {
        match (path.split_first(), value) {
            (None, _) if self.is_negated => !self.test.passes(value),
            (None, _) => self.test.passes(value) || self.passes_for_numbered(value),
            (Some(_), Value::Array(items)) => items.iter().any(|item| self.holds(item, path)),
            (Some((name, rest)), _) => match value.get(name) {
                Some(field) => self.holds(field, rest),
                None => self.holds(&self.absent, &[]),
            },
        }
    }
}

impl Test {
    fn passes(&self, value: &Value) -> bool {
        match (self, value) {
            (Test::Equals(wanted), _) => value == wanted,
            (Test::IsEmpty, Value::String(text)) => text.is_empty(),
            (Test::IsEmpty, Value::Array(items)) => items.is_empty(),
            (Test::IsEmpty, Value::Object(map)) => map.is_empty(),
            (Test::IsEmpty, _) => true,
            (Test::Contains(part), Value::String(text)) => text.contains(part),
            (Test::Contains(item), Value::Array(items)) => items.iter().any(|it| it == item),
            (Test::Contains(key), Value::Object(map)) => map.contains_key(key),
            (Test::Matches(pattern), Value::String(text)) => pattern.is_match(text),
            (Test::Contains(_) | Test::Matches(_), _) => false,
        }
    }
}
