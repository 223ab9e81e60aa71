//! Joining: a node without a certificate gets one from the node that keeps the authority.
//!
//! The keeper sends random bytes. The node answers with a token, its number and its public key, and signs all of it with
//! those bytes, so that it can be given a certificate for no key but its own. A request for a certificate as the web has it
//! (PKCS #10) was rejected: the keeper would believe nothing in it but the key.
//!
//! A number stays with its key. Else each new node could take the place of another one, and sign in its name.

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
    AuthorityKey, Enrolled, KEEPER_NAME, Subject, fingerprint, is_signed, public_key, random, sign,
};
use crate::credentials::{Credentials, certificate_in, install, kept_key};
use crate::folder::{AUTHORITY_CERTIFICATE, Folder, NODE_CERTIFICATE, NODE_KEY};
use crate::records::{Member, Records};
use crate::revocation::for_good;
use crate::tls::{self, JOIN, Trust, explain};
use crate::tokens::{Kept, Token, refused};

/// Most bytes of what a node says that is to join.
const REQUEST_BYTES_MAX: usize = 4 * 1024;

/// Most bytes of what it is answered: a certificate, and the members.
const ANSWER_BYTES_MAX: usize = 1024 * 1024;

/// How long joining may take.
const TIME_MAX: Duration = Duration::from_secs(10);

/// How far apart the clocks of two nodes may be, in milliseconds: certificates begin an hour earlier than they are made.
const CLOCKS_APART_MS_MAX: u64 = 10 * 60 * 1000;

/// How much later a certificate begins that takes the place of one for another key, other tenants or other groups, in
/// milliseconds: the newest one counts, and the old one may have been renewed at the same moment.
const REPLACES_LATER_MS: u64 = 60 * 1000;

/// What a node signs to join, before the keeper's random bytes and its claim.
const SIGNED_FOR: &[u8] = b"anthill fleet join 1";

/// Random bytes of the keeper, so that no request can be used twice.
type Nonce = [u8; 32];

/// What a node says of itself. Fields are only ever added at the end, with a default. It has no `Debug`, for its secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Claim {
    /// Id and secret of its token.
    token: (String, String),
    node: u64,
    name: String,
    key: [u8; 32],
    /// What its clock says.
    at: Timestamp,
}

/// A claim, encoded, with the signature of its key.
#[derive(Serialize, Deserialize)]
struct Request {
    #[serde(with = "serde_bytes")]
    claim: Vec<u8>,
    #[serde(with = "serde_bytes")]
    signature: [u8; 64],
}

/// What a node gets that was taken in.
#[derive(Debug, Serialize, Deserialize)]
struct Admission {
    #[serde(with = "serde_bytes")]
    certificate: Vec<u8>,
    /// The others, to be dialled.
    members: Vec<Member>,
}

impl Request {
    fn new(key: &KeyPair, claim: &Claim, nonce: &Nonce) -> Self {
        let claim = encode(claim);
        let signature = sign(key, &signed(nonce, &claim));
        Self { claim, signature }
    }

    /// The claim, if it was made for these random bytes by the holder of its key.
    fn read(&self, nonce: &Nonce) -> Result<Claim, UserError> {
        let unreadable = || refused("invalid join request");
        let claim: Claim = rmp_serde::from_slice(&self.claim).map_err(|_| unreadable())?;
        if is_signed(&claim.key, &signed(nonce, &self.claim), &self.signature) {
            return Ok(claim);
        }
        Err(unreadable())
    }
}

fn signed(nonce: &Nonce, claim: &[u8]) -> Vec<u8> {
    [SIGNED_FOR, nonce, claim].concat()
}

/// Takes in one node over a connection of [`JOIN`], or refuses it, and answers why; the operators of both are told the same.
pub(crate) async fn serve_join<S>(
    credentials: Credentials,
    mut stream: S,
    clock: Arc<dyn Clock>,
) -> Result<(), String>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let answering = answer(credentials, &mut stream, clock);
    let answered = timeout(TIME_MAX, answering).await;
    let late = |_| Err("timed out waiting for a joining node".to_owned());
    let Enrolled { node, name, .. } = answered.unwrap_or_else(late)?;
    tracing::info!(node = format!("{node:016x}"), name, "a node has joined the fleet");
    Ok(())
}

async fn answer<S>(
    credentials: Credentials,
    stream: &mut S,
    clock: Arc<dyn Clock>,
) -> Result<Enrolled, String>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let nonce: Nonce = random();
    send(stream, &nonce).await?;
    let request: Request = receive(stream, REQUEST_BYTES_MAX).await?;
    // Files are read and written there.
    let deciding = tokio::task::spawn_blocking(move || admit(&credentials, &request, &nonce, clock.now()));
    let decided = deciding.await.map_err(in_words)?;
    match decided {
        Ok((admission, about)) => {
            send(stream, &Ok::<_, String>(admission)).await?;
            Ok(about)
        }
        Err(problem) => {
            // What is wrong here, such as a full disk, is for the operator of this node.
            let told = if problem.code == &codes::JOIN_REFUSED {
                problem.message.clone()
            } else {
                tracing::error!(%problem, "failed to add a node to the fleet");
                "the authority node failed to add this node; see its log".to_owned()
            };
            send(stream, &Err::<Admission, _>(told)).await?;
            Err(problem.message)
        }
    }
}

/// Decides on a request, uses its token up, and makes the certificate.
fn admit(
    credentials: &Credentials,
    request: &Request,
    nonce: &Nonce,
    now: Timestamp,
) -> Result<(Admission, Enrolled), UserError> {
    let authority = credentials.authority();
    let authority = authority.ok_or_else(|| refused("this node is not the fleet's authority"))?;
    let claim = request.read(nonce)?;
    if claim.at.0.abs_diff(now.0) > CLOCKS_APART_MS_MAX {
        return Err(refused(format!(
            "clock mismatch: the joining node's time is {}, but the authority node's is {now}",
            claim.at
        )));
    }
    let tokens = credentials.tokens();
    let holder = (claim.node, claim.key);
    let (id, secret) = &claim.token;
    // Strangers come this far. What follows is for those with a token: it keeps others from the folder, and reads all records.
    tokens.find(id, secret, holder, now)?;
    credentials.change(|records| {
        let token = tokens.find(id, secret, holder, now)?;
        demand_place(records, &claim, token.node)?;
        let known = records.nodes().into_iter().find(|one| one.node == claim.node);
        let (tenants, groups) = allowed(known.as_ref(), &token);
        let at = match known {
            Some(one) if (one.key, &one.tenants, &one.groups) != (claim.key, &tenants, &groups) => {
                Timestamp(now.max(one.made()).0 + REPLACES_LATER_MS)
            }
            _ => now,
        };
        tokens.use_up(id, token, holder)?;
        let subject = Subject {
            node: claim.node,
            name: &claim.name,
            key: claim.key,
            is_keeper: claim.node == credentials.node(),
            tenants: tenants.as_ref(),
            groups: &groups,
        };
        let certificate = authority.issue(&subject, at);
        let about = authority.key().read(&certificate);
        let about = about.expect("an authority reads what it has signed");
        records.learn(about.clone());
        let members = members_for(records, claim.node);
        Ok((Admission { certificate, members }, about))
    })
}

/// For whom a node may work that joins, and their groups: as its token says, else as it has been, else for all tenants.
fn allowed(known: Option<&Enrolled>, token: &Kept) -> (Option<BTreeSet<TenantId>>, BTreeSet<u32>) {
    if token.tenants.is_empty() {
        let known = known.map(|known| (known.tenants.clone(), known.groups.clone()));
        return known.unwrap_or_default();
    }
    (Some(token.tenants.clone()), token.groups.clone())
}

/// Refuses a node that can have no place in the fleet. `returning` is the one that may come back with another key.
fn demand_place(records: &Records, claim: &Claim, returning: Option<u64>) -> Result<(), UserError> {
    let node = claim.node;
    if !is_name(&claim.name) || node == 0 {
        return Err(refused(
            "invalid node name: expected lower-case letters, digits, `-` and `_`",
        ));
    }
    if records.is_revoked(node) {
        return Err(for_good(node));
    }
    let mut others = records.nodes();
    others.retain(|one| one.node != node && !records.is_revoked(one.node));
    if others.iter().any(|one| one.name == claim.name) {
        return Err(refused(format!(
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
        return Err(refused(format!(
            "the node {node:016x} is already in the fleet with a different key; to rejoin, use a token created with `--node {node:016x}`"
        )));
    }
    if others.len() >= MEMBERS_MAX {
        return Err(refused(format!(
            "the fleet has reached its limit of {MEMBERS_MAX} nodes; revoke nodes that are no longer in use"
        )));
    }
    Ok(())
}

/// Where a new node finds the others. For whom they work, they say themselves.
fn members_for(records: &Records, node: u64) -> Vec<Member> {
    let members = records.members.iter();
    let others = members.filter(|one| one.card.node != node && !records.is_revoked(one.card.node));
    others.cloned().collect()
}

/// Has the node with this number and name join the fleet whose keeper listens at an address. A node that belongs to that fleet
/// already gets a new certificate for its key.
pub async fn join(
    folder: &Path,
    address: &str,
    token: &str,
    node: u64,
    name: &str,
    clock: Arc<dyn Clock>,
) -> Result<Credentials, UserError> {
    let token = Token::read(token).ok_or_else(|| {
        refused("invalid token: expected `anthill_join_...`, as printed by `anthill node join-token`")
    })?;
    let place = Folder::new(folder);
    place.create("")?;
    let fleet = certificate_in(&place, AUTHORITY_CERTIFICATE)?;
    let is_same = fleet.is_some_and(|fleet| fingerprint(&fleet) == token.authority);
    if !is_same && place.read(NODE_CERTIFICATE)?.is_some() {
        let message = format!(
            "this node belongs to another fleet; to leave it, rename `{}`, and keep it for its keys",
            folder.display()
        );
        return Err(UserError::new(&codes::USAGE, message));
    }
    // Kept before the keeper knows it: a node that is interrupted here comes back with the same one.
    let key = kept_key(&place, NODE_KEY)?;
    let claim = Claim {
        token: (token.id, token.secret),
        node,
        name: name.to_owned(),
        key: public_key(&key),
        at: clock.now(),
    };
    let asking = Box::pin(ask(address, &token.authority, &key, &claim, Arc::clone(&clock)));
    let joined = timeout(TIME_MAX, asking).await;
    let Joined { fleet, admission } =
        joined.unwrap_or_else(|_| Err(away(address, "the request timed out")))?;
    let lock = place.lock()?;
    let mut records = if is_same {
        Records::read(&place)?
    } else {
        Records::default()
    };
    records.members = admission.members;
    install(&place, [&fleet, &admission.certificate], &records)?;
    drop(lock);
    Credentials::installed(folder, clock)
}

/// What a node has got that has joined.
struct Joined {
    /// The certificate of the authority.
    fleet: Vec<u8>,
    admission: Admission,
}

/// Asks the keeper at an address to take this node in.
async fn ask(
    address: &str,
    pin: &str,
    key: &KeyPair,
    claim: &Claim,
    clock: Arc<dyn Clock>,
) -> Result<Joined, UserError> {
    let mut stream = reach(address, pin, clock).await?;
    let admitted = be_admitted(&mut stream, address, pin, key, claim).await;
    admitted.map_err(|reason| refused(format!("{address}: {reason}")))
}

/// Connects with the keeper at an address.
async fn reach(address: &str, pin: &str, clock: Arc<dyn Clock>) -> Result<TlsStream<TcpStream>, UserError> {
    let stream = TcpStream::connect(address).await;
    let stream = stream.map_err(|error| away(address, format!("cannot connect: {error}")))?;
    let config = tls::client(Trust::Pinned(pin.to_owned()), None, JOIN, clock);
    let config = config.map_err(|error| UserError::new(&codes::DEFECT, error))?;
    let connecting = TlsConnector::from(Arc::new(config)).connect(tls::host(KEEPER_NAME), stream);
    connecting.await.map_err(|error| match tls::flaw_of(&error) {
        Some(flaw) => refused(format!("{address}: {}", tls::flaw_in_words(flaw))),
        None => away(
            address,
            "no fleet node is listening there: expected `HOST:PORT`, usually with port 7702",
        ),
    })
}

/// Shows the keeper what this node has, and looks at what it answers.
async fn be_admitted(
    stream: &mut TlsStream<TcpStream>,
    address: &str,
    pin: &str,
    key: &KeyPair,
    claim: &Claim,
) -> Result<Joined, String> {
    let nonce: Nonce = receive(stream, REQUEST_BYTES_MAX).await?;
    send(stream, &Request::new(key, claim, &nonce)).await?;
    let answer: Result<Admission, String> = receive(stream, ANSWER_BYTES_MAX).await?;
    let mut admission = answer?;
    let shown = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let fleet = shown.iter().find(|certificate| fingerprint(certificate) == pin);
    let fleet = fleet.expect("the handshake has found it").to_vec();
    let authority = AuthorityKey::of(&fleet).map_err(in_words)?;
    let own = authority.read(&admission.certificate).map_err(in_words)?;
    if (own.node, own.key) != (claim.node, claim.key) {
        return Err("it sent a certificate for another node".to_owned());
    }
    let keeper = authority.read(&shown[0]).map_err(in_words)?;
    admission.members.retain(|member| member.card.node != keeper.node);
    // What it says of itself may lead nowhere from here; this address has led to it.
    admission.members.push(Member {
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
    Ok(Joined { fleet, admission })
}

/// No node of a fleet answers at an address, for this reason.
fn away(address: &str, reason: impl Display) -> UserError {
    UserError::new(&codes::FLEET_AWAY, format!("{address}: {reason}"))
}

fn in_words(error: impl Display) -> String {
    error.to_string()
}

/// Encodes a message as the frames of links are: with the names of its fields, so that both ends may know other ones.
fn encode(value: &impl Serialize) -> Vec<u8> {
    rmp_serde::to_vec_named(value).expect("writing plain data to memory cannot fail")
}

/// Sends a message behind its length.
async fn send(stream: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> Result<(), String> {
    let bytes = encode(message);
    let length = u32::try_from(bytes.len()).map_err(in_words)?;
    let sending = async {
        stream.write_u32(length).await?;
        stream.write_all(&bytes).await?;
        stream.flush().await
    };
    sending.await.map_err(|error| explain(&error))
}

/// Receives a message. Its length is looked at before room is made for it.
async fn receive<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
    bytes_max: usize,
) -> Result<T, String> {
    let length = stream.read_u32().await.map_err(|error| explain(&error))?;
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    if length > bytes_max {
        return Err(format!(
            "invalid message length {length}: expected at most {bytes_max}"
        ));
    }
    let mut bytes = vec![0; length];
    let read = stream.read_exact(&mut bytes).await;
    read.map_err(|error| explain(&error))?;
    rmp_serde::from_slice(&bytes).map_err(|error| format!("invalid message: {error}"))
}

#[cfg(test)]
mod tests;
