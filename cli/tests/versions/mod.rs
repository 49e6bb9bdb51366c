//! Tests of cluster versions: their negotiation and `coterie upgrade`.

mod negotiation;
mod snapshot;
mod upgrade;
