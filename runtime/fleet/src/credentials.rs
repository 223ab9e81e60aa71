//! A node's fleet credentials: its key and certificate, the authority's certificate, and the known members and
//! revocations.
//!
//! They are stored in the `fleet` folder of the data directory. CLI commands may change it while a daemon runs, which
//! picks up the changes with [`Credentials::refresh`]. Information from other nodes takes effect at once and is
//! persisted by [`Credentials::keep_members`]. If that write fails, the information is received again over the next
//! link.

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

/// A node's identity and trust store. Clones share their state, and a renewal applies to new links.
#[derive(Clone)]
pub struct Credentials(Arc<Shared>);

struct Shared {
    folder: Folder,
    clock: Arc<dyn Clock>,
    /// The last directory revision that was loaded.
    seen: Mutex<Option<Vec<u8>>>,
    own: Mutex<Arc<Own>>,
    /// Shared with the TLS certificate verifiers.
    records: Arc<Mutex<Records>>,
}

/// This node's keys and certificates as loaded from disk, with the TLS configurations built from them.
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
    /// Loads the credentials from `folder`. Returns `None` if the node is not in a fleet.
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

    /// Creates a fleet with this node as its authority and first member. Completes an earlier attempt that was
    /// interrupted.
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

    /// Loads credentials that were just installed, and fails if there are none.
    pub(crate) fn installed(folder: &Path, clock: Arc<dyn Clock>) -> Result<Self, UserError> {
        Self::open(folder, clock)?.ok_or_else(|| no_fleet(folder))
    }

    /// Reloads the credentials if a command has changed them on disk, and returns whether it has. If the directory is
    /// missing or invalid, returns an error and keeps the previous credentials.
    pub fn refresh(&self) -> Result<bool, UserError> {
        // A concurrent command writes a new revision, so the next call picks up its changes.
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

    /// Returns the authority's certificate in DER, which identifies the fleet.
    pub fn fleet(&self) -> Vec<u8> {
        self.own().fleet.to_vec()
    }

    pub fn node(&self) -> u64 {
        self.own().about.node
    }

    pub fn name(&self) -> String {
        self.own().about.name.clone()
    }

    /// Returns this node's certificate in DER.
    pub(crate) fn certificate(&self) -> Vec<u8> {
        self.own().certificate.to_vec()
    }

    pub(crate) fn ends(&self) -> Timestamp {
        self.own().about.ends
    }

    /// Returns the maximum lifetime of a new link to the holder of `shown`: the time until either node's certificate
    /// expires.
    pub(crate) fn time_with(&self, shown: &Enrolled) -> Duration {
        let ends = shown.ends.min(self.ends());
        Duration::from_millis(ends.0.saturating_sub(self.0.clock.now().0))
    }

    /// Returns the TLS configuration for accepting links and joins. Only joining nodes may omit their certificate;
    /// [`Credentials::identify`] rejects any other connection without one.
    pub(crate) fn server_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.own().server)
    }

    /// Returns the TLS configuration for dialling a link of the given class.
    pub(crate) fn client_config(&self, class: Class) -> Arc<ClientConfig> {
        let own = self.own();
        Arc::clone(match class {
            Class::Control => &own.control,
            Class::Facts => &own.facts,
        })
    }

    /// Identifies a peer by the certificates from its handshake. Rejects revoked nodes and superseded certificates.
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

    /// Lists every node known to have joined, including revoked ones. Each entry is built from the node's newest
    /// certificate and has no link status.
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

    /// Permanently revokes a node. Works only on the authority node. The revocation is durable when this returns.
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
        // Without the lock, concurrent commands would overwrite each other's temporary file.
        let _lock = self.lock()?;
        self.0.folder.revise()
    }

    /// Returns the public key of the authority, and all certificates and revocations.
    pub(crate) fn known(&self) -> (AuthorityKey, Records) {
        (self.own().fleet_key, self.records().clone())
    }

    pub(crate) fn revocations(&self) -> Vec<Revocation> {
        self.records().revocations.clone()
    }

    pub fn is_revoked(&self, node: u64) -> bool {
        self.records().is_revoked(node)
    }

    /// Returns the members as they were last saved.
    pub(crate) fn members(&self) -> Vec<Member> {
        self.records().members.clone()
    }

    /// Saves the members for the next start, along with the certificates and revocations learned from other nodes.
    /// Blocks on disk I/O.
    pub(crate) fn keep_members(&self, members: Vec<Member>) {
        let written = self.change(|records| {
            records.members = members;
            Ok(())
        });
        if let Err(problem) = written {
            tracing::error!(%problem, "failed to save the fleet state");
        }
    }

    /// Returns the certificate authority if this node holds its key.
    pub(crate) fn authority(&self) -> Option<Authority> {
        self.own().authority.clone()
    }

    /// Creates a token with which one node can join until `ends`, and returns its text. `returning` names a member that
    /// has lost its key and may rejoin with a new one.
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

    /// Returns whether the certificate should be renewed: it expires soon, or it is not yet valid because it was issued
    /// by a clock that was ahead.
    pub(crate) fn is_renewal_due(&self) -> bool {
        let own = self.own();
        let now = self.0.clock.now();
        now < own.about.begins || own.about.ends.0.saturating_sub(now.0) < RENEWAL_MS
    }

    /// Issues a new certificate for the same node and key as `certificate`. Works only on the authority node, which
    /// also renews its own this way.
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

    /// Installs a renewed certificate. Blocks on disk I/O.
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
            // If the node has rejoined in the meantime, that certificate supersedes both the old and the renewed one.
            if kept.is_none_or(|kept| kept == own.certificate) {
                folder.write(NODE_CERTIFICATE, pem_of(certificate).as_bytes())?;
            }
            self.read_anew()
        });
        renewed.map_err(|problem| problem.message)
    }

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

    /// Updates the records in memory and on disk, merging concurrent updates from commands and other nodes. If `change`
    /// or the write fails, nothing changes.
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
        // Other nodes may have sent updates in the meantime.
        records.absorb(&known);
        *known = records;
        Ok(answer)
    }

    /// Locks the directory until the returned file is dropped. Fails if the directory now belongs to another fleet.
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
    /// Omits the keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({:016x})", self.node())
    }
}

impl Signatures for Credentials {
    fn sign(&self, bytes: &[u8]) -> [u8; 64] {
        sign(&self.own().key, bytes)
    }

    fn is_signed(&self, by: (u64, Timestamp), bytes: &[u8], signature: &[u8; 64]) -> bool {
        // A node that has replaced a lost key has more than one.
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

    /// Updates only the records in memory.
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

    /// Loads the fleet's records, and adds the certificates of this node and of the members.
    fn records(&self, folder: &Folder) -> Result<Records, UserError> {
        let mut records = Records::read(folder)?;
        records.learn(self.about.clone());
        for member in records.members.clone() {
            // An invalid certificate is skipped; its node will present another one.
            if let Ok(about) = self.fleet_key.read(&member.certificate) {
                records.learn(about);
            }
        }
        Ok(records)
    }
}

/// Writes the files that make a node a member: the authority's certificate, the fleet's records and the node's
/// certificate.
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

/// Loads the key from a file, or generates and saves one if the file does not exist.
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
    // Omit the parse error, which could contain part of the key.
    key.map(Some)
        .map_err(|_| folder.invalid(name, "it contains no Ed25519 key"))
}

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
