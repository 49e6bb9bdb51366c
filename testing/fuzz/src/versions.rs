//! Generates the messages that negotiate and raise versions. Random bytes rarely decode as one of them.

use bytes::Bytes;
use coterie_common::wire::message::{
    Capacity, ForwardedRequest, MemberReport, MeshMessage, SessionMessage, ViewDigest,
};
use coterie_common::{Address, Build, Epoch, Incarnation, MemberId, Message, Version, VersionRange};

use crate::stream::Stream;
use crate::{eighth_version, elections};

/// Generates a version, which may be one below the first or one above the latest.
pub(crate) fn version(stream: &mut Stream<'_>) -> Version {
    Version(stream.below(u64::from(Version::LATEST.0) + 2) as u8)
}

/// Generates a statement of versions. Its range may be empty.
fn build(stream: &mut Stream<'_>) -> Build {
    let versions = VersionRange { min: version(stream), max: version(stream) };
    Build { versions, ..Build::own(Version::LATEST) }
}

fn digest(stream: &mut Stream<'_>) -> ViewDigest {
    ViewDigest { epoch: Epoch(stream.below(16)), hash: stream.below(256) }
}

/// Generates a statement of versions, or one of the later messages.
pub(crate) fn message(stream: &mut Stream<'_>) -> Message {
    // The earlier kinds keep most of their byte values, so that the corpus keeps its meaning.
    let kind @ ..198 = stream.byte() else { return eighth_version::message(stream) };
    Message::Session(match kind % 22 {
        0..=2 => return Message::Versions(build(stream)),
        3 => {
            let forwarded = ForwardedRequest::Upgrade(version(stream));
            return Message::Mesh(MeshMessage::Request { number: stream.below(4), forwarded });
        }
        4 => SessionMessage::ClusterVersion(version(stream)),
        5 => SessionMessage::Upgrade(version(stream)),
        6 => SessionMessage::Upgraded(Ok(version(stream))),
        7 => SessionMessage::ViewDigest(digest(stream)),
        8 => SessionMessage::ReportsRequest,
        9 => {
            let address = Address::new([10, 0, 0, stream.byte()].into(), 7_000);
            let member = MemberId { address, incarnation: Incarnation(stream.below(8)) };
            let report = MemberReport { member, build: Some(build(stream)), digest: Some(digest(stream)) };
            SessionMessage::Reports(vec![report])
        }
        10 => SessionMessage::BackupRequest { linearizable: stream.below(2) == 1 },
        11 => SessionMessage::Backup(Ok(Bytes::copy_from_slice(stream.slice()))),
        18 => SessionMessage::EnableLargeViews,
        19 => SessionMessage::CapacityRequest,
        20 => SessionMessage::Capacity(Capacity::default()),
        21 => {
            let forwarded = ForwardedRequest::LargeViews;
            return Message::Mesh(MeshMessage::Request { number: stream.below(4), forwarded });
        }
        _ => elections::message(stream),
    })
}
