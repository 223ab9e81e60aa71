//! The floor: sends the same bytes to the same number of readers over plain TCP, without disk, signatures, encryption
//! or merging.

use std::net::Ipv4Addr;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Clock;
use futures::future::try_join;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::connection_error;

/// Connections from one sender to many readers, closed on drop.
pub(super) struct PlainConnections {
    message: Vec<u8>,
    streams: Vec<TcpStream>,
    /// Receives one notification whenever a reader has read a whole message.
    received: mpsc::Receiver<()>,
    _readers: JoinSet<()>,
}

impl PlainConnections {
    /// Opens `count` connections for messages of `message_bytes` bytes.
    pub(super) async fn open(count: usize, message_bytes: usize) -> Result<Self, UserError> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
        let listener = listener.map_err(connection_error)?;
        let address = listener.local_addr().map_err(connection_error)?;
        let (has_read, received) = mpsc::channel(count.max(1));
        let mut streams = Vec::with_capacity(count);
        let mut readers = JoinSet::new();
        for _ in 0..count {
            let connecting = try_join(TcpStream::connect(address), listener.accept());
            let (stream, (other_end, _)) = connecting.await.map_err(connection_error)?;
            stream.set_nodelay(true).map_err(connection_error)?;
            streams.push(stream);
            readers.spawn(read_all(other_end, message_bytes, has_read.clone()));
        }
        Ok(Self {
            message: vec![0; message_bytes],
            streams,
            received,
            _readers: readers,
        })
    }

    /// Sends a message to all readers, and returns the time until the last one has received it.
    pub(super) async fn broadcast(&mut self, clock: &dyn Clock) -> Result<Duration, UserError> {
        let started = clock.mono();
        for stream in &mut self.streams {
            stream.write_all(&self.message).await.map_err(connection_error)?;
        }
        for _ in &self.streams {
            let has_read = self.received.recv().await;
            has_read
                .ok_or_else(|| UserError::new(&codes::DEFECT, "a baseline connection closed unexpectedly"))?;
        }
        Ok(clock.mono().saturating_sub(started))
    }
}

/// Reads messages until the connection or the benchmark ends.
async fn read_all(mut stream: TcpStream, message_bytes: usize, has_read: mpsc::Sender<()>) {
    let mut message = vec![0; message_bytes];
    while stream.read_exact(&mut message).await.is_ok() && has_read.send(()).await.is_ok() {}
}
