//! The types, wire formats, limits and networking that seeds and peers share.
//!
//! The crate has two halves:
//!
//! - The top-level modules hold identities, views, messages, codecs, keys, limits and small state machines. They do no
//!   I/O, so the deterministic cores can use them.
//! - `net` holds sockets, TLS and process setup: connections, probes, authentication, the event log, command-line
//!   options and signals. Only the shells and tools use it.
//!
//! Everything that touches the operating system, including the system clock in `clock`, requires the `net` feature.

pub mod address;
pub mod backoff;
pub mod budget;
pub mod chance;
pub mod clock;
pub mod codec;
pub mod confirmed;
pub mod finding;
pub mod frame;
pub mod histogram;
pub mod json;
pub mod key;
pub mod key_change;
pub mod knob;
pub mod limits;
pub mod line;
pub mod local_health;
pub mod majority;
pub mod member;
pub mod message;
#[cfg(feature = "net")]
pub mod net;
pub mod network;
pub mod patience;
pub mod pieces;
pub mod probe;
pub mod proof;
pub mod refusal;
pub mod seed_list;
pub mod token;
pub mod troubles;
pub mod view;

pub use address::Address;
pub use backoff::Backoff;
pub use budget::{Allowance, Budget};
pub use chance::Chance;
pub use clock::{Instant, Timestamp};
pub use confirmed::ConfirmedDeaths;
pub use finding::{Certainty, Finding, HostEvidence};
pub use histogram::Histogram;
pub use key::{PublicKey, SecretKey, Signature};
pub use key_change::{KeyChange, SeedKey};
pub use line::{Line, Role, Value};
pub use local_health::LocalHealth;
pub use majority::majority;
pub use member::{Epoch, Incarnation, Life, Member, MemberId, Tags, Wire, tag_bytes, tags_in_words};
pub use message::Message;
pub use patience::Patience;
pub use probe::{Effort, PROBE_CONNECTIONS, ProbeOrder, ProbeTarget, UnderWay};
pub use proof::Proof;
pub use refusal::{Refusal, Why};
pub use token::{Token, TokenId};
pub use troubles::Troubles;
pub use view::{Change, Ended, Ending, Event, Past, Tally, View};
