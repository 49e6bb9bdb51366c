//! Reads a JSON object as clients send it: with keys in any case, and with nulls or zero values for unset fields.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use coterie_common::base::text;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::consul::parameters::parse_duration;

/// The reason why a definition is invalid.
#[derive(Debug, PartialEq)]
pub(in crate::consul) struct Invalid {
    /// The field that causes it, if one does.
    pub(in crate::consul) field: Option<String>,
    pub(in crate::consul) text: String,
    /// Whether the definition needs a feature that Coterie lacks.
    pub(in crate::consul) is_unsupported: bool,
}

impl Invalid {
    pub(in crate::consul) fn field(name: &str, cause: impl Display) -> Self {
        Invalid {
            field: Some(name.to_owned()),
            text: format!("field {name}: {cause}"),
            is_unsupported: false,
        }
    }

    pub(super) fn unsupported(name: &str, cause: impl Display) -> Self {
        Invalid { is_unsupported: true, ..Self::field(name, cause) }
    }
}

impl<T: Into<String>> From<T> for Invalid {
    fn from(text: T) -> Self {
        Invalid { field: None, text: text.into(), is_unsupported: false }
    }
}

/// The fields of an object that the caller has not taken yet.
#[derive(Debug)]
pub(in crate::consul) struct Fields(BTreeMap<String, (String, Value)>);

impl Fields {
    pub(super) fn parse(body: &[u8]) -> Result<Self, Invalid> {
        let text = text::decode(body).map_err(|error| format!("the request body {error}"))?;
        let object = serde_json::from_str(&text);
        Self::new(object.map_err(|error| format!("the request body must be a JSON object: {error}"))?)
    }

    pub(in crate::consul) fn new(object: Map<String, Value>) -> Result<Self, Invalid> {
        let mut fields: BTreeMap<String, (String, Value)> = BTreeMap::new();
        for (key, value) in object.into_iter().filter(|(_, value)| !value.is_null()) {
            if let Some((other, other_value)) = fields.get(&normalize(&key))
                && *other_value != value
            {
                return Err(format!("the fields {other:?} and {key:?} differ; send only one").into());
            }
            fields.insert(normalize(&key), (key, value));
        }
        Ok(Fields(fields))
    }

    /// Returns whether no field is set.
    pub(in crate::consul) fn is_unset(&self) -> bool {
        self.0.values().all(|(_, value)| is_unset(value))
    }

    /// Takes a field, or returns its type's default.
    pub(super) fn take<T: DeserializeOwned + Default>(&mut self, name: &str) -> Result<T, Invalid> {
        let Some((_, value)) = self.0.remove(&normalize(name)) else { return Ok(T::default()) };
        serde_json::from_value(value).map_err(|error| Invalid::field(name, error))
    }

    /// Takes a text. An empty one counts as missing.
    pub(super) fn text(&mut self, name: &str) -> Result<Option<String>, Invalid> {
        Ok(Some(self.take::<String>(name)?).filter(|text| !text.is_empty()))
    }

    /// Takes a duration, given as text or in nanoseconds. Zero counts as missing.
    pub(super) fn duration(&mut self, name: &str) -> Result<Option<Duration>, Invalid> {
        let duration = match self.take(name)? {
            Value::String(text) if !text.is_empty() => parse_duration(&text),
            value if is_unset(&value) => Ok(Duration::ZERO),
            value => value
                .as_u64()
                .or_else(|| value.as_f64().filter(|nanos| *nanos > 0.0).map(|nanos| nanos as u64))
                .map(Duration::from_nanos)
                .ok_or_else(|| "expected a duration such as \"10s\"".into()),
        };
        Ok(Some(duration.map_err(|error| Invalid::field(name, error))?).filter(|it| !it.is_zero()))
    }

    /// Fails if one of `names` is set. Ignoring it would change what the client gets.
    pub(super) fn refuse(&mut self, names: &[&str], reason: &str) -> Result<(), Invalid> {
        for name in names {
            if !is_unset(&self.take(name)?) {
                return Err(Invalid::unsupported(name, reason));
            }
        }
        Ok(())
    }

    /// Fails if a field is set that the caller has not read.
    pub(super) fn finish(self) -> Result<(), Invalid> {
        match self.0.values().find(|(_, value)| !is_unset(value)) {
            Some((key, _)) => Err(Invalid {
                field: Some(key.clone()),
                text: format!("the field {key:?} is unknown or not supported; omit it"),
                is_unsupported: true,
            }),
            None => Ok(()),
        }
    }
}

/// Makes `ServiceID`, `serviceid` and `service_id` equal.
pub(in crate::consul) fn normalize(key: &str) -> String {
    key.replace('_', "").to_ascii_lowercase()
}

/// Returns whether a client sends `value` for a field that the program has not set. A nested object counts as set,
/// because an empty one can request a feature with its defaults.
pub(super) fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(|value| !value.is_object() && is_unset(value)),
    }
}
