//! Hooks: file updates and commands that run when the view changes or a member dies.

pub(crate) mod command;
pub(crate) mod death_checkpoint;
pub(crate) mod death_command;
pub(crate) mod health;
pub(crate) mod view_hooks;
