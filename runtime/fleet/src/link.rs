//! One connection to another node: frames that wait, frames that go, and frames that come.
//!
//! What is sent waits in a queue with a bound in frames and bytes, and its sender is told at once where it is full, so a node
//! that reads slowly costs the others nothing. Both directions run in one task: they end together, and nothing is left behind.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{self, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader, BufWriter};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time;

use crate::frame::{self, Frame, Received};
use crate::tls::explain;
use crate::{Class, metrics};

/// Most frames that wait for one connection.
const QUEUED_FRAMES_MAX: usize = 1024;

/// Most bytes of them: room for two of the longest frames.
const QUEUED_BYTES_MAX: usize = 2 * (frame::CONTROL_BYTES_MAX + 64);

/// How long a connection that is closed here still takes to send what waits.
const CLOSE_TIME: Duration = Duration::from_secs(1);

/// The bytes of a frame, with their room in the queue until they are written.
type Queued = (Vec<u8>, OwnedSemaphorePermit);

/// Takes frames for a connection. Clones are the same queue.
#[derive(Clone)]
pub(crate) struct Outbox {
    class: Class,
    frames: mpsc::Sender<Queued>,
    room: Arc<Semaphore>,
}

/// The connection's end of an outbox.
pub(crate) struct Queue {
    class: Class,
    frames: mpsc::Receiver<Queued>,
    /// Ends when the connection is to be closed.
    open: oneshot::Receiver<()>,
}

/// Keeps a connection open until it is dropped; what waits then is still sent.
pub(crate) struct Open {
    _sender: oneshot::Sender<()>,
}

impl Outbox {
    /// For a new connection.
    pub(crate) fn new(class: Class) -> (Self, Open, Queue) {
        let (frames, receiver) = mpsc::channel(QUEUED_FRAMES_MAX);
        let (sender, open) = oneshot::channel();
        let outbox = Self {
            class,
            frames,
            room: Arc::new(Semaphore::new(QUEUED_BYTES_MAX)),
        };
        let queue = Queue {
            class,
            frames: receiver,
            open,
        };
        (outbox, Open { _sender: sender }, queue)
    }

    /// Whether half of the queue stays free with this many more bytes.
    pub(crate) fn can_spare(&self, bytes: usize) -> bool {
        self.frames.capacity() > QUEUED_FRAMES_MAX / 2
            && self.room.available_permits() > QUEUED_BYTES_MAX / 2 + bytes
    }

    /// Sends a frame as soon as the connection has room. False where too much waits already, or the frame is too long: then it
    /// is dropped.
    pub(crate) fn push(&self, frame: &Frame) -> bool {
        let bytes = frame.encode();
        let room = u32::try_from(bytes.len()).ok();
        let room = room.filter(|_| frame::fits(self.class, bytes.len()));
        let room = room.and_then(|bytes| Arc::clone(&self.room).try_acquire_many_owned(bytes).ok());
        let is_taken = room.is_some_and(|room| self.frames.try_send((bytes, room)).is_ok());
        if !is_taken {
            let class = metrics::word(self.class);
            ::metrics::counter!(metrics::DROPPED_FRAMES, "class" => class).increment(1);
        }
        is_taken
    }
}

/// Carries frames both ways until the connection breaks or is closed, and answers why it has ended. `receive` takes each frame
/// that comes; an error of it ends the connection, and is the reason.
pub(crate) async fn carry(
    stream: impl AsyncRead + AsyncWrite,
    queue: Queue,
    receive: impl FnMut(Received) -> Result<(), String>,
) -> String {
    let (reader, writer) = io::split(stream);
    let class = queue.class;
    let frames = queue.frames;
    let mut writing = pin!(write_all(BufWriter::new(writer), class, frames));
    tokio::select! {
        why = read_all(BufReader::new(reader), class, receive) => return why,
        written = &mut writing => return written.map_or_else(|error| explain(&error), |()| closed()),
        _ = queue.open => {}
    }
    // Cut off where the other end does not read it.
    let _ = time::timeout(CLOSE_TIME, writing).await;
    closed()
}

fn closed() -> String {
    "the link was closed".to_owned()
}

async fn read_all(
    mut reader: impl AsyncRead + Unpin,
    class: Class,
    mut receive: impl FnMut(Received) -> Result<(), String>,
) -> String {
    loop {
        let received = match frame::read(&mut reader, class).await {
            Ok(received) => received,
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return "the other node has closed the link".to_owned();
            }
            Err(error) => return explain(&error),
        };
        metrics::count_frame(class, "in", received.bytes);
        if let Err(why) = receive(received) {
            return why;
        }
    }
}

/// Writes what waits until there is no sender any more.
async fn write_all(
    mut writer: impl AsyncWrite + Unpin,
    class: Class,
    mut frames: mpsc::Receiver<Queued>,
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
