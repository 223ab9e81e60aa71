//! A minimal HTTP client that can send requests that no library would.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;

use serde_json::Value;

use crate::wait::WAIT_MAX;

/// An HTTP response.
#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    /// The headers, with names in lower case.
    pub headers: Vec<(String, String)>,
    /// The body, with chunked encoding removed.
    pub body: Vec<u8>,
}

impl Reply {
    /// Parses the body as JSON.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.text()))
    }

    /// Returns the body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Reads a response from `stream` until the connection closes or breaks.
    #[track_caller]
    pub fn of_stream(mut stream: TcpStream) -> Self {
        let mut answer = Vec::new();
        // A daemon that was killed may leave an error behind what it has sent.
        let _ = stream.read_to_end(&mut answer);
        Self::read(&answer)
    }

    /// Sends a request with these headers and this body, and reads the response.
    #[track_caller]
    pub fn of(address: &str, request: (&str, &str), content: (&str, &str)) -> Self {
        let answer = exchange(address, request, content);
        Self::read(&answer.unwrap_or_else(|error| panic!("{request:?}: {error}")))
    }

    /// Like [`of`](Self::of), but returns `None` if the connection is refused or closes before the head is complete.
    pub fn try_of(address: &str, request: (&str, &str), content: (&str, &str)) -> Option<Self> {
        let answer = exchange(address, request, content).ok()?;
        let has_head = answer.windows(4).any(|window| window == b"\r\n\r\n");
        has_head.then(|| Self::read(&answer))
    }

    fn read(answer: &[u8]) -> Self {
        let end = answer.windows(4).position(|window| window == b"\r\n\r\n");
        let end = end.unwrap_or_else(|| panic!("no answer: {}", String::from_utf8_lossy(answer)));
        let head = String::from_utf8_lossy(&answer[..end]).into_owned();
        let mut lines = head.lines();
        let status = lines.next().and_then(|line| line.split(' ').nth(1)?.parse().ok());
        let headers: Vec<(String, String)> = lines
            .filter_map(|line| line.split_once(':'))
            .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
            .collect();
        let is_chunked = headers
            .iter()
            .any(|(name, value)| name == "transfer-encoding" && value == "chunked");
        let rest = &answer[end + 4..];
        Self {
            status: status.expect("an answer begins with its status"),
            headers,
            body: if is_chunked { joined(rest) } else { rest.to_vec() },
        }
    }
}

/// Sends a request with these headers and this body, and returns the open connection.
pub(crate) fn asked(
    address: &str,
    (method, path): (&str, &str),
    (headers, body): (&str, &str),
) -> io::Result<TcpStream> {
    let kind = if path.starts_with("/v1/uploads?name=") {
        "octet-stream"
    } else {
        "json"
    };
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nContent-Type: application/{kind}\r\n\
         Content-Length: {}\r\n{headers}\r\n",
        body.len()
    );
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(WAIT_MAX))?;
    // A daemon that refuses a request need not read all of it; its answer is what counts.
    let _ = stream.write_all(format!("{head}{body}").as_bytes());
    Ok(stream)
}

/// Sends a request with these headers and this body, and reads to the end of the connection.
fn exchange(address: &str, request: (&str, &str), content: (&str, &str)) -> io::Result<Vec<u8>> {
    let mut answer = Vec::new();
    asked(address, request, content)?.read_to_end(&mut answer)?;
    Ok(answer)
}

/// Decodes a chunked body. The last chunk may be truncated.
fn joined(mut rest: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    while let Some(line) = rest.windows(2).position(|window| window == b"\r\n") {
        let length = String::from_utf8_lossy(&rest[..line]).into_owned();
        let length = usize::from_str_radix(length.trim(), 16).unwrap_or(0);
        if length == 0 {
            break;
        }
        let chunk = &rest[line + 2..];
        body.extend_from_slice(&chunk[..length.min(chunk.len())]);
        rest = chunk.get(length + 2..).unwrap_or_default();
    }
    body
}
