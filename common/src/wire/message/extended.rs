//! The encoding with which a released type gains a field, if its last field is an `Option`.

use serde::{Deserialize, Serialize};

/// An optional `T`, and an optional addition. Without the addition, its bytes are those of the `Option`.
#[derive(Serialize, Deserialize)]
pub(super) enum Extended<T, A> {
    None,
    Some(T),
    /// From version 9.
    With(Option<T>, A),
}

impl<T, A> Extended<T, A> {
    pub(super) fn new(value: Option<T>, addition: Option<A>) -> Self {
        match (value, addition) {
            (None, None) => Extended::None,
            (Some(value), None) => Extended::Some(value),
            (value, Some(addition)) => Extended::With(value, addition),
        }
    }

    pub(super) fn into_parts(self) -> (Option<T>, Option<A>) {
        match self {
            Extended::None => (None, None),
            Extended::Some(value) => (Some(value), None),
            Extended::With(value, addition) => (value, Some(addition)),
        }
    }
}
