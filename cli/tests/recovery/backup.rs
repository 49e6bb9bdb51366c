//! `coterie backup`, as in `docs/operate/backup.md`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use coterie::{DeathEvent, ViewEvent};
use coterie_common::Version;
use coterie_common::base::clock::Clock;
use coterie_common::{Instant, Role};
use coterie_local_cluster::directory::seed_list_path;
use tokio::time::timeout;

use crate::common::backup::{epoch_in, lose_seeds, restore, save};
use crate::common::http::{http_address, json, member_count};
use crate::common::{ClusterLogs, DEADLINE, TestCluster, run, succeed, wait_for_success, wait_until};

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Runs the program, and asserts that it exits with `code` and an error that contains `cause`.
fn fail(args: &[&str], code: i32, cause: &str) {
    let output = run(args);
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(code) && printed.contains(cause), "{args:?}: {output:?}");
}

/// Waits until each of `peers` has joined above `epoch`.
fn wait_for_rejoin(cluster: &mut TestCluster, peers: &[usize], epoch: u64) {
    cluster.wait_for("the rejoin", 0, peers, |_, e| {
        e.event == "JOINED" && e.number("incarnation") > Some(epoch)
    });
}

/// Adds the second and the third seed to the restored cluster, and waits until they vote.
fn add_other_seeds(cluster: &mut TestCluster) {
    let list = seed_list_path(cluster.path());
    let first = cluster.address(0).to_string();
    let at_first = ["--config", text(&list), "--seed", &first];
    for seed in [1, 2] {
        let address = cluster.address(seed).to_string();
        // In a secure cluster, the command finds the key in the seed list.
        wait_for_success(&[&["seed-add", &address], &at_first[..]].concat());
        cluster.start(seed);
        let voters = format!("{0} of {0} voters", seed + 1);
        let status = || succeed(&[&["status"], &at_first[..]].concat());
        let does_vote = crate::common::became_true(|| status().contains(&voters));
        assert!(
            does_vote,
            "waited for {voters}:\n{}\n{}\n{}",
            status(),
            cluster.stderr(),
            cluster.format_events(0)
        );
    }
    // Once the rejoin period is over, the columns of `top` fit the long epochs of a restored cluster.
    let top = String::from_utf8(wait_for_success(&[&["top"], &at_first[..]].concat()).stdout).unwrap();
    let line = |start: &str| top.lines().find(|line| line.starts_with(start)).expect(&top);
    let epoch_end = line("seed ").find(" sessions").unwrap();
    let (before, after) = line(&first).split_at(epoch_end);
    assert!(before.rsplit(' ').next().unwrap().len() == 16 && after.starts_with(' '), "{top}");
}

#[test]
fn peers_rejoin_a_restored_cluster() {
    let files = tempfile::tempdir().unwrap();
    let fenced = files.path().join("fenced");
    let fence = format!("cat >> {}", fenced.display());
    let fenced_count = || fs::read_to_string(&fenced).unwrap_or_default().matches("\"evidence\"").count();
    let plain = ["--messages", "0", "--http", "0"];
    let mut cluster =
        TestCluster::prepare(3, 1, &["--http", "0"], &[&plain[..], &["--on-death", &fence]].concat());
    cluster.start_all();
    cluster.cluster.layout.peer_args = plain.map(str::to_owned).to_vec();
    let watcher = cluster.peers()[0];
    let http = http_address(&cluster, watcher);
    // The backup has one death, and one member that is gone by the time of the restore.
    let [dead, gone] = [(); 2].map(|()| cluster.add_peer());
    cluster.kill(dead);
    wait_until("--on-death", || fenced_count() == 1);
    let file = save(&cluster);
    let late = cluster.add_peer();
    wait_until("the late member", || member_count(http) == 3);
    let before = json(http, "/v1/view");
    let former = before["cluster_id"].as_str().unwrap();
    let verified = succeed(&["backup", "verify", text(&file)]);
    for part in [
        &format!("cluster {former}, version {}, insecure", Version::LATEST),
        "2 members",
        "confirmed by a quorum",
    ] {
        assert!(former.len() == 32 && verified.contains(part), "{verified}");
    }

    lose_seeds(&mut cluster);
    cluster.kill(gone);
    let first = restore(&mut cluster, &file);
    assert!(Some(first) > before["epoch"].as_u64() && first < 1 << 53, "{first}");
    wait_for_rejoin(&mut cluster, &[watcher, late], first);
    let seed_http = http_address(&cluster, 0);
    wait_until("one view", || {
        member_count(seed_http) == 2 && json(http, "/v1/view") == json(seed_http, "/v1/view")
    });
    let restored = json(http, "/v1/view");
    assert_ne!(restored["cluster_id"], before["cluster_id"]);
    assert_eq!(restored["cluster_id"], json(seed_http, "/v1/seeds")["cluster_id"]);

    // The restored cluster survives the loss of its first seed, and fences only its own dead.
    add_other_seeds(&mut cluster);
    cluster.stop(0);
    cluster.kill(late);
    let late = format!("\"address\":\"{}\"", cluster.address(late));
    wait_until("--on-death", || fs::read_to_string(&fenced).unwrap().contains(&late));
    assert_eq!(fenced_count(), 2);
}

#[test]
fn epochs_rise_through_repeated_restores_and_a_forced_recovery() {
    let mut cluster = TestCluster::form(1, 1, &["--messages", "0", "--http", "0"]);
    let peers = cluster.peers();
    let http = http_address(&cluster, peers[0]);
    let address = cluster.address(0).to_string();
    let file = save(&cluster);
    let mut highest = 0;
    for is_forced in [true, false] {
        lose_seeds(&mut cluster);
        cluster.cluster.layout.seed_args.clear();
        let first = restore(&mut cluster, &file);
        assert!(first > highest, "{first} after {highest}");
        wait_for_rejoin(&mut cluster, &peers, first);
        if is_forced {
            let id = json(http, "/v1/seeds")["cluster"].as_str().unwrap().to_owned();
            cluster.kill(0);
            cluster.cluster.layout.seed_args = vec!["--force-new-cluster".to_owned(), id];
            cluster.start(0);
            wait_until("the peer to follow", || {
                json(http, "/v1/view")["epoch"].as_u64() > Some(first + 999_999)
            });
        }
        highest = epoch_in(&succeed(&["status", "--seed", &address]));
    }
}

#[test]
fn secure_cluster_keeps_tokens_and_revocations() {
    let mut cluster = TestCluster::form_secure(3, 2);
    let peers = cluster.peers();
    let list = seed_list_path(cluster.path());
    let token = cluster.path().join("join.token");
    let [first, second] = [0, 1].map(|seed| cluster.address(seed).to_string());
    let revoke = ["revoke", "--token", text(&token), "--config", text(&list), "--seed"];
    run(&[&revoke[..], &[&first]].concat());
    wait_for_success(&[&revoke[..], &[&second]].concat());
    let file = save(&cluster);
    assert!(succeed(&["backup", "verify", text(&file)]).contains("tokens 1, of which 1 revoked"));
    lose_seeds(&mut cluster);
    let epoch = restore(&mut cluster, &file);
    // The revoked token readmits the addresses that it had admitted, and no other.
    wait_for_rejoin(&mut cluster, &peers, epoch);
    add_other_seeds(&mut cluster);
    let stranger = cluster.cluster.add(Role::Peer).unwrap();
    cluster.start(stranger);
    wait_until("the rejection", || cluster.stderr().contains("the token was revoked"));
}

#[test]
fn restored_cluster_waits_out_the_longest_lease() {
    let mut cluster = TestCluster::prepare(1, 1, &["--lease", "2s"], &["--messages", "0"]);
    cluster.start_all();
    wait_until("the lease entry", || {
        succeed(&["backup", "verify", text(&save(&cluster))]).contains("longest lease 2s")
    });
    let file = save(&cluster);
    lose_seeds(&mut cluster);
    // The backup alone supplies the lease.
    cluster.cluster.layout.seed_args.clear();
    let clock = Clock::start();
    restore(&mut cluster, &file);
    cluster.add_peer();
    assert!(clock.now() >= Instant::START + Duration::from_secs(2));
    assert!(cluster.stderr().contains("members of the former cluster may hold a lease of 2s"));
}

#[test]
fn library_member_learns_of_a_restore_and_reports_no_former_death() {
    let mut cluster = TestCluster::form(1, 0, &["--messages", "0"]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let join = coterie::join(format!("{}:0", cluster.ip)).seeds([cluster.address(0).to_string()]);
    let member = runtime.block_on(join.into_future()).unwrap();
    let from = member.view().cluster().unwrap();
    let file = save(&cluster);
    let late = cluster.add_peer();
    wait_until("the late member", || member.view().len() == 2);
    let mut changes = member.changes();
    let mut deaths = member.deaths();
    lose_seeds(&mut cluster);
    let epoch = restore(&mut cluster, &file);
    wait_for_rejoin(&mut cluster, &[late], epoch);
    wait_until("the new view", || member.view().epoch.0 > epoch && member.view().len() == 2);
    let to = member.view().cluster().unwrap();
    cluster.kill(late);
    let check = async {
        assert_eq!(changes.next().await.unwrap().event, ViewEvent::ClusterChanged { from, to });
        assert_eq!(changes.next().await.unwrap().event, ViewEvent::Missed);
        let death = deaths.next().await;
        assert!(
            matches!(death, Some(DeathEvent::Died { member, .. }) if member.incarnation.0 > epoch),
            "{death:?}"
        );
    };
    runtime.block_on(async { timeout(DEADLINE, check).await }).unwrap();
}

#[test]
fn save_needs_a_quorum_or_stale() {
    let mut cluster = TestCluster::form(2, 0, &[]);
    let seed = cluster.address(0).to_string();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup");
    let save = ["backup", "save", text(&file), "--seed", &seed];
    wait_for_success(&save);
    assert!(succeed(&["backup", "verify", text(&file)]).contains("confirmed by a quorum"));
    #[cfg(unix)]
    assert_eq!(std::os::unix::fs::MetadataExt::mode(&fs::metadata(&file).unwrap()) & 0o777, 0o600);
    fail(&["backup", "save", text(directory.path()), "--seed", &seed], 1, "not a regular file");

    let saved = fs::read(&file).unwrap();
    cluster.kill(1);
    fail(&save, 1, "use --stale");
    assert_eq!(fs::read(&file).unwrap(), saved);
    assert!(succeed(&[&save[..], &["--stale"]].concat()).contains("stale: no quorum confirmed it"));
    assert!(succeed(&["backup", "verify", text(&file)]).contains("stale: no quorum confirmed it"));
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
}

#[test]
fn large_backup_arrives_in_several_parts() {
    let cluster = TestCluster::form_with_long_timeouts(1, 0, &[]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let join = |_| {
        let join = coterie::join(format!("{}:0", cluster.ip)).seeds([cluster.address(0).to_string()]);
        runtime.block_on(join.tag("padding", "x".repeat(16_000)).into_future()).unwrap()
    };
    let _members: Vec<_> = (0..17).map(join).collect();
    // `save` verifies the file. One part has 256 KiB.
    assert!(fs::metadata(save(&cluster)).unwrap().len() > 256 << 10);
}

/// Returns the path of a frozen file. The files in `backups/` are never rewritten.
fn sample(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recovery/backups").join(name)
}

#[test]
fn frozen_backups_verify_and_restore() {
    for name in ["format-1-version-1", "format-1-version-2"] {
        let file = sample(&format!("{name}.backup"));
        let verified = succeed(&["backup", "verify", text(&file)]);
        assert_eq!(
            verified.split_once('\n').unwrap().1,
            fs::read_to_string(sample(&format!("{name}.txt"))).unwrap()
        );
        let address = verified.split_once("from seed ").unwrap().1.split(',').next().unwrap();
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("{ip}_{port}");
        let options = ["--address", address, "--data-dir", text(&data), "--epoch-above", "8000000000000000"];
        let printed = succeed(&[&["backup", "restore", text(&file)], &options[..]].concat());
        assert!(epoch_in(&printed) > 8_000_000_000_000_000, "{printed}");
        let store =
            coterie_seed::raft::Store::open(&directory.path().join(address.replace(':', "_"))).unwrap();
        let registry = store.snapshot().unwrap().unwrap();
        assert_eq!((registry.version(), registry.members().len()), (Version::OLDEST, 0));
        assert!(registry.has_large_views());
    }
}

#[test]
fn refused_restore_changes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup");
    let data = directory.path().join("data");
    let options = ["--address", "127.0.0.1:1", "--data-dir", text(&data), "--epoch-above", "1"];
    let restore = [&["backup", "restore", text(&file)], &options[..]].concat();
    let intact = fs::read(sample("format-1-version-1.backup")).unwrap();
    let mut damaged = intact.clone();
    damaged[intact.len() / 2] ^= 1;
    for (bytes, cause) in [
        (&intact[..intact.len() - 1], "truncated or damaged"),
        (&damaged[..], "truncated or damaged"),
        (b"127.0.0.1,5011\n", "not a Coterie backup"),
    ] {
        fs::write(&file, bytes).unwrap();
        fail(&["backup", "verify", text(&file)], 1, cause);
        fail(&restore, 1, cause);
    }
    fs::copy(sample("format-1-version-2.backup"), &file).unwrap();
    fail(&restore, 2, "the backup has no key for 127.0.0.1:1");
    assert!(!data.exists());

    // An interrupted restore does not count as data, but a finished one does.
    fs::write(&file, intact).unwrap();
    fs::create_dir_all(data.join("restore.new")).unwrap();
    fs::write(data.join("restore.new/log.redb"), "half").unwrap();
    succeed(&restore);
    let store = fs::read(data.join("log.redb")).unwrap();
    fail(&restore, 1, "already holds data");
    assert!(fs::read(data.join("log.redb")).unwrap() == store && fs::read_dir(&data).unwrap().count() == 1);
}

#[test]
fn restore_is_refused_while_the_backups_cluster_has_a_quorum() {
    for mut cluster in [TestCluster::form_secure(3, 1), TestCluster::form(3, 1, &[])] {
        let file = save(&cluster);
        let (address, data) = (cluster.address(0).to_string(), cluster.path().join("restored"));
        let restore = ["backup", "restore", text(&file), "--address", &address, "--data-dir", text(&data)];
        cluster.kill(0);
        fail(&restore, 1, "still runs the backup's cluster");
        assert!(!data.exists());

        // One seed of three cannot commit anything.
        cluster.kill(1);
        let last = cluster.address(2).to_string();
        let list = seed_list_path(cluster.path());
        wait_until("the loss of the quorum", || {
            !run(&["seed", "--check", &last, "--config", text(&list)]).status.success()
        });
        succeed(&restore);
    }
}

#[test]
fn restore_ignores_empty_seeds_and_another_cluster() {
    let mut cluster = TestCluster::form(3, 1, &[]);
    let file = save(&cluster);
    let address = cluster.address(0).to_string();
    lose_seeds(&mut cluster);
    // Two seeds wait for the third. With the third, they bootstrap another cluster at the same addresses.
    for (seeds, event) in [(&[1, 2][..], "LISTENING"), (&[0], "LEADER")] {
        let mark = cluster.mark();
        seeds.iter().for_each(|seed| cluster.start(*seed));
        cluster.wait_for(event, mark, &[1, 2], |_, it| it.event == event);
        let data = cluster.path().join(event);
        succeed(&["backup", "restore", text(&file), "--address", &address, "--data-dir", text(&data)]);
    }
}

#[test]
fn save_keeps_the_backup_of_seeds_that_have_lost_their_data() {
    let mut cluster = TestCluster::form(1, 0, &[]);
    let file = save(&cluster);
    let (saved, former) = (fs::read(&file).unwrap(), succeed(&["backup", "verify", text(&file)]));
    let former = former.split_once("\ncluster ").unwrap().1.split_once(',').unwrap().0;
    lose_seeds(&mut cluster);
    cluster.start(0);
    let seed = cluster.address(0).to_string();
    let aside = file.with_added_extension(former);
    for is_first_night in [true, false] {
        let output = wait_for_success(&["backup", "save", text(&file), "--seed", &seed]);
        assert_eq!(
            String::from_utf8_lossy(&output.stderr).contains(text(&aside)),
            is_first_night,
            "{output:?}"
        );
        assert!(fs::read(&aside).unwrap() == saved && fs::read(&file).unwrap() != saved);
    }
}
