//! The health warning about processes that have survived SIGKILL.

use std::sync::LazyLock;
#[cfg(unix)]
use std::time::Duration;

use tokio::sync::watch;

/// The time after SIGKILL from which a process counts as unkillable. A large process takes seconds to free its memory.
#[cfg(unix)]
pub(super) const KILL_TIME_MAX: Duration = Duration::from_secs(5);

/// The number of processes that a description names.
#[cfg(unix)]
const NAMED_MAX: usize = 4;

/// The description of each command whose kill has not finished, with the oldest first.
static UNKILLABLE: LazyLock<watch::Sender<Vec<String>>> = LazyLock::new(watch::Sender::default);

/// Passes the warning's detail to `report` whenever it changes. It never returns.
pub async fn watch_unkillable<F: Future<Output = ()>>(report: impl Fn(Option<String>) -> F) {
    let mut changes = UNKILLABLE.subscribe();
    changes.mark_changed();
    while changes.changed().await.is_ok() {
        let detail = changes.borrow_and_update().first().cloned();
        report(detail).await;
    }
}

/// Keeps the warning raised until it is dropped.
#[derive(Debug)]
pub struct Unkillable(String);

impl Unkillable {
    /// Raises the warning. `detail` names the processes.
    pub fn raise(detail: String) -> Self {
        UNKILLABLE.send_modify(|all| all.push(detail.clone()));
        Unkillable(detail)
    }
}

impl Drop for Unkillable {
    fn drop(&mut self) {
        UNKILLABLE
            .send_modify(|all| drop(all.iter().position(|it| *it == self.0).map(|index| all.remove(index))));
    }
}

/// Names the descendants of the process that has the ID `root` in `/proc`.
#[cfg(unix)]
pub(super) fn describe(root: Option<i32>) -> String {
    let mut found = super::descendants::descendants(root);
    // A killed child stays a zombie while its parent survives.
    if found.iter().any(|it| !it.is_zombie) {
        found.retain(|it| !it.is_zombie);
    }
    let named: Vec<_> = found.iter().take(NAMED_MAX).map(|it| format!("{} {:?}", it.id, it.name)).collect();
    match found.len() {
        0 => "a process".to_owned(),
        1 => format!("process {}", named[0]),
        2..=NAMED_MAX => format!("processes {}", named.join(", ")),
        count => format!("processes {} and {} more", named.join(", "), count - NAMED_MAX),
    }
}
