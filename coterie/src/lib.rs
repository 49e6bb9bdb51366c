#![doc = include_str!("../README.md")]

mod changes;
mod death_cursor;
mod deaths;
mod error;
pub mod evidence;
mod feed;
mod join;
mod member;
mod messages;
#[cfg(feature = "seed")]
mod seed;
#[cfg(all(feature = "testing", coterie_simulated))]
mod simulated;
mod site;
#[cfg(feature = "testing")]
pub mod testing;
mod thread;

pub use changes::{Changes, ViewChange, ViewEvent};
pub use coterie_common::Life as RunId;
pub use coterie_common::network::NetworkKind;
pub use coterie_common::{Address, Certainty, Epoch, Incarnation, Life, Member, MemberId, Tags, View, Wire};
pub use deaths::{DeathEvent, Deaths};
pub use error::Error;
pub use join::{Join, join};
pub use member::LocalMember;
pub use messages::{Delivery, Messages};
#[cfg(feature = "seed")]
pub use seed::{LocalSeed, StartSeed, seed};
