//! A TCP proxy that balances connections round-robin, and cuts or black-holes them on command.

use std::io;
use std::net::SocketAddr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::watch;

use crate::acceptor::Acceptor;

/// A running proxy. Dropping it closes every connection.
#[derive(Debug)]
pub struct TcpProxy {
    acceptor: Acceptor,
    state: watch::Sender<State>,
}

#[derive(Debug, Clone, Copy, Default)]
struct State {
    /// Number of cuts so far. A connection closes when it changes.
    cuts: u64,
    refuses: bool,
    drops_requests: bool,
    drops_replies: bool,
}

impl TcpProxy {
    /// Starts a proxy on a free loopback port. Each connection goes to the next upstream that accepts it.
    pub fn start(upstreams: impl IntoIterator<Item = SocketAddr>) -> Self {
        let mut upstreams: Vec<SocketAddr> = upstreams.into_iter().collect();
        let (state, watched) = watch::channel(State::default());
        let serve = move |client| {
            let forwarded = forward(client, upstreams.clone(), watched.clone());
            upstreams.rotate_left(1);
            forwarded
        };
        let acceptor = Acceptor::start("tcp-proxy", serve).expect("a loopback port is free");
        Self { acceptor, state }
    }

    pub const fn address(&self) -> SocketAddr {
        self.acceptor.address()
    }

    /// Closes the open connections, and every new one until [`heal`](Self::heal).
    pub fn cut(&self) {
        self.state.send_modify(|state| {
            state.cuts += 1;
            state.refuses = true;
        });
    }

    /// Discards all bytes in both directions and closes nothing, until [`heal`](Self::heal).
    pub fn black_hole(&self) {
        self.state.send_modify(|state| {
            state.drops_requests = true;
            state.drops_replies = true;
        });
    }

    /// Forwards requests and discards replies, until [`heal`](Self::heal). A commit then succeeds without its client knowing.
    pub fn drop_replies(&self) {
        self.state.send_modify(|state| state.drops_replies = true);
    }

    /// Closes the open connections, which may have lost bytes, and forwards new ones normally.
    pub fn heal(&self) {
        self.state.send_modify(|state| {
            *state = State {
                cuts: state.cuts + 1,
                ..State::default()
            };
        });
    }
}

/// Serves one connection until both sides have closed it, one fails, or it is cut.
async fn forward(mut client: TcpStream, upstreams: Vec<SocketAddr>, state: watch::Receiver<State>) {
    let first = *state.borrow();
    if first.refuses {
        return;
    }
    let Ok(mut server) = TcpStream::connect(upstreams.as_slice()).await else {
        return;
    };
    let _ = (client.set_nodelay(true), server.set_nodelay(true));
    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    let is_cut = |state: &State| state.cuts != first.cuts;
    let drops = |direction: fn(&State) -> bool| {
        let state = state.borrow();
        is_cut(&state) || direction(&state)
    };
    let requests = copy(from_client, to_server, || drops(|state| state.drops_requests));
    let replies = copy(from_server, to_client, || drops(|state| state.drops_replies));
    let mut changes = state.clone();
    tokio::select! {
        _ = changes.wait_for(is_cut) => {}
        _ = async { tokio::try_join!(requests, replies) } => {}
    }
}

/// Copies one direction. While `drops` returns true, bytes and the end of the stream are discarded.
async fn copy(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, drops: impl Fn() -> bool) -> io::Result<()> {
    let mut buffer = vec![0; 16 * 1024];
    loop {
        let length = from.read(&mut buffer).await.unwrap_or(0);
        match (length, drops()) {
            (0, true) => std::future::pending().await,
            (0, false) => return to.shutdown().await,
            (_, true) => {}
            (_, false) => to.write_all(&buffer[..length]).await?,
        }
    }
}
