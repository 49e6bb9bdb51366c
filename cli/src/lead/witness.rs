//! Starts the supervisor of one campaign, and makes it the wrapper's witness.

use std::sync::Once;

use coterie_common::net::diagnostics::print_line;
use coterie_common::net::platform::Process;
use coterie_common::net::{Authenticator, Failure};
use coterie_peer::tokio_shell::Handle;
use coterie_supervision::child::{KillMode, Launcher, StatementSender, Tree};
use tokio::task::JoinSet;

/// A supervisor that has the member's current exit statement.
pub(super) struct Witness {
    pub(super) tree: Tree,
    /// The task that sends the statements. Dropping the set aborts it.
    _sending: JoinSet<()>,
}

impl Witness {
    pub(super) async fn start(
        peer: &Handle,
        auth: &Authenticator,
        launcher: &Launcher,
        kill_mode: KillMode,
    ) -> Result<Self, Failure> {
        let failed = |error| Failure::running(format!("cannot start the supervisor: {error}"));
        let tree = Tree::prepare("lead-supervisor", launcher, kill_mode, None).await.map_err(failed)?;
        let mut sending = JoinSet::new();
        sending.spawn(send_statements(peer.clone(), auth.clone(), tree.statements().map_err(failed)?));
        Ok(Witness { tree, _sending: sending })
    }
}

/// Sends the statement and the seeds whenever a grant finds them changed.
async fn send_statements(peer: Handle, auth: Authenticator, supervisor: StatementSender) {
    static CHECKED: Once = Once::new();
    let mut sent = None;
    loop {
        let renewed = peer.active_until().changed();
        let statement =
            peer.exit_statement().borrow().clone().filter(|_| peer.active_until().get().is_some());
        if let Some(statement) = statement {
            CHECKED.call_once(|| {
                if let Err(error) = Process::own() {
                    print_line(&format!(
                        "coterie: warning: after a crash, the successor will wait for the lease: {error}"
                    ));
                }
            });
            let with_key =
                |name: String| auth.seed_key(&name).map(|key| format!("{key}@{name}")).unwrap_or(name);
            let seeds: Vec<String> =
                peer.seeds().await.unwrap_or_default().into_iter().map(with_key).collect();
            let current = (statement, seeds);
            if sent.as_ref() != Some(&current) && supervisor.send(&current.0, &current.1).is_ok() {
                sent = Some(current);
            }
        }
        renewed.await;
    }
}
