//! The certificate authority and members of a cluster's fleet, stored as rows in its database.
//!
//! One row has the authority's key. Each node that ever joined has a row with its public keys, so its facts stay
//! verifiable after it has left and after the authority was replaced. A node issues its own certificate and copies the
//! rows into its folder, from which [`Credentials`] loads them. The authority's key is never written to that folder.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::control::{ControlChange, ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::operations::AuditEntry;
use rcgen::{KeyPair, PKCS_ED25519};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use crate::Credentials;
use crate::authority::{
    AuthorityKey, CertificateAuthority, CertificateInfo, CertificateSubject, RENEWAL_MS, fingerprint,
    new_key, public_key,
};
use crate::credentials::{install, load_certificate, load_or_create_key};
use crate::fleet_dir::{AUTHORITY_CERTIFICATE, CLUSTER, FleetDir, NODE_CERTIFICATE, NODE_KEY};
use crate::records::FleetRecords;
use crate::revocation::{Revocation, revoked_error};

/// The name of the authority's row. A node's row is named by its node ID, in 16 hexadecimal digits.
const AUTHORITY: &str = "authority";

/// Number of rows read per query.
const PAGE_ROWS: usize = 1000;

/// A certificate is reissued when less than this time remains. It exceeds `RENEWAL_MS`, so that a cluster's node
/// reissues its certificate well before it would ask other nodes for a renewal.
const REISSUE_MS: u64 = RENEWAL_MS * 3 / 2;

#[derive(Clone, Serialize, Deserialize)]
struct AuthorityRow {
    /// The private key, as PEM.
    key: String,
    /// Public keys of earlier authorities: replaced ones, and those of migrated data directories. Nodes that they
    /// certified may join the cluster, but need a new certificate.
    former: Vec<AuthorityKey>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct NodeRow {
    enrolled: Vec<CertificateInfo>,
    revoked: Option<Timestamp>,
}

/// A snapshot of a cluster's fleet.
#[derive(Clone)]
pub struct Roster {
    authority: CertificateAuthority,
    former: Vec<AuthorityKey>,
    /// The version of the authority's row.
    version: u64,
    /// The row of each node, with its version.
    nodes: BTreeMap<u64, (u64, NodeRow)>,
}

/// Enrolls a cluster node in the fleet, and keeps its credentials folder up to date.
#[derive(Clone)]
pub struct Enrollment {
    pub folder: PathBuf,
    pub node: u64,
    pub name: String,
    pub clock: Arc<dyn Clock>,
}

impl Roster {
    /// Reads the roster. The first caller creates the authority.
    pub async fn load(control: &dyn ControlStore) -> Result<Self, UserError> {
        Self::load_or_create(control, None).await
    }

    async fn load_or_create(
        control: &dyn ControlStore,
        given: Option<&CertificateAuthority>,
    ) -> Result<Self, UserError> {
        loop {
            let mut rows = list_rows(control).await?;
            let Some(row) = rows.remove(AUTHORITY) else {
                let key = given.map_or_else(
                    || new_key().serialize_pem(),
                    CertificateAuthority::private_key_pem,
                );
                let first = AuthorityRow {
                    key,
                    former: Vec::new(),
                };
                control
                    .swap(ControlSpace::Fleet, encode(AUTHORITY, 0, &first))
                    .await?;
                continue;
            };
            let AuthorityRow { key, former } = decode(&row)?;
            let key = KeyPair::from_pkcs8_pem_and_sign_algo(&key, &PKCS_ED25519)
                .map_err(|_| corrupt_row_error(&row))?;
            let mut nodes = BTreeMap::new();
            for row in rows.values() {
                if let Ok(node) = u64::from_str_radix(&row.name, 16) {
                    nodes.insert(node, (row.version, decode(row)?));
                }
            }
            return Ok(Self {
                authority: CertificateAuthority::from_key(key),
                former,
                version: row.version,
                nodes,
            });
        }
    }

    /// Returns the ID and the name of each node that is not revoked.
    pub fn members(&self) -> Vec<(u64, String)> {
        let members = self.nodes.iter().filter(|(_, (_, row))| row.revoked.is_none());
        members
            .filter_map(|(node, (_, row))| Some((*node, row.enrolled.last()?.name.clone())))
            .collect()
    }

    pub fn is_revoked(&self, node: u64) -> bool {
        self.nodes
            .get(&node)
            .is_some_and(|(_, row)| row.revoked.is_some())
    }

    /// Revokes a node and records the audit entry in the same transaction.
    pub async fn revoke(control: &dyn ControlStore, node: u64, entry: AuditEntry) -> Result<(), UserError> {
        loop {
            let (version, mut row) = Self::load(control).await?.row(node);
            row.revoked.get_or_insert(entry.at);
            let change = ControlChange::Swap(ControlSpace::Fleet, encode_node(node, version, &row));
            if control.record(entry.clone(), Some(change)).await? {
                return Ok(());
            }
        }
    }

    /// Replaces the authority and records the audit entry in the same transaction. Returns the fingerprint of the new one.
    pub async fn rotate(control: &dyn ControlStore, entry: AuditEntry) -> Result<String, UserError> {
        let next = CertificateAuthority::from_key(new_key());
        loop {
            let mut roster = Self::load(control).await?;
            roster.former.push(roster.authority.public_key());
            roster.authority = next.clone();
            let change = ControlChange::Swap(ControlSpace::Fleet, roster.authority_row());
            if control.record(entry.clone(), Some(change)).await? {
                return Ok(fingerprint(next.certificate()));
            }
        }
    }

    /// Copies the members and revocations of a fleet, so that its nodes can join the cluster. If the cluster has no
    /// authority yet and `credentials` hold the private key of the fleet's authority, the cluster adopts it. Idempotent.
    pub async fn import(control: &dyn ControlStore, credentials: &Credentials) -> Result<(), UserError> {
        let (key, records) = credentials.snapshot();
        loop {
            let mut roster = Self::load_or_create(control, credentials.authority().as_ref()).await?;
            let mut rows: Vec<ControlRow> = roster.changed_rows(&records);
            if !roster.accepts(key) {
                roster.former.push(key);
                rows.push(roster.authority_row());
            }
            if rows.is_empty() {
                return Ok(());
            }
            for row in rows {
                control.swap(ControlSpace::Fleet, row).await?;
            }
        }
    }

    /// Returns the rows that change when these certificates and revocations are added.
    fn changed_rows(&self, records: &FleetRecords) -> Vec<ControlRow> {
        let changed = records
            .nodes()
            .into_iter()
            .filter_map(|CertificateInfo { node, .. }| {
                let (version, before) = self.row(node);
                let mut merged = FleetRecords {
                    enrolled: before.enrolled.clone(),
                    ..FleetRecords::default()
                };
                for one in records.enrolled.iter().filter(|one| one.node == node) {
                    merged.add_certificate(one.clone());
                }
                let revocation = records.revocations.iter().find(|revoked| revoked.node == node);
                let row = NodeRow {
                    enrolled: merged.enrolled,
                    revoked: before.revoked.or(revocation.map(|revoked| revoked.at)),
                };
                (row != before).then(|| encode_node(node, version, &row))
            });
        changed.collect()
    }

    fn accepts(&self, authority: AuthorityKey) -> bool {
        authority == self.authority.public_key() || self.former.contains(&authority)
    }

    fn row(&self, node: u64) -> (u64, NodeRow) {
        self.nodes.get(&node).cloned().unwrap_or_default()
    }

    fn authority_row(&self) -> ControlRow {
        let row = AuthorityRow {
            key: self.authority.private_key_pem(),
            former: self.former.clone(),
        };
        encode(AUTHORITY, self.version, &row)
    }

    /// Returns the certificates of all nodes, and their revocations signed by the current authority.
    fn records(&self) -> FleetRecords {
        let mut records = FleetRecords::default();
        for (node, (_, row)) in &self.nodes {
            records.enrolled.extend(row.enrolled.iter().cloned());
            let revocation = row.revoked.map(|at| Revocation::new(&self.authority, *node, at));
            records.revocations.extend(revocation);
        }
        records
    }
}

impl Enrollment {
    /// Updates the node's credentials folder from the roster, and returns the roster. Issues a certificate if the node
    /// has none that is valid for long enough, unless the node was revoked.
    pub async fn refresh(&self, control: &dyn ControlStore) -> Result<Arc<Roster>, UserError> {
        let mut issued = None;
        loop {
            let roster = Arc::new(Roster::load(control).await?);
            if roster.is_revoked(self.node) {
                return Ok(roster);
            }
            let (certificate, about) = self
                .run_blocking(&roster, |this, roster| {
                    this.current_or_new_certificate(roster, issued)
                })
                .await?;
            let own = FleetRecords {
                enrolled: vec![about],
                ..FleetRecords::default()
            };
            // Other nodes must know a key before it signs anything.
            let Some(row) = roster.changed_rows(&own).pop() else {
                self.run_blocking(&roster, move |this, roster| this.install(roster, &certificate))
                    .await?;
                return Ok(roster);
            };
            control.swap(ControlSpace::Fleet, row).await?;
            issued = Some(certificate);
        }
    }

    /// Like [`Self::refresh`], but returns the node's credentials. Fails if the node was revoked.
    pub async fn join(&self, control: &dyn ControlStore) -> Result<Credentials, UserError> {
        let roster = self.refresh(control).await?;
        if roster.is_revoked(self.node) {
            return Err(revoked_error(self.node));
        }
        let open =
            |this: &Self, _: &Roster| Credentials::open_installed(&this.folder, Arc::clone(&this.clock));
        self.run_blocking(&roster, open).await
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        roster: &Arc<Roster>,
        work: impl FnOnce(&Self, &Roster) -> Result<T, UserError> + Send + 'static,
    ) -> Result<T, UserError> {
        let this = self.clone();
        let roster = Arc::clone(roster);
        let worked = spawn_blocking(move || work(&this, &roster)).await;
        worked.unwrap_or_else(|error| Err(UserError::new(&codes::DEFECT, error)))
    }

    /// Returns the current certificate if it is valid for long enough, and otherwise issues a new one. The current one
    /// is `issued` if that is set, and otherwise the one in the credentials folder.
    fn current_or_new_certificate(
        &self,
        roster: &Roster,
        issued: Option<Vec<u8>>,
    ) -> Result<(Vec<u8>, CertificateInfo), UserError> {
        let folder = FleetDir::new(&self.folder);
        let now = self.clock.now();
        let fleet = load_certificate(&folder, AUTHORITY_CERTIFICATE)?;
        if fleet
            .is_some_and(|fleet| !AuthorityKey::from_certificate(&fleet).is_ok_and(|key| roster.accepts(key)))
        {
            return Err(other_fleet_error(&self.folder));
        }
        folder.create("")?;
        let subject = CertificateSubject {
            node: self.node,
            name: &self.name,
            public_key: public_key(&load_or_create_key(&folder, NODE_KEY)?),
            is_authority: false,
            tenants: None,
            groups: &BTreeSet::new(),
        };
        let read = |certificate: Vec<u8>| {
            let about = roster
                .authority
                .public_key()
                .verify_certificate(&certificate)
                .ok()?;
            Some((certificate, about))
        };
        let kept = issued.or(load_certificate(&folder, NODE_CERTIFICATE)?.map(|kept| kept.to_vec()));
        let good = kept.and_then(read).filter(|(_, about)| {
            (about.node, about.key, &about.name, &about.tenants)
                == (self.node, subject.public_key, &self.name, &None)
                && about.begins <= now
                && about.ends.0.saturating_sub(now.0) > REISSUE_MS
        });
        let certificate = good.or_else(|| read(roster.authority.issue(&subject, now)));
        certificate.ok_or_else(|| folder.invalid_file_error(NODE_CERTIFICATE, "cannot issue it"))
    }

    fn install(&self, roster: &Roster, certificate: &[u8]) -> Result<(), UserError> {
        let folder = FleetDir::new(&self.folder);
        let _lock = folder.lock()?;
        if folder.read(CLUSTER)?.is_none() {
            folder.write(CLUSTER, &[])?;
        }
        // Other nodes' addresses come from the cluster's list of live nodes, so a corrupt file can be rebuilt from the
        // roster.
        let mut before = FleetRecords::read(&folder).unwrap_or_default();
        let is_installed =
            load_certificate(&folder, NODE_CERTIFICATE)?.is_some_and(|kept| *kept == *certificate);
        let mut records = roster.records();
        if is_installed
            && (&before.enrolled, &before.revocations) == (&records.enrolled, &records.revocations)
        {
            return Ok(());
        }
        before.members.retain(|member| member.card.node == self.node);
        records.members = before.members;
        install(&folder, [roster.authority.certificate(), certificate], &records)
    }
}

async fn list_rows(control: &dyn ControlStore) -> Result<BTreeMap<String, ControlRow>, UserError> {
    let mut rows: BTreeMap<String, ControlRow> = BTreeMap::new();
    loop {
        let after = rows.keys().next_back().cloned().unwrap_or_default();
        let page = control.list(ControlSpace::Fleet, after, PAGE_ROWS).await?;
        let is_last = page.len() < PAGE_ROWS;
        rows.extend(page.into_iter().map(|row| (row.name.clone(), row)));
        if is_last {
            return Ok(rows);
        }
    }
}

fn encode(name: &str, version: u64, value: &impl Serialize) -> ControlRow {
    ControlRow {
        name: name.to_owned(),
        version,
        value: rmp_serde::to_vec_named(value).expect("writing plain data to memory cannot fail"),
    }
}

fn encode_node(node: u64, version: u64, row: &NodeRow) -> ControlRow {
    encode(&format!("{node:016x}"), version, row)
}

fn decode<T: DeserializeOwned>(row: &ControlRow) -> Result<T, UserError> {
    rmp_serde::from_slice(&row.value).map_err(|_| corrupt_row_error(row))
}

/// The message omits the cause, which could quote a key.
fn corrupt_row_error(row: &ControlRow) -> UserError {
    let message = format!("the fleet's row `{}` in the database cannot be read", row.name);
    UserError::new(&codes::FLEET_INVALID, message)
}

fn other_fleet_error(folder: &Path) -> UserError {
    let message = format!(
        "`{0}` belongs to another fleet or cluster: check the database URL, start the node with an empty `--data-dir`, move this one \
         into the database with `anthill migrate`, or rename `{0}` to bring only its knowledge into this cluster",
        folder.display()
    );
    UserError::new(&codes::FLEET_INVALID, message)
}

#[cfg(test)]
mod tests;
