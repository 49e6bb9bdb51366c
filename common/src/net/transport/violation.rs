//! The mistakes of a remote end for which a node closes a connection.

use std::mem::discriminant;

use crate::wire::codec::CodecError;
use crate::wire::frame::FrameError;

/// What the remote end of a connection has done wrong. The text continues a sentence whose subject is that end.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// It has sent nothing at all.
    #[error("sent no message in time")]
    NoMessage,
    /// It has stopped inside a message.
    #[error("did not finish sending a message in time")]
    TooSlow,
    /// It poses as another node.
    #[error("claimed an identity that does not match its TLS key")]
    WrongKey,
    /// Its bytes are not a frame.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// Its fragments exceed the limit of a message.
    #[error("{0}")]
    TooLong(String),
    /// Its message does not decode.
    #[error("{0}")]
    Undecodable(String),
    /// It has connected to a secure node with another protocol than TLS.
    #[error("{0}")]
    NotTls(String),
    /// Its TLS handshake has failed with this error.
    #[error("failed the TLS handshake ({0}); the cluster port does not serve HTTPS")]
    Handshake(String),
}

impl From<CodecError> for Violation {
    fn from(error: CodecError) -> Self {
        Violation::Undecodable(error.to_string())
    }
}

impl Violation {
    /// Describes the end of a connection, which `violation` has caused if there is one.
    pub fn describe_end(violation: Option<Self>) -> String {
        violation.map_or_else(|| "closed the connection".to_owned(), |it| it.to_string())
    }

    /// Returns whether both are the same mistake, apart from values that may differ for each connection.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        match (self, other) {
            (Violation::Frame(own), Violation::Frame(other)) => discriminant(own) == discriminant(other),
            (Violation::NotTls(_), _) => self == other,
            _ => discriminant(self) == discriminant(other),
        }
    }
}
