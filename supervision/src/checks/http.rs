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
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::excerpt::{EXCERPT_CHARACTERS_MAX, excerpt};

pub(super) const USER_AGENT: &str = "coterie-health-check";

/// The number of bytes after which a check stops reading a response.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// How long a check keeps reading a response whose status it knows.
const REST_TIME_MAX: Duration = Duration::from_secs(1);

/// How long a lenient check waits for the headers after the status line.
const HEADERS_TIME_MAX: Duration = Duration::from_millis(100);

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

    /// Judges a response by its first line, if hyper cannot read its head. Some services are scripts that print only that line.
    pub(super) fn of_first_line(beginning: &[u8]) -> Result<Self, String> {
        let line = excerpt(beginning.split(|byte| *byte == b'\n').next().unwrap_or_default());
        let (version, status) = line.split_once(' ').unwrap_or_default();
        let code = status.split(' ').next().and_then(|code| code.parse::<u16>().ok());
        match code.filter(|_| version.starts_with("HTTP/1.")) {
            Some(code @ 200..) => Ok(Answer { code, status: status.to_owned(), location: None }),
            None if !beginning.is_empty() => Err(format!("answered {line:?}, which is not HTTP/1")),
            Some(_) | None => Err("sent no HTTP status".to_owned()),
        }
    }
}

/// Sends `request`, and reads the head of the final response.
pub(super) async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<String>,
    needs_whole_head: bool,
) -> Result<Answer, String> {
    let (beginning, mut received) = watch::channel(Vec::new());
    let stream = CheckStream { stream, has_written: false, reader: None, received: 0, beginning };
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
        Some(answer) = lone_status_line(&mut received), if !needs_whole_head => return Ok(answer),
    };
    let response = match result {
        Ok(response) => response,
        Err(error) => {
            let beginning = received.borrow();
            if needs_whole_head && !error.is_parse() && Answer::of_first_line(&beginning).is_ok() {
                return Err("closed the connection within the headers".to_owned());
            }
            let cause = std::error::Error::source(&error).filter(|_| beginning.is_empty());
            return cause.map_or_else(|| Answer::of_first_line(&beginning), |cause| Err(cause.to_string()));
        }
    };
    let answer = Answer::of(&response);
    // Closing with unread data resets the connection, which many servers log as an error.
    let mut body = response.into_body();
    let discard =
        async move { while let Some(Ok(_)) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {} };
    tokio::spawn(timeout(REST_TIME_MAX, async { tokio::join!(connection, discard) }));
    Ok(answer)
}

/// Returns the answer of a server that sends a final status line and then nothing. A redirect needs its headers.
async fn lone_status_line(received: &mut watch::Receiver<Vec<u8>>) -> Option<Answer> {
    let answer = Answer::of_first_line(&received.wait_for(|it| it.contains(&b'\n')).await.ok()?).ok()?;
    sleep(HEADERS_TIME_MAX).await;
    Some(answer).filter(|answer| !(300..400).contains(&answer.code))
}

/// A connection that bounds the response, keeps its beginning, and yields none of it before the request is written.
///
/// hyper rejects an earlier response, which a server such as `nc -l` sends.
struct CheckStream<S> {
    stream: S,
    has_written: bool,
    /// The task that has tried to read before the first write.
    reader: Option<Waker>,
    received: usize,
    beginning: watch::Sender<Vec<u8>>,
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
            let new = &buf.filled()[before..];
            let wanted = EXCERPT_CHARACTERS_MAX.saturating_sub(self.received);
            self.beginning.send_modify(|beginning| beginning.extend(new.iter().take(wanted)));
            self.received += new.len();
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
    use coterie_test_support::with_deadline;
    use tokio::io::{AsyncWriteExt, duplex, join, sink};

    use super::*;

    #[tokio::test]
    async fn status_line_on_an_open_connection_is_enough() {
        let (client, mut server) = duplex(1_024);
        server.write_all(b"HTTP/1.1 200 OK\n").await.unwrap();
        assert_eq!(
            with_deadline("the answer", exchange(client, Request::default(), false)).await.unwrap().code,
            200
        );
    }

    /// Each response is readable before the request is written.
    #[tokio::test]
    async fn final_status_line_decides() {
        for (response, expected) in [
            ("HTTP/1.1 200 OK\r\n\r\n", Ok("200 OK")),
            ("HTTP/1.1 200 OK\r\n", Ok("200 OK")),
            ("HTTP/1.0 204\n", Ok("204")),
            ("HTTP/1.1 200 Fine\r\nContent-Length: many\r\n\r\n", Ok("200 Fine")),
            ("HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 200 OK\r\n\r\n", Ok("200 OK")),
            ("HTTP/1.1 100 Continue\r\n\r\n", Err("sent no HTTP status")),
            ("", Err("sent no HTTP status")),
            ("HTTP/1.1 503 Busy\x1b[0m\r\n\r\n", Ok("503 Busy [0m")),
            ("ICY 200 OK\r\n", Err("answered \"ICY 200 OK\", which is not HTTP/1")),
        ] {
            let answer = exchange(join(response.as_bytes(), sink()), Request::default(), false).await;
            assert_eq!(answer.map(|it| it.status), expected.map(str::to_owned).map_err(str::to_owned));
        }
    }
}
