//! The kinds of a cluster's problems, and the rules for its work.
//!
//! Each seed computes the list in its `monitor`. A client uses these rules itself only for a seed that is too old for that.

mod group_state;
pub mod kinds;
mod list;
mod workload;

pub use crate::wire::message::{Problem, ProblemList, Severity, Verdicts};
pub use group_state::GroupState;
pub use workload::{ElectionState, Line, Workload};
