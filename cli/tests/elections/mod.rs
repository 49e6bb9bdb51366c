//! Tests of elections with real processes. Those of the HTTP API are in `http`.

mod lapse;
mod lead;
pub(crate) mod library;
