//! One call of `grpc.health.v1.Health/Check`. Its two messages have one field each, so they need no generated code.

use std::pin::pin;

use bytes::Bytes;
use h2::client::{Builder, SendRequest};
use hyper::{HeaderMap, Request, StatusCode};
use percent_encoding::percent_decode;
use tokio::io::{AsyncRead, AsyncWrite};

use super::excerpt::excerpt;
use super::http::USER_AGENT;

/// The maximum size of the response's headers, and of its body.
const RESPONSE_BYTES_MAX: u32 = 16 << 10;

/// The keys of field 1 as a text and as a number, in the encoding of Protocol Buffers.
const SERVICE_KEY: u8 = 0x0a;
const STATUS_KEY: u8 = 0x08;

/// Asks the server at `origin` for the health of `service`, or of the whole server if that is empty.
pub(super) async fn check(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    origin: &str,
    service: &str,
) -> Result<String, String> {
    let request = Request::post(format!("{origin}/grpc.health.v1.Health/Check"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("user-agent", USER_AGENT)
        .body(())
        .map_err(|error| error.to_string())?;
    let exchange = async {
        let mut builder = Builder::new();
        builder.enable_push(false).max_header_list_size(RESPONSE_BYTES_MAX);
        let (client, connection) = builder.handshake(stream).await?;
        let mut pending = pin!(call(client, request, encode_request(service)));
        tokio::select! {
            result = &mut pending => result,
            _ = connection => pending.await,
        }
    };
    exchange.await.unwrap_or_else(|error| {
        Err(format!("the gRPC call failed: {}", excerpt(error.to_string().as_bytes())))
    })
}

/// Returns the result of the check, or the error of the connection.
async fn call(
    client: SendRequest<Bytes>,
    request: Request<()>,
    message: Vec<u8>,
) -> Result<Result<String, String>, h2::Error> {
    let (response, mut sender) = client.ready().await?.send_request(request, false)?;
    sender.send_data(message.into(), true)?;
    let (head, mut body) = response.await?.into_parts();
    if head.status != StatusCode::OK {
        return Ok(Err(format!("answered {}, which is not gRPC", head.status)));
    }
    let mut message = Vec::new();
    while let Some(data) = body.data().await {
        message.extend(data?);
        if message.len() > RESPONSE_BYTES_MAX as usize {
            return Ok(Err(format!("answered with more than {RESPONSE_BYTES_MAX} bytes")));
        }
    }
    // A call that fails has its status in the head.
    let trailers = body.trailers().await?.unwrap_or(head.headers);
    Ok(check_status(&trailers).and_then(|()| decode_response(&message)))
}

pub(super) fn check_status(trailers: &HeaderMap) -> Result<(), String> {
    let text = |name| trailers.get(name).map(|it| excerpt(&Vec::from_iter(percent_decode(it.as_bytes()))));
    match text("grpc-status").as_deref() {
        Some("0") => Ok(()),
        Some("5") => Err("does not know that gRPC service".to_owned()),
        Some("12") => Err("does not implement grpc.health.v1.Health".to_owned()),
        Some(code) => {
            Err(format!("answered gRPC status {code} {:?}", text("grpc-message").unwrap_or_default()))
        }
        None => Err("sent no gRPC status".to_owned()),
    }
}

/// Returns a `HealthCheckRequest` after its prefix: a zero for no compression, and the length.
fn encode_request(service: &str) -> Vec<u8> {
    let (mut message, mut length) = (vec![SERVICE_KEY], service.len());
    while length >= 0x80 {
        message.push(length as u8 | 0x80);
        length >>= 7;
    }
    message.push(length as u8);
    message.extend(service.bytes());
    [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat()
}

/// Judges a `HealthCheckResponse` with its prefix.
pub(super) fn decode_response(message: &[u8]) -> Result<String, String> {
    match message {
        [0, _, _, _, _, STATUS_KEY, 1, ..] => Ok("answered SERVING".to_owned()),
        [0, _, _, _, _, STATUS_KEY, 2, ..] => Err("answered NOT_SERVING".to_owned()),
        [0, _, _, _, _, ..] => Err("answered that the health is unknown".to_owned()),
        _ => Err("sent no valid gRPC message".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{join, sink};

    use super::*;

    #[test]
    fn request_has_the_length_of_the_name() {
        assert_eq!(encode_request("ab"), [0, 0, 0, 0, 4, 0x0a, 2, b'a', b'b']);
        assert_eq!(encode_request(&"a".repeat(300))[..8], [0, 0, 0, 1, 47, 0x0a, 0xac, 2]);
    }

    #[test]
    fn only_serving_passes() {
        assert!(decode_response(&[0, 0, 0, 0, 2, 8, 1]).is_ok());
        for message in [&[0, 0, 0, 0, 2, 8, 2][..], &[0, 0, 0, 0, 0], &[1, 0, 0, 0, 2, 8, 1], &[]] {
            assert!(decode_response(message).is_err(), "{message:?}");
        }
    }

    #[tokio::test]
    async fn other_protocol_fails() {
        for response in ["", "HTTP/1.1 200 OK\r\n\r\n"] {
            let reason = check(join(response.as_bytes(), sink()), "http://web:1", "").await.unwrap_err();
            assert!(reason.starts_with("the gRPC call failed"), "{reason}");
        }
    }
}
