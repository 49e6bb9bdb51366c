//! The node behind it.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;

use crate::known::KnownMembers;
use crate::metric::Number;

/// What a node answers, some time.
pub type Later<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A peer or a seed, as it is asked from here.
pub trait AskedNode: fmt::Debug + Send + Sync + 'static {
    /// Keeps `known` up to date, for as long as the node runs.
    fn follow(&self, known: Arc<watch::Sender<KnownMembers>>) -> Later<()>;

    /// What it counts and measures now.
    fn numbers(&self) -> Later<Vec<Number>>;

    /// The seeds that answer what seeds alone know, as lists name them: asked one after the other.
    fn seeds(&self) -> Later<Vec<String>>;

    /// Has something said to every member, or says why not.
    fn say(&self, content: Bytes) -> Later<Result<(), String>>;

    /// Sets or clears the node's health warning about `what`.
    fn set_warning(&self, what: String, why: Option<String>) -> Later<()>;

    /// Has it leave, or stop.
    fn leave(&self) -> Later<()>;
}
