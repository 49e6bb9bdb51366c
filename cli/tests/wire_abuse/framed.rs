//! A connection of the binary protocol that loses no frame between two reads.

use coterie_common::net::Stream;
use coterie_common::wire::codec::decode;
use coterie_common::wire::compression::expand;
use coterie_common::wire::frame::Frames;
use coterie_common::{Address, Message, Wire};
use tokio::io::AsyncReadExt;

use crate::common::DEADLINE;

pub(super) struct Framed {
    stream: Stream,
    frames: Frames,
    /// The sender's address.
    me: Address,
}

impl Framed {
    pub(super) fn new(stream: Stream, me: Address) -> Self {
        Framed { stream, frames: Frames::default(), me }
    }

    pub(super) async fn send(&mut self, message: Message) {
        self.stream.send_message(&message, Wire::Native, self.me).await.unwrap();
    }

    /// Skips messages until `wanted` accepts one. Panics if the connection ends or the deadline passes.
    pub(super) async fn read<T>(&mut self, mut wanted: impl FnMut(Message) -> Option<T>) -> T {
        let reading = async {
            loop {
                while let Some(frame) = self.frames.next_frame().unwrap() {
                    match decode(&expand(frame).unwrap()).unwrap().message {
                        Some(Message::Close(reason)) => panic!("the seed closed the connection: {reason:?}"),
                        message => {
                            if let Some(found) = message.and_then(&mut wanted) {
                                return found;
                            }
                        }
                    }
                }
                self.frames.buffer().reserve(256);
                assert_ne!(
                    self.stream.read_buf(self.frames.buffer()).await.unwrap(),
                    0,
                    "the connection ended"
                );
            }
        };
        tokio::time::timeout(DEADLINE, reading).await.expect("an answer before the deadline")
    }
}
