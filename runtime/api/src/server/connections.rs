//! Listeners, the connection limit, and the eviction of connections at that limit.
//!
//! A connection costs its client almost nothing, and one that sends an occasional byte holds its slot until
//! it times out. If new connections were always rejected at the limit, a few hundred such clients could lock
//! out every caller. The oldest unauthenticated connection is closed instead. A caller with a key is
//! authenticated as soon as its request arrives, so these clients cannot displace it. If all connections are
//! authenticated, the idle ones are closed, so that one tenant cannot lock out the others. The new connection
//! is rejected only if all others are busy.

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
use super::tls::{ServerTls, is_plain_http};
use super::{HEAD_BYTES_MAX, HEADERS_MAX, ServerLimits};
use crate::metrics;
use crate::problem::Problem;

/// The delay after a failed accept. Without file descriptors, for example, an immediate retry would fail too.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The time that a new connection waits for a slot. An idle connection closes at once, so this can be short.
const EVICTION_TIMEOUT: Duration = Duration::from_millis(100);

/// A socket on which the server accepts connections.
pub enum Listener {
    /// Plain TCP. Callers need a key, which crosses the network unencrypted.
    Tcp(TcpListener),
    /// TCP with TLS. Callers need a key.
    Tls(TcpListener, ServerTls),
    /// A Unix socket. Callers are identified by their user, or by a key if they send one.
    Unix(UnixListener),
}

/// A bidirectional byte stream.
trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

type HttpService = TowerToHyperService<Router>;

/// An accepted connection, before any TLS handshake.
enum AcceptedConnection {
    Plain(Box<dyn ByteStream>),
    Tls(TcpStream, ServerTls),
}

impl AcceptedConnection {
    fn plain(stream: impl ByteStream + 'static) -> Self {
        Self::Plain(Box::new(LingeringClose::new(stream)))
    }

    /// Performs the TLS handshake if the listener requires it. A client that sends plain HTTP instead gets a service
    /// that only returns an error.
    async fn open(self, service: HttpService) -> io::Result<(Box<dyn ByteStream>, HttpService)> {
        let (stream, tls) = match self {
            Self::Plain(stream) => return Ok((stream, service)),
            Self::Tls(stream, tls) => (stream, tls),
        };
        let is_plain = is_plain_http(&stream).await?;
        let stream = LingeringClose::new(stream);
        if is_plain {
            let refusing = Router::new().fallback(reject_plain_http);
            return Ok((Box::new(stream), TowerToHyperService::new(refusing)));
        }
        Ok((Box::new(tls.accept(stream).await?), service))
    }
}

async fn reject_plain_http() -> Response {
    let message = "this address requires TLS; use `https://`";
    Problem::rejected(StatusCode::BAD_REQUEST, message).with_status(StatusCode::BAD_REQUEST)
}

/// The remote end of a connection, which is attached to each of its requests.
#[derive(Debug, Clone)]
pub(super) struct ConnectionPeer {
    /// The user ID of a Unix socket's peer, if the system reports it.
    pub(super) user: Option<u32>,
    is_identified: Arc<AtomicBool>,
}

impl ConnectionPeer {
    fn new(user: Option<u32>) -> Self {
        Self {
            user,
            is_identified: Arc::default(),
        }
    }

    /// Marks the connection as authenticated, so that it is not evicted as an unauthenticated one.
    pub(super) fn mark_identified(&self) {
        self.is_identified.store(true, Ordering::Relaxed);
    }
}

impl Listener {
    /// Returns the value of the `listener` label in metrics.
    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Tcp(_) | Self::Tls(..) => "http",
            Self::Unix(_) => "socket",
        }
    }

    async fn accept(&self) -> io::Result<(AcceptedConnection, ConnectionPeer)> {
        Ok(match self {
            Self::Tcp(listener) => (
                AcceptedConnection::plain(accept_tcp(listener).await?),
                ConnectionPeer::new(None),
            ),
            Self::Tls(listener, tls) => {
                let stream = accept_tcp(listener).await?;
                (
                    AcceptedConnection::Tls(stream, tls.clone()),
                    ConnectionPeer::new(None),
                )
            }
            Self::Unix(listener) => {
                let (stream, _) = listener.accept().await?;
                let user = stream.peer_cred().ok().map(|peer| peer.uid());
                (AcceptedConnection::plain(stream), ConnectionPeer::new(user))
            }
        })
    }
}

async fn accept_tcp(listener: &TcpListener) -> io::Result<TcpStream> {
    let (stream, _) = listener.accept().await?;
    // Events are small and must not be delayed. If the client is already gone, the next read reports it.
    let _ = stream.set_nodelay(true);
    Ok(stream)
}

/// The open connections of a listener.
#[derive(Default)]
struct OpenConnections {
    tasks: JoinSet<()>,
    /// The connections that were unauthenticated when last checked, oldest first.
    unauthenticated: VecDeque<(AbortHandle, ConnectionPeer)>,
}

impl OpenConnections {
    fn insert(&mut self, serving: impl Future<Output = ()> + Send + 'static, peer: ConnectionPeer) {
        // Periodically remove closed and authenticated connections, so that the list stays short.
        if self.unauthenticated.len() > 2 * self.tasks.len() {
            self.unauthenticated.retain(is_unauthenticated);
        }
        self.unauthenticated.push_back((self.tasks.spawn(serving), peer));
    }

    /// Closes the oldest unauthenticated connection, and returns whether there was one.
    async fn close_unauthenticated(&mut self) -> bool {
        while let Some(oldest) = self.unauthenticated.pop_front() {
            if is_unauthenticated(&oldest) {
                oldest.0.abort();
                // The task ends at its next await point.
                self.tasks.join_next().await;
                return true;
            }
        }
        false
    }

    /// Asks idle connections to close now, and busy ones after their current response. Returns whether one closed
    /// within [`EVICTION_TIMEOUT`].
    async fn close_idle(&mut self, room_wanted: &Notify) -> bool {
        room_wanted.notify_waiters();
        time::timeout(EVICTION_TIMEOUT, self.tasks.join_next())
            .await
            .is_ok()
    }
}

fn is_unauthenticated((task, peer): &(AbortHandle, ConnectionPeer)) -> bool {
    !task.is_finished() && !peer.is_identified.load(Ordering::Relaxed)
}

/// Accepts and serves the connections of one listener.
#[derive(Clone)]
pub(super) struct ConnectionAcceptor {
    pub(super) service: HttpService,
    pub(super) limits: ServerLimits,
    /// Changes when the server stops.
    pub(super) stopped: watch::Receiver<bool>,
    /// Notifies connections to close after their current request.
    pub(super) close_requested: Arc<Notify>,
}

impl ConnectionAcceptor {
    /// Accepts connections until the server stops, and then waits for the open ones. The listener is borrowed
    /// from `place` rather than taken, so that it survives a restart of this task.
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
                            ::metrics::counter!(metrics::REFUSED_CONNECTIONS, "listener" => name).increment(1);
                            if !open.close_unauthenticated().await && !open.close_idle(&self.close_requested).await {
                                continue;
                            }
                        }
                        open.insert(self.clone().serve(connection, peer.clone()), peer);
                    }
                    Err(error) => {
                        warn!(%error, "failed to accept a connection");
                        time::sleep(ACCEPT_RETRY_DELAY).await;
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

    /// Serves the requests of one connection sequentially.
    async fn serve(self, accepted: AcceptedConnection, peer: ConnectionPeer) {
        let Self {
            service,
            limits,
            mut stopped,
            close_requested,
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
            // The handshake timed out. Close silently, as for a client that sends no request.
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
                () = close_requested.notified() => {}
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
            // Disconnects and malformed probes are routine, so log only at debug level.
            debug!(%error, "a connection broke");
        }
    }
}
