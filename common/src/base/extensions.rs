//! The optional fields at the end of a type.
//!
//! The binary form is positional, so a released type cannot gain a field. Each new struct therefore ends with a list of
//! tagged values. A reader ignores the tags that it does not know, and keeps them if it encodes the struct again.
//! A field that a reader must understand still needs a new cluster version.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::base::binary::{MalformedError, from_bytes, to_bytes};

/// Encoded values by tag. Each type numbers its own tags, and never reuses one. The empty list takes one byte.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Extensions(BTreeMap<u8, Vec<u8>>);

impl Extensions {
    /// Returns whether no tag has a value.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sets the value of `tag`.
    pub fn insert<T: Serialize>(&mut self, tag: u8, value: &T) {
        self.0.insert(tag, to_bytes(value));
    }

    /// Decodes the value of `tag`, if the list has one.
    pub fn get<T: DeserializeOwned>(&self, tag: u8) -> Result<Option<T>, MalformedError> {
        self.0.get(&tag).map(|bytes| from_bytes(bytes)).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_list_takes_one_byte() {
        assert_eq!(to_bytes(&Extensions::default()), [0]);
    }

    #[test]
    fn unknown_tag_is_skipped_and_kept() {
        let mut newer = Extensions::default();
        newer.insert(9, &"ab");
        newer.insert(1, &7_u32);
        let bytes = to_bytes(&(newer, true));
        assert_eq!(bytes, [2, 1, 1, 7, 9, 3, 2, b'a', b'b', 1]);
        let read: (Extensions, bool) = from_bytes(&bytes).unwrap();
        assert_eq!((read.0.get(1).unwrap(), read.0.get::<u32>(2).unwrap()), (Some(7_u32), None));
        assert!(read.0.get::<u32>(9).is_err());
        assert_eq!(to_bytes(&read), bytes);
    }
}
