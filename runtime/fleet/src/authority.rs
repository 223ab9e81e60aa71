//! The authority of a fleet: a key that signs a certificate for each node, and what a certificate says.
//!
//! Every key is an Ed25519 key, and the authority signs each certificate itself, so a certificate is checked with one
//! signature. A chain of authorities was rejected: a fleet has 64 nodes, and each joins once.
//!
//! A certificate may name the tenants for which its node works, and their groups, each as a URI among the node's names. One that
//! names no tenants is for all of them, as those of older programs are.

use std::collections::BTreeSet;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, PKCS_ED25519, PublicKeyData, SanType, SignatureAlgorithm, SigningKey as _,
    date_time_ymd,
};
use ring::rand::{SystemRandom, generate};
use ring::signature::{ED25519, UnparsedPublicKey};
use rustls::CertificateError;
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

/// The name that every node has in TLS.
pub(crate) const NODE_NAME: &str = "node.anthill.internal";

/// The name that only the node has which keeps the authority: a joining node tells no other one its token.
pub(crate) const KEEPER_NAME: &str = "authority.anthill.internal";

/// How the URI of a tenant begins; its name follows.
const TENANT_URI: &str = "anthill:tenant:";

/// How the URI of a group begins; its number follows.
const GROUP_URI: &str = "anthill:group:";

/// Most tenants and groups that a certificate names. Each node sends those of all others in one frame.
pub(crate) const TENANTS_MAX: usize = 100;

const HOUR_MS: u64 = 60 * 60 * 1000;

/// How long a certificate holds.
const LIFETIME_MS: u64 = 30 * 24 * HOUR_MS;

/// A certificate is renewed when this much of its time is left.
pub(crate) const RENEWAL_MS: u64 = LIFETIME_MS / 3;

/// A certificate begins earlier than it is made, for clocks that are a little behind.
const BEGINS_EARLIER_MS: u64 = HOUR_MS;

/// What a certificate of the fleet says of its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enrolled {
    /// Its number.
    pub node: u64,
    /// What its operator calls it.
    pub name: String,
    /// Its public key.
    pub key: [u8; 32],
    /// When the certificate begins.
    pub begins: Timestamp,
    /// When it ends.
    pub ends: Timestamp,
    /// The tenants for which the node may work; none where that is all of them.
    #[serde(default)]
    pub tenants: Option<BTreeSet<TenantId>>,
    /// The groups of these tenants.
    #[serde(default)]
    pub groups: BTreeSet<u32>,
}

impl Enrolled {
    /// When the certificate was made.
    pub(crate) const fn made(&self) -> Timestamp {
        Timestamp(self.begins.0.saturating_add(BEGINS_EARLIER_MS))
    }

    /// Whether a certificate gives the same node the same rights by the same key.
    pub(crate) fn says_the_same(&self, other: &Self) -> bool {
        (self.node, self.key) == (other.node, other.key)
            && (&self.tenants, &self.groups) == (&other.tenants, &other.groups)
    }
}

/// For whom a certificate is made.
pub(crate) struct Subject<'a> {
    /// The node's number.
    pub(crate) node: u64,
    /// What its operator calls it.
    pub(crate) name: &'a str,
    /// Its public key.
    pub(crate) key: [u8; 32],
    /// Whether this node keeps the authority.
    pub(crate) is_keeper: bool,
    /// The tenants for which it may work; none for all.
    pub(crate) tenants: Option<&'a BTreeSet<TenantId>>,
    /// The groups of these tenants.
    pub(crate) groups: &'a BTreeSet<u32>,
}

/// The authority with its key, which no text of it shows. Clones are the same.
#[derive(Clone)]
pub(crate) struct Authority(Arc<CertifiedIssuer<'static, KeyPair>>);

impl Authority {
    /// The authority with this key.
    pub(crate) fn of(key: KeyPair) -> Self {
        let mut params = CertificateParams::default();
        params
            .distinguished_name
            .push(DnType::CommonName, "authority of an anthill fleet");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        let issuer = CertifiedIssuer::self_signed(params, key);
        Self(Arc::new(issuer.expect("an authority signs its own certificate")))
    }

    /// Its own certificate.
    pub(crate) fn certificate(&self) -> &CertificateDer<'static> {
        self.0.der()
    }

    /// Its public key.
    pub(crate) fn key(&self) -> AuthorityKey {
        AuthorityKey(public_key(self.0.key()))
    }

    /// Returns its private key as PEM.
    pub(crate) fn secret(&self) -> String {
        self.0.key().serialize_pem()
    }

    /// Its signature.
    pub(crate) fn sign(&self, bytes: &[u8]) -> [u8; 64] {
        sign(self.0.key(), bytes)
    }

    /// A certificate that begins now.
    pub(crate) fn issue(&self, subject: &Subject<'_>, now: Timestamp) -> Vec<u8> {
        let mut names = vec![NODE_NAME.to_owned(), name_of(subject.node)];
        names.extend(subject.is_keeper.then(|| KEEPER_NAME.to_owned()));
        let mut params = CertificateParams::new(names).expect("they are names of hosts");
        let tenants = subject.tenants.into_iter().flatten();
        let tenants = tenants.map(|tenant| format!("{TENANT_URI}{tenant}"));
        let groups = subject.groups.iter().map(|group| format!("{GROUP_URI}{group}"));
        params.subject_alt_names.extend(tenants.chain(groups).map(|uri| {
            let uri = uri.try_into();
            SanType::URI(uri.expect("names of tenants and numbers are plain text"))
        }));
        params.distinguished_name.push(DnType::CommonName, subject.name);
        params.is_ca = IsCa::ExplicitNoCa;
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let day = |ms: u64| date_time_ymd(1970, 1, 1) + Duration::from_millis(ms);
        params.not_before = day(now.0.saturating_sub(BEGINS_EARLIER_MS));
        params.not_after = day(now.0 + LIFETIME_MS);
        let signed = params.signed_by(&NodeKey(subject.key), &self.0);
        signed.expect("an authority signs").der().to_vec()
    }
}

/// The public half of an authority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AuthorityKey([u8; 32]);

impl AuthorityKey {
    /// The key in the authority's certificate.
    pub(crate) fn of(certificate: &[u8]) -> Result<Self, CertificateError> {
        Ok(Self(key_in(&parse(certificate)?)?))
    }

    /// Whether the authority has signed these bytes.
    pub(crate) fn has_signed(&self, bytes: &[u8], signature: &[u8]) -> bool {
        is_signed(&self.0, bytes, signature)
    }

    /// What a certificate says, if the authority has signed it. Whether its time is over is not asked.
    pub(crate) fn read(&self, certificate: &[u8]) -> Result<Enrolled, CertificateError> {
        let parsed = parse(certificate)?;
        let signed: &[u8] = parsed.tbs_certificate.as_ref();
        if !self.has_signed(signed, &parsed.signature_value.data) {
            return Err(CertificateError::UnknownIssuer);
        }
        let name = parsed.subject().iter_common_name().next();
        let name = name.and_then(|name| name.as_str().ok());
        let moment = |seconds: i64| Timestamp(u64::try_from(seconds).unwrap_or(0).saturating_mul(1000));
        let validity = parsed.validity();
        let tenants: BTreeSet<TenantId> = named_in(&parsed, TENANT_URI)?;
        Ok(Enrolled {
            node: node_in(&parsed).ok_or(CertificateError::BadEncoding)?,
            name: name.ok_or(CertificateError::BadEncoding)?.to_owned(),
            key: key_in(&parsed)?,
            begins: moment(validity.not_before.timestamp()),
            ends: moment(validity.not_after.timestamp()),
            tenants: (!tenants.is_empty()).then_some(tenants),
            groups: named_in(&parsed, GROUP_URI)?,
        })
    }
}

/// A public key that a certificate is made for.
struct NodeKey([u8; 32]);

impl PublicKeyData for NodeKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ED25519
    }
}

/// Random bytes of the system.
pub(crate) fn random<const N: usize>() -> [u8; N] {
    let drawn = generate(&SystemRandom::new());
    drawn.expect("the operating system gives random bytes").expose()
}

/// A new key.
pub(crate) fn new_key() -> KeyPair {
    KeyPair::generate_for(&PKCS_ED25519).expect("the operating system gives random bytes")
}

/// The public half of a key.
pub(crate) fn public_key(key: &KeyPair) -> [u8; 32] {
    let bytes = key.public_key_raw().try_into();
    bytes.expect("an Ed25519 key has 32 bytes")
}

/// The signature of a key.
pub(crate) fn sign(key: &KeyPair, bytes: &[u8]) -> [u8; 64] {
    let signature = key.sign(bytes).expect("an Ed25519 key signs any bytes");
    signature.try_into().expect("an Ed25519 signature has 64 bytes")
}

/// Whether the holder of a key has signed these bytes.
pub(crate) fn is_signed(key: &[u8; 32], bytes: &[u8], signature: &[u8]) -> bool {
    let key = UnparsedPublicKey::new(&ED25519, key);
    key.verify(bytes, signature).is_ok()
}

/// What a token tells of the authority's certificate: 128 bits of its hash, which no other certificate can be made to have.
pub(crate) fn fingerprint(certificate: &[u8]) -> String {
    let hash = blake3::hash(certificate).to_hex();
    hash[..32].to_owned()
}

/// The name of one node in its certificate.
fn name_of(node: u64) -> String {
    format!("n{node:016x}.{NODE_NAME}")
}

fn parse(certificate: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    match x509_parser::parse_x509_certificate(certificate) {
        Ok(([], parsed)) => Ok(parsed),
        _ => Err(CertificateError::BadEncoding),
    }
}

fn key_in(certificate: &X509Certificate<'_>) -> Result<[u8; 32], CertificateError> {
    let key: &[u8] = &certificate.public_key().subject_public_key.data;
    key.try_into().map_err(|_| CertificateError::BadEncoding)
}

fn node_in(certificate: &X509Certificate<'_>) -> Option<u64> {
    let names = certificate.subject_alternative_name().ok()??;
    names.value.general_names.iter().find_map(|name| match name {
        GeneralName::DNSName(name) => {
            let number = name.strip_prefix('n')?.strip_suffix(NODE_NAME)?;
            u64::from_str_radix(number.strip_suffix('.')?, 16).ok()
        }
        _ => None,
    })
}

/// What a certificate names by URIs that begin so.
fn named_in<T: FromStr + Ord>(
    certificate: &X509Certificate<'_>,
    prefix: &str,
) -> Result<BTreeSet<T>, CertificateError> {
    let names = certificate.subject_alternative_name();
    let names = names.map_err(|_| CertificateError::BadEncoding)?;
    let names = names.iter().flat_map(|names| &names.value.general_names);
    let uris = names.filter_map(|name| match name {
        GeneralName::URI(uri) => uri.strip_prefix(prefix),
        _ => None,
    });
    let parsed: Result<BTreeSet<T>, T::Err> = uris.map(str::parse::<T>).collect();
    parsed.map_err(|_| CertificateError::BadEncoding)
}
