//! Environment variables as Compose, Helm, Kubernetes and env files set them.

use std::collections::BTreeSet;

use clap::{Command, CommandFactory};
use coterie_cli::command::Cli;

use super::output::stderr;
use crate::common::command;

fn variables_of(command: &Command) -> BTreeSet<String> {
    let own = command.get_arguments().filter_map(|option| {
        let name = option.get_env()?.to_str()?;
        assert!(option.get_long().is_some(), "{name} needs a long flag, which is how it reaches clap");
        Some(name.to_owned())
    });
    own.chain(command.get_subcommands().flat_map(variables_of)).collect()
}

#[test]
fn blank_variables_are_unset() {
    let empty_directory = tempfile::tempdir().unwrap();
    let mut names = variables_of(&Cli::command());
    assert!(names.contains("COTERIE_HTTP"), "{names:?}");
    names.insert("RUST_LOG".to_owned());
    for blank in ["", " \r"] {
        for args in [
            &["seed", "5011"][..],
            &["peer", "6001"],
            &["lead", "job", "--", "true"],
            &["members"],
            &["keygen"],
        ] {
            let mut program = command();
            program
                .args(args)
                .envs(names.iter().map(|name| (name, blank)))
                .current_dir(empty_directory.path());
            let printed = stderr(&program.output().unwrap());
            assert!(printed.contains(": no seed list: "), "{args:?} with {blank:?}: {printed}");
        }
    }
}

/// For a service named `coterie-seeds`, Kubernetes sets `COTERIE_SEEDS_PORT=tcp://...` and others in every pod.
#[test]
fn no_variable_collides_with_kubernetes_service_variables() {
    for name in variables_of(&Cli::command()) {
        let collides = name.ends_with("_PORT") || name.contains("_PORT_") || name.ends_with("_SERVICE_HOST");
        assert!(!collides, "{name}");
    }
}
