//! The threads and the random numbers that Raft uses.
//!
//! Normal builds use OS threads. With `--cfg coterie_simulated`, everything runs deterministically on the simulation's
//! single thread.

#[cfg(not(coterie_simulated))]
pub use real::RaftThread;
#[cfg(not(coterie_simulated))]
pub(super) use real::{Runtime, Writer, run_blocking, scope};
#[cfg(coterie_simulated)]
pub use simulated::RaftThread;
#[cfg(coterie_simulated)]
pub(super) use simulated::{Runtime, Writer, run_blocking, scope};

#[cfg(not(coterie_simulated))]
mod real {
    use std::future::Future;
    use std::io;
    use std::sync::mpsc::{self, Sender};
    use std::sync::{Arc, Mutex, PoisonError};
    use std::thread::JoinHandle;

    use tokio::runtime::{Builder, Handle};
    use tokio::sync::oneshot;

    /// openraft's runtime.
    pub(in crate::raft) use openraft::impls::TokioRuntime as Runtime;

    /// The thread that runs Raft and its connections, so that they never queue behind a seed's other work.
    #[derive(Debug)]
    pub struct RaftThread {
        tasks: Handle,
        end: Option<oneshot::Sender<()>>,
        thread: Option<JoinHandle<()>>,
    }

    impl RaftThread {
        /// Spawns the thread with its own tokio runtime.
        pub fn start() -> io::Result<Self> {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let tasks = runtime.handle().clone();
            let (end, ended) = oneshot::channel();
            let thread = std::thread::Builder::new().name("log".to_owned()).spawn(move || {
                let _ = runtime.block_on(ended);
                // Dropping the runtime would wait for DNS lookups.
                runtime.shutdown_background();
            })?;
            Ok(RaftThread { tasks, end: Some(end), thread: Some(thread) })
        }

        /// Returns the handle for spawning tasks on this thread.
        pub fn tasks(&self) -> &Handle {
            &self.tasks
        }
    }

    impl Drop for RaftThread {
        fn drop(&mut self) {
            self.end.take();
            if let Some(thread) = self.thread.take() {
                // Joining ensures that no task holds the store, so that it can be reopened.
                let _ = thread.join();
            }
        }
    }

    /// A queue with a dedicated worker thread, which may block on the disk.
    pub(in crate::raft) struct Writer<T> {
        queue: Option<Sender<T>>,
        thread: Option<JoinHandle<()>>,
    }

    impl<T: Send + 'static> Writer<T> {
        /// Spawns a thread that calls `work` with batches of at most `batch_max` queued items.
        pub(in crate::raft) fn start(
            batch_max: usize,
            mut work: impl FnMut(Vec<T>) + Send + 'static,
        ) -> io::Result<Self> {
            let (queue, waiting) = mpsc::channel();
            let thread = std::thread::Builder::new().name("log-writer".to_owned()).spawn(move || {
                while let Ok(first) = waiting.recv() {
                    let more = std::iter::from_fn(|| waiting.try_recv().ok());
                    work([first].into_iter().chain(more).take(batch_max).collect());
                }
            })?;
            Ok(Writer { queue: Some(queue), thread: Some(thread) })
        }

        /// Queues an item. Returns false if the worker has stopped.
        pub(in crate::raft) fn send(&self, item: T) -> bool {
            self.queue.as_ref().is_some_and(|queue| queue.send(item).is_ok())
        }
    }

    impl<T> Drop for Writer<T> {
        fn drop(&mut self) {
            self.queue.take();
            if let Some(thread) = self.thread.take() {
                // Joining finishes the queued writes and closes the file, so that it can be reopened.
                let _ = thread.join();
            }
        }
    }

    /// Runs slow `work` on a thread of its own.
    pub(in crate::raft) async fn run_blocking<T: Send + 'static>(
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let (reply, done) = oneshot::channel();
        let work = Arc::new(Mutex::new(Some(work)));
        let taken = Arc::clone(&work);
        let spawned = std::thread::Builder::new().name("run_blocking".to_owned()).spawn(move || {
            if let Some(work) = taken.lock().unwrap_or_else(PoisonError::into_inner).take() {
                // The caller may have been cancelled.
                let _ = reply.send(work());
            }
        });
        match spawned {
            Ok(_) => done.await.map_err(io::Error::other),
            // If no thread can be spawned, run the work here. That blocks Raft briefly, but does not fail.
            Err(error) => {
                work.lock().unwrap_or_else(PoisonError::into_inner).take().map(|work| work()).ok_or(error)
            }
        }
    }

    /// Runs `work`. Only the simulated version seeds openraft's RNG.
    pub(in crate::raft) async fn scope<T>(work: impl Future<Output = T>) -> T {
        work.await
    }
}

#[cfg(coterie_simulated)]
mod simulated {
    use std::future::Future;
    use std::io;
    use std::time::Duration;

    use coterie_common::base::clock::entropy;
    use tokio::runtime::Handle;
    use tokio::sync::mpsc::{self, UnboundedSender};
    use tokio::time::sleep;

    /// A stand-in for the Raft thread that uses the simulation's runtime.
    #[derive(Debug)]
    pub struct RaftThread(Handle);

    impl RaftThread {
        /// Captures the current runtime. No thread is spawned.
        pub fn start() -> io::Result<Self> {
            Ok(RaftThread(Handle::current()))
        }

        /// Returns the handle for spawning tasks.
        pub fn tasks(&self) -> &Handle {
            &self.0
        }
    }

    /// openraft's runtime with a seeded RNG.
    pub(in crate::raft) type Runtime =
        openraft::rt::deterministic_rng::DeterministicRng<openraft::impls::TokioRuntime>;

    /// The simulated write latencies, from which each write samples one.
    const LATENCIES_MS: [u64; 8] = [1, 1, 1, 2, 2, 3, 5, 16];

    /// The latency of a hung write. One write in 4,096 hangs.
    const HANG_MS: u64 = 5_000;

    /// A queue with a worker task that simulates disk latency.
    pub(in crate::raft) struct Writer<T> {
        queue: UnboundedSender<T>,
    }

    impl<T: Send + 'static> Writer<T> {
        /// Spawns a task that calls `work` with batches of at most `batch_max` queued items.
        pub(in crate::raft) fn start(
            batch_max: usize,
            mut work: impl FnMut(Vec<T>) + Send + 'static,
        ) -> io::Result<Self> {
            let (queue, mut waiting) = mpsc::unbounded_channel();
            tokio::spawn(async move {
                while let Some(first) = waiting.recv().await {
                    let [choice, first_byte, second_byte, ..] = entropy();
                    let hangs = first_byte == 0 && second_byte < 16;
                    let latency = if hangs { HANG_MS } else { LATENCIES_MS[usize::from(choice % 8)] };
                    sleep(Duration::from_millis(latency)).await;
                    let more = std::iter::from_fn(|| waiting.try_recv().ok());
                    work([first].into_iter().chain(more).take(batch_max).collect());
                }
            });
            Ok(Writer { queue })
        }

        /// Queues an item. Returns false if the worker has stopped.
        pub(in crate::raft) fn send(&self, item: T) -> bool {
            self.queue.send(item).is_ok()
        }
    }

    /// Runs `work` inline, in no simulated time.
    pub(in crate::raft) async fn run_blocking<T: Send + 'static>(
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        Ok(work())
    }

    /// Runs `work` with openraft's RNG seeded from the simulation.
    pub(in crate::raft) async fn scope<T>(work: impl Future<Output = T>) -> T {
        let random = entropy();
        Runtime::scope(u64::from_le_bytes(random[..8].try_into().unwrap_or_default()), work).await
    }
}
