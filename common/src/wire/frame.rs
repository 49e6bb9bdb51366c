//! Splits a byte stream into frames: a four-byte big-endian length, then the payload.
//!
//! The decoder does no I/O. Its memory grows with the bytes received, never with the length that a header announces.

use bytes::{Bytes, BytesMut};

use crate::base::limits::FRAME_BYTES_MAX;

/// The size of the length prefix, in bytes.
const HEADER: usize = 4;

/// The size of a frame after which the decoder frees its buffer. An idle connection would otherwise keep that memory.
const LARGE_FRAME_BYTES: usize = 16 << 10;

/// An error that prevents reading further frames from a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The remote end started a TLS handshake on a plain connection.
    #[error("started a TLS handshake, but this cluster is insecure (its seed list has no keys)")]
    Tls,
    /// The remote end replied in HTTP. It is probably a web server or a proxy.
    #[error("replied in HTTP, not in the Coterie protocol")]
    Http,
    /// The length exceeds the limit.
    #[error("announced a frame of {0} bytes; the limit is {FRAME_BYTES_MAX} bytes")]
    TooLong(u32),
    /// The remote end sent an HTTP request. It is probably a health check, a scraper or a browser.
    #[error("sent an HTTP request to the cluster port; send HTTP to the address of --http or --http-monitor")]
    HttpRequest,
    /// The remote end sent a header of the PROXY protocol, which load balancers put before the client's data.
    #[error("sent a PROXY protocol header, which the cluster port does not accept; turn it off in the proxy")]
    ProxyHeader,
    /// The remote end replied with a TLS alert on a plain connection. It is probably an HTTPS server.
    #[error("replied in TLS, not in the Coterie protocol")]
    TlsAlert,
    /// The remote end sent the greeting of an SSH server or client.
    #[error("speaks SSH, not the Coterie protocol")]
    Ssh,
    /// The remote end sent JSON that is not in a frame.
    #[error("sent JSON without the four-byte length prefix")]
    UnframedJson,
    /// The bytes belong to no protocol that the decoder recognises.
    #[error("sent data that is not in the Coterie protocol")]
    UnknownProtocol,
}

/// The first bytes of the protocols that reach a cluster port by mistake.
const FOREIGN_PREFIXES: [(&[u8], FrameError); 18] = [
    (b"\x16", FrameError::Tls),
    (b"\x15\x03", FrameError::TlsAlert),
    (b"HTTP/", FrameError::Http),
    // Some web servers answer a malformed request with a page that has no status line.
    (b"<", FrameError::Http),
    (b"GET ", FrameError::HttpRequest),
    (b"HEAD ", FrameError::HttpRequest),
    (b"POST ", FrameError::HttpRequest),
    (b"PUT ", FrameError::HttpRequest),
    (b"PATCH ", FrameError::HttpRequest),
    (b"DELETE ", FrameError::HttpRequest),
    (b"OPTIONS ", FrameError::HttpRequest),
    (b"CONNECT ", FrameError::HttpRequest),
    (b"TRACE ", FrameError::HttpRequest),
    // The preface of HTTP/2, with which gRPC health checks begin.
    (b"PRI * HTTP/2", FrameError::HttpRequest),
    (b"PROXY ", FrameError::ProxyHeader),
    (b"\r\n\r\n\0\r\nQUIT\n", FrameError::ProxyHeader),
    (b"SSH-", FrameError::Ssh),
    (b"{", FrameError::UnframedJson),
];

/// Identifies the protocol of `bytes`, if they cannot begin a frame.
///
/// No valid length has a first byte other than zero, so the function decides at once, from the bytes that have arrived.
pub(crate) fn foreign_protocol(bytes: &[u8]) -> Option<FrameError> {
    bytes.first().filter(|first| **first != 0)?;
    let known = FOREIGN_PREFIXES.iter().find(|(prefix, _)| prefix.iter().zip(bytes).all(|(a, b)| a == b));
    Some(match (known, bytes.first_chunk::<HEADER>()) {
        (Some((_, error)), _) => *error,
        // No text begins with such a byte, so the sender probably means a length.
        (None, Some(header @ [1..=8, ..])) => FrameError::TooLong(u32::from_be_bytes(*header)),
        (None, _) => FrameError::UnknownProtocol,
    })
}

/// A frame decoder, which buffers the bytes that were received and not yet returned.
#[derive(Debug, Default)]
pub struct Frames {
    buffer: BytesMut,
    /// Whether the buffer has held a large frame.
    has_grown: bool,
}

impl Frames {
    /// Returns the buffer to which the caller appends received bytes.
    pub fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// Returns whether the buffer holds bytes of a frame that has not been returned.
    pub fn is_inside_frame(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Returns the payload of the next frame, or `None` if the frame is incomplete.
    pub fn next_frame(&mut self) -> Result<Option<Bytes>, FrameError> {
        if let Some(error) = foreign_protocol(&self.buffer) {
            return Err(error);
        }
        let Some(header) = self.buffer.first_chunk::<HEADER>() else { return Ok(None) };
        let length = u32::from_be_bytes(*header);
        if length as usize > FRAME_BYTES_MAX {
            return Err(FrameError::TooLong(length));
        }
        let whole = HEADER + length as usize;
        if self.buffer.len() < whole {
            return Ok(None);
        }
        let frame = self.buffer.split_to(whole).freeze();
        self.has_grown |= whole > LARGE_FRAME_BYTES;
        if self.has_grown && self.buffer.is_empty() {
            *self = Frames::default();
        }
        Ok(Some(frame.slice(HEADER..)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn framed(payloads: &[Vec<u8>]) -> Vec<u8> {
        let frame = |p: &Vec<u8>| [&(p.len() as u32).to_be_bytes()[..], p].concat();
        payloads.iter().flat_map(frame).collect()
    }

    proptest! {
        #[test]
        fn frames_survive_any_chunking(
            payloads in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 0..6),
            cut in 1_usize..9,
        ) {
            let mut frames = Frames::default();
            let mut out = Vec::new();
            for chunk in framed(&payloads).chunks(cut) {
                frames.buffer().extend_from_slice(chunk);
                while let Some(payload) = frames.next_frame().unwrap() {
                    out.push(payload.to_vec());
                }
            }
            prop_assert_eq!(out, payloads);
            prop_assert!(!frames.is_inside_frame());
        }
    }

    #[test]
    fn partial_frame_is_not_an_error() {
        let whole = framed(&[b"hello".to_vec()]);
        for cut in 0..whole.len() {
            let mut frames = Frames::default();
            frames.buffer().extend_from_slice(&whole[..cut]);
            assert_eq!(frames.next_frame(), Ok(None), "cut at {cut}");
            assert_eq!(frames.is_inside_frame(), cut > 0);
        }
    }

    #[test]
    fn foreign_protocols_are_detected_early() {
        let error = |bytes: &[u8]| {
            let mut frames = Frames::default();
            frames.buffer().extend_from_slice(bytes);
            frames.next_frame().unwrap_err()
        };
        assert_eq!(error(&[0x16, 3, 1]), FrameError::Tls);
        assert_eq!(error(b"HTTP/1.1 400 Bad Request"), FrameError::Http);
        for request in ["GET / HTTP/1.1", "HEAD / HTTP/1.0", "OPTIONS * HTTP/1.0", "PRI * HTTP/2.0", "G"] {
            assert_eq!(error(request.as_bytes()), FrameError::HttpRequest, "{request}");
        }
        assert_eq!(error(b"PROXY TCP4 10.0.0.1 10.0.0.2 1 2\r\n"), FrameError::ProxyHeader);
        assert_eq!(error(b"\r\n\r\n\0\r\nQUIT\n\x21\x11"), FrameError::ProxyHeader);
        assert_eq!(error(&[0x15, 3, 3]), FrameError::TlsAlert);
        assert_eq!(error(b"SSH-2.0-OpenSSH_9.2"), FrameError::Ssh);
        assert_eq!(error(br#"{"type":"PING"}"#), FrameError::UnframedJson);
        assert_eq!(error(b"Hello"), FrameError::UnknownProtocol);
        assert_eq!(error(&[0x9a]), FrameError::UnknownProtocol);
        assert_eq!(error(&[1, 0, 0, 5]), FrameError::TooLong((1 << 24) + 5));
        assert_eq!(error(&[0, 0x20, 0, 1]), FrameError::TooLong((2 << 20) + 1));
        let mut at_the_limit = Frames::default();
        at_the_limit.buffer().extend_from_slice(&[0, 0x20, 0, 0, 7]);
        assert_eq!(at_the_limit.next_frame(), Ok(None));
    }

    #[test]
    fn empty_buffer_frees_the_memory_of_a_large_frame() {
        let mut frames = Frames::default();
        for length in [1_u32 << 20, 3] {
            frames
                .buffer()
                .extend_from_slice(&[&length.to_be_bytes()[..], &vec![1; length as usize]].concat());
        }
        assert_eq!([(); 2].map(|()| frames.next_frame().unwrap().unwrap().len()), [1 << 20, 3]);
        assert!(!frames.buffer().try_reclaim(LARGE_FRAME_BYTES));
    }
}
