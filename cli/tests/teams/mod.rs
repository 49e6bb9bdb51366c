//! Teams that share a secure cluster: scoped tokens, read-only tokens, and what operators see of them.

mod credentials;
mod expired_tokens;
mod hook_secrets;
mod host_drain;
mod manual;
mod members;
mod named_tokens;
mod operator;
mod operator_files;
mod read_only;
mod read_only_http;
mod routes;
mod token_records;

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::clock::wall;
use coterie_common::net::key_file::read_key;
use coterie_common::{Restriction, Rights, Scope, Token};

use crate::cluster::secure::key_of;
use crate::common::{TestCluster, command};

/// Signs a reusable token with the first seed's key, and writes it to `NAME.token` in the cluster's directory.
fn write_restricted_token(cluster: &TestCluster, name: &str, rights: Rights) -> PathBuf {
    let key = read_key(&key_of(cluster, 0)).unwrap().secret;
    let token = Token::signed(&key, 1, wall().after(Duration::from_secs(86_400)), Token::REUSABLE)
        .restricted(&key, Restriction { name: Some(name.to_owned()), rights });
    let file = cluster.path().join(format!("{name}.token"));
    fs::write(&file, token.to_string()).unwrap();
    file
}

fn write_scoped_token(cluster: &TestCluster, name: &str, scope: Scope) -> PathBuf {
    write_restricted_token(cluster, name, Rights::Scoped(Arc::new(scope)))
}

/// Runs `coterie` with the words of `line` and the seeds' keys. Asserts that it succeeds, and returns its output.
fn run_with_keys(cluster: &TestCluster, line: &str) -> String {
    let output = command().current_dir(cluster.path()).args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

/// Creates `NAME.token` with `coterie token` and its further `options`.
pub(crate) fn create_token(cluster: &TestCluster, name: &str, options: &str) -> PathBuf {
    run_with_keys(
        cluster,
        &format!("token --key-file {} --to {name}.token {options}", key_of(cluster, 0).display()),
    );
    cluster.path().join(format!("{name}.token"))
}
