//! Tests of cluster versions: their negotiation and `coterie upgrade`.

mod negotiation;
mod upgrade;
mod upgrade_to_elections;
