//! Serves `--socket`, which carries the HTTP API and the members that name this peer as their witness.

use std::fs::{self, Metadata, Permissions};
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, lchown};
use std::os::unix::net::UnixListener as BoundSocket;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::limits::WITNESSED_MEMBERS_MAX;
use coterie_common::net::platform::{Process, is_own_shortage};
use coterie_common::net::storage_watch::STORAGE_CHECK_INTERVAL;
use coterie_common::net::witness::{WatchedMember, is_member};
use socket2::{Domain, SockAddr, Socket, Type};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_io_timeout::TimeoutWriter;

use super::activity::Activity;
use super::{RunningServer, Server, WRITE_TIMEOUT};
use crate::http::access::{Endpoints, Port};
use crate::http::client::Client;
use crate::http::phase::Dispatcher;
use crate::http::server::LeaveRequested;
use crate::security::Security;

/// The mode of a new socket. Connecting needs the permission to write.
const MODE: u32 = 0o660;

const BACKLOG: i32 = 1_024;

/// The delay before accepting again when no descriptor is available.
const NO_DESCRIPTOR_PAUSE: Duration = Duration::from_millis(50);

/// A listening socket and its file.
#[derive(Debug)]
pub(crate) struct SocketFile {
    listener: BoundSocket,
    path: PathBuf,
    metadata: Option<Metadata>,
}

/// Listens at `path`. It replaces only a socket at which no process listens, and keeps that file's mode and group.
pub(crate) fn bind(path: &Path) -> Result<SocketFile, String> {
    Ok(SocketFile { listener: bind_like(path, None)?, path: path.to_owned(), metadata: path.metadata().ok() })
}

/// Like [`bind`]. Without a file at `path`, the socket gets the mode and the group of the `deleted` one.
fn bind_like(path: &Path, deleted: Option<Metadata>) -> Result<BoundSocket, String> {
    let address = SockAddr::unix(path).map_err(
        |_| "the path is too long for a Unix socket; use a shorter one, of about 100 bytes at most",
    )?;
    let failed = |error: io::Error| format!("cannot listen: {error}");
    let new_socket =
        || Socket::new(Domain::UNIX, Type::STREAM, None).and_then(|it| it.set_nonblocking(true).map(|()| it));
    let old = fs::symlink_metadata(path).ok();
    if let Some(old) = &old {
        if !old.file_type().is_socket() {
            return Err("will not replace this file, because it is not a socket".to_owned());
        }
        match new_socket().and_then(|it| it.connect(&address)) {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                fs::remove_file(path).map_err(failed)?;
            }
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(failed(error)),
            Ok(()) | Err(_) => return Err("another process listens there".to_owned()),
        }
    }
    let listen = || {
        let socket = new_socket()?;
        socket.bind(&address)?;
        // No client can connect before `listen`. The old mode is meant for the old group.
        let kept = old.or(deleted).filter(|old| lchown(path, None, Some(old.gid())).is_ok());
        fs::set_permissions(path, Permissions::from_mode(kept.map_or(MODE, |old| old.mode() & 0o777)))?;
        socket.listen(BACKLOG)?;
        Ok(socket.into())
    };
    listen().map_err(failed)
}

/// Returns the task that serves the connections of `socket`, and never ends. Call it within that task's runtime.
pub(crate) fn serve(
    dispatcher: Dispatcher,
    security: Security,
    socket: SocketFile,
) -> io::Result<impl Future<Output = ()>> {
    let (replace, listeners) = watch::channel(Arc::new(UnixListener::from_std(socket.listener)?));
    let members = Arc::new(Semaphore::new(WITNESSED_MEMBERS_MAX));
    let serve =
        move |server, stream, activity| serve_connection(server, stream, activity, Arc::clone(&members));
    tokio::spawn(keep_file(socket.path, socket.metadata, replace));
    let server = Server { port: Port::Socket, security, tls: None, dispatcher };
    Ok(async move { server.serve(|| accept_at_latest(listeners.clone()), serve).await })
}

/// Listens again whenever the file at `path` is deleted, because no program could connect any more.
async fn keep_file(
    path: PathBuf,
    mut last_seen: Option<Metadata>,
    replace: watch::Sender<Arc<UnixListener>>,
) {
    let mut last_problem = None;
    loop {
        sleep(STORAGE_CHECK_INTERVAL).await;
        let (file, deleted) = (path.clone(), last_seen.clone());
        // The next check waits for this one, so a stalled disk blocks only one thread.
        let checked = spawn_blocking(move || match fs::symlink_metadata(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => (None, Some(bind_like(&file, deleted))),
            found => (found.ok(), None),
        });
        let Ok((seen, bound)) = checked.await else { return };
        last_seen = seen.or(last_seen);
        let path = path.display();
        match bound.map(|it| UnixListener::from_std(it?).map_err(|error| error.to_string())) {
            Some(Ok(listener)) => {
                tracing::warn!("--socket {path}: the file was deleted, so this peer has created it again");
                replace.send_replace(Arc::new(listener));
                last_problem = None;
            }
            Some(Err(problem)) if last_problem.as_ref() != Some(&problem) => {
                tracing::warn!("--socket {path}: the file was deleted, so no program can connect: {problem}");
                last_problem = Some(problem);
            }
            Some(Err(_)) | None => {}
        }
    }
}

async fn accept_at_latest(mut listeners: watch::Receiver<Arc<UnixListener>>) -> UnixStream {
    loop {
        let listener = Arc::clone(&listeners.borrow_and_update());
        tokio::select! {
            stream = accept(&listener) => return stream,
            Ok(()) = listeners.changed() => {}
        }
    }
}

async fn accept(listener: &UnixListener) -> UnixStream {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => return stream,
            Err(error) if is_own_shortage(&error) => sleep(NO_DESCRIPTOR_PAUSE).await,
            Err(_) => {}
        }
    }
}

async fn serve_connection(
    server: Arc<RunningServer>,
    stream: UnixStream,
    activity: Arc<Activity>,
    members: Arc<Semaphore>,
) {
    let is_member = tokio::select! {
        biased;
        is_member = is_member(&stream) => is_member.unwrap_or_default(),
        () = activity.timed_out() => return,
    };
    if is_member {
        // A task of its own takes no connection from the clients of the HTTP API, and is never evicted.
        tokio::spawn(witness(server.server.dispatcher.clone(), WatchedMember::new(stream), members));
        return;
    }
    let client = match Process::connected_to(stream.as_fd()) {
        Ok(process) => Client::Known(Arc::new(process)),
        Err(error) => Client::Unknown(error.to_string().into()),
    };
    let loopback = Ipv4Addr::LOCALHOST.into();
    let ends =
        Endpoints { local: loopback, remote: loopback, port: Port::Socket, security: server.server.security };
    let mut stream = TimeoutWriter::new(stream);
    stream.set_timeout(Some(WRITE_TIMEOUT));
    if let Err(error) =
        server.serve_requests(Box::pin(stream), ends, client, &activity, &LeaveRequested::default()).await
    {
        tracing::debug!("a connection to --socket failed: {error}");
    }
}

/// Takes a member's exit statement, and reports it once the member's process has ended.
async fn witness(dispatcher: Dispatcher, member: WatchedMember, members: Arc<Semaphore>) {
    let accepted = member.request().await.and_then(|(statement, process)| {
        let node = dispatcher.node().ok_or("the peer is starting")?;
        // A peer that has not joined can report to the seeds all the same.
        if let Some(own) = node.own_cluster().filter(|own| *own != statement.cluster) {
            return Err(format!("the peer belongs to another cluster, {own}"));
        }
        let full = |_| format!("the peer already witnesses the maximum of {WITNESSED_MEMBERS_MAX} members");
        Ok((node, statement, process, members.try_acquire().map_err(full)?))
    });
    match accepted {
        Ok((node, statement, process, _permit)) => {
            if member.watch(&process).await {
                node.report_exit(statement).await;
            }
        }
        Err(reason) => member.refuse(&reason).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_abandoned_socket_is_replaced_and_its_mode_stays() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("peer.sock");
        let mode = || path.metadata().unwrap().mode() & 0o777;
        let first = bind(&path).unwrap();
        assert_eq!(mode(), 0o660);
        assert_eq!(bind(&path).unwrap_err(), "another process listens there");
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        drop(first);
        // A child that another test is starting may have the socket until its `exec`.
        coterie_test_support::wait_until("the new socket", || bind(&path).is_ok());
        assert_eq!(mode(), 0o600);

        let file = directory.path().join("notes");
        fs::write(&file, "text").unwrap();
        assert!(bind(&file).unwrap_err().starts_with("will not replace"));
        assert_eq!(fs::read_to_string(&file).unwrap(), "text");
    }

    #[test]
    fn unusable_path_is_named_as_the_cause() {
        assert!(bind(Path::new(&"a".repeat(200))).unwrap_err().contains("too long"));
        assert!(bind(Path::new("/nowhere/peer.sock")).unwrap_err().contains("No such file or directory"));
    }
}
