//! The peers' sockets, through which a developer's programs use the cluster.

use coterie_local_cluster::Directory;

/// The peer whose socket the command names.
pub(super) const FIRST_PEER: &str = "p1";

/// Fails if the directory cannot hold the sockets, because its path is too long or its file system lacks them.
#[cfg(unix)]
pub(super) fn check(directory: &Directory) -> Result<(), String> {
    // No peer has this name, and none has a longer one.
    let path = directory.socket_path("p000");
    let bound = std::os::unix::net::UnixListener::bind(&path).map(drop);
    let _ = std::fs::remove_file(&path);
    bound.map_err(|error| {
        format!("cannot create a socket in {}: {error}; use another --dir", directory.path().display())
    })
}

#[cfg(not(unix))]
pub(super) fn check(_: &Directory) -> Result<(), String> {
    Err("this system has no Unix sockets".to_owned())
}
