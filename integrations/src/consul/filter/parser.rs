//! Parses a filter. `not` binds more tightly than `and`, and `and` more tightly than `or`.

use coterie_common::base::limits::{
    CONSUL_FILTER_BYTES_MAX, CONSUL_FILTER_DEPTH_MAX, CONSUL_FILTER_PATTERNS_MAX,
};
use regex_lite::RegexBuilder;
use serde_json::Value;

use super::fields::Field;
use super::{Comparison, Expression, Test};

/// The maximum memory of one compiled regular expression. Each blocking query keeps its filter.
const PATTERN_BYTES_MAX: usize = 8 << 10;

struct Parser<'a> {
    rest: &'a str,
    fields: &'a Field,
    patterns: usize,
}

/// Returns the expression, or `None` if `text` is blank.
pub(super) fn parse(text: &str, fields: &Field) -> Result<Option<Expression>, String> {
    if text.len() > CONSUL_FILTER_BYTES_MAX {
        return Err(format!(
            "the expression takes {} bytes; the limit is {CONSUL_FILTER_BYTES_MAX}",
            text.len()
        ));
    }
    let mut parser = Parser { rest: text.trim(), fields, patterns: 0 };
    let expression = (!parser.rest.is_empty()).then(|| parser.any(0)).transpose()?;
    if parser.rest.is_empty() { Ok(expression) } else { Err(parser.expected("`and`, `or` or the end")) }
}

fn is_in_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || "_-./".contains(character)
}

impl<'a> Parser<'a> {
    fn expected(&self, what: &str) -> String {
        match self.rest.chars().take(30).collect::<String>().as_str() {
            "" => format!("expected {what} at the end"),
            next => format!("expected {what} before {next:?}"),
        }
    }

    /// Takes `symbol` and the space after it, if it is next.
    fn symbol(&mut self, symbol: &str) -> bool {
        self.rest.strip_prefix(symbol).map(|rest| self.rest = rest.trim_start()).is_some()
    }

    fn peek_word(&self) -> &'a str {
        &self.rest[..self.rest.find(|it| !is_in_word(it)).unwrap_or(self.rest.len())]
    }

    fn keyword(&mut self, keyword: &str) -> bool {
        self.peek_word() == keyword && self.symbol(keyword)
    }

    fn word(&mut self, what: &str) -> Result<&'a str, String> {
        let word = self.peek_word();
        if !word.is_empty() && self.symbol(word) { Ok(word) } else { Err(self.expected(what)) }
    }

    fn any(&mut self, depth: usize) -> Result<Expression, String> {
        let mut parts = vec![self.all(depth)?];
        while self.keyword("or") {
            parts.push(self.all(depth)?);
        }
        Ok(Expression::Any(parts))
    }

    fn all(&mut self, depth: usize) -> Result<Expression, String> {
        let mut parts = vec![self.term(depth)?];
        while self.keyword("and") {
            parts.push(self.term(depth)?);
        }
        Ok(Expression::All(parts))
    }

    fn term(&mut self, depth: usize) -> Result<Expression, String> {
        if depth > CONSUL_FILTER_DEPTH_MAX {
            Err(format!(
                "the expression has more than {CONSUL_FILTER_DEPTH_MAX} levels of parentheses and `not`"
            ))
        } else if self.keyword("not") {
            Ok(Expression::Not(Box::new(self.term(depth + 1)?)))
        } else if self.symbol("(") {
            let inner = self.any(depth + 1)?;
            if self.symbol(")") { Ok(inner) } else { Err(self.expected("`)`")) }
        } else {
            self.comparison().map(Expression::Comparison)
        }
    }

    fn comparison(&mut self) -> Result<Comparison, String> {
        let start = self.rest;
        let value = self.value()?;
        let is_negated = self.keyword("not");
        if self.keyword("in") {
            let path = self.path()?;
            return self.check(path, Test::Contains(value), is_negated);
        }
        self.rest = start;
        let path = self.path()?;
        let (test, is_negated) = self.test()?;
        self.check(path, test, is_negated)
    }

    /// Parses the operator and the value after a field. Returns whether the operator is a negation.
    fn test(&mut self) -> Result<(Test, bool), String> {
        let differs = self.symbol("!=");
        if differs || self.symbol("==") {
            return Ok((Test::Equals(self.value()?.into()), differs));
        }
        let is_state = self.keyword("is");
        let is_negated = self.keyword("not");
        let test = if is_state && self.keyword("empty") {
            Test::IsEmpty
        } else if !is_state && self.keyword("contains") {
            Test::Contains(self.value()?)
        } else if !is_state && self.keyword("matches") {
            self.patterns += 1;
            if self.patterns > CONSUL_FILTER_PATTERNS_MAX {
                return Err(format!(
                    "the expression has more than {CONSUL_FILTER_PATTERNS_MAX} regular expressions"
                ));
            }
            let pattern = RegexBuilder::new(&self.value()?).size_limit(PATTERN_BYTES_MAX).build();
            Test::Matches(pattern.map_err(|error| format!("invalid regular expression: {error}"))?)
        } else {
            return Err(self.expected("==, !=, `in`, `contains`, `matches` or `is empty`"));
        };
        Ok((test, is_negated))
    }

    /// Parses a field, such as `Service.Meta.env` or `Meta["a.b"]`.
    fn path(&mut self) -> Result<Vec<String>, String> {
        let mut path: Vec<String> = self.word("a field")?.split('.').map(str::to_owned).collect();
        while self.symbol("[") {
            path.push(self.value()?);
            if !self.symbol("]") {
                return Err(self.expected("`]`"));
            }
            if self.symbol(".") {
                path.extend(self.word("a field")?.split('.').map(str::to_owned));
            }
        }
        if path.iter().any(String::is_empty) { Err("a field has an empty name".to_owned()) } else { Ok(path) }
    }

    /// Parses a word, a text in backticks, or a text in double quotes with escapes.
    fn value(&mut self) -> Result<String, String> {
        let (value, length) = if let Some(raw) = self.rest.strip_prefix('`') {
            let (value, _) = raw.split_once('`').ok_or("a backtick is not closed")?;
            (value.to_owned(), value.len() + 2)
        } else if self.rest.starts_with('"') {
            let mut texts = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
            let invalid = || self.expected("a closed text with valid escapes");
            (texts.next().and_then(Result::ok).ok_or_else(invalid)?, texts.byte_offset())
        } else {
            return self.word("a field or a value").map(str::to_owned);
        };
        self.rest = self.rest[length..].trim_start();
        Ok(value)
    }

    /// Checks that the field exists and has the operator, and converts the value to its type.
    fn check(&self, path: Vec<String>, test: Test, is_negated: bool) -> Result<Comparison, String> {
        let (field, is_keyed) = self.fields.select(&path)?;
        let invalid = |cause: &str| format!("the field {} {cause}", path.join("."));
        let (test, zero) = match (test, field) {
            (test, Field::Text | Field::Merged(_)) => (test, Value::from("")),
            (Test::Equals(Value::String(text)), Field::Number) => {
                let number: i64 = text.parse().map_err(|_| invalid("needs a whole number"))?;
                (Test::Equals(number.into()), 0.into())
            }
            (Test::Equals(Value::String(text)), Field::Flag) => {
                let flag: bool = text.parse().map_err(|_| invalid("needs true or false"))?;
                (Test::Equals(flag.into()), false.into())
            }
            (test @ (Test::IsEmpty | Test::Contains(_)), Field::Texts | Field::Map(_))
            | (test @ Test::IsEmpty, Field::List(_)) => (test, Value::Null),
            _ => return Err(invalid("does not have that operator")),
        };
        let is_merged_id = matches!(field, Field::Merged(_)) && path.last().is_some_and(|it| it == "CheckID");
        Ok(Comparison {
            path,
            test,
            is_negated,
            is_merged_id,
            absent: if is_keyed { Value::Null } else { zero },
        })
    }
}
