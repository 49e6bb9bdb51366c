//! The identities of members, seeds and clusters, and the keys that prove them.

pub(crate) mod cluster_id;
pub mod key;
pub mod key_change;
pub mod member;
pub mod proof;
pub mod seed_list;
