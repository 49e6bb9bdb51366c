//! The entry point of `cargo benchmark`.

use std::process::ExitCode;

use coterie_common::net::Failure;
use coterie_common::net::options::parse;
use coterie_common::net::process::exit;
use coterie_local_cluster::process::die_with_parent;

fn main() -> ExitCode {
    let args = die_with_parent().map_err(Failure::running).and_then(|()| parse());
    exit("benchmark", args.and_then(coterie_bench::run))
}
