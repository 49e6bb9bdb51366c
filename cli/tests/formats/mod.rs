//! Compatibility guards: the stores, files and frames of the releases keep their meaning. See `released/README.md`.

mod extension;
mod migration;
mod node_files;
mod registrations;
mod stores;
mod together;
