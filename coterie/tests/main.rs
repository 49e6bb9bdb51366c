//! The crate's quick integration tests, in one program so that they link once. `system.rs` has the others.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failed unwrap fails the test")]

mod examples;
#[rustfmt::skip]
#[path = "../../released/ca2e877/api.rs"]
mod released_api;
#[rustfmt::skip]
#[path = "../../released/5f91e979/api.rs"]
mod released_api_5f91e979;
#[rustfmt::skip]
#[path = "../../released/fcc609fa/api.rs"]
mod released_api_fcc609fa;
#[rustfmt::skip]
#[path = "../../released/f8074e71/api.rs"]
mod released_api_f8074e71;
#[rustfmt::skip]
#[path = "../../released/e5bb60ff/api.rs"]
mod released_api_e5bb60ff;
