//! `coterie status --format seed-list`: prints the seeds and keys that the log has, as a seed list file.

use coterie_common::identity::seed_list::split_host_port;
use coterie_common::net::observer::Observer;
use coterie_common::net::{Failure, diagnostics};
use coterie_common::wire::message::{SeedStatus, SessionMessage};

use crate::seed_client::{print, staleness_warning};

/// Prints one line per seed. `status` is the answer of the seed of `session`.
pub(crate) async fn print_seed_list(status: &SeedStatus, session: &mut Observer) -> Result<(), Failure> {
    if status.cluster.is_none() {
        return Err(session.failure("has not joined a cluster yet"));
    }
    if let Some(warning) = staleness_warning(status) {
        diagnostics::print_line(&warning);
    }
    let is_answer = |message| match message {
        SessionMessage::Seeds { seeds, keys, .. } => Some((seeds, keys)),
        _ => None,
    };
    let (seeds, keys) = session.request(SessionMessage::SeedsRequest, is_answer).await?;
    let line = |seed: &String| {
        let (host, port) = split_host_port(seed).map_err(Failure::running)?;
        Ok(format!("{host},{port}{}", keys.get(seed).map_or_default(|key| format!(",{key}"))))
    };
    print(&seeds.iter().map(line).collect::<Result<Vec<_>, Failure>>()?.join("\n")).map(drop)
}
