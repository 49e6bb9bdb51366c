//! Splits a message with long lists into frames.

use serde::Serialize;
use serde_json::Value;

use crate::base::limits::FRAME_BYTES_MAX;

/// The size of list entries at which a part ends. The other half of a frame holds the last entry, whose tags take at
/// most six times their limit after escaping.
const PART_BYTES: usize = FRAME_BYTES_MAX / 2;

/// A named list whose entries are already serialized.
pub(super) struct List {
    name: &'static str,
    entries: std::vec::IntoIter<Vec<u8>>,
}

impl List {
    pub(super) fn new<T: Serialize>(name: &'static str, entries: impl Iterator<Item = T>) -> Self {
        let entries: Vec<Vec<u8>> = entries.filter_map(|entry| serde_json::to_vec(&entry).ok()).collect();
        List { name, entries: entries.into_iter() }
    }
}

/// Returns one or more payloads. Each has the fields of the object `head`, a share of every list, and the flag `more`.
pub(super) fn split<const N: usize>(head: &Value, mut lists: [List; N]) -> Vec<Vec<u8>> {
    let mut head = head.to_string().into_bytes();
    let closing = head.pop();
    assert_eq!(closing, Some(b'}'), "the head must be an object");
    let mut parts = Vec::new();
    loop {
        let mut part = head.clone();
        for List { name, entries } in &mut lists {
            part.extend(format!(r#","{name}":["#).bytes());
            let start = part.len();
            while part.len() < PART_BYTES
                && let Some(entry) = entries.next()
            {
                if part.len() > start {
                    part.push(b',');
                }
                part.extend(entry);
            }
            part.push(b']');
        }
        let more = lists.iter().any(|list| list.entries.len() > 0);
        part.extend(format!(r#","more":{more}}}"#).bytes());
        parts.push(part);
        if !more {
            return parts;
        }
    }
}
