//! The peer on sockets and timers.
//!
//! One task owns the core: it waits for what arrives and for the core's deadline, steps the core, and starts what
//! the core wants done. It never waits for network, disk or terminal. `node` is that task, `console` reads
//! what is typed, `options` what was typed before, `asked` answers over HTTP.

#[cfg(feature = "cli")]
mod asked;
mod console;
#[cfg(feature = "cli")]
mod metrics;
mod node;
#[cfg(feature = "cli")]
mod options;
#[cfg(coterie_simulated)]
pub mod tap;

#[cfg(feature = "cli")]
pub use metrics::metric_catalog;
pub use node::{Handle, Look, Options, PeerEvent, start};
#[cfg(feature = "cli")]
pub use options::{PeerArgs, main, parse_tag};
