//! The JSON form of a program, which the lookups and the history share. The doc comments are public text.

use coterie_common::Program;
use serde::Serialize;
use utoipa::ToSchema;

/// A program that competes for work through the peer on its host.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub(crate) struct ProgramJson {
    /// The program's name.
    name: String,
    /// Where the program accepts requests, as `HOST:PORT`. Null if it has declared no address.
    address: Option<String>,
}

impl From<&Program> for ProgramJson {
    fn from(program: &Program) -> Self {
        ProgramJson { name: program.name.clone(), address: program.address.clone() }
    }
}
