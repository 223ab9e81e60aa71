//! Frame I/O and the send queue of one connection to another node.
//!
//! The send queue is limited in frames and in bytes, and a send fails at once if it is full, so a slow reader does not
//! affect other nodes. Both directions run in one task, so they end together and leak nothing.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{self, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader, BufWriter};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time;

use crate::frame::{self, LinkFrame, ReceivedFrame};
use crate::tls::describe_connection_error;
use crate::{LinkClass, metrics};

/// Maximum number of frames queued for one connection.
const QUEUED_FRAMES_MAX: usize = 1024;

/// Maximum number of bytes queued for one connection, enough for two of the largest frames.
const QUEUED_BYTES_MAX: usize = 2 * (frame::CONTROL_BYTES_MAX + 64);

/// Time allowed for flushing the queue after the connection is closed locally.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// An encoded frame, with the permit that reserves its size in the queue until it is written.
type QueuedFrame = (Vec<u8>, OwnedSemaphorePermit);

/// The sending half of a connection's queue. Clones share the queue.
#[derive(Clone)]
pub(crate) struct Outbox {
    class: LinkClass,
    frames: mpsc::Sender<QueuedFrame>,
    byte_permits: Arc<Semaphore>,
}

/// The receiving half of an outbox, owned by the connection's task.
pub(crate) struct OutboxReceiver {
    class: LinkClass,
    frames: mpsc::Receiver<QueuedFrame>,
    /// Resolves when the connection should be closed.
    close_signal: oneshot::Receiver<()>,
}

/// Keeps a connection open until it is dropped. Frames that are already queued are still sent.
pub(crate) struct ConnectionGuard {
    _sender: oneshot::Sender<()>,
}

impl Outbox {
    pub(crate) fn new(class: LinkClass) -> (Self, ConnectionGuard, OutboxReceiver) {
        let (frames, receiver) = mpsc::channel(QUEUED_FRAMES_MAX);
        let (sender, close_signal) = oneshot::channel();
        let outbox = Self {
            class,
            frames,
            byte_permits: Arc::new(Semaphore::new(QUEUED_BYTES_MAX)),
        };
        let queue = OutboxReceiver {
            class,
            frames: receiver,
            close_signal,
        };
        (outbox, ConnectionGuard { _sender: sender }, queue)
    }

    /// Returns whether half of the queue would remain free after adding `bytes`.
    pub(crate) fn has_spare_capacity(&self, bytes: usize) -> bool {
        self.frames.capacity() > QUEUED_FRAMES_MAX / 2
            && self.byte_permits.available_permits() > QUEUED_BYTES_MAX / 2 + bytes
    }

    /// Queues a frame. Drops it and returns false if the queue is full or the frame is too large.
    pub(crate) fn push(&self, frame: &LinkFrame) -> bool {
        let bytes = frame.encode();
        let room = u32::try_from(bytes.len()).ok();
        let room = room.filter(|_| frame::fits(self.class, bytes.len()));
        let room = room.and_then(|bytes| Arc::clone(&self.byte_permits).try_acquire_many_owned(bytes).ok());
        let is_taken = room.is_some_and(|room| self.frames.try_send((bytes, room)).is_ok());
        if !is_taken {
            let class = metrics::class_label(self.class);
            ::metrics::counter!(metrics::DROPPED_FRAMES, "class" => class).increment(1);
        }
        is_taken
    }
}

/// Sends and receives frames until the connection fails or is closed, and returns the reason. `receive` handles each
/// incoming frame; an error from it ends the connection and becomes the reason.
pub(crate) async fn run_connection(
    stream: impl AsyncRead + AsyncWrite,
    queue: OutboxReceiver,
    receive: impl FnMut(ReceivedFrame) -> Result<(), String>,
) -> String {
    let (reader, writer) = io::split(stream);
    let class = queue.class;
    let frames = queue.frames;
    let mut writing = pin!(write_loop(BufWriter::new(writer), class, frames));
    tokio::select! {
        why = read_loop(BufReader::new(reader), class, receive) => return why,
        written = &mut writing => return written.map_or_else(|error| describe_connection_error(&error), |()| closed_reason()),
        _ = queue.close_signal => {}
    }
    // Give up on flushing if the peer does not read.
    let _ = time::timeout(CLOSE_TIMEOUT, writing).await;
    closed_reason()
}

fn closed_reason() -> String {
    "the link was closed".to_owned()
}

async fn read_loop(
    mut reader: impl AsyncRead + Unpin,
    class: LinkClass,
    mut receive: impl FnMut(ReceivedFrame) -> Result<(), String>,
) -> String {
    loop {
        let received = match frame::read(&mut reader, class).await {
            Ok(received) => received,
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return "the other node has closed the link".to_owned();
            }
            Err(error) => return describe_connection_error(&error),
        };
        metrics::count_frame(class, "in", received.bytes);
        if let Err(why) = receive(received) {
            return why;
        }
    }
}

/// Writes queued frames until all senders are dropped.
async fn write_loop(
    mut writer: impl AsyncWrite + Unpin,
    class: LinkClass,
    mut frames: mpsc::Receiver<QueuedFrame>,
) -> io::Result<()> {
    while let Some((bytes, _room)) = frames.recv().await {
        writer.write_all(&bytes).await?;
        metrics::count_frame(class, "out", bytes.len());
        if frames.is_empty() {
            writer.flush().await?;
        }
    }
    writer.shutdown().await
}

#[cfg(test)]
mod tests;
