//! The command line as its users meet it: what is refused and in which words, and how things end.

mod diagnostics;
mod lists;
mod machines;
mod measuring;
mod nodes;
mod operator;
mod output;
pub(crate) mod up;
