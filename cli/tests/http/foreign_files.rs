//! Files that someone else manages: links, modes, changing templates, log rotation and hooks' processes.
//!
//! `deploy/tests/mounts` has the cases that need root: mounts and the files of other users.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::process::{Command, Stdio};

use coterie_common::net::key_file::{generate_key, read_key, rotate_key};
use coterie_common::net::platform::{
    Readers, older_log, open_replacement, remove_temporary_files, replace_file,
};
use coterie_local_cluster::Tail;

use crate::common::{ClusterLogs, TestCluster, command, run, wait_until};

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Returns a command for a peer of `cluster`, at a free port.
fn peer_command(cluster: &mut TestCluster) -> Command {
    let peer = cluster.cluster.add(coterie_common::Role::Peer).unwrap();
    let mut command = command();
    command.args(["peer", &cluster.address(peer).to_string(), "--messages", "0", "--config"]);
    command.arg(coterie_local_cluster::directory::seed_list_path(cluster.path()));
    command.current_dir(cluster.path()).stdin(Stdio::null());
    command
}

#[test]
fn replaced_file_keeps_its_links() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name| directory.path().join(name);
    symlink("second", at("first")).unwrap();
    symlink("file", at("second")).unwrap();
    for content in ["created", "replaced"] {
        replace_file(&at("first"), content.as_bytes(), Readers::All).unwrap();
        assert_eq!(read(at("file")), content);
    }
    assert!(at("first").is_symlink() && at("second").is_symlink());
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 3, "a temporary file was left behind");
    symlink("loop", at("loop")).unwrap();
    assert!(replace_file(&at("loop"), b"", Readers::All).is_err());
}

#[test]
fn replaced_file_keeps_its_mode_unless_that_exposes_a_secret() {
    let file = tempfile::tempdir().unwrap();
    let file = file.path().join("file");
    replace_file(&file, b"", Readers::Owner).unwrap();
    assert_eq!(file.metadata().unwrap().mode() & 0o777, 0o600);
    for (readers, before, after) in [
        (Readers::All, 0o666, 0o666),
        (Readers::All, 0o640, 0o640),
        (Readers::Owner, 0o640, 0o600),
        (Readers::Owner, 0o644, 0o600),
        (Readers::Service, 0o640, if rustix::process::geteuid().is_root() { 0o640 } else { 0o600 }),
        (Readers::Service, 0o660, 0o600),
        (Readers::Service, 0o644, 0o600),
    ] {
        fs::set_permissions(&file, PermissionsExt::from_mode(before)).unwrap();
        let inode = file.metadata().unwrap().ino();
        replace_file(&file, b"text", readers).unwrap();
        assert_eq!(file.metadata().unwrap().mode() & 0o777, after, "{readers:?} {before:o}");
        assert_ne!(file.metadata().unwrap().ino(), inode, "the replacement must be atomic");
    }
}

#[test]
fn unfinished_replacement_is_private_and_leaves_no_file_for_ever() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("state");
    for name in ["state", ".state.swp", ".other.a1B2c3"] {
        fs::write(directory.path().join(name), "old").unwrap();
    }
    let mut new = open_replacement(&file, Readers::Owner).unwrap();
    assert_eq!(new.metadata().unwrap().mode() & 0o777, 0o600);
    new.write_all(b"new").unwrap();
    // A kill runs no destructor.
    std::mem::forget(new);
    // A kill just before the rename leaves such names.
    for name in [".state.a1B2c3", ".coterie-0123456789abcdef.new"] {
        fs::write(directory.path().join(name), "new").unwrap();
    }
    remove_temporary_files(directory.path(), &["state"]);
    let mut names: Vec<_> =
        fs::read_dir(directory.path()).unwrap().map(|it| it.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, [".other.a1B2c3", ".state.swp", "state"]);
    assert_eq!(read(&file), "old");
}

#[test]
fn key_behind_a_link_is_rotated_and_read_in_any_encoding() {
    let directory = tempfile::tempdir().unwrap();
    let (link, file) = (directory.path().join("link"), directory.path().join("seed.key"));
    symlink("seed.key", &link).unwrap();
    let first = generate_key(&link).unwrap();
    let rotated = rotate_key(&link).unwrap();
    let saved = format!("\u{feff}{}", read(&file).replace('\n', " \r\n\r\n"));
    for bytes in [saved.encode_utf16().flat_map(u16::to_le_bytes).collect(), saved.into_bytes()] {
        fs::write(&file, bytes).unwrap();
        let key = read_key(&link).unwrap();
        assert!(key.secret.public() == rotated && key.is_or_succeeds(first));
    }
}

#[test]
fn token_goes_to_a_descriptor_and_nothing_overwrites_a_key() {
    let cluster = TestCluster::form(1, 0, &[]);
    let (key, stdout) = (cluster.path().join("seed.key"), cluster.path().join("stdout"));
    let public = generate_key(&key).unwrap();
    symlink("/proc/self/fd/1", &stdout).unwrap();
    let output = run(&["token", "--key-file", text(&key), "--to", text(&stdout)]);
    let token = String::from_utf8_lossy(&output.stdout).trim().parse::<coterie_common::Token>();
    assert!(token.is_ok() && stdout.is_symlink(), "{output:?}");
    let seed = cluster.socket(0).to_string();
    for args in [
        ["token", "--key-file", text(&key), "--to", text(&key)],
        ["backup", "save", text(&key), "--seed", &seed],
    ] {
        let output = run(&args);
        assert!(String::from_utf8_lossy(&output.stderr).contains("will not overwrite"), "{output:?}");
        assert_eq!(read_key(&key).unwrap().secret.public(), public);
    }
}

#[test]
fn token_and_backup_replace_only_an_empty_file_or_their_own_kind() {
    let cluster = TestCluster::form(1, 0, &[]);
    let [key, token, backup, other] =
        ["seed.key", "token", "backup", "other"].map(|it| cluster.path().join(it));
    generate_key(&key).unwrap();
    let seed = cluster.socket(0).to_string();
    let write_token = |file: &Path| run(&["token", "--key-file", text(&key), "--to", text(file)]);
    let write_backup = |file: &Path| run(&["backup", "save", text(file), "--seed", &seed]);
    for file in [&token, &backup] {
        fs::write(file, "").unwrap();
    }
    for _ in 0..2 {
        assert!(write_token(&token).status.success() && write_backup(&backup).status.success());
    }
    let saved_on_windows = format!("\u{feff}{}\r\n", fs::read_to_string(&token).unwrap().trim());
    fs::write(&token, saved_on_windows).unwrap();
    assert!(write_token(&token).status.success());

    let assert_refused = |write: &dyn Fn(&Path) -> std::process::Output, file: &Path| {
        let before = fs::read(file).unwrap();
        let output = write(file);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && error.contains("will not overwrite"), "{output:?}");
        assert_eq!(fs::read(file).unwrap(), before);
    };
    assert_refused(&write_token, &backup);
    assert_refused(&write_backup, &token);
    for content in [b"10.0.0.1,5011\n".as_slice(), b"0123456789abcdef\n", b"\xff\x00\x01"] {
        fs::write(&other, content).unwrap();
        assert_refused(&write_token, &other);
        assert_refused(&write_backup, &other);
    }
}

#[test]
fn changed_template_is_rendered_and_announced() {
    let files = tempfile::tempdir().unwrap();
    let at = |name: &str| files.path().join(name);
    // The kubelet updates a ConfigMap like this.
    let publish = |version: &str, template: &str| {
        fs::create_dir(at(version)).unwrap();
        fs::write(at(version).join("in"), template).unwrap();
        symlink(version, at("..new")).unwrap();
        fs::rename(at("..new"), at("..data")).unwrap();
    };
    publish("..1", "first {{ members | length }}");
    symlink("..data/in", at("in")).unwrap();
    let template = format!("{}:{}", text(&at("in")), text(&at("out")));
    let reload = format!("cd {} && cp out loaded", text(files.path()));
    let mut cluster = TestCluster::prepare(1, 1, &["--template", &template, "--on-event", &reload], &[]);
    cluster.start_all();
    wait_until("the first template", || read(at("loaded")) == "first 1");
    publish("..2", "second {{ members | length }}");
    wait_until("the second template", || read(at("loaded")) == "second 1");
    publish("..3", "{% for %}");
    wait_until("the warning", || cluster.stderr().contains("the previous template stays in use"));
    cluster.add_peer();
    wait_until("the join", || read(at("loaded")) == "second 2");
    fs::remove_file(at("out")).unwrap();
    wait_until("the deleted file", || read(at("out")) == "second 2");
}

#[test]
fn running_command_ends_with_its_node_but_a_daemon_stays() {
    let is_running = |file: &Path| {
        let stat = read(format!("/proc/{}/stat", read(file).trim()));
        !stat.is_empty() && !stat.contains(") Z ")
    };
    for is_killed in [false, true] {
        let files = tempfile::tempdir().unwrap();
        let (daemon, hung) = (files.path().join("daemon"), files.path().join("hung"));
        // The first call leaves a daemon behind, and the second hangs.
        let hook = format!(
            "cd {}; read -r event; sleep 100 & if test -e daemon; then echo $! > hung; wait; else echo $! > daemon; fi",
            text(files.path())
        );
        let mut cluster = TestCluster::prepare(1, 1, &["--on-event", &hook], &[]);
        cluster.start_all();
        // Otherwise the hook's first view may contain both peers, and there is no second call.
        wait_until("the first call", || read(&daemon).ends_with('\n'));
        cluster.add_peer();
        wait_until("the second call", || read(&hung).ends_with('\n'));
        assert!(is_running(&hung));
        if is_killed {
            cluster.kill(0);
        } else {
            assert_eq!(cluster.stop(0), Some(0));
        }
        wait_until("the command to end", || !is_running(&hung));
        assert!(is_running(&daemon));
        let daemon = rustix::process::Pid::from_raw(read(&daemon).trim().parse().unwrap()).unwrap();
        rustix::process::kill_process(daemon, rustix::process::Signal::KILL).unwrap();
    }
}

#[test]
fn only_the_default_log_file_is_rotated() {
    const LIMIT: u64 = 64 << 20;
    let files = tempfile::tempdir().unwrap();
    let own = files.path().join("own.log");
    let mut cluster = TestCluster::prepare(1, 1, &["--log-file", text(&own)], &[]);
    cluster.start_all();
    let log = cluster.cluster.nodes[0].record.log.clone();
    let inode = log.metadata().unwrap().ino();
    let append = |path| File::options().append(true).open(path).unwrap();
    append(&log).set_len(LIMIT - (1 << 20)).unwrap();
    let mut tail = Tail::from_end(&log);
    append(&log).write_all(b"\nunread\n").unwrap();
    [&log, &own].into_iter().for_each(|path| append(path).set_len(LIMIT).unwrap());
    cluster.add_peer();
    assert_eq!(cluster.stop(0), Some(0));
    assert!(older_log(&log).metadata().unwrap().len() >= LIMIT);
    assert!(log.metadata().unwrap().len() < 1 << 20 && !read(&log).contains('\0'));
    assert_eq!(log.metadata().unwrap().ino(), inode, "`tail -f` must be able to follow");
    let lines = tail.lines();
    assert!(
        lines.iter().any(|line| line == "unread") && lines.iter().any(|line| line.contains("REGISTERED"))
    );
    assert!(own.metadata().unwrap().len() > LIMIT && !older_log(&own).exists());
}

#[test]
fn log_goes_to_stdout_once_and_to_a_fifo_without_a_reader() {
    let mut cluster = TestCluster::form(1, 0, &[]);
    let (fifo, stdout) = (cluster.path().join("fifo"), cluster.path().join("stdout"));
    assert!(Command::new("mkfifo").arg(&fifo).status().unwrap().success());
    let mut peer = peer_command(&mut cluster);
    peer.args(["--log-file", "/dev/stdout", "--log-file", text(&fifo)]);
    let mut peer = peer.stdout(File::create(&stdout).unwrap()).spawn().unwrap();
    wait_until("the join", || read(&stdout).contains(" JOINED "));
    let wait_in_fifo = |event: &str| {
        assert!(BufReader::new(File::open(&fifo).unwrap()).lines().any(|line| line.unwrap().contains(event)));
    };
    wait_in_fifo(" JOINED ");
    // The first reader is gone, and another takes its place.
    let other = cluster.add_peer();
    wait_in_fifo(&cluster.address(other).to_string());
    peer.kill().unwrap();
    peer.wait().unwrap();
    assert_eq!(read(&stdout).matches(" LISTENING ").count(), 1);
}

#[test]
fn unwritable_log_file_error_names_the_remedy() {
    let mut cluster = TestCluster::prepare(1, 0, &[], &[]);
    let output = peer_command(&mut cluster).args(["--log-file", "missing/log"]).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("`--log-file none`"), "{output:?}");
}
