//! A fault-injecting proxy between a client under test and a real HTTP server.
//!
//! It forwards one request per connection and applies the planned faults in order. With no fault planned, it forwards
//! unchanged. A mock is not used, so that a truncated response is a prefix of exactly what a real server sends.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::acceptor::Acceptor;

const HEAD_BYTES_MAX: usize = 64 * 1024;
const BODY_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The fault applied to one request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NetFault {
    /// Forwards the request and the response unchanged.
    Pass,
    /// Forwards this many bytes of the response, including its head, then closes the connection.
    CutAfter(usize),
    /// Forwards this many bytes of the response, then hangs with the connection open.
    HangAfter(usize),
    /// Never responds.
    Hang,
    /// Closes the connection without a response.
    Close,
    /// Sends this response instead of forwarding the request.
    Answer {
        status: u16,
        /// Additional header lines, such as `Retry-After: 1`.
        headers: Vec<String>,
        body: String,
    },
    /// Forwards the request after a delay.
    Delay(Duration),
}

impl NetFault {
    /// Returns an error response with this status and no `Retry-After`.
    pub fn status(status: u16) -> Self {
        Self::Answer {
            status,
            headers: vec!["Content-Type: application/json".to_owned()],
            body: format!(
                "{{\"error\":{{\"message\":\"a fault of the proxy\",\"type\":\"status_{status}\"}}}}"
            ),
        }
    }

    /// Returns a 429 response with this `Retry-After`.
    pub fn busy(retry_after: &str) -> Self {
        Self::Answer {
            status: 429,
            headers: vec![format!("Retry-After: {retry_after}")],
            body: "{\"error\":{\"message\":\"slow down\",\"type\":\"rate_limit_error\"}}".to_owned(),
        }
    }

    /// Returns an event stream that contains invalid JSON.
    pub fn malformed_stream() -> Self {
        Self::Answer {
            status: 200,
            headers: vec!["Content-Type: text/event-stream".to_owned()],
            body: "data: {\"choices\": [{\"delta\": {\"content\": \"hal\n\ndata: [DONE]\n\n".to_owned(),
        }
    }
}

/// A request that the proxy received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeenRequest {
    /// The request line, such as `POST /v1/messages HTTP/1.1`.
    pub line: String,
    pub body: Vec<u8>,
    /// The fault that was applied to the request.
    pub fault: NetFault,
}

/// A running proxy.
pub struct FaultProxy {
    acceptor: Acceptor,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    plan: Mutex<VecDeque<NetFault>>,
    seen: Mutex<Vec<SeenRequest>>,
}

/// A request read from the client.
struct Request {
    line: String,
    /// The head with `Connection: close`, so that one connection carries one request.
    head: Vec<u8>,
    body: Vec<u8>,
}

impl FaultProxy {
    /// Starts a proxy on a free port of the loopback interface.
    pub fn start(upstream: SocketAddr) -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let of_thread = Arc::clone(&shared);
        let serve = move |client| connection(client, upstream, Arc::clone(&of_thread));
        let acceptor = Acceptor::start("fault-proxy", serve)?;
        Ok(Self { acceptor, shared })
    }

    pub const fn address(&self) -> SocketAddr {
        self.acceptor.address()
    }

    /// Returns the proxy's base URL, without a trailing slash.
    pub fn url(&self) -> String {
        format!("http://{}", self.address())
    }

    /// Queues faults for the next requests, one per request.
    pub fn plan(&self, faults: impl IntoIterator<Item = NetFault>) {
        lock(&self.shared.plan).extend(faults);
    }

    /// Returns the requests received so far, oldest first.
    pub fn seen(&self) -> Vec<SeenRequest> {
        lock(&self.shared.seen).clone()
    }
}

/// Serves one connection. On an error, the client just sees the connection close.
async fn connection(mut client: TcpStream, upstream: SocketAddr, shared: Arc<Shared>) {
    let Ok(Some(request)) = read_request(&mut client).await else {
        return;
    };
    crate::captured::record_raw(&request.line, &request.body);
    let fault = lock(&shared.plan).pop_front().unwrap_or(NetFault::Pass);
    lock(&shared.seen).push(SeenRequest {
        line: request.line.clone(),
        body: request.body.clone(),
        fault: fault.clone(),
    });
    // See above: the connection is closed either way.
    let _ = carry_out(client, upstream, request, fault).await;
}

async fn carry_out(
    mut client: TcpStream,
    upstream: SocketAddr,
    request: Request,
    fault: NetFault,
) -> io::Result<()> {
    let limit = match fault {
        NetFault::Hang => std::future::pending().await,
        NetFault::Close => return Ok(()),
        NetFault::Answer {
            status,
            headers,
            body,
        } => return answer(client, status, &headers, &body).await,
        NetFault::Delay(wait) => {
            tokio::time::sleep(wait).await;
            None
        }
        NetFault::Pass => None,
        NetFault::CutAfter(bytes) | NetFault::HangAfter(bytes) => Some(bytes),
    };
    let mut server = TcpStream::connect(upstream).await?;
    server.write_all(&request.head).await?;
    server.write_all(&request.body).await?;
    match limit {
        None => {
            tokio::io::copy(&mut server, &mut client).await?;
        }
        Some(bytes) => {
            let mut part = server.take(u64::try_from(bytes).unwrap_or(u64::MAX));
            tokio::io::copy(&mut part, &mut client).await?;
            client.flush().await?;
        }
    }
    if matches!(fault, NetFault::HangAfter(_)) {
        std::future::pending::<()>().await;
    }
    client.shutdown().await
}

async fn answer(mut client: TcpStream, status: u16, headers: &[String], body: &str) -> io::Result<()> {
    let mut head = vec![
        format!("HTTP/1.1 {status} Fault"),
        format!("Content-Length: {}", body.len()),
        "Connection: close".to_owned(),
    ];
    head.extend_from_slice(headers);
    let text = format!("{}\r\n\r\n{body}", head.join("\r\n"));
    client.write_all(text.as_bytes()).await?;
    client.shutdown().await
}

/// Reads a request whose body has a `Content-Length`. Returns `None` if the client disconnects first.
async fn read_request(client: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Request>> {
    let mut bytes = Vec::new();
    let head_end = loop {
        if let Some(end) = find(&bytes, b"\r\n\r\n") {
            break end + 4;
        }
        if bytes.len() > HEAD_BYTES_MAX || client.read_buf(&mut bytes).await? == 0 {
            return Ok(None);
        }
    };
    let head = String::from_utf8_lossy(&bytes[..head_end]).into_owned();
    let mut body = bytes.split_off(head_end);
    let length = content_length(&head).min(BODY_BYTES_MAX);
    while body.len() < length {
        if client.read_buf(&mut body).await? == 0 {
            return Ok(None);
        }
    }
    Ok(Some(Request {
        line: head.lines().next().unwrap_or_default().to_owned(),
        head: closing(&head).into_bytes(),
        body,
    }))
}

fn find(bytes: &[u8], part: &[u8]) -> Option<usize> {
    bytes.windows(part.len()).position(|window| window == part)
}

fn content_length(head: &str) -> usize {
    head.lines()
        .filter_map(|line| line.split_once(':'))
        .find(|(name, _)| name.eq_ignore_ascii_case("content-length"))
        .and_then(|(_, value)| value.trim().parse().ok())
        .unwrap_or(0)
}

fn closing(head: &str) -> String {
    let mut out = String::with_capacity(head.len() + 20);
    for line in head.lines().filter(|line| !line.is_empty()) {
        if !line.to_ascii_lowercase().starts_with("connection:") {
            out.push_str(line);
            out.push_str("\r\n");
        }
    }
    out.push_str("Connection: close\r\n\r\n");
    out
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
