//! Gives a unit to the durations that a file states as bare numbers.
//!
//! In a request, such a number means nanoseconds. Consul refuses it in a file, and its author means seconds.

use serde_json::{Map, Value};

use crate::consul::agent::fields::normalize;

/// The normalized names of a check's durations.
const DURATIONS: [&str; 4] = ["interval", "timeout", "ttl", "deregistercriticalserviceafter"];

/// The largest number that means seconds: 365 days, the longest duration of a check. Larger ones mean nanoseconds.
const SECONDS_MAX: f64 = 365.0 * 24.0 * 3_600.0;

/// Turns each small number among the durations of `check` into seconds, and returns a notice for each.
///
/// A fraction of 1 counts as unset. Released files may have one in a field that the check must not set.
pub(super) fn add_units(check: &mut Map<String, Value>) -> Vec<String> {
    let durations = check.iter_mut().filter(|(key, _)| DURATIONS.contains(&normalize(key).as_str()));
    let add_unit = |(key, value): (&String, &mut Value)| {
        let number = value.as_f64().filter(|number| *number > 0.0 && *number <= SECONDS_MAX)?;
        if number < 1.0 {
            return Some(format!("ignored {key} = {number}, because it has no unit; write \"{number}s\""));
        }
        *value = format!("{number}s").into();
        Some(format!("{key} = {number} has no unit, and is read as seconds; write {value}"))
    };
    durations.filter_map(add_unit).collect()
}
