//! Prints which seed an operator command is waiting for.

use std::io::IsTerminal;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coterie_common::net::diagnostics::print_line;
use tokio::time::timeout;

/// How long a command waits for a seed before it says so.
const NOTICE_AFTER: Duration = Duration::from_secs(2);

static IS_SUPPRESSED: AtomicBool = AtomicBool::new(false);

/// Ends the notices, for a command that reports outages in its own way from now on.
pub(crate) fn suppress() {
    IS_SUPPRESSED.store(true, Ordering::Relaxed);
}

/// Runs `work`, and names `seed` on a terminal if that takes long. A script gets only the result or the error.
pub(crate) async fn with_notice<T>(seed: &str, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    if let Ok(result) = timeout(NOTICE_AFTER, &mut work).await {
        return result;
    }
    if std::io::stderr().is_terminal() && !IS_SUPPRESSED.load(Ordering::Relaxed) {
        print_line(&format!("coterie: waiting for {seed}, which has not answered yet"));
    }
    work.await
}
