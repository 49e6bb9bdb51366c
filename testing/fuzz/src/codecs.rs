//! Fuzzes the codecs. Any payload that decodes must survive a round trip unchanged.

use coterie_common::wire::codec::{decode, encode, from_bytes, to_bytes};
use coterie_common::wire::frame::Frames;
use coterie_common::wire::message::{MeshMessage, Observations, Verdicts};
use coterie_common::{Address, Message, Wire};
use coterie_seed::core::Entry;

use crate::stream::Stream;
use crate::{scopes, shard_groups, versions};

/// The length of a frame's length prefix.
const PREFIX_BYTES: usize = 4;

pub(crate) fn target(input: &[u8]) {
    let me = Address::new([127, 0, 0, 1].into(), 6_001);
    check_round_trip(input, me);
    coterie_seed::raft::fuzz::decode(input);
    // A node decodes the value of an extension only when it reads that value.
    if let Ok(verdicts) = from_bytes::<Verdicts>(input) {
        assert_eq!(from_bytes::<Verdicts>(&to_bytes(&verdicts)).ok(), Some(verdicts));
    }
    if let Ok(observations) = from_bytes::<Observations>(input) {
        assert_eq!(from_bytes::<Observations>(&to_bytes(&observations)).ok(), Some(observations));
    }
    // The input also chooses messages about versions, shard groups and scopes, and a byte to corrupt in each.
    let mut stream = Stream::new(input);
    let generators: [fn(&mut Stream<'_>) -> Message; 3] = [
        versions::message,
        |stream| Message::Session(shard_groups::message(stream)),
        |stream| Message::Session(scopes::message(stream)),
    ];
    for generate in generators {
        let mut payload = encode(&generate(&mut stream), Wire::Native, me)[PREFIX_BYTES..].to_vec();
        check_round_trip(&payload, me);
        let at = stream.below(payload.len() as u64) as usize;
        payload[at] = stream.byte();
        check_round_trip(&payload, me);
    }
}

fn check_round_trip(input: &[u8], me: Address) {
    if let Ok(decoded) = decode(input)
        && let (Wire::Native, Some(message)) = (decoded.wire, decoded.message)
    {
        let mut frames = Frames::default();
        frames.buffer().extend_from_slice(&encode(&message, Wire::Native, me));
        let Ok(Some(payload)) = frames.next_frame() else { panic!("{message:?} does not fit a frame") };
        let again = decode(&payload).ok().and_then(|decoded| decoded.message);
        assert_eq!(again.as_ref(), Some(&message));
        // JSON cannot represent every message, so check only that encoding does not panic.
        drop(encode(&message, Wire::Json, me));
    }
    if let Ok(entry) = from_bytes::<Entry>(input) {
        let exits = entry.exits();
        assert_eq!(Entry::new(entry.body.clone()).with_exits(&exits).exits(), exits);
        assert_eq!(from_bytes::<Entry>(&to_bytes(&entry)).ok(), Some(entry));
    }
    if let Ok(message) = from_bytes::<MeshMessage>(input) {
        let message = Message::Mesh(message);
        assert_eq!(from_bytes::<Message>(&to_bytes(&message)).ok(), Some(message));
    }
}
