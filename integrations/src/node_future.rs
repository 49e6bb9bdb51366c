//! The result of the asynchronous operations in the traits that a node implements.

use std::pin::Pin;

/// A boxed future with a node's answer.
pub type NodeFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;
