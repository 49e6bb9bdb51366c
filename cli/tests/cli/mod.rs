//! Tests of the command line: output, error messages and exit codes.

mod causes;
mod diagnostics;
mod init;
mod inspection;
mod keyless;
mod member_text;
mod message_order;
mod nodes;
mod notify;
mod operator;
mod output;
mod seed_list;
mod startup;
pub(crate) mod up;
mod variables;
