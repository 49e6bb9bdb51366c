//! Estimates of the memory that values take. A short string takes many times its encoded size.

use coterie_common::{Advertisement, ServiceInstance, Tags};

/// The overhead of one allocation, with its reference counts or its padding.
pub(crate) const ALLOCATION_BYTES: usize = 32;

/// The first node of a map of strings, which has space for 11 entries.
const MAP_BYTES: usize = 560;

/// Counts the `String` itself twice, because the list or map that holds it may be half empty.
fn text_memory(text: &str) -> usize {
    2 * size_of::<String>() + ALLOCATION_BYTES + text.len()
}

/// Estimates the memory of a member's tags or of an instance's metadata, in bytes.
pub fn tags_memory(tags: &Tags) -> usize {
    let entries: usize = tags.iter().map(|(key, value)| text_memory(key) + text_memory(value)).sum();
    if tags.is_empty() { 0 } else { MAP_BYTES + entries }
}

pub(crate) fn advertisement_memory(advertisement: &Advertisement) -> usize {
    MAP_BYTES + advertisement.services.keys().map(|name| text_memory(name)).sum::<usize>()
}

pub(crate) fn instance_memory(instance: &ServiceInstance) -> usize {
    let texts = [&instance.id, &instance.service]
        .into_iter()
        .chain(&instance.address)
        .chain(&instance.reason)
        .chain(&instance.tags);
    let of_consul = instance.consul.as_ref().map_or(0, |fields| {
        let addresses = fields.tagged_addresses.iter().flat_map(|(name, it)| [name, &it.address]);
        MAP_BYTES + addresses.chain(&fields.spelling).map(|text| text_memory(text)).sum::<usize>()
    });
    size_of::<ServiceInstance>()
        + of_consul
        + texts.map(|text| text_memory(text)).sum::<usize>()
        + tags_memory(&instance.metadata)
}
