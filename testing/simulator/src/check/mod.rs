//! Checks a run: observations, the ground truth, and the interface of invariants.

pub(crate) mod campaigns;
pub(crate) mod candidacies;
pub mod checker;
pub mod invariant;
pub mod marks;
pub mod measure;
pub mod observed;
pub mod processes;
pub(crate) mod reachability;
pub mod report;
pub(crate) mod scoped_members;
pub(crate) mod sent_actions;
pub(crate) mod survivors;
pub mod truth;
pub(crate) mod versions;
