//! Compatibility guards: the stores, files and frames of the releases keep their meaning. See `testing/released/README.md`.

mod archive;
mod migration;
mod registrations;
mod stores;
