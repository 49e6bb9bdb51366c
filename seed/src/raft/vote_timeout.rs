//! A wrapper for openraft's runtime that gives voters time to write to a slow disk.
//!
//! A voter persists its vote before it answers. openraft waits only one election timeout for the answer, and then
//! starts the next term, which needs another write. If every write takes longer than the timeout, no leader is ever
//! elected. openraft has one setting for both waits, so this wrapper lengthens [`AsyncRuntime::timeout`]. The other
//! RPCs that use it have their own timeouts in `network`: heartbeats, pre-votes and leadership transfers.

use std::future::Future;
use std::time::Duration;

use openraft::{AsyncRuntime, OptionalSend};

/// The timeout for a vote request. Waiting blocks nothing: any seed, including this one, may start another election
/// meanwhile.
pub(super) const VOTE_TIMEOUT: Duration = Duration::from_secs(5);

/// The runtime `R`, with every relative timeout raised to at least `VOTE_TIMEOUT`.
#[derive(Debug)]
pub struct VoteTimeoutRuntime<R>(R);

impl<R: AsyncRuntime> AsyncRuntime for VoteTimeoutRuntime<R> {
    type JoinError = R::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = R::JoinHandle<T>;
    type Sleep = R::Sleep;
    type Instant = R::Instant;
    type TimeoutError = R::TimeoutError;
    type Timeout<T, F: Future<Output = T> + OptionalSend> = R::Timeout<T, F>;
    type ThreadLocalRng = R::ThreadLocalRng;
    type Mpsc = R::Mpsc;
    type Watch = R::Watch;
    type Oneshot = R::Oneshot;
    type Mutex<T: OptionalSend + 'static> = R::Mutex<T>;

    fn timeout<T, F: Future<Output = T> + OptionalSend>(time: Duration, future: F) -> Self::Timeout<T, F> {
        R::timeout(time.max(VOTE_TIMEOUT), future)
    }

    // ---- delegated unchanged ----

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        R::spawn(future)
    }

    fn sleep(time: Duration) -> Self::Sleep {
        R::sleep(time)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        R::sleep_until(deadline)
    }

    fn timeout_at<T, F: Future<Output = T> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<T, F> {
        R::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        R::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        R::thread_rng()
    }

    fn new(threads: usize) -> Self {
        VoteTimeoutRuntime(R::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}
