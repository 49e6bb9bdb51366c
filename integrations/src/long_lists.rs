//! Reads the lists that are too long for one message of a seed.

use coterie_common::net::Failure;
use coterie_common::net::observer::Observer;
use coterie_common::wire::message::SessionMessage;

/// Requests a list that the seed sends in parts. An empty part ends the list.
pub(crate) async fn request_parts<T>(
    seed: &mut Observer,
    request: SessionMessage,
    part: impl Fn(SessionMessage) -> Option<Vec<T>>,
) -> Result<Vec<T>, Failure> {
    let mut all = Vec::new();
    let is_end = |message| {
        let part = part(message)?;
        let is_last = part.is_empty();
        all.extend(part);
        is_last.then_some(())
    };
    seed.request(request, is_end).await?;
    Ok(all)
}
