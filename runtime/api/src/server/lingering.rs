//! A lingering close that delivers a connection's last response, and a timeout for clients that stop reading.
//!
//! A request may be rejected before all of it has arrived. Closing a socket with unread bytes resets the connection,
//! and the response may be lost with it. Whatever the client is still sending is therefore read and discarded, for a
//! limited time.
//!
//! `hyper` limits the time to receive a request, but not the time to send its response. A client that requests a large
//! one and reads nothing would otherwise hold its memory and a connection slot forever.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{self, Sleep};

/// The maximum time for which a client's data is discarded after the last response.
const LINGER_TIME_MAX: Duration = Duration::from_secs(2);

/// The maximum time for which a write may be blocked because the client does not read.
const WRITE_TIMEOUT: Duration = Duration::from_mins(1);

const DISCARD_BUFFER_BYTES: usize = 8 * 1024;

/// A stream with a lingering close and a write timeout. It sits below TLS, so that it sees what the client has really
/// read.
pub(super) struct LingeringClose<S> {
    stream: S,
    /// The deadline for lingering, set once the write side has been shut down.
    linger_deadline: Option<Pin<Box<Sleep>>>,
    /// Whether the client has sent anything since the shutdown.
    is_sending: bool,
    /// The deadline for the client to read something, set while writes are blocked.
    write_deadline: Option<Pin<Box<Sleep>>>,
}

impl<S> LingeringClose<S> {
    pub(super) const fn new(stream: S) -> Self {
        Self {
            stream,
            linger_deadline: None,
            is_sending: false,
            write_deadline: None,
        }
    }

    /// Passes a write's result through, or fails if writes have been blocked for too long.
    fn check_write_timeout(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if written.is_ready() {
            self.write_deadline = None;
            return written;
        }
        let reading = self
            .write_deadline
            .get_or_insert_with(|| Box::pin(time::sleep(WRITE_TIMEOUT)));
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
        self.check_write_timeout(cx, written)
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
        self.check_write_timeout(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.linger_deadline.is_none() {
            ready!(Pin::new(&mut this.stream).poll_shutdown(cx))?;
        }
        let closing = this
            .linger_deadline
            .get_or_insert_with(|| Box::pin(time::sleep(LINGER_TIME_MAX)));
        // Check the deadline first, because a client that sends continuously could otherwise prevent the check forever.
        if closing.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Ok(()));
        }
        let mut window = [0; DISCARD_BUFFER_BYTES];
        loop {
            let mut read = ReadBuf::new(&mut window);
            match Pin::new(&mut this.stream).poll_read(cx, &mut read) {
                Poll::Ready(Ok(())) if !read.filled().is_empty() => this.is_sending = true,
                Poll::Pending if this.is_sending => return Poll::Pending,
                // The client has closed its side, is gone or has stopped sending. No unread data remains, so
                // it is safe to close.
                Poll::Ready(_) | Poll::Pending => return Poll::Ready(Ok(())),
            }
        }
    }
}

#[cfg(test)]
mod tests;
