//! Collects what the running product produces, in the notation of the compatibility lists in `testing/released/`.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::manifest;

/// A set of entries to compare with a released list.
#[derive(Debug, Default)]
pub struct Observed(BTreeSet<String>);

impl Observed {
    /// Adds one entry.
    pub fn add(&mut self, entry: String) {
        self.0.insert(entry);
    }

    /// Returns whether the entry was added.
    pub fn contains(&self, entry: &str) -> bool {
        self.0.contains(entry)
    }

    /// Adds one entry per value in the document, such as `SOURCE .members[].address string`.
    pub fn add_json(&mut self, source: &str, document: &Value) {
        self.add_value(source, "", document);
    }

    fn add_value(&mut self, source: &str, path: &str, value: &Value) {
        let kind = match value {
            Value::Null => "null",
            Value::Bool(_) => "boolean",
            Value::Number(_) => "number",
            Value::String(_) => "string",
            Value::Array(items) => {
                items.iter().for_each(|item| self.add_value(source, &format!("{path}[]"), item));
                "array"
            }
            Value::Object(fields) => {
                for (key, field) in fields {
                    // A key that is an address differs from run to run.
                    let key = if key.contains(':') { "*" } else { key };
                    self.add_value(source, &format!("{path}.{key}"), field);
                }
                "object"
            }
        };
        if !path.is_empty() {
            self.add(format!("{source} {path} {kind}"));
        }
    }

    /// Checks that every entry of the released list that starts with `prefix` was observed.
    pub fn assert_covers(&self, file: &str, prefix: &str) {
        manifest::assert_produced(file, prefix, &self.0);
    }
}
