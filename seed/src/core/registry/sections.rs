//! The optional sections of a snapshot. An empty state has none, so it keeps the bytes of earlier cluster versions.

use std::collections::BTreeMap;

use coterie_common::wire::codec::{from_trusted_bytes, to_bytes};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Returns the section `name` with `state`, unless that is empty.
pub(super) fn section<T: Default + PartialEq + Serialize>(
    name: &str,
    state: &T,
) -> Option<(String, Vec<u8>)> {
    (*state != T::default()).then(|| (name.to_owned(), to_bytes(state)))
}

/// Removes and decodes the section `name`. A missing section means an empty state.
pub(super) fn take_section<T: Default + DeserializeOwned>(
    sections: &mut BTreeMap<String, Vec<u8>>,
    name: &str,
) -> Result<T, String> {
    let decoded = sections.remove(name).map(|bytes| from_trusted_bytes(&bytes)).transpose();
    decoded
        .map(Option::unwrap_or_default)
        .map_err(|cause| format!("cannot read the snapshot's section {name:?}: {cause}"))
}
