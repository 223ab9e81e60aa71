//! The HTTP proxy through which one program reaches the hosts in its `may.network`.
//!
//! It tunnels `CONNECT`, forwards plain HTTP, and checks the [target] of every request. One future owns all of its
//! sockets, so that dropping the [`Proxy`] closes them synchronously.

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::Duration;

use anthill_contracts::ports::program::{ENDPOINT_HOST, ENDPOINT_ORIGIN};
use anthill_text::network::NetworkRules;
use futures::future::{self, BoxFuture, Either, FutureExt as _};
use futures::stream::{self, StreamExt as _};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Either as EitherBody, Full};
use hyper::body::{Bytes, Incoming};
use hyper::ext::ReasonPhrase;
use hyper::header::{CONNECTION, HOST, HeaderMap, HeaderValue};
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Request, Response, Version};
use hyper_util::rt::{TokioIo, TokioTimer};
use rustix::net::sockopt::set_socket_linger;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;
use url::{Position, Url};

pub(crate) use self::endpoint::ProgramModelEndpoint;
use self::target::ProxyRejection;

mod endpoint;
mod target;

/// The proxy's address in every program's network namespace. The port is below the ephemeral range. It must
/// match [`ENDPOINT_ORIGIN`].
pub(crate) const ADDRESS: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 31280);

/// Maximum number of open connections per program. Further ones wait in the listener's backlog.
const CONNECTIONS_MAX: usize = 64;

/// Maximum size of a request or response head.
const HEAD_BYTES_MAX: usize = 64 * 1024;

/// The timeout for reading a request head, for connecting, and for a half-closed tunnel to close fully. The
/// wait for a response is limited only by the program's own timeout.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The pause after a failed `accept`, such as for lack of descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Headers that apply to a single connection. `transfer-encoding` is forwarded, because the body is re-encoded.
const HOP_BY_HOP: [&str; 6] = [
    "connection",
    "keep-alive",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "upgrade",
];

type Reply = Response<EitherBody<Incoming, UnsyncBoxBody<Bytes, Infallible>>>;

/// Work that continues after the head of a response: a tunnel, or the connection that delivers the body.
type Transfer = BoxFuture<'static, ()>;

/// The destinations that a program may reach.
struct ProxyAccess {
    hosts: Vec<String>,
    rules: NetworkRules,
    endpoint: Option<Arc<ProgramModelEndpoint>>,
}

/// A running proxy.
pub(crate) struct Proxy {
    /// The future that serves all connections. It is shared with the task that polls it, so that `drop` can destroy it
    /// synchronously. Aborting the task is not enough, because the task could still send data after `abort` returns.
    serving: Arc<Mutex<Option<BoxFuture<'static, ()>>>>,
    /// The model endpoint, if the program may reach it.
    pub(crate) endpoint: Option<Arc<ProgramModelEndpoint>>,
    _task: JoinSet<()>,
}

impl Proxy {
    /// Serves this listener on the current runtime.
    pub(crate) fn start(
        listener: std::net::TcpListener,
        hosts: &[String],
        rules: &NetworkRules,
    ) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let endpoint = hosts.iter().any(|host| host == ENDPOINT_HOST).then(Arc::default);
        let reach = ProxyAccess {
            hosts: hosts
                .iter()
                .filter(|host| *host != ENDPOINT_HOST)
                .cloned()
                .collect(),
            endpoint: endpoint.clone(),
            rules: rules.clone(),
        };
        let serving = serve(TcpListener::from_std(listener)?, Arc::new(reach)).boxed();
        let serving = Arc::new(Mutex::new(Some(serving)));
        let polled = Arc::clone(&serving);
        let mut task = JoinSet::new();
        task.spawn(future::poll_fn(move |ctx| {
            let mut serving = polled.lock().unwrap_or_else(PoisonError::into_inner);
            serving
                .as_mut()
                .map_or(Poll::Ready(()), |serving| serving.poll_unpin(ctx))
        }));
        Ok(Self {
            serving,
            endpoint,
            _task: task,
        })
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        *self.serving.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

/// Points a program at its proxy, overriding proxy variables that it inherits through `env` or `secrets`.
pub(crate) fn set_proxy_env(command: &mut Command) {
    for name in ["HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"] {
        command.env(name, format!("http://{ADDRESS}"));
    }
    for name in ["NO_PROXY", "ALL_PROXY", "no_proxy", "all_proxy"] {
        command.env_remove(name);
    }
    command.env("NODE_USE_ENV_PROXY", "1");
}

/// Points the `OpenAI` and Anthropic clients of a program at the model endpoint.
pub(crate) fn set_endpoint_env(command: &mut Command) {
    command
        .env("OPENAI_BASE_URL", format!("{ENDPOINT_ORIGIN}/v1"))
        .env("OPENAI_API_KEY", "unused")
        .env("ANTHROPIC_BASE_URL", ENDPOINT_ORIGIN)
        .env("ANTHROPIC_API_KEY", "unused")
        .env("OPENAI_AGENTS_DISABLE_TRACING", "1");
}

async fn serve(listener: TcpListener, access: Arc<ProxyAccess>) {
    let clients = stream::unfold(listener, |listener| async {
        loop {
            match listener.accept().await {
                Ok((client, _)) => return Some((client, listener)),
                Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
            }
        }
    });
    let serving = |client| serve_client(client, Arc::clone(&access));
    clients.for_each_concurrent(CONNECTIONS_MAX, serving).await;
}

async fn serve_client(client: TcpStream, reach: Arc<ProxyAccess>) {
    // A failure only makes transfers slower.
    let _ = client.set_nodelay(true);
    let (tx, mut rx) = mpsc::channel::<Transfer>(1);
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let reach = Arc::clone(&reach);
        let tx = tx.clone();
        async move {
            let is_own = request
                .uri()
                .authority()
                .is_none_or(|to| to.as_str() == ADDRESS.to_string());
            Ok::<_, Infallible>(match reach.endpoint.as_ref().filter(|_| is_own) {
                Some(endpoint) => endpoint.respond(request).await.map(EitherBody::Right),
                None => respond(request, &reach, &tx).await.unwrap_or_else(error_response),
            })
        }
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(TIMEOUT)
        .max_buf_size(HEAD_BYTES_MAX)
        .preserve_header_case(true)
        .serve_connection(TokioIo::new(client), service)
        .with_upgrades();
    // Run one transfer at a time, so that a client has at most two upstream connections.
    let transfers = async {
        while let Some(transfer) = rx.recv().await {
            transfer.await;
        }
    };
    // A broken connection affects only its client, so its error is ignored.
    future::join(connection.map(drop), transfers).await;
}

async fn respond(
    mut request: Request<Incoming>,
    access: &ProxyAccess,
    transfers: &mpsc::Sender<Transfer>,
) -> Result<Reply, ProxyRejection> {
    let url = target::allowed_origin(request.method(), request.uri(), &access.hosts, &access.rules)?;
    let failed = |error: &dyn std::fmt::Display| ProxyRejection::unreachable(&url, error);
    let slot = transfers.reserve().await.map_err(|error| failed(&error))?;
    let connecting = timeout(TIMEOUT, target::connect(&url, &access.rules)).await;
    let server = connecting.map_err(|_| failed(&"timed out"))??;
    // If the program or this process is killed, the kernel must discard unsent data instead of delivering it later.
    set_socket_linger(&server, Some(Duration::ZERO)).map_err(|error| failed(&error))?;
    server.set_nodelay(true).map_err(|error| failed(&error))?;
    if request.method() == Method::CONNECT {
        slot.send(tunnel(hyper::upgrade::on(&mut request), server).boxed());
        return Ok(Response::new(EitherBody::Right(UnsyncBoxBody::default())));
    }
    let request = rewrite_for_origin(request, &url).map_err(|error| failed(&error))?;
    let (reply, replied) = oneshot::channel();
    slot.send(forward(request, server, reply).boxed());
    let response = replied.await.map_err(|_| failed(&"the connection was closed"))?;
    let mut response = response.map_err(|error| failed(&error))?;
    remove_hop_by_hop(response.headers_mut());
    *response.version_mut() = Version::HTTP_11;
    Ok(response.map(EitherBody::Left))
}

/// Rewrites a request for the origin server. `Host` is replaced, so that it names the host that was checked.
fn rewrite_for_origin(
    mut request: Request<Incoming>,
    url: &Url,
) -> Result<Request<Incoming>, hyper::http::Error> {
    let path = request.uri().path();
    *request.uri_mut() = match request.uri().query() {
        Some(query) => format!("{path}?{query}").parse()?,
        None => path.parse()?,
    };
    let headers = request.headers_mut();
    remove_hop_by_hop(headers);
    headers.insert(HOST, url[Position::BeforeHost..Position::AfterPort].parse()?);
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
    Ok(request)
}

fn remove_hop_by_hop(headers: &mut HeaderMap) {
    for name in HOP_BY_HOP {
        headers.remove(name);
    }
}

/// Sends one request, and drives its connection until the response's body is delivered or the client is gone.
async fn forward(
    request: Request<Incoming>,
    mut server: TcpStream,
    mut reply: oneshot::Sender<hyper::Result<Response<Incoming>>>,
) {
    let mut builder = hyper::client::conn::http1::Builder::new();
    builder.max_buf_size(HEAD_BYTES_MAX).preserve_header_case(true);
    let Ok((mut sender, connection)) = builder.handshake(TokioIo::new(&mut server)).await else {
        return;
    };
    let requesting = async move {
        tokio::select! {
            response = sender.send_request(request) => reply.send(response).is_ok(),
            () = reply.closed() => false,
        }
    };
    if let (true, Ok(())) = future::join(requesting, connection).await {
        close_gracefully(&server);
    }
}

async fn tunnel(client: OnUpgrade, mut server: TcpStream) {
    let Ok(client) = client.await else { return };
    let is_complete = {
        let (from_client, to_client) = tokio::io::split(TokioIo::new(client));
        let (from_server, to_server) = server.split();
        let up = pin!(relay(from_client, to_server));
        let down = pin!(relay(from_server, to_client));
        let (first, rest) = match future::select(up, down).await {
            Either::Left((first, rest)) => (first, rest.left_future()),
            Either::Right((first, rest)) => (first, rest.right_future()),
        };
        first.is_ok() && matches!(timeout(TIMEOUT, rest).await, Ok(Ok(())))
    };
    if is_complete {
        close_gracefully(&server);
    }
}

async fn relay(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    tokio::io::copy(&mut from, &mut to).await?;
    to.shutdown().await
}

/// Clears the zero `SO_LINGER` timeout after a complete exchange, so that closing does not send the server a TCP reset.
fn close_gracefully(server: &TcpStream) {
    // If this fails, the server gets a reset, which is harmless after a complete exchange.
    let _ = set_socket_linger(server, None);
}

/// Builds an error response. The message is also the reason phrase, because most clients discard the body of a failed
/// `CONNECT`.
fn error_response(ProxyRejection { status, message }: ProxyRejection) -> Reply {
    let mut response = Response::new(EitherBody::Right(
        Full::from(format!("anthill: {message}\n")).boxed_unsync(),
    ));
    *response.status_mut() = status;
    if let Ok(reason) = ReasonPhrase::try_from(message) {
        response.extensions_mut().insert(reason);
    }
    response
}

#[cfg(test)]
mod tests;
