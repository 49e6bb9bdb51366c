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
        expression.as_ref().and_then(|it| it.obstacle(fields)).map_or(Ok(Filter(expression)), Err)
    }

    /// Returns whether there is no expression, so that a caller need not build the result to test.
    pub(super) fn selects_all(&self) -> bool {
        self.0.is_none()
    }

    pub(super) fn selects(&self, result: &impl Serialize) -> bool {
        self.0.as_ref().is_none_or(|it| serde_json::to_value(result).is_ok_and(|result| it.holds(&result)))
    }
}

impl Expression {
    /// Returns why no result can match, if the merged checks of the catalog cause that.
    fn obstacle(&self, fields: &Field) -> Option<String> {
        match self {
            Expression::Any(parts) => parts.iter().map(|part| part.obstacle(fields)).reduce(Option::and)?,
            Expression::All(parts) => parts.iter().find_map(|part| part.obstacle(fields)),
            Expression::Not(_) => None,
            Expression::Comparison(comparison) => comparison.obstacle(fields),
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
            (None, _) => self.test.passes(value) != self.is_negated,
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
