//! `coterie backup` with `-` in place of a file.

use std::fs::{self, File};
use std::process::Stdio;

use coterie_local_cluster::directory::seed_list_path;

use crate::common::{TestCluster, command, wait_for_success};

#[test]
fn backup_passes_through_stdout_and_stdin() {
    let mut cluster = TestCluster::form(1, 1, &[]);
    let list = seed_list_path(cluster.path());
    let save = ["backup", "save", "-", "--config", list.to_str().unwrap()];
    let saved = wait_for_success(&save);
    assert!(String::from_utf8_lossy(&saved.stderr).contains("the backup was saved"), "{saved:?}");

    let full = File::options().write(true).open("/dev/full").unwrap();
    let unwritten = command().args(save).stdout(Stdio::from(full)).output().unwrap();
    assert_eq!(unwritten.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&unwritten.stderr).contains("cannot save the backup to stdout"));

    cluster.kill(0);
    let run_with_stdin = |args: &[&str], bytes: &[u8]| {
        let file = cluster.path().join("stdin");
        fs::write(&file, bytes).unwrap();
        command().args(args).current_dir(cluster.path()).stdin(File::open(file).unwrap()).output().unwrap()
    };
    let verified = run_with_stdin(&["backup", "verify", "-"], &saved.stdout);
    assert!(verified.stdout.starts_with(b"the backup is intact\n"), "{verified:?}");
    let truncated = run_with_stdin(&["backup", "verify", "-"], &saved.stdout[..saved.stdout.len() - 1]);
    assert_eq!(truncated.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&truncated.stderr).contains("stdin: the backup is truncated"));
    let restore = ["backup", "restore", "-", "--address", "127.0.0.1:5011", "--data-dir", "restored"];
    let restored = run_with_stdin(&restore, &saved.stdout);
    assert!(restored.status.success() && cluster.path().join("restored").is_dir(), "{restored:?}");
}
