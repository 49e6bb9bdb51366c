//! The fields that a filter can select in each kind of result.

use crate::consul::json::{CHECK_IDS, CHECK_NAMES, MAINTENANCE};

/// The type of a field.
#[derive(Debug)]
pub(in crate::consul) enum Field {
    Text,
    /// A text of the catalog's merged checks, which has only these values. An instance's ID follows one that ends in a
    /// colon.
    Merged(&'static [&'static str]),
    Number,
    Flag,
    /// A list of texts.
    Texts,
    /// An object with any keys.
    Map(&'static Field),
    Object(&'static [(&'static str, Field)]),
    /// A list of objects. A comparison of their field holds if it holds for one of them.
    List(&'static Field),
}

use Field::{Flag, List, Map, Merged, Number, Object, Text, Texts};

const META: Field = Map(&Text);
const WEIGHTS: Field = Object(&[("Passing", Number), ("Warning", Number)]);
const ADDRESSES: Field = Map(&Object(&[("Address", Text), ("Port", Number)]));
const CONNECT: Field = Object(&[("Native", Flag)]);

pub(in crate::consul) const NODE: Field = Object(&[
    ("ID", Text),
    ("Node", Text),
    ("Address", Text),
    ("Datacenter", Text),
    ("TaggedAddresses", META),
    ("Meta", META),
]);

pub(in crate::consul) const SERVICE: Field = Object(&[
    ("ID", Text),
    ("Service", Text),
    ("Kind", Text),
    ("Tags", Texts),
    ("Address", Text),
    ("TaggedAddresses", ADDRESSES),
    ("Meta", META),
    ("Port", Number),
    ("Weights", WEIGHTS),
    ("EnableTagOverride", Flag),
    ("Connect", CONNECT),
]);

/// A check of this peer.
pub(in crate::consul) const OWN_CHECK: Field = Object(&[
    ("Node", Text),
    ("CheckID", Text),
    ("Name", Text),
    ("Status", Text),
    ("Notes", Text),
    ("Output", Text),
    ("ServiceID", Text),
    ("ServiceName", Text),
    ("ServiceTags", Texts),
    ("Type", Text),
]);

/// A check of the catalog.
pub(in crate::consul) const CHECK: Field = Object(&[
    ("Node", Text),
    ("CheckID", Merged(&CHECK_IDS)),
    ("Name", Merged(&CHECK_NAMES)),
    ("Status", Text),
    ("Notes", Merged(&[""])),
    ("Output", Text),
    ("ServiceID", Text),
    ("ServiceName", Text),
    ("ServiceTags", Texts),
    ("Type", Merged(&["", MAINTENANCE])),
]);

/// An entry of `health/service`.
pub(in crate::consul) const INSTANCE: Field =
    Object(&[("Node", NODE), ("Service", SERVICE), ("Checks", List(&CHECK))]);

/// An entry of `catalog/service`.
pub(in crate::consul) const CATALOG_SERVICE: Field = Object(&[
    ("ID", Text),
    ("Node", Text),
    ("Address", Text),
    ("Datacenter", Text),
    ("TaggedAddresses", META),
    ("NodeMeta", META),
    ("ServiceKind", Text),
    ("ServiceID", Text),
    ("ServiceName", Text),
    ("ServiceTags", Texts),
    ("ServiceAddress", Text),
    ("ServiceTaggedAddresses", ADDRESSES),
    ("ServiceWeights", WEIGHTS),
    ("ServiceMeta", META),
    ("ServicePort", Number),
    ("ServiceEnableTagOverride", Flag),
    ("ServiceConnect", CONNECT),
]);

impl Field {
    /// Returns the field at `path`, and whether the path passes through the key of a map.
    pub(super) fn select(&self, path: &[String]) -> Result<(&Field, bool), String> {
        let Some((name, rest)) = path.split_first() else { return Ok((self, false)) };
        match self {
            List(item) => item.select(path),
            Map(value) => value.select(rest).map(|(field, _)| (field, true)),
            Object(fields) => match fields.iter().find(|(known, _)| known == name) {
                Some((_, field)) => field.select(rest),
                None => {
                    let known = Vec::from_iter(fields.iter().map(|(known, _)| *known)).join(", ");
                    Err(format!("the field {name:?} is unknown; use one of {known}"))
                }
            },
            Text | Merged(_) | Number | Flag | Texts => Err(format!("a value has no field {name:?}")),
        }
    }
}
