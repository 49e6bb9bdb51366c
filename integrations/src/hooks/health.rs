//! Tracks the failures of hooks: the files and commands that follow the view.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use coterie_common::health::warnings::HOOK_FAILING;
use tokio::sync::watch;

use crate::Metric;
use crate::hooks::command::RunningHooks;
use crate::node::NodeApi;

/// Identifies a hook, or one of its steps.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Hook {
    /// The name in the node's own log. It may hold a secret.
    pub(crate) name: String,
    /// The option that configures the hook. Every reader may see it.
    option: &'static str,
}

impl Hook {
    /// Returns the hook that `option` configures with `argument`, such as a command. The argument may be empty.
    pub(crate) fn new(option: &'static str, argument: &str) -> Self {
        let name = if argument.is_empty() { option.to_owned() } else { format!("{option} {argument}") };
        Hook { name, option }
    }

    /// Returns the step that reads this hook's template again.
    pub(crate) fn reloading(self) -> Self {
        Hook { name: format!("reloading {}", self.name), ..self }
    }
}

/// The hooks that are failing, for the log, the metrics and the node's health warnings.
#[derive(Debug, Default)]
pub(crate) struct HookHealth {
    /// The last error of each failing hook.
    failing: watch::Sender<BTreeMap<Hook, String>>,
    failures: AtomicU64,
    /// Runs the hooks' commands.
    pub(crate) commands: RunningHooks,
}

impl HookHealth {
    /// Records the result of one attempt. Logs an error unless it repeats the hook's previous one.
    pub(crate) fn record(&self, hook: &Hook, result: &Result<(), String>) {
        self.failures.fetch_add(u64::from(result.is_err()), Ordering::Relaxed);
        self.failing.send_if_modified(|failing| match result {
            Ok(()) => failing.remove(hook).is_some(),
            Err(reason) if failing.get(hook) == Some(reason) => false,
            Err(reason) => {
                tracing::warn!("{}: {reason}; retrying", hook.name);
                failing.insert(hook.clone(), reason.clone());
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
        let mut warned = BTreeMap::<Hook, String>::new();
        loop {
            let current = failing.borrow_and_update().clone();
            for hook in warned.keys().chain(current.keys()) {
                let warning = HOOK_FAILING.about_private(&hook.name, hook.option);
                node.set_warning(warning, current.get(hook).cloned()).await;
            }
            warned = current;
            // `self` holds the sender, so this cannot fail.
            let _ = failing.changed().await;
        }
    }
}
