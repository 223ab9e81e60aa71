//! The end of a connection: at which its last answer arrives, or to which a client has brought it that reads no answer.
//!
//! A request may be refused before all of it has come. When a socket is closed with bytes in it that were never read, the
//! system tells the other side that the connection broke, and the answer may be lost with it. So what a client is still
//! sending is read and thrown away, for a bounded time.
//!
//! `hyper` limits how long a request may take to come, and not how long its answer may take to leave. A client that asks
//! for a long one and reads nothing would keep it in memory, and its place among the connections, for ever.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{self, Sleep};

/// Longest time for which a client is read that goes on sending behind the last answer.
const SENDING_TIME_MAX: Duration = Duration::from_secs(2);

/// Longest time for which a client may take nothing of what is written to it.
const READING_TIME_MAX: Duration = Duration::from_mins(1);

/// Bytes that are thrown away at once.
const WINDOW_BYTES: usize = 8 * 1024;

/// A connection that ends in this way. It lies below TLS, so that what counts is what the client has really taken.
pub(super) struct LingeringClose<S> {
    stream: S,
    /// Since when nothing more is written, and until when the client may go on.
    closing: Option<Pin<Box<Sleep>>>,
    /// Whether the client has sent something since then.
    is_sending: bool,
    /// Until when the client must take something; nothing where there is room for more.
    reading: Option<Pin<Box<Sleep>>>,
}

impl<S> LingeringClose<S> {
    /// Over an open connection.
    pub(super) const fn new(stream: S) -> Self {
        Self {
            stream,
            closing: None,
            is_sending: false,
            reading: None,
        }
    }

    /// What came of a write, or an error where the client has taken nothing for too long.
    fn in_time(&mut self, cx: &mut Context<'_>, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if written.is_ready() {
            self.reading = None;
            return written;
        }
        let reading = self
            .reading
            .get_or_insert_with(|| Box::pin(time::sleep(READING_TIME_MAX)));
        ready!(reading.as_mut().poll(cx));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for LingeringClose<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for LingeringClose<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.in_time(cx, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        self.in_time(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.closing.is_none() {
            ready!(Pin::new(&mut this.stream).poll_shutdown(cx))?;
        }
        let closing = this
            .closing
            .get_or_insert_with(|| Box::pin(time::sleep(SENDING_TIME_MAX)));
        // Asked first: a client that sends without a pause would keep this from ever looking at the time.
        if closing.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Ok(()));
        }
        let mut window = [0; WINDOW_BYTES];
        loop {
            let mut read = ReadBuf::new(&mut window);
            match Pin::new(&mut this.stream).poll_read(cx, &mut read) {
                Poll::Ready(Ok(())) if !read.filled().is_empty() => this.is_sending = true,
                Poll::Pending if this.is_sending => return Poll::Pending,
                // The client has closed its side or is gone, or nothing is on its way that could be lost.
                Poll::Ready(_) | Poll::Pending => return Poll::Ready(Ok(())),
            }
        }
    }
}

#[cfg(test)]
mod tests;
