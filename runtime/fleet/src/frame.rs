//! Frames: what goes over a link, one after the other.
//!
//! The length of the body (4 bytes), its kind (1), the number of the question that it belongs to (8), all in network order,
//! and the body: `MessagePack`, or bytes alone. The length is checked before anything is allocated. The number stands outside
//! of the body, so that what a newer program asks is refused at once, although it cannot be read here; rejected was to put it
//! into each body, with which the asking node would wait until its deadline.
//!
//! Fields travel with their names: a program passes over those that it does not know, and an array with one element more it
//! could not read at all. Nodes of the first release send arrays, which are read as well.

use std::io;

use anthill_contracts::ports::fleet::{PeerAnswer, PeerQuestion, ProviderNews};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::{Class, Member, Revocation};

/// Most bytes of a body on a link for control: 64 members, and 50,000 tenants of the node that says hello.
pub(crate) const CONTROL_BYTES_MAX: usize = 1024 * 1024;

/// Most bytes of a body on a link for facts, as the port `Transport` has it.
pub(crate) const FACTS_BYTES_MAX: usize = 256 * 1024;

/// Most characters that are kept of what another node says is wrong.
pub(crate) const PROBLEM_CHARS_MAX: usize = 300;

/// Bytes before the body.
const HEAD_BYTES: usize = 13;

/// Bytes that are allocated for a body before it comes; more as it does.
const FIRST_BYTES: usize = 16 * 1024;

const HELLO: u8 = 1;
const PING: u8 = 2;
const PONG: u8 = 3;
const QUESTION: u8 = 4;
const ANSWER: u8 = 5;
const NACK: u8 = 6;
const FACTS: u8 = 7;
const RENEWAL: u8 = 8;
const CERTIFICATE: u8 = 9;
const END: u8 = 10;
const PROVIDERS: u8 = 11;
const RELAY: u8 = 12;

/// What a node says of the fleet: everything where a link begins, and later what is new. Only its own entry has a card that counts.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Hello {
    /// Nodes of the fleet.
    pub members: Vec<Member>,
    /// Nodes that belong to it no longer.
    pub revocations: Vec<Revocation>,
}

/// A frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// What is known of the fleet.
    Hello(Hello),
    /// Asks for a sign of life; its number is the sender's own.
    Ping(u64),
    /// The answer, with the same number.
    Pong(u64),
    /// A question to the node.
    Question {
        /// Repeated by the answer.
        number: u64,
        /// How long the asking node waits, in milliseconds.
        within_ms: u64,
        /// The question.
        question: PeerQuestion,
    },
    /// The answer to a question.
    Answer {
        /// The number of the question.
        number: u64,
        /// The answer.
        answer: PeerAnswer,
    },
    /// There is no answer.
    Nack {
        /// The number of the question, or of another frame that cannot be read.
        number: u64,
        /// Why, in words.
        problem: String,
    },
    /// A message of the exchange of facts.
    Facts(Vec<u8>),
    /// Asks the node that keeps the authority for a new certificate.
    Renewal {
        /// Repeated by the answer.
        number: u64,
        /// The one in use.
        certificate: Vec<u8>,
    },
    /// The new certificate.
    Certificate {
        /// The number of the frame that has asked for it.
        number: u64,
        /// The certificate.
        certificate: Vec<u8>,
    },
    /// The sender ends the link, and says why.
    End(String),
    /// What the sender finds of providers now, at most [`ProviderNews::MODELS_MAX`].
    Providers(Vec<ProviderNews>),
    /// A message between the nodes of a cluster.
    Relay(Vec<u8>),
}

/// A frame that has come.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Received {
    /// The number of its head.
    pub(crate) number: u64,
    /// What it says, or why it cannot be read.
    pub(crate) frame: Result<Frame, String>,
    /// Its length on the link.
    pub(crate) bytes: usize,
}

impl Frame {
    /// Its bytes on a link.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![0; HEAD_BYTES];
        let (kind, number) = match self {
            Self::Hello(hello) => (append(&mut bytes, HELLO, hello), 0),
            Self::Ping(number) => (PING, *number),
            Self::Pong(number) => (PONG, *number),
            Self::Question {
                number,
                within_ms,
                question,
            } => (append(&mut bytes, QUESTION, &(within_ms, question)), *number),
            Self::Answer { number, answer } => (append(&mut bytes, ANSWER, answer), *number),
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
            Self::End(why) => (append(&mut bytes, END, why), 0),
            Self::Providers(news) => (append(&mut bytes, PROVIDERS, news), 0),
        };
        // A longer one is refused before it is sent.
        let length = u32::try_from(bytes.len() - HEAD_BYTES).unwrap_or(u32::MAX);
        bytes[..4].copy_from_slice(&length.to_be_bytes());
        bytes[4] = kind;
        bytes[5..HEAD_BYTES].copy_from_slice(&number.to_be_bytes());
        bytes
    }

    fn decode(kind: u8, number: u64, body: Vec<u8>) -> Result<Self, String> {
        Ok(match kind {
            HELLO => Self::Hello(read_body(&body)?),
            PING => Self::Ping(number),
            PONG => Self::Pong(number),
            QUESTION => {
                let (within_ms, question) = read_body(&body)?;
                Self::Question {
                    number,
                    within_ms,
                    question,
                }
            }
            ANSWER => Self::Answer {
                number,
                answer: read_body(&body)?,
            },
            NACK => Self::Nack {
                number,
                problem: in_one_line(&read_body::<String>(&body)?),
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
            END => Self::End(in_one_line(&read_body::<String>(&body)?)),
            PROVIDERS => {
                let mut news: Vec<ProviderNews> = read_body(&body)?;
                news.truncate(ProviderNews::MODELS_MAX);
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

/// What another node says, fit for a log and a terminal.
fn in_one_line(text: &str) -> String {
    let plain = text.chars().filter(|letter| !letter.is_control());
    plain.take(PROBLEM_CHARS_MAX).collect()
}

/// Most bytes of a body on a link of this class.
const fn body_bytes_max(class: Class) -> usize {
    match class {
        Class::Control => CONTROL_BYTES_MAX,
        Class::Facts => FACTS_BYTES_MAX,
    }
}

/// Whether a link of this class takes a frame of this length.
pub(crate) const fn fits(class: Class, bytes: usize) -> bool {
    bytes <= HEAD_BYTES + body_bytes_max(class)
}

/// Reads the next frame of a link. An error ends the link: what follows cannot be told apart any more.
pub(crate) async fn read(reader: &mut (impl AsyncRead + Unpin), class: Class) -> io::Result<Received> {
    let length = reader.read_u32().await?;
    let kind = reader.read_u8().await?;
    let number = reader.read_u64().await?;
    let expected = usize::try_from(length).unwrap_or(usize::MAX);
    let most = body_bytes_max(class);
    if expected > most {
        let problem = format!("invalid frame length {length}: expected at most {most}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
    }
    let mut body = Vec::with_capacity(expected.min(FIRST_BYTES));
    reader.take(u64::from(length)).read_to_end(&mut body).await?;
    if body.len() < expected {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Received {
        number,
        bytes: HEAD_BYTES + expected,
        frame: Frame::decode(kind, number, body),
    })
}

#[cfg(test)]
mod tests;
