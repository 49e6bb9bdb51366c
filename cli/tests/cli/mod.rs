//! Tests of the command line: output, error messages and exit codes.

mod bench;
mod diagnostics;
mod inspection;
mod message_order;
mod nodes;
mod operator;
mod output;
mod seed_list;
mod startup;
pub(crate) mod up;
mod variables;
