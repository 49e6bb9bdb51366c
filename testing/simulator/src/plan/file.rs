//! Plans as JSON files. A file keeps a run's options and faults when the generator changes.

use std::path::Path;

use coterie_common::detection::presets::NetworkKind;
use coterie_peer::core::OverlayKind;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The serialized form of [`NetworkKind`].
#[derive(Serialize, Deserialize)]
#[serde(remote = "NetworkKind")]
pub(super) enum NetworkKindName {
    Default,
    Lan,
    Wan,
}

/// The serialized form of [`OverlayKind`].
#[derive(Serialize, Deserialize)]
#[serde(remote = "OverlayKind")]
pub(super) enum OverlayKindName {
    Pareto,
    Zipf,
    Random,
}

/// Formats a plan of this simulator or of the one for real nodes, with one line for each option and each fault.
///
/// # Panics
/// If `plan` has no JSON form.
pub fn to_json(plan: &impl Serialize) -> String {
    let value =
        serde_json::to_value(plan).unwrap_or_else(|error| panic!("the plan has no JSON form: {error}"));
    format_value(&value, 0)
}

/// Formats a value at the nesting `depth`. The first two levels have one line per element.
fn format_value(value: &Value, depth: usize) -> String {
    let nested = |value| format_value(value, depth + 1);
    let (open, lines, close): (_, Vec<String>, _) = match value {
        Value::Object(fields) if depth < 2 => {
            ('{', fields.iter().map(|(name, value)| format!("{name:?}: {}", nested(value))).collect(), '}')
        }
        Value::Array(items) if depth < 2 && !items.is_empty() => {
            ('[', items.iter().map(nested).collect(), ']')
        }
        _ => return value.to_string(),
    };
    let indent = "  ".repeat(depth);
    format!("{open}\n{indent}  {}\n{indent}{close}", lines.join(&format!(",\n{indent}  ")))
}

/// Reads a file that [`to_json`] has formatted.
pub fn read<Plan: DeserializeOwned>(path: &Path) -> Result<Plan, String> {
    let failure = |error: String| format!("cannot read the plan {}: {error}", path.display());
    let text = std::fs::read_to_string(path).map_err(|error| failure(error.to_string()))?;
    serde_json::from_str(&text).map_err(|error| failure(error.to_string()))
}
