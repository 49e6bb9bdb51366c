//! Turns the crate's errors into the package's exceptions.

use coterie::Error;
use pyo3::exceptions::{PyOSError, PyValueError};
use pyo3::prelude::*;

pyo3::import_exception!(coterie._errors, DeadlineError);
pyo3::import_exception!(coterie._errors, ForkedError);
pyo3::import_exception!(coterie._errors, LeftError);
pyo3::import_exception!(coterie._errors, RejectedError);
pyo3::import_exception!(coterie._errors, UnsupportedError);

/// Returns the exception for `error`.
pub(crate) fn raise(error: Error) -> PyErr {
    let text = error.to_string();
    match error {
        Error::Usage(_) | Error::TooLong { .. } | Error::NotAdmitted(_) => PyValueError::new_err(text),
        Error::System(_) => PyOSError::new_err(text),
        Error::Unsure(_) => DeadlineError::new_err(text),
        Error::NeedsUpgrade(_) => UnsupportedError::new_err(text),
        Error::Ended => LeftError::new_err(()),
        _ => RejectedError::new_err(text),
    }
}

/// Returns the exception for the `error` of a join, which `is_late` if its timeout has passed.
///
/// The crate has one variant for that timeout and for a rejection.
pub(crate) fn raise_for_join(error: Error, is_late: bool) -> PyErr {
    match error {
        Error::NotAdmitted(text) if is_late => DeadlineError::new_err(text),
        error => raise(error),
    }
}

/// Returns a `ValueError`.
pub(crate) fn invalid(problem: impl ToString) -> PyErr {
    PyValueError::new_err(problem.to_string())
}

/// Returns the integer `value`, or a `ValueError` that names it as `what` and states `rule`.
pub(crate) fn integer<T: TryFrom<u64>>(value: &Bound<'_, PyAny>, what: &str, rule: &str) -> PyResult<T> {
    let number = value.extract::<u64>().ok().filter(|_| !value.is_instance_of::<pyo3::types::PyBool>());
    number
        .and_then(|it| it.try_into().ok())
        .ok_or_else(|| invalid(format!("invalid {what} {value:?}: {rule}")))
}
