//! Tests of the command line: output, error messages and exit codes.

mod diagnostics;
mod lists;
mod machines;
mod measuring;
mod nodes;
mod operator;
mod output;
pub(crate) mod up;
