//! What a node shows to its fleet, and whom it believes: its key and certificate, the authority's certificate, members and
//! revocations.
//!
//! All of it lies in the folder `fleet` of the data directory. Commands change the folder beside a running daemon, which
//! looks at it with [`Credentials::refresh`]. What other nodes tell counts at once, and is written down with
//! [`Credentials::keep_members`]; where the disk does not take it, it is told again with the next link.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::File;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::knowledge::signal::Origin;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::fleet::{FROM_NOW_ON, FleetNode, LinkState, Signatures};
use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::{KeyPair, PKCS_ED25519};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::{CertificateError, ClientConfig, ServerConfig};

use crate::authority::{
    Authority, AuthorityKey, Enrolled, RENEWAL_MS, Subject, TENANTS_MAX, is_signed, new_key, public_key, sign,
};
use crate::folder::{AUTHORITY_CERTIFICATE, AUTHORITY_KEY, Folder, NODE_CERTIFICATE, NODE_KEY};
use crate::membership::{Certificates, in_order};
use crate::records::{Member, Records};
use crate::revocation::{Revocation, for_good};
use crate::tls::{self, Class, Shown, Trust, flaw_in_words};
use crate::tokens::{Rights, Tokens};

/// What a node shows and trusts. Clones are the same; a renewal counts for new links.
#[derive(Clone)]
pub struct Credentials(Arc<Shared>);

struct Shared {
    folder: Folder,
    clock: Arc<dyn Clock>,
    /// The revision of the folder that was looked at last.
    seen: Mutex<Option<Vec<u8>>>,
    own: Mutex<Arc<Own>>,
    /// Those who check certificates look here.
    records: Arc<Mutex<Records>>,
}

/// What the folder says of this node.
struct Own {
    fleet: CertificateDer<'static>,
    fleet_key: AuthorityKey,
    certificate: CertificateDer<'static>,
    about: Enrolled,
    key: KeyPair,
    authority: Option<Authority>,
    server: Arc<ServerConfig>,
    control: Arc<ClientConfig>,
    facts: Arc<ClientConfig>,
}

impl Credentials {
    /// Reads them from a folder; `None` where the node belongs to no fleet.
    pub fn open(folder: &Path, clock: Arc<dyn Clock>) -> Result<Option<Self>, UserError> {
        let folder = Folder::new(folder);
        let seen = folder.revision()?;
        let records = Arc::default();
        let Some(own) = Own::read(&folder, &records, &clock)? else {
            return Ok(None);
        };
        let known = own.records(&folder)?;
        *records.lock().unwrap_or_else(PoisonError::into_inner) = known;
        Ok(Some(Self(Arc::new(Shared {
            folder,
            clock,
            seen: Mutex::new(seen),
            own: Mutex::new(Arc::new(own)),
            records,
        }))))
    }

    /// Begins a fleet whose authority this node keeps, and takes the node in. One that was interrupted is finished.
    pub fn create(folder: &Path, node: u64, name: &str, clock: Arc<dyn Clock>) -> Result<Self, UserError> {
        let place = Folder::new(folder);
        place.create("")?;
        let lock = place.lock()?;
        if place.read(NODE_CERTIFICATE)?.is_some() {
            let message = if place.read(AUTHORITY_KEY)?.is_some() {
                "this node already is the authority of a fleet; use `anthill node join-token` to add nodes"
                    .to_owned()
            } else {
                let folder = folder.display();
                format!(
                    "this node already belongs to a fleet; to leave it, rename `{folder}`, and keep it for its keys"
                )
            };
            return Err(UserError::new(&codes::USAGE, message));
        }
        let authority = Authority::of(kept_key(&place, AUTHORITY_KEY)?);
        let subject = Subject {
            node,
            name,
            key: public_key(&kept_key(&place, NODE_KEY)?),
            is_keeper: true,
            tenants: None,
            groups: &BTreeSet::new(),
        };
        let certificate = authority.issue(&subject, clock.now());
        install(
            &place,
            [authority.certificate(), &certificate],
            &Records::default(),
        )?;
        drop(lock);
        Self::installed(folder, clock)
    }

    /// Reads what was written just now.
    pub(crate) fn installed(folder: &Path, clock: Arc<dyn Clock>) -> Result<Self, UserError> {
        Self::open(folder, clock)?.ok_or_else(|| no_fleet(folder))
    }

    /// Takes over what a command has changed in the folder. False where that is nothing; an error where the folder is gone or
    /// cannot be used, and then what was read before still counts.
    pub fn refresh(&self) -> Result<bool, UserError> {
        // A command that comes in between leaves another revision, so its work is looked at with the next call.
        let revision = self.0.folder.revision()?;
        let mut seen = self.0.seen.lock().unwrap_or_else(PoisonError::into_inner);
        if *seen == revision {
            return Ok(false);
        }
        self.read_anew()?;
        *seen = revision;
        Ok(true)
    }

    fn read_anew(&self) -> Result<(), UserError> {
        let Shared {
            folder,
            clock,
            records,
            ..
        } = &*self.0;
        let own = Own::read(folder, records, clock)?.ok_or_else(|| no_fleet(&folder.path("")))?;
        let mut known = own.records(folder)?;
        let mut current = self.0.own.lock().unwrap_or_else(PoisonError::into_inner);
        let mut memory = self.records();
        if own.fleet == current.fleet {
            known.absorb(&memory);
        }
        *memory = known;
        *current = Arc::new(own);
        Ok(())
    }

    /// The certificate of the fleet's authority, DER, by which fleets are told apart.
    pub fn fleet(&self) -> Vec<u8> {
        self.own().fleet.to_vec()
    }

    /// The node's number.
    pub fn node(&self) -> u64 {
        self.own().about.node
    }

    /// What its operator calls it.
    pub fn name(&self) -> String {
        self.own().about.name.clone()
    }

    /// Its certificate, DER.
    pub(crate) fn certificate(&self) -> Vec<u8> {
        self.own().certificate.to_vec()
    }

    /// When its certificate ends.
    pub(crate) fn ends(&self) -> Timestamp {
        self.own().about.ends
    }

    /// How long a link may last that is made now with a node that shows this certificate: until one of the two ends.
    pub(crate) fn time_with(&self, shown: &Enrolled) -> Duration {
        let ends = shown.ends.min(self.ends());
        Duration::from_millis(ends.0.saturating_sub(self.0.clock.now().0))
    }

    /// How links are accepted, and nodes that join. These alone show no certificate; [`Credentials::identify`] refuses
    /// everything else without one.
    pub(crate) fn server_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.own().server)
    }

    /// How another node is reached.
    pub(crate) fn client_config(&self, class: Class) -> Arc<ClientConfig> {
        let own = self.own();
        Arc::clone(match class {
            Class::Control => &own.control,
            Class::Facts => &own.facts,
        })
    }

    /// Who is behind a link, by the certificates that were shown in its handshake. Refuses nodes that were revoked,
    /// and certificates that were replaced.
    pub(crate) fn identify(&self, certificates: &[CertificateDer<'_>]) -> Result<Enrolled, String> {
        let shown = certificates
            .first()
            .ok_or("the other node presented no certificate")?;
        let about = self.learn(shown)?;
        if self.records().refuses(&about) {
            return Err(flaw_in_words(&CertificateError::Revoked));
        }
        Ok(about)
    }

    /// Every node that was taken in, as far as this one knows, by its newest certificate and as it is seen without links. Nodes
    /// that were revoked are among them.
    pub fn nodes(&self) -> Vec<FleetNode> {
        let me = self.node();
        let records = self.records().clone();
        let row = |one: Enrolled| {
            let revocation = records
                .revocations
                .iter()
                .find(|revoked| revoked.node == one.node);
            let member = records.members.iter().find(|member| member.card.node == one.node);
            FleetNode {
                node: format!("{:016x}", one.node),
                name: one.name,
                address: member.map(|member| member.address.clone()).unwrap_or_default(),
                state: match revocation {
                    Some(_) => LinkState::Revoked,
                    None if one.node == me => LinkState::Here,
                    None => LinkState::Unknown,
                },
                since: revocation.map(|revoked| revoked.at),
                round_trip_us: None,
                lag: None,
                certificate_ends: one.ends,
                version: member.map(Member::release).unwrap_or_default(),
                commit: member.and_then(Member::commit),
                problem: None,
                tenants: one.tenants,
                cluster: None,
            }
        };
        in_order(records.nodes().into_iter().map(row).collect())
    }

    /// Revokes a node for good, as its operator says it on the node with the authority. It is durable when this returns.
    pub fn revoke_node(&self, node: u64) -> Result<(), UserError> {
        let authority = self.demand_authority()?;
        if node == self.node() {
            let message = "the fleet's authority node cannot revoke itself";
            return Err(UserError::new(&codes::USAGE, message));
        }
        let revocation = Revocation::new(&authority, node, self.0.clock.now());
        self.change(|records| {
            records.revoke(revocation);
            Ok(())
        })?;
        // Two commands at once would replace each other's draft of the file.
        let _lock = self.lock()?;
        self.0.folder.revise()
    }

    /// Returns the public key of the authority, and all certificates and revocations.
    pub(crate) fn known(&self) -> (AuthorityKey, Records) {
        (self.own().fleet_key, self.records().clone())
    }

    /// All revocations.
    pub(crate) fn revocations(&self) -> Vec<Revocation> {
        self.records().revocations.clone()
    }

    /// Whether a node was revoked.
    pub fn is_revoked(&self, node: u64) -> bool {
        self.records().is_revoked(node)
    }

    /// The members as they were last kept.
    pub(crate) fn members(&self) -> Vec<Member> {
        self.records().members.clone()
    }

    /// Keeps the members for the next start, with all that other nodes have told. Blocks on the disk.
    pub(crate) fn keep_members(&self, members: Vec<Member>) {
        let written = self.change(|records| {
            records.members = members;
            Ok(())
        });
        if let Err(problem) = written {
            tracing::error!(%problem, "failed to save the fleet state");
        }
    }

    /// The fleet's authority, on the one node that has its key.
    pub(crate) fn authority(&self) -> Option<Authority> {
        self.own().authority.clone()
    }

    /// Makes a token with which one node can join until `ends`, and answers its text. `returning` is a member that has lost
    /// its key, and may come back with another one.
    pub fn create_token(
        &self,
        ends: Timestamp,
        returning: Option<u64>,
        rights: Rights,
    ) -> Result<String, UserError> {
        self.demand_authority()?;
        if let Some(node) = returning.filter(|node| self.is_revoked(*node)) {
            return Err(for_good(node));
        }
        let named = rights.tenants.len() + rights.groups.len();
        if named > TENANTS_MAX {
            let message = format!(
                "too many tenants and groups ({named}): expected at most {TENANTS_MAX}, or none to allow all"
            );
            return Err(UserError::new(&codes::USAGE, message));
        }
        let _lock = self.0.folder.lock()?;
        self.tokens()
            .create(&self.own().fleet, self.0.clock.now(), ends, returning, rights)
    }

    /// Whether it is time to ask for a new certificate: also where a clock that was ahead has made one that does not hold yet.
    pub(crate) fn is_renewal_due(&self) -> bool {
        let own = self.own();
        let now = self.0.clock.now();
        now < own.about.begins || own.about.ends.0.saturating_sub(now.0) < RENEWAL_MS
    }

    /// A new certificate for the node that has shown this one, and for its key. Only the node with the authority has one to
    /// give, also to itself.
    pub(crate) fn reissue(&self, certificate: &[u8]) -> Result<Vec<u8>, String> {
        let authority = self.demand_authority().map_err(|problem| problem.message)?;
        let known = self.own().fleet_key.read(certificate);
        let about = known.map_err(|flaw| flaw_in_words(&flaw))?;
        if self.records().refuses(&about) {
            return Err(flaw_in_words(&CertificateError::Revoked));
        }
        let subject = Subject {
            node: about.node,
            name: &about.name,
            key: about.key,
            is_keeper: about.node == self.node(),
            tenants: about.tenants.as_ref(),
            groups: &about.groups,
        };
        Ok(authority.issue(&subject, self.0.clock.now()))
    }

    /// Takes a new certificate into use. Blocks on the disk.
    pub(crate) fn renew(&self, certificate: &[u8]) -> Result<(), String> {
        let own = self.own();
        let read = own.fleet_key.read(certificate);
        let about = read.map_err(|flaw| flaw_in_words(&flaw))?;
        if (about.node, about.key) != (own.about.node, own.about.key) {
            return Err("the new certificate is for another node".to_owned());
        }
        let now = self.0.clock.now();
        if now < about.begins || about.ends <= now {
            return Err(
                "the new certificate is not currently valid; check the clocks of both nodes".to_owned(),
            );
        }
        let renewed = self.lock().and_then(|_lock| {
            let folder = &self.0.folder;
            let kept = certificate_in(folder, NODE_CERTIFICATE).ok().flatten();
            // One with which the node has joined again meanwhile has taken the place of both.
            if kept.is_none_or(|kept| kept == own.certificate) {
                folder.write(NODE_CERTIFICATE, pem_of(certificate).as_bytes())?;
            }
            self.read_anew()
        });
        renewed.map_err(|problem| problem.message)
    }

    /// The tokens with which nodes join.
    pub(crate) fn tokens(&self) -> Tokens<'_> {
        Tokens(&self.0.folder)
    }

    fn demand_authority(&self) -> Result<Authority, UserError> {
        self.authority().ok_or_else(|| {
            let message =
                "this node is not the fleet's authority; use the node on which the fleet was created";
            UserError::new(&codes::USAGE, message)
        })
    }

    /// Changes what is known, in memory and on the disk, beside commands and other nodes that do the same. Where the change is
    /// refused or the disk does not take it, nothing has changed.
    pub(crate) fn change<T>(
        &self,
        change: impl FnOnce(&mut Records) -> Result<T, UserError>,
    ) -> Result<T, UserError> {
        let _lock = self.lock()?;
        let mut records = Records::read(&self.0.folder)?;
        records.absorb(&self.records());
        let answer = change(&mut records)?;
        records.write(&self.0.folder)?;
        let mut known = self.records();
        // Others may have told something meanwhile.
        records.absorb(&known);
        *known = records;
        Ok(answer)
    }

    /// Keeps others from changing the folder until the answer is dropped. Refused where it holds another fleet by now.
    fn lock(&self) -> Result<File, UserError> {
        let folder = &self.0.folder;
        let lock = folder.lock()?;
        if certificate_in(folder, AUTHORITY_CERTIFICATE)?.as_ref() == Some(&self.own().fleet) {
            return Ok(lock);
        }
        Err(folder.invalid(AUTHORITY_CERTIFICATE, "it now belongs to a different fleet"))
    }

    fn own(&self) -> Arc<Own> {
        Arc::clone(&self.0.own.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn records(&self) -> MutexGuard<'_, Records> {
        self.0.records.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Credentials {
    /// Shows no key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({:016x})", self.node())
    }
}

impl Signatures for Credentials {
    fn sign(&self, bytes: &[u8]) -> [u8; 64] {
        sign(&self.own().key, bytes)
    }

    fn is_signed(&self, by: (u64, Timestamp), bytes: &[u8], signature: &[u8; 64]) -> bool {
        // A node that has lost its key once has two.
        let keys: BTreeSet<[u8; 32]> = {
            let records = self.records();
            records.in_force(by).map(|one| one.key).collect()
        };
        keys.iter().any(|key| is_signed(key, bytes, signature))
    }

    fn tenants_of(&self, node: (u64, Timestamp)) -> Option<BTreeSet<u128>> {
        let records = self.records();
        let named = records.in_force(node).map(|one| one.tenants.as_ref());
        let named: Vec<&BTreeSet<TenantId>> = named.collect::<Option<_>>()?;
        Some(named.into_iter().flatten().map(Origin::tenant_number).collect())
    }

    fn groups_of(&self, node: u64) -> BTreeSet<u32> {
        let records = self.records();
        let named = records.in_force((node, FROM_NOW_ON));
        named.flat_map(|one| one.groups.iter().copied()).collect()
    }
}

impl Certificates for Credentials {
    fn learn(&self, certificate: &[u8]) -> Result<Enrolled, String> {
        let read = self.own().fleet_key.read(certificate);
        let about = read.map_err(|flaw| flaw_in_words(&flaw))?;
        self.records().learn(about.clone());
        Ok(about)
    }

    /// Does not wait for the disk.
    fn revoke(&self, revocation: &Revocation) -> Result<(), String> {
        if !revocation.is_of(self.own().fleet_key) {
            return Err("the revocation is not signed by the fleet's authority".to_owned());
        }
        self.records().revoke(revocation.clone());
        Ok(())
    }
}

impl Own {
    fn read(
        folder: &Folder,
        records: &Arc<Mutex<Records>>,
        clock: &Arc<dyn Clock>,
    ) -> Result<Option<Self>, UserError> {
        let Some(certificate) = certificate_in(folder, NODE_CERTIFICATE)? else {
            return Ok(None);
        };
        let missing = |name: &str| folder.invalid(name, "it is missing");
        let fleet = certificate_in(folder, AUTHORITY_CERTIFICATE)?;
        let fleet = fleet.ok_or_else(|| missing(AUTHORITY_CERTIFICATE))?;
        let fleet_key = AuthorityKey::of(&fleet);
        let fleet_key = fleet_key.map_err(|_| folder.invalid(AUTHORITY_CERTIFICATE, "it cannot be read"))?;
        let about = fleet_key.read(&certificate);
        let about =
            about.map_err(|_| folder.invalid(NODE_CERTIFICATE, "it does not belong to this fleet"))?;
        let key = key_in(folder, NODE_KEY)?.ok_or_else(|| missing(NODE_KEY))?;
        if public_key(&key) != about.key {
            return Err(folder.invalid(NODE_KEY, "the key does not match the certificate"));
        }
        let authority = key_in(folder, AUTHORITY_KEY)?.map(Authority::of);
        let shown = || -> Shown {
            let secret = PrivatePkcs8KeyDer::from(key.serialize_der());
            (vec![certificate.clone(), fleet.clone()], secret.into())
        };
        let trust = || Trust::Fleet(fleet_key, Arc::clone(records));
        let failed = |error: rustls::Error| folder.invalid(NODE_CERTIFICATE, error);
        let client = |class: Class| {
            let config = tls::client(trust(), Some(shown()), class.protocol(), Arc::clone(clock));
            config.map(Arc::new).map_err(failed)
        };
        Ok(Some(Self {
            server: Arc::new(tls::server(trust(), shown(), Arc::clone(clock)).map_err(failed)?),
            control: client(Class::Control)?,
            facts: client(Class::Facts)?,
            authority: authority.filter(|authority| authority.key() == fleet_key),
            fleet,
            fleet_key,
            certificate,
            about,
            key,
        }))
    }

    /// What is known of the fleet, with the certificates of this node and of the members.
    fn records(&self, folder: &Folder) -> Result<Records, UserError> {
        let mut records = Records::read(folder)?;
        records.learn(self.about.clone());
        for member in records.members.clone() {
            // One that cannot be read is of no use, and its node shows another one.
            if let Ok(about) = self.fleet_key.read(&member.certificate) {
                records.learn(about);
            }
        }
        Ok(records)
    }
}

/// Writes what makes a node a member: the authority's certificate, its own, and what it knows of the others.
pub(crate) fn install(
    folder: &Folder,
    [fleet, certificate]: [&[u8]; 2],
    records: &Records,
) -> Result<(), UserError> {
    folder.write(AUTHORITY_CERTIFICATE, pem_of(fleet).as_bytes())?;
    records.write(folder)?;
    folder.write(NODE_CERTIFICATE, pem_of(certificate).as_bytes())?;
    folder.revise()
}

/// The key in a file. Where there is none, a new one is put there.
pub(crate) fn kept_key(folder: &Folder, name: &str) -> Result<KeyPair, UserError> {
    if let Some(key) = key_in(folder, name)? {
        return Ok(key);
    }
    let key = new_key();
    folder.write(name, key.serialize_pem().as_bytes())?;
    Ok(key)
}

fn key_in(folder: &Folder, name: &str) -> Result<Option<KeyPair>, UserError> {
    let Some(text) = folder.read_key(name)? else {
        return Ok(None);
    };
    let key = KeyPair::from_pkcs8_pem_and_sign_algo(&text, &PKCS_ED25519);
    // What is wrong with it is not told: that could be a part of it.
    key.map(Some)
        .map_err(|_| folder.invalid(name, "it contains no Ed25519 key"))
}

/// The certificate in a file.
pub(crate) fn certificate_in(
    folder: &Folder,
    name: &str,
) -> Result<Option<CertificateDer<'static>>, UserError> {
    let Some(bytes) = folder.read(name)? else {
        return Ok(None);
    };
    let parsed = pem::parse(bytes).map_err(|error| folder.invalid(name, error))?;
    Ok(Some(parsed.into_contents().into()))
}

fn pem_of(certificate: &[u8]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    pem::encode_config(&Pem::new("CERTIFICATE", certificate), config)
}

fn no_fleet(folder: &Path) -> UserError {
    let message = format!("no fleet found in `{}`", folder.display());
    UserError::new(&codes::FLEET_NONE, message)
}

#[cfg(test)]
mod tests;
