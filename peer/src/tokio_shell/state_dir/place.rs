//! Finds the default state directory, `data/peer_HOST_PORT`, also after the peer's address has changed.

use std::fs::{self, File};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use coterie_common::base::address::file_name_part;
use coterie_common::net::options::HostPort;
use coterie_common::net::platform::FileLock;
use coterie_common::net::tcp;

use super::LOCK_FILE;

/// Returns the directory in `parent` of the peer at `place`. If that does not exist, the directory that the peer has left
/// under a former address is renamed to it.
///
/// The name has the host as the operator wrote it, so `auto` and a host name keep their directory at every address.
pub(super) fn default_directory(parent: &Path, place: &HostPort) -> PathBuf {
    let own = parent.join(format!("peer_{}_{}", file_name_part(&place.host), place.port));
    if own.exists() {
        return own;
    }
    let entries = fs::read_dir(parent).into_iter().flatten().flatten();
    let left: Vec<PathBuf> = entries.map(|it| it.path()).filter(|it| is_left_by(it, place)).collect();
    match &left[..] {
        [] => {}
        [former] if fs::rename(former, &own).is_err() => return former.clone(),
        [former] => tracing::warn!(
            "this peer has a new address, so it has renamed its state directory {} to {}",
            former.display(),
            own.display()
        ),
        [first, second, ..] => tracing::warn!(
            "this peer starts without earlier state, because both {} and {} could be its own; to use one, pass it as \
             --state-dir",
            first.display(),
            second.display()
        ),
    }
    own
}

/// Whether `directory` is that of a stopped peer which has the port of `place`, and cannot run beside it on this host.
fn is_left_by(directory: &Path, place: &HostPort) -> bool {
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    let Some(host) = name.strip_prefix("peer_").and_then(|it| it.strip_suffix(&format!("_{}", place.port)))
    else {
        return false;
    };
    // Two addresses of one host, such as 127.0.0.2 and 127.0.0.3, can each have a peer on this port.
    let is_ip = place.host.parse::<IpAddr>().is_ok();
    let is_other = |ip: IpAddr| ip.is_loopback() || (is_ip && tcp::is_local(ip));
    // On a network file system, the directory may be another host's.
    let is_stopped_here = |file: File| {
        #[cfg(target_os = "linux")]
        if !coterie_common::net::platform::is_on_local_file_system(&file) {
            return false;
        }
        FileLock::take(file).is_ok()
    };
    !host.replace('-', ":").parse().is_ok_and(is_other)
        && File::open(directory.join(LOCK_FILE)).is_ok_and(is_stopped_here)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the directory from which the peer at `host` and port 1 gets its state, or an empty text.
    fn source(host: &str, stopped: &[&str], running: &[&str]) -> String {
        let parent = tempfile::tempdir().unwrap();
        let create = |name: &&str| {
            let lock = parent.path().join(name).join(LOCK_FILE);
            fs::create_dir(parent.path().join(name)).and_then(|()| fs::write(&lock, name)).unwrap();
            FileLock::take(File::open(lock).unwrap()).unwrap()
        };
        stopped.iter().map(create).for_each(drop);
        let _locks = Vec::from_iter(running.iter().map(create));
        let found = default_directory(parent.path(), &HostPort { host: host.to_owned(), port: 1 });
        assert_eq!(found, parent.path().join(format!("peer_{}_1", file_name_part(host))));
        fs::read_to_string(found.join(LOCK_FILE)).unwrap_or_default()
    }

    #[test]
    fn peer_takes_the_directory_of_its_former_address() {
        for (host, former) in [
            ("127.0.0.1", "peer_192.0.2.7_1"),
            ("127.0.0.1", "peer_2001-db8--7_1"),
            ("127.0.0.1", "peer_auto_1"),
            ("auto", "peer_192.0.2.7_1"),
            ("web-2", "peer_web-1_1"),
        ] {
            assert_eq!(source(host, &[former, "peer_192.0.2.7_2", "seed_192.0.2.7_1"], &[]), former);
        }
    }

    #[test]
    fn peer_leaves_the_directories_of_other_peers() {
        assert_eq!(source("auto", &["peer_auto_1", "peer_192.0.2.7_1"], &[]), "peer_auto_1");
        assert_eq!(source("127.0.0.2", &["peer_127.0.0.1_1"], &[]), "");
        assert_eq!(source("localhost", &["peer_127.0.0.2_1"], &[]), "");
        assert_eq!(source("auto", &[], &["peer_192.0.2.7_1"]), "");
        assert_eq!(source("auto", &["peer_192.0.2.7_1", "peer_192.0.2.8_1"], &[]), "");
    }
}
