//! Fuzzes the framing. A byte stream must yield the frames that were sent, however it is split into chunks.

use bytes::Bytes;
use coterie_common::base::limits::FRAME_BYTES_MAX;
use coterie_common::wire::fragment::Reassembler;
use coterie_common::wire::frame::Frames;

/// The first byte of a fragment that others follow, and that of the last one.
const MORE: u8 = 0xfe;
const LAST: u8 = 0xff;

/// Feeds `stream` in chunks of `size` bytes. Returns the payloads, and whether the stream ended in an error.
fn read_frames(stream: &[u8], size: usize) -> (Vec<Vec<u8>>, bool) {
    let mut frames = Frames::default();
    let mut payloads = Vec::new();
    for chunk in stream.chunks(size) {
        frames.buffer().extend_from_slice(chunk);
        loop {
            match frames.next_frame() {
                Ok(Some(payload)) => payloads.push(payload.to_vec()),
                Ok(None) => break,
                Err(_) => return (payloads, true),
            }
        }
    }
    (payloads, false)
}

pub(crate) fn target(input: &[u8]) {
    let Some((size, stream)) = input.split_first() else { return };
    let (payloads, failed) = read_frames(stream, usize::from(*size).max(1));
    assert_eq!(
        (&payloads, failed),
        (&read_frames(stream, stream.len().max(1)).0, read_frames(stream, stream.len().max(1)).1)
    );
    let mut sent = Vec::new();
    for payload in &payloads {
        assert!(payload.len() <= FRAME_BYTES_MAX);
        sent.extend((payload.len() as u32).to_be_bytes());
        sent.extend(payload);
    }
    assert!(stream.starts_with(&sent), "the frames differ from the input");
    check_fragments(&payloads);
}

/// Fragments yield their concatenation, and the frames between them pass unchanged.
fn check_fragments(payloads: &[Vec<u8>]) {
    let (mut reassembler, mut pending) = (Reassembler::default(), Vec::new());
    for payload in payloads {
        let expected = match &payload[..] {
            [marker @ (MORE | LAST), part @ ..] => {
                pending.extend_from_slice(part);
                (*marker == LAST).then(|| std::mem::take(&mut pending))
            }
            whole => Some(whole.to_vec()),
        };
        assert_eq!(reassembler.push(payload.clone().into()), Ok(expected.map(Bytes::from)));
    }
}
