//! The error that ends a program, and determines its exit code.

use std::fmt;

/// A fatal error of a node or a command.
#[derive(Debug)]
pub enum Failure {
    /// Invalid usage or configuration: exit code 2.
    Usage(anyhow::Error),
    /// A runtime error: exit code 1.
    Running(anyhow::Error),
}

impl<E: Into<anyhow::Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        Failure::Running(error.into())
    }
}

impl fmt::Display for Failure {
    /// Formats the error and its causes, separated by colons.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Usage(error) | Failure::Running(error) => write!(f, "{error:#}"),
        }
    }
}

impl Failure {
    /// Creates an error for invalid usage or configuration.
    pub fn usage(problem: impl fmt::Display) -> Self {
        Failure::Usage(anyhow::anyhow!("{problem}"))
    }

    /// Creates a runtime error.
    pub fn running(problem: impl fmt::Display) -> Self {
        Failure::Running(anyhow::anyhow!("{problem}"))
    }
}
