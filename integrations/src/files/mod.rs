//! Files that follow the view: the hosts file and rendered templates.

pub(crate) mod managed_file;
pub(crate) mod template;
