//! Shares one of the crate's streams among threads and tasks. Each item goes to one of them.

use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::{Stream, StreamExt};
use pyo3::prelude::*;
use tokio::sync::Notify;

use crate::fork::Owned;
use crate::lock;
use crate::operation::Operation;

/// A stream keeps only the waker of its last poll, so it gets one that wakes all readers.
#[derive(Default)]
struct Readers(Notify);

impl Wake for Readers {
    fn wake(self: Arc<Self>) {
        self.0.notify_waiters();
    }
}

pub(crate) struct Shared<S> {
    /// `None` after `close`.
    stream: Mutex<Option<S>>,
    readers: Arc<Readers>,
}

impl<S> Shared<S> {
    pub(crate) fn new(stream: S) -> Owned<Arc<Self>> {
        Owned::new(Arc::new(Shared { stream: Mutex::new(Some(stream)), readers: Arc::default() }))
    }

    /// Waits until `poll` returns an item. Returns `None` at the end of the stream, and after `close`.
    pub(crate) async fn next<T>(
        &self,
        poll: impl Fn(&mut S, &mut Context<'_>) -> Poll<Option<T>>,
    ) -> Option<T> {
        let waker = Waker::from(Arc::clone(&self.readers));
        loop {
            let changed = self.readers.0.notified();
            let polled = poll(lock(&self.stream).as_mut()?, &mut Context::from_waker(&waker));
            match polled {
                Poll::Ready(item) => return item,
                Poll::Pending => changed.await,
            }
        }
    }

    /// Calls `read`, unless the stream is closed.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&S) -> T) -> Option<T> {
        lock(&self.stream).as_ref().map(read)
    }

    /// Calls `change`, unless the stream is closed, and wakes the readers.
    pub(crate) fn change(&self, change: impl FnOnce(&mut S)) {
        lock(&self.stream).as_mut().map(change);
        self.readers.0.notify_waiters();
    }

    /// Drops the stream, and ends the waits of its readers.
    pub(crate) fn close(&self) {
        *lock(&self.stream) = None;
        self.readers.0.notify_waiters();
    }
}

/// A stream that Python only reads.
#[pyclass(frozen, module = "coterie._native")]
pub(crate) struct Reader(Box<dyn Fn() -> PyResult<Operation> + Send + Sync>);

impl Reader {
    pub(crate) fn new<T>(stream: impl Stream<Item = T> + Unpin + Send + 'static) -> Self
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        let shared = Shared::new(stream);
        Reader(Box::new(move || {
            let shared = Arc::clone(shared.get()?);
            Ok(Operation::new(async move { Ok(shared.next(StreamExt::poll_next_unpin).await) }))
        }))
    }
}

#[pymethods]
impl Reader {
    /// Waits for the next item. The result is `None` at the end.
    fn next(&self) -> PyResult<Operation> {
        self.0()
    }
}
