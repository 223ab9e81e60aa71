//! Connections: where callers come in, how many there are at once, and which one goes where there is no more room.
//!
//! A connection costs its client next to nothing, and one that sends a byte now and then holds its place until its time is
//! over. So at the bound the one is closed that has been open for longest without a known caller. A caller with a key is
//! known as soon as its request has come, and finds room however many others there are. Where all are known, connections
//! without a request under way end: the programs of one tenant would else keep the others out, each with a connection on
//! which it asks now and then. To refuse the newest one was rejected: a few hundred silent clients would keep all callers
//! out. It is done only where every connection is at work.

use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use http::StatusCode;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::sync::{Mutex, Notify, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time;
use tracing::{debug, warn};

use super::lingering::LingeringClose;
use super::tls::{ServerTls, speaks_plainly};
use super::{HEAD_BYTES_MAX, HEADERS_MAX, ServerLimits};
use crate::metrics;
use crate::problem::Problem;

/// Wait after a connection could not be accepted: out of file descriptors, for example, the next try would fail as fast.
const ACCEPT_WAIT: Duration = Duration::from_millis(100);

/// How long a new connection waits for one to end that has no request under way; such a one ends at once.
const ROOM_WAIT: Duration = Duration::from_millis(100);

/// Where callers come in.
pub enum Listener {
    /// An address. Its callers need a key, which crosses the network in the open.
    Tcp(TcpListener),
    /// An address whose connections are encrypted. Its callers need a key.
    Tls(TcpListener, ServerTls),
    /// A socket in the file system. Its callers are known by their user, or by a key if they send one.
    Unix(UnixListener),
}

/// What bytes come and go by.
trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// What answers requests.
type HttpService = TowerToHyperService<Router>;

/// A connection that was accepted.
enum Accepted {
    Plain(Box<dyn ByteStream>),
    /// It has to be encrypted first.
    Tls(TcpStream, ServerTls),
}

impl Accepted {
    fn plain(stream: impl ByteStream + 'static) -> Self {
        Self::Plain(Box::new(LingeringClose::new(stream)))
    }

    /// Encrypts the connection where it has to be. A client that speaks plain HTTP there is told so by another service.
    async fn open(self, service: HttpService) -> io::Result<(Box<dyn ByteStream>, HttpService)> {
        let (stream, tls) = match self {
            Self::Plain(stream) => return Ok((stream, service)),
            Self::Tls(stream, tls) => (stream, tls),
        };
        let is_plain = speaks_plainly(&stream).await?;
        let stream = LingeringClose::new(stream);
        if is_plain {
            let refusing = Router::new().fallback(demand_tls);
            return Ok((Box::new(stream), TowerToHyperService::new(refusing)));
        }
        Ok((Box::new(tls.accept(stream).await?), service))
    }
}

async fn demand_tls() -> Response {
    let message = "this address requires TLS; use `https://`";
    Problem::refused(StatusCode::BAD_REQUEST, message).with_status(StatusCode::BAD_REQUEST)
}

/// The other end of a connection, as every request on it has it.
#[derive(Debug, Clone)]
pub(super) struct Peer {
    /// The user, where the system says it.
    pub(super) user: Option<u32>,
    is_identified: Arc<AtomicBool>,
}

impl Peer {
    fn new(user: Option<u32>) -> Self {
        Self {
            user,
            is_identified: Arc::default(),
        }
    }

    /// Its caller is known, so the connection is not closed for another one.
    pub(super) fn identified(&self) {
        self.is_identified.store(true, Ordering::Relaxed);
    }
}

impl Listener {
    /// The word of metrics.
    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Tcp(_) | Self::Tls(..) => "http",
            Self::Unix(_) => "socket",
        }
    }

    async fn accept(&self) -> io::Result<(Accepted, Peer)> {
        Ok(match self {
            Self::Tcp(listener) => (Accepted::plain(accept_tcp(listener).await?), Peer::new(None)),
            Self::Tls(listener, tls) => {
                let stream = accept_tcp(listener).await?;
                (Accepted::Tls(stream, tls.clone()), Peer::new(None))
            }
            Self::Unix(listener) => {
                let (stream, _) = listener.accept().await?;
                let user = stream.peer_cred().ok().map(|peer| peer.uid());
                (Accepted::plain(stream), Peer::new(user))
            }
        })
    }
}

async fn accept_tcp(listener: &TcpListener) -> io::Result<TcpStream> {
    let (stream, _) = listener.accept().await?;
    // Events are small and wanted at once. A client that is gone already is found when it is read.
    let _ = stream.set_nodelay(true);
    Ok(stream)
}

/// The open connections of a listener.
#[derive(Default)]
struct OpenConnections {
    tasks: JoinSet<()>,
    /// Those whose callers were not known when they were last looked at, the oldest first.
    strangers: VecDeque<(AbortHandle, Peer)>,
}

impl OpenConnections {
    fn insert(&mut self, serving: impl Future<Output = ()> + Send + 'static, peer: Peer) {
        // What has ended or is known by now is taken out from time to time, so that the list stays short.
        if self.strangers.len() > 2 * self.tasks.len() {
            self.strangers.retain(is_stranger);
        }
        self.strangers.push_back((self.tasks.spawn(serving), peer));
    }

    /// Closes the connection that has been open for longest without a known caller. Answers whether there was one.
    async fn close_stranger(&mut self) -> bool {
        while let Some(oldest) = self.strangers.pop_front() {
            if is_stranger(&oldest) {
                oldest.0.abort();
                // It ends at the next point at which it waits.
                self.tasks.join_next().await;
                return true;
            }
        }
        false
    }

    /// Has the connections end that have no request under way, and the others behind their answers. Answers whether one
    /// did soon.
    async fn close_idle(&mut self, room_wanted: &Notify) -> bool {
        room_wanted.notify_waiters();
        time::timeout(ROOM_WAIT, self.tasks.join_next()).await.is_ok()
    }
}

fn is_stranger((task, peer): &(AbortHandle, Peer)) -> bool {
    !task.is_finished() && !peer.is_identified.load(Ordering::Relaxed)
}

/// What the connections of one listener need to be answered.
#[derive(Clone)]
pub(super) struct Connections {
    /// What answers them.
    pub(super) service: HttpService,
    /// How many there may be, and for how long.
    pub(super) limits: ServerLimits,
    /// Changes when the server stops.
    pub(super) stopped: watch::Receiver<bool>,
    /// Tells connections to go on with no further request.
    pub(super) room_wanted: Arc<Notify>,
}

impl Connections {
    /// Accepts connections until the server stops, and then waits for those that are open. The listener stays in its place
    /// meanwhile, where the next life of this task finds it.
    pub(super) async fn accept_all(mut self, place: Arc<Mutex<Option<Listener>>>) {
        let mut place = place.lock().await;
        let Some(listener) = &*place else { return };
        let name = listener.name();
        let count = |open: &OpenConnections| {
            ::metrics::gauge!(metrics::CONNECTIONS, "listener" => name).set(open.tasks.len() as f64);
        };
        let mut open = OpenConnections::default();
        loop {
            while open.tasks.try_join_next().is_some() {}
            count(&open);
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok((connection, peer)) => {
                        if open.tasks.len() >= self.limits.connections_max {
                            ::metrics::counter!(metrics::REFUSED, "listener" => name).increment(1);
                            if !open.close_stranger().await && !open.close_idle(&self.room_wanted).await {
                                continue;
                            }
                        }
                        open.insert(self.clone().serve(connection, peer.clone()), peer);
                    }
                    Err(error) => {
                        warn!(%error, "failed to accept a connection");
                        time::sleep(ACCEPT_WAIT).await;
                    }
                },
                Some(_) = open.tasks.join_next() => {}
                _ = self.stopped.changed() => break,
            }
        }
        *place = None;
        while open.tasks.join_next().await.is_some() {
            count(&open);
        }
    }

    /// Answers the requests of one connection, one after the other.
    async fn serve(self, accepted: Accepted, peer: Peer) {
        let Self {
            service,
            limits,
            mut stopped,
            room_wanted,
        } = self;
        let opened = tokio::select! {
            opened = time::timeout(limits.headers_time_max, accepted.open(service)) => opened,
            _ = stopped.changed() => return,
        };
        let (stream, service) = match opened {
            Ok(Ok(opened)) => opened,
            Ok(Err(error)) => {
                debug!(%error, "a connection could not be encrypted");
                return;
            }
            // Its client has taken too long, and is told as little as one that sends no request.
            Err(_) => return,
        };
        let with_peer = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(peer.clone());
            service.call(request)
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(limits.headers_time_max)
            .max_headers(HEADERS_MAX)
            .max_buf_size(HEAD_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), with_peer);
        let mut connection = pin!(connection);
        let last_request = async {
            tokio::select! {
                _ = stopped.changed() => {}
                () = room_wanted.notified() => {}
            }
        };
        let served = tokio::select! {
            served = connection.as_mut() => served,
            () = last_request => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = served {
            // Clients come and go as they like, and so do those who try what happens.
            debug!(%error, "a connection broke");
        }
    }
}
