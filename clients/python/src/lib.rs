//! The native module `coterie._native`. It exposes the `coterie` crate to the Python package, and has no rule of the
//! protocol. `coterie/_native.pyi` describes its interface.
//!
//! A member's thread never takes the GIL and never calls Python. A call that waits returns an [`operation::Operation`],
//! which the caller's thread polls. In between, Python waits for a [`bell::Bell`].

mod bell;
mod catalog;
mod changes;
mod election;
mod errors;
mod fork;
mod join;
mod log;
mod member;
mod messages;
mod operation;
mod seed_list;
mod shard_group;
mod shards;
mod stream;
mod view;

use std::sync::{Mutex, MutexGuard, PoisonError};

use pyo3::prelude::*;

#[pymodule]
mod _native {
    #[pymodule_export]
    use crate::{
        bell::Bell,
        catalog::Catalog,
        election::{Election, Leadership},
        fork::leak_handles,
        join::join,
        log::{close_log, open_log},
        member::Member,
        messages::Messages,
        operation::Operation,
        seed_list::decode_seed_list,
        shard_group::{Candidacy, OwnerChanges, Shard, ShardGroup, ShardOwners},
        shards::{Assignment, ShardEvents, Shards},
        stream::Reader,
        view::View,
    };

    #[pymodule_init]
    fn init() -> pyo3::PyResult<()> {
        crate::log::install();
        Ok(crate::fork::install()?)
    }
}

/// Locks `mutex`, even if a thread panicked while it held the lock. No holder of a lock may run Python code.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
