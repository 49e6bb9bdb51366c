//! Fuzzes the view that a peer saves in its state directory. A view that loads must survive another save.

use std::sync::Arc;

use coterie_common::wire::codec::to_bytes;
use coterie_common::wire::message::{ClusterId, Roster};
use coterie_common::{CatalogUpdate, Epoch, Member, MemberInstances, RunId, Tags, Timestamp, Wire};
use coterie_peer::tokio_shell::fuzz::saved_view;

use crate::stream::Stream;
use crate::{elections, services};

pub(crate) fn check(input: &[u8]) {
    saved_view(input);
    // The input also chooses a view, and a byte to corrupt in it.
    let mut stream = Stream::new(input);
    let (at, byte) = (usize::from(stream.byte()) << 8 | usize::from(stream.byte()), stream.byte());
    let has_instances = stream.below(2) == 1;
    let mut bytes = contents(&mut stream, has_instances);
    // The decoder may reject an invalid instance.
    assert!(saved_view(&bytes) || has_instances, "the generator does not match the file's format");
    let at = at % bytes.len();
    bytes[at] = byte;
    saved_view(&bytes);
}

/// Generates the file after its hash. It may list a member twice, or the services of a non-member.
fn contents(stream: &mut Stream<'_>, has_instances: bool) -> Vec<u8> {
    let epoch = Epoch(stream.below(8));
    let mut roster = Roster { epoch, members: Vec::new() };
    let (mut advertised, mut registered) = (Vec::new(), Vec::new());
    for degree in 0..stream.below(4) as u32 {
        let (id, member) = (elections::member(stream), elections::member(stream));
        let listed = Member { id, life: RunId(1), wire: Wire::Native, tags: Tags::new(), updated: epoch };
        roster.members.push((Arc::new(listed), degree));
        advertised.push(Arc::new(services::update(stream, member)));
        if has_instances {
            let instances = services::instances(stream).into_iter().map(Arc::new).collect();
            registered.push(MemberInstances { member, sequence: stream.below(8), instances });
        }
    }
    let catalog = CatalogUpdate::new(epoch, advertised);
    to_bytes(&([Timestamp::default(); 2], vec!["a:1"], ClusterId([1; 16]), roster, catalog, registered))
}
