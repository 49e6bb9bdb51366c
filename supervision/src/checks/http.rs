//! One HTTP/1 exchange of a check.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use futures_util::future::maybe_done;
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::Builder;
use hyper::ext::ReasonPhrase;
use hyper::header::LOCATION;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::timeout;

use super::excerpt::excerpt;

pub(super) const USER_AGENT: &str = "coterie-health-check";

/// The number of bytes after which a check stops reading a response.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// How long a check keeps reading a response whose status it knows.
const REST_TIME_MAX: Duration = Duration::from_secs(1);

/// The parts of a response that decide a check.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) code: u16,
    /// The code and its reason, on one line.
    pub(super) status: String,
    pub(super) location: Option<String>,
}

impl Answer {
    fn of(response: &Response<Incoming>) -> Self {
        let code = response.status();
        let reason = response.extensions().get::<ReasonPhrase>().map(ReasonPhrase::as_bytes);
        let reason = excerpt(reason.or(code.canonical_reason().map(str::as_bytes)).unwrap_or_default());
        let location = response.headers().get(LOCATION);
        Answer {
            code: code.as_u16(),
            status: format!("{} {reason}", code.as_u16()).trim_end().to_owned(),
            location: location.map(|it| String::from_utf8_lossy(it.as_bytes()).into_owned()),
        }
    }
}

/// Sends `request`, and reads the head of the final response.
pub(super) async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<String>,
) -> Result<Answer, String> {
    let stream = CheckStream { stream, has_written: false, reader: None, received: 0 };
    let mut builder = Builder::new();
    builder.title_case_headers(true).ignore_invalid_headers_in_responses(true);
    let (mut sender, connection) =
        builder.handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
    let mut connection = Box::pin(maybe_done(connection));
    let mut pending = pin!(sender.send_request(request));
    let result = tokio::select! {
        biased;
        result = &mut pending => result,
        () = &mut connection => pending.await,
    };
    let response = result.map_err(|error| describe(&error))?;
    let answer = Answer::of(&response);
    // Closing with unread data resets the connection, which many servers log as an error.
    let mut body = response.into_body();
    let discard =
        async move { while let Some(Ok(_)) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {} };
    tokio::spawn(timeout(REST_TIME_MAX, async { tokio::join!(connection, discard) }));
    Ok(answer)
}

fn describe(error: &hyper::Error) -> String {
    match std::error::Error::source(error) {
        _ if error.is_parse() => format!("sent an answer that is not HTTP/1: {error}"),
        Some(cause) if !error.is_canceled() => cause.to_string(),
        Some(_) | None => "closed the connection before the empty line that ends the HTTP headers".to_owned(),
    }
}

/// A connection that bounds the response, and yields none of it before the request is written.
///
/// hyper rejects an earlier response, which a server such as `nc -l` sends.
struct CheckStream<S> {
    stream: S,
    has_written: bool,
    /// The task that has tried to read before the first write.
    reader: Option<Waker>,
    received: usize,
}

impl<S: AsyncRead + Unpin> AsyncRead for CheckStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.has_written {
            self.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        if self.received < RESPONSE_BYTES_MAX {
            let before = buf.filled().len();
            ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
            self.received += buf.filled().len() - before;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CheckStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.has_written = true;
        self.reader.take().into_iter().for_each(Waker::wake);
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{join, sink};

    use super::*;

    /// Each response is readable before the request is written.
    #[tokio::test]
    async fn final_and_complete_head_decides() {
        for (response, expected) in [
            ("HTTP/1.1 200 OK\r\n\r\n", Ok("200 OK")),
            ("HTTP/1.0 204\n\n", Ok("204")),
            ("HTTP/1.1 200 Very\tfine\r\n\r\n", Ok("200 Very fine")),
            ("HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 200 OK\r\n\r\n", Ok("200 OK")),
            ("HTTP/1.1 200 OK\r\n", Err("before the empty line")),
            ("HTTP/1.1 100 Continue\r\n\r\n", Err("before the empty line")),
            ("", Err("before the empty line")),
            ("HTTP/1.1 200 Fine\r\nContent-Length: many\r\n\r\n", Err("not HTTP/1: invalid content-length")),
            ("HTTP/1.1 503 Busy\x1b[0m\r\n\r\n", Err("not HTTP/1")),
            ("ICY 200 OK\r\n", Err("not HTTP/1")),
        ] {
            match (exchange(join(response.as_bytes(), sink()), Request::default()).await, expected) {
                (Ok(answer), Ok(status)) => assert_eq!(answer.status, status),
                (Err(error), Err(cause)) => assert!(error.contains(cause), "{response:?}: {error}"),
                (answer, _) => panic!("{response:?}: {answer:?}"),
            }
        }
    }
}
