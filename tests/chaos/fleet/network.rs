//! The network between the daemons of a test: a proxy in front of each daemon can delay the traffic from one node to
//! another.
//!
//! A proxy sees only encrypted bytes, so it queries the operating system for the process that connected. Delayed data
//! is delivered when the link is restored, if the connection is still open, like retransmitted packets. A lost message
//! breaks its connection, because TCP cannot lose data in any other way. Network namespaces are not used, because they
//! require root.

use std::collections::BTreeSet;
use std::fs;
use std::future::pending;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use anthill_contracts::ports::clock::{Clock as _, SystemClock};
use futures::FutureExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinSet, spawn_blocking};

/// Bytes that are carried at once: a message of daemons that have little to say.
const WINDOW_BYTES: usize = 16 * 1024;

/// The system's list of connections.
const CONNECTIONS: &str = "/proc/net/tcp";

/// From one node to another one, by their places.
pub(crate) type Way = (usize, usize);

/// What is wrong with the network now.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Faults {
    /// Where nothing comes through.
    silent: BTreeSet<Way>,
    /// Whether one of ten messages is lost.
    loses: bool,
}

/// A running network. Dropping it ends every connection.
pub(crate) struct Network {
    /// Where each node is reached.
    pub(crate) addresses: Vec<SocketAddr>,
    shared: Arc<Shared>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    /// Where each node takes links itself.
    nodes: Vec<SocketAddr>,
    /// Its process.
    processes: Mutex<Vec<u32>>,
    faults: watch::Sender<Faults>,
    /// The last reading of [`CONNECTIONS`], with its start. A reading is slow, so connections that arrive together share one.
    connections: tokio::sync::Mutex<(Duration, String)>,
    clock: SystemClock,
}

impl Network {
    /// Whether the system tells which process has connected.
    pub(crate) fn is_possible() -> bool {
        fs::exists(CONNECTIONS).unwrap_or(false)
    }

    /// Leads to nodes that take links at these addresses.
    pub(crate) fn start(nodes: Vec<SocketAddr>) -> Self {
        let listeners: Vec<std::net::TcpListener> = nodes.iter().map(|_| listener()).collect();
        let addresses = listeners
            .iter()
            .map(|listener| listener.local_addr().expect("it is bound"));
        let addresses = addresses.collect();
        let shared = Arc::new(Shared {
            processes: Mutex::new(vec![0; nodes.len()]),
            nodes,
            faults: watch::Sender::default(),
            connections: tokio::sync::Mutex::default(),
            clock: SystemClock::new(),
        });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a runtime can be made");
        let (stop, stopped) = oneshot::channel();
        let of_thread = Arc::clone(&shared);
        let thread = Builder::new()
            .name("network".to_owned())
            .spawn(move || runtime.block_on(serve(listeners, of_thread, stopped)));
        Self {
            addresses,
            shared,
            stop: Some(stop),
            thread: Some(thread.expect("a thread can be started")),
        }
    }

    /// The node at this place is this process from now on. Connections of processes that are no node are never disturbed.
    pub(crate) fn runs(&self, place: usize, process: u32) {
        let mut processes = self
            .shared
            .processes
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        processes[place] = process;
    }

    /// Holds back what goes these ways.
    pub(crate) fn silence(&self, ways: impl IntoIterator<Item = Way>) {
        let silent = ways.into_iter().collect();
        let loses = false;
        self.shared.faults.send_replace(Faults { silent, loses });
    }

    /// Loses one of ten messages.
    pub(crate) fn lose_messages(&self) {
        self.shared.faults.send_modify(|faults| faults.loses = true);
    }

    /// Carries everything again.
    pub(crate) fn heal(&self) {
        self.shared.faults.send_replace(Faults::default());
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        if let Some(stop) = self.stop.take() {
            // An error means that the thread has ended already.
            let _ = stop.send(());
        }
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn listener() -> std::net::TcpListener {
    let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port can be bound");
    listener.set_nonblocking(true).expect("a listener need not block");
    listener
}

async fn serve(listeners: Vec<std::net::TcpListener>, shared: Arc<Shared>, stopped: oneshot::Receiver<()>) {
    // Dropped at the end, which ends every connection.
    let mut accepting = JoinSet::new();
    for (place, listener) in listeners.into_iter().enumerate() {
        let listener = TcpListener::from_std(listener).expect("the listener does not block");
        accepting.spawn(accept(listener, place, Arc::clone(&shared)));
    }
    // Its sender is dropped at the latest with the network.
    let _ = stopped.await;
}

async fn accept(listener: TcpListener, place: usize, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    loop {
        // One that was given up again is no reason to take no more.
        let Ok((stream, from)) = listener.accept().await else {
            continue;
        };
        while connections.try_join_next().is_some() {}
        connections.spawn(carry(stream, from, place, Arc::clone(&shared)));
    }
}

/// Carries one connection both ways until either end closes it.
async fn carry(stream: TcpStream, from: SocketAddr, to: usize, shared: Arc<Shared>) -> io::Result<()> {
    // On a busy machine this takes longer than a handshake may, so messages wait for it only during a fault.
    let by = shared
        .node_behind([from.port(), stream.local_addr()?.port()])
        .shared();
    let there = by.clone().map(|by| Some((by?, to))).shared();
    let back = by.clone().map(|by| Some((to, by?))).shared();
    let node = TcpStream::connect(shared.nodes[to]).await?;
    for end in [&stream, &node] {
        end.set_nodelay(true)?;
    }
    let (asked, answering) = stream.into_split();
    let (answered, asking) = node.into_split();
    tokio::select! {
        ended = pass(asked, asking, &shared, there) => ended,
        ended = pass(answered, answering, &shared, back) => ended,
        never = by.then(|_| pending()) => never,
    }
}

/// Passes on what comes, as far as the network lets it through.
async fn pass(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    shared: &Shared,
    way: impl Future<Output = Option<Way>> + Clone,
) -> io::Result<()> {
    let mut faults = shared.faults.subscribe();
    let mut window = vec![0; WINDOW_BYTES];
    loop {
        let length = from.read(&mut window).await?;
        if length == 0 {
            return Ok(());
        }
        let is_disturbed = *faults.borrow() != Faults::default();
        if is_disturbed && let Some(way) = way.clone().await {
            let is_open = |now: &Faults| !now.silent.contains(&way);
            let loses = faults.wait_for(is_open).await.is_ok_and(|now| now.loses);
            if loses && fastrand::u8(..10) == 0 {
                return Ok(());
            }
        }
        to.write_all(&window[..length]).await?;
    }
}

impl Shared {
    /// The node that has connected from the first port to the second one; nothing where another process has.
    async fn node_behind(&self, [from, to]: [u16; 2]) -> Option<usize> {
        let arrived = self.clock.mono();
        let mut connections = self.connections.lock().await;
        if connections.0 <= arrived {
            let began = self.clock.mono();
            let reading = spawn_blocking(|| fs::read_to_string(CONNECTIONS));
            *connections = (began, reading.await.ok()?.ok()?);
        }
        // As the system writes 127.0.0.1.
        let (_, row) = connections
            .1
            .split_once(&format!("0100007F:{from:04X} 0100007F:{to:04X}"))?;
        let socket = format!("socket:[{}]", row.split_whitespace().nth(6)?);
        let processes = self
            .processes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        processes.iter().position(|process| has_open(*process, &socket))
    }
}

/// Whether a process has this file open.
fn has_open(process: u32, wanted: &str) -> bool {
    let files = fs::read_dir(format!("/proc/{process}/fd"));
    let mut files = files.into_iter().flatten().flatten();
    files.any(|file| fs::read_link(file.path()).is_ok_and(|file| file.as_os_str() == wanted))
}
