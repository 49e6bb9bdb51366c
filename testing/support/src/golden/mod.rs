//! The runner and the shared syntax of the peer's and the seed's golden scripts.

pub mod script;
pub mod words;
