//! Tests of backups, of damaged or rolled-back data directories, and of recovery from the loss of seeds.

mod backup;
mod backup_streams;
mod directories;
mod divergence;
mod first_epoch;
mod force_new_cluster;
mod kept_state;
#[cfg(unix)]
mod kept_tags;
mod lost_storage;
#[cfg(unix)]
mod private_files;
mod restore;
