//! Tasks whose result a core waits for.
//!
//! If such a task panicked or could not start a thread, the core would wait forever: a dial would never be retried, or
//! a seed would never lead. These tasks therefore report a result even after a panic. The exceptions are a juror's
//! answer and a change of voters, whose callers have timeouts.

use std::future::Future;

use tokio::sync::mpsc::Sender;
use tokio::task::{AbortHandle, JoinHandle};

use super::Failure;

/// Runs `work` as a task and sends its result or, if the task panicked, what `otherwise` makes of the reason. If
/// the task is aborted, nothing is sent.
pub fn report<T: Send + 'static>(
    to: Sender<T>,
    work: impl Future<Output = T> + Send + 'static,
    otherwise: impl FnOnce(String) -> T + Send + 'static,
) -> AbortHandle {
    let working = tokio::spawn(work);
    let handle = working.abort_handle();
    tokio::spawn(async move {
        let result = match working.await {
            Ok(result) => result,
            Err(error) if error.is_panic() => otherwise(error.to_string()),
            Err(_) => return,
        };
        // The receiver may have shut down.
        let _ = to.send(result).await;
    });
    handle
}

/// Waits for a node's task to end. If `shutdown` completes first, calls `stop` with its result and then waits.
pub async fn until_stopped<T>(
    mut running: JoinHandle<Result<(), Failure>>,
    shutdown: impl Future<Output = T>,
    stop: impl AsyncFnOnce(T),
) -> Result<(), Failure> {
    tokio::select! {
        ended = &mut running => return ended.map_err(Failure::running)?,
        cause = shutdown => stop(cause).await,
    }
    running.await.map_err(Failure::running)?
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn panicking_task_still_reports() {
        let (to, mut reports) = mpsc::channel(4);
        report(to.clone(), async { "done".to_owned() }, |_| "otherwise".to_owned());
        assert_eq!(reports.recv().await.as_deref(), Some("done"));
        report(to.clone(), async { panic!("no thread") }, |reason| format!("otherwise: {reason}"));
        let message = reports.recv().await.unwrap_or_default();
        assert!(message.starts_with("otherwise: ") && message.contains("no thread"), "{message}");
        report(to, std::future::pending(), |_| "otherwise".to_owned()).abort();
        assert_eq!(reports.recv().await, None, "an aborted task sends nothing");
    }
}
