//! The join protocol, by which a new node obtains its certificate from the authority node.
//!
//! The authority node sends a nonce. The joining node replies with a token, its node ID and its public key, and signs
//! them together with the nonce, so it can obtain a certificate only for its own key. A certificate signing request
//! (PKCS #10) is not used, because the authority would trust nothing in it but the key.
//!
//! A node ID stays tied to its key. Otherwise any new node could impersonate another one and sign in its name.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{TenantId, is_name};
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::fleet::{MEMBERS_MAX, PeerCard};
use rcgen::KeyPair;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::authority::{
    AUTHORITY_NAME, AuthorityKey, CertificateInfo, CertificateSubject, fingerprint, is_signed, public_key,
    random_bytes, sign,
};
use crate::credentials::{Credentials, install, load_certificate, load_or_create_key};
use crate::fleet_dir::{AUTHORITY_CERTIFICATE, FleetDir, NODE_CERTIFICATE, NODE_KEY};
use crate::records::{FleetMember, FleetRecords};
use crate::revocation::revoked_error;
use crate::tls::{self, JOIN_PROTOCOL, TrustAnchor, describe_connection_error};
use crate::tokens::{ParsedJoinToken, StoredJoinToken, join_error};

const REQUEST_BYTES_MAX: usize = 4 * 1024;

/// Maximum size of the response, which holds a certificate and the members.
const RESPONSE_BYTES_MAX: usize = 1024 * 1024;

const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum clock skew between a joining node and the authority node. It is well within the hour of `BACKDATE_MS`.
const CLOCK_SKEW_MS_MAX: u64 = 10 * 60 * 1000;

/// Added to the issue time of a certificate that changes a node's key, tenants or groups. This makes it the newest
/// certificate, and so the valid one, even if the old one was renewed at the same moment.
const SUPERSEDE_OFFSET_MS: u64 = 60 * 1000;

/// Domain separator for join signatures. It precedes the nonce and the claim.
const DOMAIN_SEPARATOR: &[u8] = b"anthill fleet join 1";

/// Random bytes from the authority node, which prevent a request from being replayed.
type Nonce = [u8; 32];

/// The identity that a joining node claims. New fields must be appended, with a default. It does not implement `Debug`,
/// because it holds a secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct JoinClaim {
    /// The token's id and secret.
    token: (String, String),
    node: u64,
    name: String,
    key: [u8; 32],
    /// The current time on the joining node's clock.
    at: Timestamp,
}

/// An encoded claim, signed with the key that it contains.
#[derive(Serialize, Deserialize)]
struct JoinRequest {
    #[serde(with = "serde_bytes")]
    claim: Vec<u8>,
    #[serde(with = "serde_bytes")]
    signature: [u8; 64],
}

/// The response to a successful join request.
#[derive(Debug, Serialize, Deserialize)]
struct JoinResponse {
    #[serde(with = "serde_bytes")]
    certificate: Vec<u8>,
    /// The other members, which the new node dials.
    members: Vec<FleetMember>,
}

impl JoinRequest {
    fn new(key: &KeyPair, claim: &JoinClaim, nonce: &Nonce) -> Self {
        let claim = encode(claim);
        let signature = sign(key, &signing_payload(nonce, &claim));
        Self { claim, signature }
    }

    /// Decodes the claim, and verifies that the holder of its key signed it with this nonce.
    fn verify(&self, nonce: &Nonce) -> Result<JoinClaim, UserError> {
        let unreadable = || join_error("invalid join request");
        let claim: JoinClaim = rmp_serde::from_slice(&self.claim).map_err(|_| unreadable())?;
        if is_signed(&claim.key, &signing_payload(nonce, &self.claim), &self.signature) {
            return Ok(claim);
        }
        Err(unreadable())
    }
}

fn signing_payload(nonce: &Nonce, claim: &[u8]) -> Vec<u8> {
    [DOMAIN_SEPARATOR, nonce, claim].concat()
}

/// Serves one join request on a [`JOIN_PROTOCOL`] connection. If it is rejected, returns the reason, which the joining node also
/// receives.
pub(crate) async fn serve_join<S>(
    credentials: Credentials,
    mut stream: S,
    clock: Arc<dyn Clock>,
) -> Result<(), String>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let answering = handle_request(credentials, &mut stream, clock);
    let answered = timeout(JOIN_TIMEOUT, answering).await;
    let late = |_| Err("timed out waiting for a joining node".to_owned());
    let CertificateInfo { node, name, .. } = answered.unwrap_or_else(late)?;
    tracing::info!(node = format!("{node:016x}"), name, "a node has joined the fleet");
    Ok(())
}

async fn handle_request<S>(
    credentials: Credentials,
    stream: &mut S,
    clock: Arc<dyn Clock>,
) -> Result<CertificateInfo, String>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let nonce: Nonce = random_bytes();
    send(stream, &nonce).await?;
    let request: JoinRequest = receive(stream, REQUEST_BYTES_MAX).await?;
    // `admit` does blocking file I/O.
    let deciding = tokio::task::spawn_blocking(move || admit(&credentials, &request, &nonce, clock.now()));
    let decided = deciding.await.map_err(error_to_string)?;
    match decided {
        Ok((admission, about)) => {
            send(stream, &Ok::<_, String>(admission)).await?;
            Ok(about)
        }
        Err(problem) => {
            // The details of a local failure, such as a full disk, are only for this node's operator.
            let told = if problem.code == &codes::JOIN_REFUSED {
                problem.message.clone()
            } else {
                tracing::error!(%problem, "failed to add a node to the fleet");
                "the authority node failed to add this node; see its log".to_owned()
            };
            send(stream, &Err::<JoinResponse, _>(told)).await?;
            Err(problem.message)
        }
    }
}

/// Validates a request, consumes its token and issues the certificate.
fn admit(
    credentials: &Credentials,
    request: &JoinRequest,
    nonce: &Nonce,
    now: Timestamp,
) -> Result<(JoinResponse, CertificateInfo), UserError> {
    let authority = credentials.authority();
    let authority = authority.ok_or_else(|| join_error("this node is not the fleet's authority"))?;
    let claim = request.verify(nonce)?;
    if claim.at.0.abs_diff(now.0) > CLOCK_SKEW_MS_MAX {
        return Err(join_error(format!(
            "clock mismatch: the joining node's time is {}, but the authority node's is {now}",
            claim.at
        )));
    }
    let tokens = credentials.tokens();
    let holder = (claim.node, claim.key);
    let (id, secret) = &claim.token;
    // The request is unauthenticated so far, so require a token before locking the directory and reading all
    // records.
    tokens.validate(id, secret, holder, now)?;
    credentials.update_records(|records| {
        let token = tokens.validate(id, secret, holder, now)?;
        check_admissible(records, &claim, token.node)?;
        let known = records.nodes().into_iter().find(|one| one.node == claim.node);
        let (tenants, groups) = granted_rights(known.as_ref(), &token);
        let at = match known {
            Some(one) if (one.key, &one.tenants, &one.groups) != (claim.key, &tenants, &groups) => {
                Timestamp(now.max(one.issued_at()).0 + SUPERSEDE_OFFSET_MS)
            }
            _ => now,
        };
        tokens.consume(id, token, holder)?;
        let subject = CertificateSubject {
            node: claim.node,
            name: &claim.name,
            public_key: claim.key,
            is_authority: claim.node == credentials.node(),
            tenants: tenants.as_ref(),
            groups: &groups,
        };
        let certificate = authority.issue(&subject, at);
        let about = authority.public_key().verify_certificate(&certificate);
        let about = about.expect("an authority reads what it has signed");
        records.add_certificate(about.clone());
        let members = members_for(records, claim.node);
        Ok((JoinResponse { certificate, members }, about))
    })
}

/// Returns the tenants and groups that a joining node may serve. They come from the token if it lists tenants.
/// Otherwise a known node keeps its previous ones, and a new node may serve all tenants.
fn granted_rights(
    known: Option<&CertificateInfo>,
    token: &StoredJoinToken,
) -> (Option<BTreeSet<TenantId>>, BTreeSet<u32>) {
    if token.tenants.is_empty() {
        let known = known.map(|known| (known.tenants.clone(), known.groups.clone()));
        return known.unwrap_or_default();
    }
    (Some(token.tenants.clone()), token.groups.clone())
}

/// Checks the claimed name and node ID, and the fleet's size limit. `returning` is the node that may rejoin with a
/// different key.
fn check_admissible(
    records: &FleetRecords,
    claim: &JoinClaim,
    returning: Option<u64>,
) -> Result<(), UserError> {
    let node = claim.node;
    if !is_name(&claim.name) || node == 0 {
        return Err(join_error(
            "invalid node name: expected lower-case letters, digits, `-` and `_`",
        ));
    }
    if records.is_revoked(node) {
        return Err(revoked_error(node));
    }
    let mut others = records.nodes();
    others.retain(|one| one.node != node && !records.is_revoked(one.node));
    if others.iter().any(|one| one.name == claim.name) {
        return Err(join_error(format!(
            "the name `{}` is taken; choose another one with `--name`, or revoke the node that has it",
            claim.name
        )));
    }
    let enrolled = records.enrolled.iter();
    let keys: Vec<[u8; 32]> = enrolled
        .filter(|one| one.node == node)
        .map(|one| one.key)
        .collect();
    if returning == Some(node) || keys.contains(&claim.key) {
        return Ok(());
    }
    if !keys.is_empty() {
        return Err(join_error(format!(
            "the node {node:016x} is already in the fleet with a different key; to rejoin, use a token created with `--node {node:016x}`"
        )));
    }
    if others.len() >= MEMBERS_MAX {
        return Err(join_error(format!(
            "the fleet has reached its limit of {MEMBERS_MAX} nodes; revoke nodes that are no longer in use"
        )));
    }
    Ok(())
}

/// Returns the members that a new node should dial. The new node learns each member's tenants once it connects to it.
fn members_for(records: &FleetRecords, node: u64) -> Vec<FleetMember> {
    let members = records.members.iter();
    let others = members.filter(|one| one.card.node != node && !records.is_revoked(one.card.node));
    others.cloned().collect()
}

/// Joins the fleet whose authority node listens at `address`, with the given node ID and name. A node that is already a
/// member gets a new certificate for its key.
pub async fn join(
    folder: &Path,
    address: &str,
    token: &str,
    node: u64,
    name: &str,
    clock: Arc<dyn Clock>,
) -> Result<Credentials, UserError> {
    let token = ParsedJoinToken::parse(token).ok_or_else(|| {
        join_error("invalid token: expected `anthill_join_...`, as printed by `anthill node join-token`")
    })?;
    let place = FleetDir::new(folder);
    place.create("")?;
    let fleet = load_certificate(&place, AUTHORITY_CERTIFICATE)?;
    let is_same = fleet.is_some_and(|fleet| fingerprint(&fleet) == token.authority_fingerprint);
    if !is_same && place.read(NODE_CERTIFICATE)?.is_some() {
        let message = format!(
            "this node belongs to another fleet; to leave it, rename `{}`, and keep it for its keys",
            folder.display()
        );
        return Err(UserError::new(&codes::USAGE, message));
    }
    // Save the key before the authority sees it, so that an interrupted join is retried with the same one.
    let key = load_or_create_key(&place, NODE_KEY)?;
    let claim = JoinClaim {
        token: (token.id, token.secret),
        node,
        name: name.to_owned(),
        key: public_key(&key),
        at: clock.now(),
    };
    let asking = Box::pin(request_join(
        address,
        &token.authority_fingerprint,
        &key,
        &claim,
        Arc::clone(&clock),
    ));
    let joined = timeout(JOIN_TIMEOUT, asking).await;
    let JoinOutcome {
        authority_certificate,
        response,
    } = joined.unwrap_or_else(|_| Err(unreachable_error(address, "the request timed out")))?;
    let lock = place.lock()?;
    let mut records = if is_same {
        FleetRecords::read(&place)?
    } else {
        FleetRecords::default()
    };
    records.members = response.members;
    install(&place, [&authority_certificate, &response.certificate], &records)?;
    drop(lock);
    Credentials::open_installed(folder, clock)
}

/// The result of a successful join.
struct JoinOutcome {
    authority_certificate: Vec<u8>,
    response: JoinResponse,
}

/// Sends a join request to the authority node at `address`.
async fn request_join(
    address: &str,
    pin: &str,
    key: &KeyPair,
    claim: &JoinClaim,
    clock: Arc<dyn Clock>,
) -> Result<JoinOutcome, UserError> {
    let mut stream = connect_to_authority(address, pin, clock).await?;
    let admitted = submit_claim(&mut stream, address, pin, key, claim).await;
    admitted.map_err(|reason| join_error(format!("{address}: {reason}")))
}

/// Opens a TLS connection to the authority node, pinned to the given certificate fingerprint.
async fn connect_to_authority(
    address: &str,
    pin: &str,
    clock: Arc<dyn Clock>,
) -> Result<TlsStream<TcpStream>, UserError> {
    let stream = TcpStream::connect(address).await;
    let stream = stream.map_err(|error| unreachable_error(address, format!("cannot connect: {error}")))?;
    let config = tls::client_config(TrustAnchor::Pinned(pin.to_owned()), None, JOIN_PROTOCOL, clock);
    let config = config.map_err(|error| UserError::new(&codes::DEFECT, error))?;
    let connecting =
        TlsConnector::from(Arc::new(config)).connect(tls::to_server_name(AUTHORITY_NAME), stream);
    connecting
        .await
        .map_err(|error| match tls::certificate_error(&error) {
            Some(flaw) => join_error(format!("{address}: {}", tls::describe_certificate_error(flaw))),
            None => unreachable_error(
                address,
                "no fleet node is listening there: expected `HOST:PORT`, usually with port 7702",
            ),
        })
}

/// Sends the signed claim and validates the authority node's response.
async fn submit_claim(
    stream: &mut TlsStream<TcpStream>,
    address: &str,
    pin: &str,
    key: &KeyPair,
    claim: &JoinClaim,
) -> Result<JoinOutcome, String> {
    let nonce: Nonce = receive(stream, REQUEST_BYTES_MAX).await?;
    send(stream, &JoinRequest::new(key, claim, &nonce)).await?;
    let answer: Result<JoinResponse, String> = receive(stream, RESPONSE_BYTES_MAX).await?;
    let mut response = answer?;
    let shown = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let fleet = shown.iter().find(|certificate| fingerprint(certificate) == pin);
    let authority_certificate = fleet.expect("the handshake has found it").to_vec();
    let authority = AuthorityKey::from_certificate(&authority_certificate).map_err(error_to_string)?;
    let own = authority
        .verify_certificate(&response.certificate)
        .map_err(error_to_string)?;
    if (own.node, own.key) != (claim.node, claim.key) {
        return Err("it sent a certificate for another node".to_owned());
    }
    let keeper = authority.verify_certificate(&shown[0]).map_err(error_to_string)?;
    response.members.retain(|member| member.card.node != keeper.node);
    // Record the address just dialled, because the one that the authority node advertises may be unreachable
    // from here.
    response.members.push(FleetMember {
        card: PeerCard {
            node: keeper.node,
            ..PeerCard::default()
        },
        name: keeper.name,
        address: address.to_owned(),
        version: String::new(),
        certificate: shown[0].to_vec(),
        started: 0,
        signature: Vec::new(),
        former: Vec::new(),
    });
    Ok(JoinOutcome {
        authority_certificate,
        response,
    })
}

/// Builds the error for an address at which no fleet node responds.
fn unreachable_error(address: &str, reason: impl Display) -> UserError {
    UserError::new(&codes::FLEET_AWAY, format!("{address}: {reason}"))
}

fn error_to_string(error: impl Display) -> String {
    error.to_string()
}

/// Encodes a message with named fields, like link frames, so that the two nodes may know different fields.
fn encode(value: &impl Serialize) -> Vec<u8> {
    rmp_serde::to_vec_named(value).expect("writing plain data to memory cannot fail")
}

/// Sends a length-prefixed message.
async fn send(stream: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> Result<(), String> {
    let bytes = encode(message);
    let length = u32::try_from(bytes.len()).map_err(error_to_string)?;
    let sending = async {
        stream.write_u32(length).await?;
        stream.write_all(&bytes).await?;
        stream.flush().await
    };
    sending.await.map_err(|error| describe_connection_error(&error))
}

/// Receives a length-prefixed message. The length is checked before anything is allocated.
async fn receive<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
    bytes_max: usize,
) -> Result<T, String> {
    let length = stream
        .read_u32()
        .await
        .map_err(|error| describe_connection_error(&error))?;
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    if length > bytes_max {
        return Err(format!(
            "invalid message length {length}: expected at most {bytes_max}"
        ));
    }
    let mut bytes = vec![0; length];
    let read = stream.read_exact(&mut bytes).await;
    read.map_err(|error| describe_connection_error(&error))?;
    rmp_serde::from_slice(&bytes).map_err(|error| format!("invalid message: {error}"))
}

#[cfg(test)]
mod tests;
