//! Tracks the failures of hooks: the files and commands that follow the view.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::watch;

use crate::Metric;
use crate::hooks::command::RunningHooks;
use crate::node::NodeApi;

/// The hooks that are failing, for the log, the metrics and the node's health warnings.
#[derive(Debug, Default)]
pub(crate) struct HookHealth {
    /// The last error of each failing hook, by the option that configures the hook.
    failing: watch::Sender<BTreeMap<String, String>>,
    failures: AtomicU64,
    /// Runs the hooks' commands.
    pub(crate) commands: RunningHooks,
}

impl HookHealth {
    /// Records the result of one attempt. Logs an error unless it repeats the hook's previous one.
    pub(crate) fn record(&self, hook: &str, result: &Result<(), String>) {
        self.failures.fetch_add(u64::from(result.is_err()), Ordering::Relaxed);
        self.failing.send_if_modified(|failing| match result {
            Ok(()) => failing.remove(hook).is_some(),
            Err(reason) if failing.get(hook) == Some(reason) => false,
            Err(reason) => {
                tracing::warn!("{hook}: {reason}; retrying");
                failing.insert(hook.to_owned(), reason.clone());
                true
            }
        });
    }

    pub(crate) fn metrics(&self) -> [Metric; 2] {
        let failing = self.failing.borrow().len() as u64;
        let failures = self.failures.load(Ordering::Relaxed);
        [
            Metric::gauge(
                "hooks_failing",
                "Number of hooks whose last file update or command failed",
                failing,
            ),
            Metric::counter("hook_failures", "File updates and commands of hooks that failed", failures),
        ]
    }

    /// Keeps a health warning at `node` for each failing hook. Never returns.
    pub(crate) async fn warn(&self, node: &dyn NodeApi) {
        let mut failing = self.failing.subscribe();
        let mut warned = BTreeMap::new();
        loop {
            let current = failing.borrow_and_update().clone();
            for hook in warned.keys().chain(current.keys()) {
                node.set_warning(format!("{hook} is failing"), current.get(hook).cloned()).await;
            }
            warned = current;
            // `self` holds the sender, so this cannot fail.
            let _ = failing.changed().await;
        }
    }
}
