//! Hooks: file updates and shell commands that run when the view changes or a member dies.
//!
//! - `view_hooks` writes the `--hosts-file` and `--template` files, and then runs `--on-event` and
//!   `--on-file-change`.
//! - `death_command` runs `--on-death` at least once per death. `death_checkpoint` stores its progress.
//! - `command` runs one shell command with a timeout.
//! - `health` turns failures into log messages, metrics and health warnings.
//!
//! A failed hook is retried. The view hooks and the death hook have a thread each, so they never block the node, the
//! HTTP server or each other.

pub(crate) mod command;
pub(crate) mod death_checkpoint;
pub(crate) mod death_command;
pub(crate) mod health;
pub(crate) mod view_hooks;
