//! Keeps a member's exit statement at its witness, the peer on its host.

use std::path::PathBuf;

use coterie_common::net::platform::Process;

use super::node::Handle;

/// Lets the peer that listens at `socket` report this process's exit. Runs until `member` stops, and never delays it.
pub async fn keep_witness(member: Handle, socket: PathBuf) {
    match Process::own() {
        #[cfg(unix)]
        Ok(process) => unix::keep_linked(&member, &socket, &process).await,
        #[cfg(not(unix))]
        Ok(_) => drop((member, socket)),
        Err(error) => {
            tracing::warn!("no witness can prove this member's exit, so a crash costs its lease: {error}");
        }
    }
}

#[cfg(unix)]
mod unix {
    use std::path::Path;
    use std::time::Duration;

    use coterie_common::Backoff;
    use coterie_common::health::warnings::NO_WITNESS;
    use coterie_common::net::platform::Process;
    use coterie_common::net::witness::WitnessLink;
    use tokio::time::{sleep, timeout};

    use crate::tokio_shell::node::Handle;

    /// The first and the longest pause before a new connection.
    const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(25), Duration::from_secs(1));

    /// How long the member waits for the peer's answer before it warns and tries again.
    const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);

    pub(super) async fn keep_linked(member: &Handle, socket: &Path, process: &Process) {
        let mut statements = member.exit_statement();
        loop {
            let statement = statements.borrow_and_update().clone();
            let linked = async {
                let Some(statement) = statement else { return std::future::pending().await };
                let mut backoff = Backoff::new(RETRY_PAUSE.0, RETRY_PAUSE.1);
                loop {
                    let cause = match timeout(ANSWER_TIME_MAX, WitnessLink::open(socket, &statement, process))
                        .await
                    {
                        Ok(Ok(mut link)) => {
                            member.set_warning(&NO_WITNESS, None).await;
                            tracing::debug!("the peer at {} is this member's witness", socket.display());
                            link.closed().await;
                            backoff.reset();
                            "the peer has closed the connection".to_owned()
                        }
                        Ok(Err(error)) => error.to_string(),
                        Err(_) => "the peer does not answer".to_owned(),
                    };
                    member.set_warning(&NO_WITNESS, Some(format!("{}: {cause}", socket.display()))).await;
                    sleep(backoff.next_delay()).await;
                }
            };
            tokio::select! {
                () = linked => {}
                changed = statements.changed() => if changed.is_err() { return },
            }
        }
    }
}
