//! A call that waits, as a future that Python polls.
//!
//! The future runs only during a poll, on the caller's thread, and that poll returns its result. A cancellation can
//! therefore not race with a result: the crate's rules for a dropped future apply unchanged.

use std::sync::Mutex;
use std::task::{Context, Poll, Waker};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;

use crate::bell::Bell;
use crate::fork::Owned;
use crate::lock;

/// Converts a result into a Python object.
type Output = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;

#[pyclass(frozen, module = "coterie._native")]
pub(crate) struct Operation {
    /// `None` after the result or a cancellation.
    future: Owned<Mutex<Option<BoxFuture<'static, Output>>>>,
    is_heavy: bool,
}

impl Operation {
    pub(crate) fn new<T>(future: impl Future<Output = PyResult<T>> + Send + 'static) -> Self
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        let future = future.map(|result| Box::new(move |py: Python<'_>| result?.into_py_any(py)) as Output);
        Operation { future: Owned::new(Mutex::new(Some(future.boxed()))), is_heavy: false }
    }

    /// Makes each poll release the GIL, because it may compute for long. Other polls are faster if they keep it.
    pub(crate) fn heavy(self) -> Self {
        Operation { is_heavy: true, ..self }
    }
}

#[pymethods]
impl Operation {
    /// Returns the result in a tuple, or raises it. If there is none yet, returns `None` and later rings `bell` with `key`.
    #[pyo3(signature = (bell = None, key = 0))]
    fn poll(&self, py: Python<'_>, bell: Option<&Bell>, key: u64) -> PyResult<Option<(Py<PyAny>,)>> {
        let waker = bell.map_or_else(|| Ok(Waker::noop().clone()), |bell| bell.waker(key))?;
        let slot = self.future.get()?;
        let poll = || {
            let mut slot = lock(slot);
            let poll = slot.as_mut()?.poll_unpin(&mut Context::from_waker(&waker));
            if poll.is_ready() {
                *slot = None;
            }
            Some(poll)
        };
        match if self.is_heavy { py.detach(poll) } else { poll() } {
            Some(Poll::Ready(output)) => Ok(Some((output(py)?,))),
            Some(Poll::Pending) => Ok(None),
            None => Err(PyRuntimeError::new_err("the operation has ended")),
        }
    }

    /// Drops the future now. A traceback may keep the operation itself for long.
    fn cancel(&self) {
        if let Ok(slot) = self.future.get() {
            *lock(slot) = None;
        }
    }
}
