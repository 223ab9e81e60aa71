//! The wire format of link frames.
//!
//! A frame consists of the body's length (4 bytes), its kind (1) and its request ID (8), all in network byte order,
//! followed by the body: `MessagePack` or raw bytes. The length is checked before anything is allocated. The request
//! ID is in the header so that an undecodable request from a newer version can be rejected at once. If it were in
//! the body, the requester would wait until its deadline.
//!
//! Fields are encoded by name, because a reader can skip unknown fields but cannot decode an array with an extra
//! element. Nodes of the first release send arrays, which are also accepted.

use std::io;

use anthill_contracts::ports::fleet::{PeerAnswer, PeerQuestion, ProviderReport};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::{FleetMember, LinkClass, Revocation};

/// Maximum body size on a control link. It is enough for a `Hello` with 64 members and 50,000 tenants of the sender.
pub(crate) const CONTROL_BYTES_MAX: usize = 1024 * 1024;

/// Maximum body size on a facts link, as the `Transport` port specifies.
pub(crate) const FACTS_BYTES_MAX: usize = 256 * 1024;

/// Length to which error messages from other nodes are truncated.
pub(crate) const PROBLEM_CHARS_MAX: usize = 300;

const HEADER_BYTES: usize = 13;

/// Initial capacity of a body's buffer, which grows as data arrives.
const INITIAL_BODY_CAPACITY: usize = 16 * 1024;

const HELLO: u8 = 1;
const PING: u8 = 2;
const PONG: u8 = 3;
const REQUEST: u8 = 4;
const RESPONSE: u8 = 5;
const NACK: u8 = 6;
const FACTS: u8 = 7;
const RENEWAL: u8 = 8;
const CERTIFICATE: u8 = 9;
const CLOSE: u8 = 10;
const PROVIDERS: u8 = 11;
const RELAY: u8 = 12;

/// The members and revocations that a node knows: all of them when a link opens, and only changes afterwards. The
/// `PeerCard` of a member is trusted only if that member is the sender.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Hello {
    pub members: Vec<FleetMember>,
    pub revocations: Vec<Revocation>,
}

/// A message on a link between two nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinkFrame {
    Hello(Hello),
    /// A heartbeat, with a number that the sender chooses.
    Ping(u64),
    /// The reply to a ping, with the same number.
    Pong(u64),
    Request {
        /// The request ID, which is echoed in the response.
        number: u64,
        /// The time for which the requester waits for the response.
        timeout_ms: u64,
        question: PeerQuestion,
    },
    Response {
        /// The ID of the request.
        number: u64,
        answer: PeerAnswer,
    },
    /// An error response.
    Nack {
        /// The ID of the request, or the ID in the header of a frame that could not be decoded.
        number: u64,
        problem: String,
    },
    /// A gossip message.
    Facts(Vec<u8>),
    /// A request to the authority node for a new certificate.
    Renewal {
        /// The request ID, which is echoed in the response.
        number: u64,
        /// The certificate currently in use.
        certificate: Vec<u8>,
    },
    /// The response to a renewal request.
    Certificate {
        /// The ID of the request.
        number: u64,
        certificate: Vec<u8>,
    },
    /// Closes the link, with the reason.
    Close(String),
    /// The sender's current observations of model providers, at most [`ProviderReport::MODELS_MAX`].
    Providers(Vec<ProviderReport>),
    /// A message between the nodes of a cluster.
    Relay(Vec<u8>),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ReceivedFrame {
    /// The request ID from the header.
    pub(crate) number: u64,
    /// The decoded frame, or the decoding error.
    pub(crate) frame: Result<LinkFrame, String>,
    /// The frame's size on the wire.
    pub(crate) bytes: usize,
}

impl LinkFrame {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![0; HEADER_BYTES];
        let (kind, number) = match self {
            Self::Hello(hello) => (append(&mut bytes, HELLO, hello), 0),
            Self::Ping(number) => (PING, *number),
            Self::Pong(number) => (PONG, *number),
            Self::Request {
                number,
                timeout_ms,
                question,
            } => (append(&mut bytes, REQUEST, &(timeout_ms, question)), *number),
            Self::Response { number, answer } => (append(&mut bytes, RESPONSE, answer), *number),
            Self::Nack { number, problem } => (append(&mut bytes, NACK, problem), *number),
            Self::Facts(message) => {
                bytes.extend_from_slice(message);
                (FACTS, 0)
            }
            Self::Renewal { number, certificate } => {
                bytes.extend_from_slice(certificate);
                (RENEWAL, *number)
            }
            Self::Certificate { number, certificate } => {
                bytes.extend_from_slice(certificate);
                (CERTIFICATE, *number)
            }
            Self::Relay(message) => {
                bytes.extend_from_slice(message);
                (RELAY, 0)
            }
            Self::Close(why) => (append(&mut bytes, CLOSE, why), 0),
            Self::Providers(news) => (append(&mut bytes, PROVIDERS, news), 0),
        };
        // An oversized frame is rejected before it is sent.
        let length = u32::try_from(bytes.len() - HEADER_BYTES).unwrap_or(u32::MAX);
        bytes[..4].copy_from_slice(&length.to_be_bytes());
        bytes[4] = kind;
        bytes[5..HEADER_BYTES].copy_from_slice(&number.to_be_bytes());
        bytes
    }

    fn decode(kind: u8, number: u64, body: Vec<u8>) -> Result<Self, String> {
        Ok(match kind {
            HELLO => Self::Hello(read_body(&body)?),
            PING => Self::Ping(number),
            PONG => Self::Pong(number),
            REQUEST => {
                let (timeout_ms, question) = read_body(&body)?;
                Self::Request {
                    number,
                    timeout_ms,
                    question,
                }
            }
            RESPONSE => Self::Response {
                number,
                answer: read_body(&body)?,
            },
            NACK => Self::Nack {
                number,
                problem: sanitize_text(&read_body::<String>(&body)?),
            },
            FACTS => Self::Facts(body),
            RELAY => Self::Relay(body),
            RENEWAL => Self::Renewal {
                number,
                certificate: body,
            },
            CERTIFICATE => Self::Certificate {
                number,
                certificate: body,
            },
            CLOSE => Self::Close(sanitize_text(&read_body::<String>(&body)?)),
            PROVIDERS => {
                let mut news: Vec<ProviderReport> = read_body(&body)?;
                news.truncate(ProviderReport::MODELS_MAX);
                Self::Providers(news)
            }
            _ => {
                return Err(format!("invalid frame kind {kind}: expected 1 to {RELAY}"));
            }
        })
    }
}

fn append(bytes: &mut Vec<u8>, kind: u8, body: &impl Serialize) -> u8 {
    rmp_serde::encode::write_named(bytes, body).expect("frames are plain data");
    kind
}

fn read_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    rmp_serde::from_slice(body).map_err(|error| format!("invalid frame body: {error}"))
}

/// Strips control characters from a peer's text and truncates it, so that it is safe for logs and terminals.
fn sanitize_text(text: &str) -> String {
    let plain = text.chars().filter(|letter| !letter.is_control());
    plain.take(PROBLEM_CHARS_MAX).collect()
}

const fn body_bytes_max(class: LinkClass) -> usize {
    match class {
        LinkClass::Control => CONTROL_BYTES_MAX,
        LinkClass::Facts => FACTS_BYTES_MAX,
    }
}

/// Returns whether a link of this class allows a frame of this size, including the header.
pub(crate) const fn fits(class: LinkClass, bytes: usize) -> bool {
    bytes <= HEADER_BYTES + body_bytes_max(class)
}

/// Reads the next frame. After an error the link must be closed, because the frame boundaries are lost.
pub(crate) async fn read(
    reader: &mut (impl AsyncRead + Unpin),
    class: LinkClass,
) -> io::Result<ReceivedFrame> {
    let length = reader.read_u32().await?;
    let kind = reader.read_u8().await?;
    let number = reader.read_u64().await?;
    let expected = usize::try_from(length).unwrap_or(usize::MAX);
    let most = body_bytes_max(class);
    if expected > most {
        let problem = format!("invalid frame length {length}: expected at most {most}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
    }
    let mut body = Vec::with_capacity(expected.min(INITIAL_BODY_CAPACITY));
    reader.take(u64::from(length)).read_to_end(&mut body).await?;
    if body.len() < expected {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(ReceivedFrame {
        number,
        bytes: HEADER_BYTES + expected,
        frame: LinkFrame::decode(kind, number, body),
    })
}

#[cfg(test)]
mod tests;
