//! A node's fleet credentials: its key and certificate, the authority's certificate, and the known members and
//! revocations.
//!
//! They are stored in the `fleet` folder of the data directory. CLI commands may change it while a daemon runs, which
//! picks up the changes with [`Credentials::refresh`]. Information from other nodes takes effect at once and is
//! persisted by [`Credentials::save_members`]. If that write fails, the information is received again over the next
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
use anthill_contracts::knowledge::signal::FactOrigin;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::fleet::{FROM_NOW_ON, FleetNode, LinkState, Signatures};
use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::{KeyPair, PKCS_ED25519};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::{CertificateError, ClientConfig, ServerConfig};

use crate::authority::{
    AuthorityKey, CertificateAuthority, CertificateInfo, CertificateSubject, RENEWAL_MS, TENANTS_MAX,
    is_signed, new_key, public_key, sign,
};
use crate::fleet_dir::{AUTHORITY_CERTIFICATE, AUTHORITY_KEY, FleetDir, NODE_CERTIFICATE, NODE_KEY};
use crate::membership::{CertificateStore, sorted_by_name};
use crate::records::{FleetMember, FleetRecords};
use crate::revocation::{Revocation, revoked_error};
use crate::tls::{self, LinkClass, TlsIdentity, TrustAnchor, describe_certificate_error};
use crate::tokens::{JoinRights, JoinTokenStore};

/// A node's identity and trust store. Clones share their state, and a renewal applies to new links.
#[derive(Clone)]
pub struct Credentials(Arc<CredentialsInner>);

struct CredentialsInner {
    folder: FleetDir,
    clock: Arc<dyn Clock>,
    /// The last directory revision that was loaded.
    loaded_revision: Mutex<Option<Vec<u8>>>,
    identity: Mutex<Arc<NodeIdentity>>,
    /// Shared with the TLS certificate verifiers.
    records: Arc<Mutex<FleetRecords>>,
}

/// This node's keys and certificates as loaded from disk, with the TLS configurations built from them.
struct NodeIdentity {
    authority_certificate: CertificateDer<'static>,
    authority_key: AuthorityKey,
    certificate: CertificateDer<'static>,
    info: CertificateInfo,
    key: KeyPair,
    authority: Option<CertificateAuthority>,
    server: Arc<ServerConfig>,
    control: Arc<ClientConfig>,
    facts: Arc<ClientConfig>,
}

impl Credentials {
    /// Loads the credentials from `folder`. Returns `None` if the node is not in a fleet.
    pub fn open(folder: &Path, clock: Arc<dyn Clock>) -> Result<Option<Self>, UserError> {
        let folder = FleetDir::new(folder);
        let seen = folder.revision()?;
        let records = Arc::default();
        let Some(own) = NodeIdentity::load(&folder, &records, &clock)? else {
            return Ok(None);
        };
        let known = own.load_records(&folder)?;
        *records.lock().unwrap_or_else(PoisonError::into_inner) = known;
        Ok(Some(Self(Arc::new(CredentialsInner {
            folder,
            clock,
            loaded_revision: Mutex::new(seen),
            identity: Mutex::new(Arc::new(own)),
            records,
        }))))
    }

    /// Creates a fleet with this node as its authority and first member. Completes an earlier attempt that was
    /// interrupted.
    pub fn create(folder: &Path, node: u64, name: &str, clock: Arc<dyn Clock>) -> Result<Self, UserError> {
        let place = FleetDir::new(folder);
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
        let authority = CertificateAuthority::from_key(load_or_create_key(&place, AUTHORITY_KEY)?);
        let subject = CertificateSubject {
            node,
            name,
            public_key: public_key(&load_or_create_key(&place, NODE_KEY)?),
            is_authority: true,
            tenants: None,
            groups: &BTreeSet::new(),
        };
        let certificate = authority.issue(&subject, clock.now());
        install(
            &place,
            [authority.certificate(), &certificate],
            &FleetRecords::default(),
        )?;
        drop(lock);
        Self::open_installed(folder, clock)
    }

    /// Loads credentials that were just installed, and fails if there are none.
    pub(crate) fn open_installed(folder: &Path, clock: Arc<dyn Clock>) -> Result<Self, UserError> {
        Self::open(folder, clock)?.ok_or_else(|| no_fleet_error(folder))
    }

    /// Reloads the credentials if a command has changed them on disk, and returns whether it has. If the directory is
    /// missing or invalid, returns an error and keeps the previous credentials.
    pub fn refresh(&self) -> Result<bool, UserError> {
        // A concurrent command writes a new revision, so the next call picks up its changes.
        let revision = self.0.folder.revision()?;
        let mut seen = self
            .0
            .loaded_revision
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if *seen == revision {
            return Ok(false);
        }
        self.reload()?;
        *seen = revision;
        Ok(true)
    }

    fn reload(&self) -> Result<(), UserError> {
        let CredentialsInner {
            folder,
            clock,
            records,
            ..
        } = &*self.0;
        let own =
            NodeIdentity::load(folder, records, clock)?.ok_or_else(|| no_fleet_error(&folder.path("")))?;
        let mut known = own.load_records(folder)?;
        let mut current = self.0.identity.lock().unwrap_or_else(PoisonError::into_inner);
        let mut memory = self.records();
        if own.authority_certificate == current.authority_certificate {
            known.merge(&memory);
        }
        *memory = known;
        *current = Arc::new(own);
        Ok(())
    }

    /// Returns the authority's certificate in DER, which identifies the fleet.
    pub fn authority_certificate(&self) -> Vec<u8> {
        self.identity().authority_certificate.to_vec()
    }

    pub fn node(&self) -> u64 {
        self.identity().info.node
    }

    pub fn name(&self) -> String {
        self.identity().info.name.clone()
    }

    /// Returns this node's certificate in DER.
    pub(crate) fn certificate(&self) -> Vec<u8> {
        self.identity().certificate.to_vec()
    }

    pub(crate) fn expires_at(&self) -> Timestamp {
        self.identity().info.ends
    }

    /// Returns how long a new link to a peer may last: until the peer's certificate (`shown`) or this node's expires.
    pub(crate) fn link_lifetime(&self, shown: &CertificateInfo) -> Duration {
        let ends = shown.ends.min(self.expires_at());
        Duration::from_millis(ends.0.saturating_sub(self.0.clock.now().0))
    }

    /// Returns the TLS configuration for accepting links and joins. Only joining nodes may omit their certificate;
    /// [`Credentials::identify`] rejects any other connection without one.
    pub(crate) fn server_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.identity().server)
    }

    /// Returns the TLS configuration for dialling a link of the given class.
    pub(crate) fn client_config(&self, class: LinkClass) -> Arc<ClientConfig> {
        let own = self.identity();
        Arc::clone(match class {
            LinkClass::Control => &own.control,
            LinkClass::Facts => &own.facts,
        })
    }

    /// Identifies a peer by the certificates from its handshake. Rejects revoked nodes and superseded certificates.
    pub(crate) fn identify(&self, certificates: &[CertificateDer<'_>]) -> Result<CertificateInfo, String> {
        let shown = certificates
            .first()
            .ok_or("the other node presented no certificate")?;
        let about = self.learn_certificate(shown)?;
        if self.records().rejects(&about) {
            return Err(describe_certificate_error(&CertificateError::Revoked));
        }
        Ok(about)
    }

    /// Lists every node known to have joined, including revoked ones. Each entry is built from the node's newest
    /// certificate and has no link status.
    pub fn nodes(&self) -> Vec<FleetNode> {
        let me = self.node();
        let records = self.records().clone();
        let row = |one: CertificateInfo| {
            let revocation = records
                .revocations
                .iter()
                .find(|revoked| revoked.node == one.node);
            let member = records.members.iter().find(|member| member.card.node == one.node);
            FleetNode {
                node: format!("{:016x}", one.node),
                name: one.name,
                address: member.map_or_default(|member| member.address.clone()),
                state: match revocation {
                    Some(_) => LinkState::Revoked,
                    None if one.node == me => LinkState::Here,
                    None => LinkState::Unknown,
                },
                since: revocation.map(|revoked| revoked.at),
                round_trip_us: None,
                lag: None,
                certificate_ends: one.ends,
                version: member.map_or_default(FleetMember::release),
                commit: member.and_then(FleetMember::commit),
                problem: None,
                tenants: one.tenants,
                cluster: None,
            }
        };
        sorted_by_name(records.nodes().into_iter().map(row).collect())
    }

    /// Permanently revokes a node. Works only on the authority node. The revocation is durable when this returns.
    pub fn revoke_node(&self, node: u64) -> Result<(), UserError> {
        let authority = self.require_authority()?;
        if node == self.node() {
            let message = "the fleet's authority node cannot revoke itself";
            return Err(UserError::new(&codes::USAGE, message));
        }
        let revocation = Revocation::new(&authority, node, self.0.clock.now());
        self.update_records(|records| {
            records.add_revocation(revocation);
            Ok(())
        })?;
        // Without the lock, concurrent commands would overwrite each other's temporary file.
        let _lock = self.lock()?;
        self.0.folder.bump_revision()
    }

    /// Returns the public key of the authority, and all certificates and revocations.
    pub(crate) fn snapshot(&self) -> (AuthorityKey, FleetRecords) {
        (self.identity().authority_key, self.records().clone())
    }

    pub(crate) fn revocations(&self) -> Vec<Revocation> {
        self.records().revocations.clone()
    }

    pub fn is_revoked(&self, node: u64) -> bool {
        self.records().is_revoked(node)
    }

    /// Returns the members as they were last saved.
    pub(crate) fn members(&self) -> Vec<FleetMember> {
        self.records().members.clone()
    }

    /// Saves the members for the next start, along with the certificates and revocations learned from other nodes.
    /// Blocks on disk I/O.
    pub(crate) fn save_members(&self, members: Vec<FleetMember>) {
        let written = self.update_records(|records| {
            records.members = members;
            Ok(())
        });
        if let Err(problem) = written {
            tracing::error!(%problem, "failed to save the fleet state");
        }
    }

    /// Returns the certificate authority if this node holds its key.
    pub(crate) fn authority(&self) -> Option<CertificateAuthority> {
        self.identity().authority.clone()
    }

    /// Creates a token with which one node can join until `ends`, and returns its text. `returning` names a member that
    /// has lost its key and may rejoin with a new one.
    pub fn create_token(
        &self,
        ends: Timestamp,
        returning: Option<u64>,
        rights: JoinRights,
    ) -> Result<String, UserError> {
        self.require_authority()?;
        if let Some(node) = returning.filter(|node| self.is_revoked(*node)) {
            return Err(revoked_error(node));
        }
        let named = rights.tenants.len() + rights.groups.len();
        if named > TENANTS_MAX {
            let message = format!(
                "too many tenants and groups ({named}): expected at most {TENANTS_MAX}, or none to allow all"
            );
            return Err(UserError::new(&codes::USAGE, message));
        }
        let _lock = self.0.folder.lock()?;
        self.tokens().create(
            &self.identity().authority_certificate,
            self.0.clock.now(),
            ends,
            returning,
            rights,
        )
    }

    /// Returns whether the certificate should be renewed: it expires soon, or it is not yet valid because the issuer's
    /// clock was ahead.
    pub(crate) fn is_renewal_due(&self) -> bool {
        let own = self.identity();
        let now = self.0.clock.now();
        now < own.info.begins || own.info.ends.0.saturating_sub(now.0) < RENEWAL_MS
    }

    /// Issues a new certificate for the same node and key as `certificate`. Works only on the authority node, which
    /// also renews its own this way.
    pub(crate) fn reissue(&self, certificate: &[u8]) -> Result<Vec<u8>, String> {
        let authority = self.require_authority().map_err(|problem| problem.message)?;
        let known = self.identity().authority_key.verify_certificate(certificate);
        let about = known.map_err(|error| describe_certificate_error(&error))?;
        if self.records().rejects(&about) {
            return Err(describe_certificate_error(&CertificateError::Revoked));
        }
        let subject = CertificateSubject {
            node: about.node,
            name: &about.name,
            public_key: about.key,
            is_authority: about.node == self.node(),
            tenants: about.tenants.as_ref(),
            groups: &about.groups,
        };
        Ok(authority.issue(&subject, self.0.clock.now()))
    }

    /// Installs a renewed certificate. Blocks on disk I/O.
    pub(crate) fn install_renewed(&self, certificate: &[u8]) -> Result<(), String> {
        let own = self.identity();
        let read = own.authority_key.verify_certificate(certificate);
        let about = read.map_err(|error| describe_certificate_error(&error))?;
        if (about.node, about.key) != (own.info.node, own.info.key) {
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
            let kept = load_certificate(folder, NODE_CERTIFICATE).ok().flatten();
            // If the node has rejoined in the meantime, the certificate on disk supersedes both the old and
            // the renewed one.
            if kept.is_none_or(|kept| kept == own.certificate) {
                folder.write(NODE_CERTIFICATE, certificate_to_pem(certificate).as_bytes())?;
            }
            self.reload()
        });
        renewed.map_err(|problem| problem.message)
    }

    pub(crate) fn tokens(&self) -> JoinTokenStore<'_> {
        JoinTokenStore(&self.0.folder)
    }

    fn require_authority(&self) -> Result<CertificateAuthority, UserError> {
        self.authority().ok_or_else(|| {
            let message =
                "this node is not the fleet's authority; use the node on which the fleet was created";
            UserError::new(&codes::USAGE, message)
        })
    }

    /// Updates the records in memory and on disk, merging concurrent updates from commands and other nodes. If `change`
    /// or the write fails, nothing changes.
    pub(crate) fn update_records<T>(
        &self,
        change: impl FnOnce(&mut FleetRecords) -> Result<T, UserError>,
    ) -> Result<T, UserError> {
        let _lock = self.lock()?;
        let mut records = FleetRecords::read(&self.0.folder)?;
        records.merge(&self.records());
        let answer = change(&mut records)?;
        records.write(&self.0.folder)?;
        let mut known = self.records();
        // Other nodes may have sent updates in the meantime.
        records.merge(&known);
        *known = records;
        Ok(answer)
    }

    /// Locks the directory until the returned file is dropped. Fails if the directory now belongs to another fleet.
    fn lock(&self) -> Result<File, UserError> {
        let folder = &self.0.folder;
        let lock = folder.lock()?;
        if load_certificate(folder, AUTHORITY_CERTIFICATE)?.as_ref()
            == Some(&self.identity().authority_certificate)
        {
            return Ok(lock);
        }
        Err(folder.invalid_file_error(AUTHORITY_CERTIFICATE, "it now belongs to a different fleet"))
    }

    fn identity(&self) -> Arc<NodeIdentity> {
        Arc::clone(&self.0.identity.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn records(&self) -> MutexGuard<'_, FleetRecords> {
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
        sign(&self.identity().key, bytes)
    }

    fn is_signed(&self, by: (u64, Timestamp), bytes: &[u8], signature: &[u8; 64]) -> bool {
        // A node that has replaced a lost key has several keys.
        let keys: BTreeSet<[u8; 32]> = {
            let records = self.records();
            let (node, at) = by;
            records
                .certificates_in_force(node, at)
                .map(|one| one.key)
                .collect()
        };
        keys.iter().any(|key| is_signed(key, bytes, signature))
    }

    fn tenants_of(&self, node: (u64, Timestamp)) -> Option<BTreeSet<u128>> {
        let records = self.records();
        let (node, at) = node;
        let named = records
            .certificates_in_force(node, at)
            .map(|one| one.tenants.as_ref());
        let named: Vec<&BTreeSet<TenantId>> = named.collect::<Option<_>>()?;
        Some(
            named
                .into_iter()
                .flatten()
                .map(FactOrigin::tenant_number)
                .collect(),
        )
    }

    fn groups_of(&self, node: u64) -> BTreeSet<u32> {
        let records = self.records();
        let named = records.certificates_in_force(node, FROM_NOW_ON);
        named.flat_map(|one| one.groups.iter().copied()).collect()
    }
}

impl CertificateStore for Credentials {
    fn learn_certificate(&self, certificate: &[u8]) -> Result<CertificateInfo, String> {
        let read = self.identity().authority_key.verify_certificate(certificate);
        let about = read.map_err(|error| describe_certificate_error(&error))?;
        self.records().add_certificate(about.clone());
        Ok(about)
    }

    /// Records the revocation in memory only, without writing it to disk.
    fn revoke(&self, revocation: &Revocation) -> Result<(), String> {
        if !revocation.is_signed_by(self.identity().authority_key) {
            return Err("the revocation is not signed by the fleet's authority".to_owned());
        }
        self.records().add_revocation(revocation.clone());
        Ok(())
    }
}

impl NodeIdentity {
    fn load(
        folder: &FleetDir,
        records: &Arc<Mutex<FleetRecords>>,
        clock: &Arc<dyn Clock>,
    ) -> Result<Option<Self>, UserError> {
        let Some(certificate) = load_certificate(folder, NODE_CERTIFICATE)? else {
            return Ok(None);
        };
        let missing = |name: &str| folder.invalid_file_error(name, "it is missing");
        let fleet = load_certificate(folder, AUTHORITY_CERTIFICATE)?;
        let authority_certificate = fleet.ok_or_else(|| missing(AUTHORITY_CERTIFICATE))?;
        let fleet_key = AuthorityKey::from_certificate(&authority_certificate);
        let authority_key =
            fleet_key.map_err(|_| folder.invalid_file_error(AUTHORITY_CERTIFICATE, "it cannot be read"))?;
        let about = authority_key.verify_certificate(&certificate);
        let info = about
            .map_err(|_| folder.invalid_file_error(NODE_CERTIFICATE, "it does not belong to this fleet"))?;
        let key = load_key(folder, NODE_KEY)?.ok_or_else(|| missing(NODE_KEY))?;
        if public_key(&key) != info.key {
            return Err(folder.invalid_file_error(NODE_KEY, "the key does not match the certificate"));
        }
        let authority = load_key(folder, AUTHORITY_KEY)?.map(CertificateAuthority::from_key);
        let shown = || -> TlsIdentity {
            let secret = PrivatePkcs8KeyDer::from(key.serialize_der());
            (
                vec![certificate.clone(), authority_certificate.clone()],
                secret.into(),
            )
        };
        let trust = || TrustAnchor::Fleet(authority_key, Arc::clone(records));
        let failed = |error: rustls::Error| folder.invalid_file_error(NODE_CERTIFICATE, error);
        let client = |class: LinkClass| {
            let config = tls::client_config(trust(), Some(shown()), class.protocol(), Arc::clone(clock));
            config.map(Arc::new).map_err(failed)
        };
        Ok(Some(Self {
            server: Arc::new(tls::server_config(trust(), shown(), Arc::clone(clock)).map_err(failed)?),
            control: client(LinkClass::Control)?,
            facts: client(LinkClass::Facts)?,
            authority: authority.filter(|authority| authority.public_key() == authority_key),
            authority_certificate,
            authority_key,
            certificate,
            info,
            key,
        }))
    }

    /// Loads the fleet's records, and adds the certificates of this node and of the members.
    fn load_records(&self, folder: &FleetDir) -> Result<FleetRecords, UserError> {
        let mut records = FleetRecords::read(folder)?;
        records.add_certificate(self.info.clone());
        for member in records.members.clone() {
            // An invalid certificate is skipped; its node will present another one.
            if let Ok(about) = self.authority_key.verify_certificate(&member.certificate) {
                records.add_certificate(about);
            }
        }
        Ok(records)
    }
}

/// Writes the files that make a node a member: the authority's certificate, the fleet's records and the node's
/// certificate.
pub(crate) fn install(
    folder: &FleetDir,
    [fleet, certificate]: [&[u8]; 2],
    records: &FleetRecords,
) -> Result<(), UserError> {
    folder.write(AUTHORITY_CERTIFICATE, certificate_to_pem(fleet).as_bytes())?;
    records.write(folder)?;
    folder.write(NODE_CERTIFICATE, certificate_to_pem(certificate).as_bytes())?;
    folder.bump_revision()
}

/// Loads the key from a file, or generates and saves one if the file does not exist.
pub(crate) fn load_or_create_key(folder: &FleetDir, name: &str) -> Result<KeyPair, UserError> {
    if let Some(key) = load_key(folder, name)? {
        return Ok(key);
    }
    let key = new_key();
    folder.write(name, key.serialize_pem().as_bytes())?;
    Ok(key)
}

fn load_key(folder: &FleetDir, name: &str) -> Result<Option<KeyPair>, UserError> {
    let Some(text) = folder.read_key(name)? else {
        return Ok(None);
    };
    let key = KeyPair::from_pkcs8_pem_and_sign_algo(&text, &PKCS_ED25519);
    // Omit the parse error, which could contain part of the key.
    key.map(Some)
        .map_err(|_| folder.invalid_file_error(name, "it contains no Ed25519 key"))
}

pub(crate) fn load_certificate(
    folder: &FleetDir,
    name: &str,
) -> Result<Option<CertificateDer<'static>>, UserError> {
    let Some(bytes) = folder.read(name)? else {
        return Ok(None);
    };
    let parsed = pem::parse(bytes).map_err(|error| folder.invalid_file_error(name, error))?;
    Ok(Some(parsed.into_contents().into()))
}

fn certificate_to_pem(certificate: &[u8]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    pem::encode_config(&Pem::new("CERTIFICATE", certificate), config)
}

fn no_fleet_error(folder: &Path) -> UserError {
    let message = format!("no fleet found in `{}`", folder.display());
    UserError::new(&codes::FLEET_NONE, message)
}

#[cfg(test)]
mod tests;
