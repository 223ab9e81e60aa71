//! The fleet's certificate authority, which issues and verifies node certificates.
//!
//! All keys are Ed25519, and the authority signs every certificate directly, so verifying one takes a single signature
//! check. Intermediate authorities are not used, because a fleet has at most 64 nodes and each joins once.
//!
//! A certificate may list the tenants that its node serves, and their groups, as URIs among its subject alternative
//! names. A certificate that lists no tenants, such as one from an older version, allows all of them.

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

/// The TLS server name that all nodes share.
pub(crate) const NODE_NAME: &str = "node.anthill.internal";

/// A TLS server name that only the authority node has. A joining node requires it, so no other node can get its token.
pub(crate) const AUTHORITY_NAME: &str = "authority.anthill.internal";

/// URI prefix that is followed by a tenant's name.
const TENANT_URI: &str = "anthill:tenant:";

/// URI prefix that is followed by a sharing group's ID.
const GROUP_URI: &str = "anthill:group:";

/// Maximum number of tenants and groups in a certificate, so that the certificates of all members fit in one frame.
pub(crate) const TENANTS_MAX: usize = 100;

const HOUR_MS: u64 = 60 * 60 * 1000;

/// Validity period of a certificate.
const LIFETIME_MS: u64 = 30 * 24 * HOUR_MS;

/// A certificate is renewed when less than this time remains.
pub(crate) const RENEWAL_MS: u64 = LIFETIME_MS / 3;

/// Certificates are backdated by this much, to tolerate clocks that are slightly behind.
const BACKDATE_MS: u64 = HOUR_MS;

/// The contents of a node's certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateInfo {
    pub node: u64,
    /// The name that the operator gave the node.
    pub name: String,
    /// The node's public key.
    pub key: [u8; 32],
    /// The start of the validity period.
    pub begins: Timestamp,
    /// The end of the validity period.
    pub ends: Timestamp,
    /// The tenants that the node may serve, or `None` for all.
    #[serde(default)]
    pub tenants: Option<BTreeSet<TenantId>>,
    /// The knowledge-sharing groups that those tenants belong to.
    #[serde(default)]
    pub groups: BTreeSet<u32>,
}

impl CertificateInfo {
    pub(crate) const fn issued_at(&self) -> Timestamp {
        Timestamp(self.begins.0.saturating_add(BACKDATE_MS))
    }

    /// Returns whether both certificates grant the same rights to the same node and key.
    pub(crate) fn has_same_grant(&self, other: &Self) -> bool {
        (self.node, self.key) == (other.node, other.key)
            && (&self.tenants, &self.groups) == (&other.tenants, &other.groups)
    }
}

/// The node that a certificate is issued to.
pub(crate) struct CertificateSubject<'a> {
    pub(crate) node: u64,
    pub(crate) name: &'a str,
    pub(crate) public_key: [u8; 32],
    pub(crate) is_authority: bool,
    /// The tenants that the node may serve, or `None` for all.
    pub(crate) tenants: Option<&'a BTreeSet<TenantId>>,
    /// The knowledge-sharing groups that those tenants belong to.
    pub(crate) groups: &'a BTreeSet<u32>,
}

/// The certificate authority with its private key, which is never formatted. Clones share the key.
#[derive(Clone)]
pub(crate) struct CertificateAuthority(Arc<CertifiedIssuer<'static, KeyPair>>);

impl CertificateAuthority {
    pub(crate) fn from_key(key: KeyPair) -> Self {
        let mut params = CertificateParams::default();
        params
            .distinguished_name
            .push(DnType::CommonName, "authority of an anthill fleet");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        let issuer = CertifiedIssuer::self_signed(params, key);
        Self(Arc::new(issuer.expect("an authority signs its own certificate")))
    }

    /// Returns the authority's self-signed certificate.
    pub(crate) fn certificate(&self) -> &CertificateDer<'static> {
        self.0.der()
    }

    pub(crate) fn public_key(&self) -> AuthorityKey {
        AuthorityKey(public_key(self.0.key()))
    }

    pub(crate) fn private_key_pem(&self) -> String {
        self.0.key().serialize_pem()
    }

    pub(crate) fn sign(&self, bytes: &[u8]) -> [u8; 64] {
        sign(self.0.key(), bytes)
    }

    /// Issues a certificate that is valid at `now`.
    pub(crate) fn issue(&self, subject: &CertificateSubject<'_>, now: Timestamp) -> Vec<u8> {
        let mut names = vec![NODE_NAME.to_owned(), node_dns_name(subject.node)];
        names.extend(subject.is_authority.then(|| AUTHORITY_NAME.to_owned()));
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
        params.not_before = day(now.0.saturating_sub(BACKDATE_MS));
        params.not_after = day(now.0 + LIFETIME_MS);
        let signed = params.signed_by(&NodeKey(subject.public_key), &self.0);
        signed.expect("an authority signs").der().to_vec()
    }
}

/// The public key of a certificate authority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AuthorityKey([u8; 32]);

impl AuthorityKey {
    pub(crate) fn from_certificate(certificate: &[u8]) -> Result<Self, CertificateError> {
        Ok(Self(extract_key(&parse(certificate)?)?))
    }

    pub(crate) fn has_signed(&self, bytes: &[u8], signature: &[u8]) -> bool {
        is_signed(&self.0, bytes, signature)
    }

    /// Verifies that the authority signed a certificate, and parses it. Does not check the validity period.
    pub(crate) fn verify_certificate(&self, certificate: &[u8]) -> Result<CertificateInfo, CertificateError> {
        let parsed = parse(certificate)?;
        let signed: &[u8] = parsed.tbs_certificate.as_ref();
        if !self.has_signed(signed, &parsed.signature_value.data) {
            return Err(CertificateError::UnknownIssuer);
        }
        let name = parsed.subject().iter_common_name().next();
        let name = name.and_then(|name| name.as_str().ok());
        let moment = |seconds: i64| Timestamp(u64::try_from(seconds).unwrap_or(0).saturating_mul(1000));
        let validity = parsed.validity();
        let tenants: BTreeSet<TenantId> = extract_uris(&parsed, TENANT_URI)?;
        Ok(CertificateInfo {
            node: extract_node(&parsed).ok_or(CertificateError::BadEncoding)?,
            name: name.ok_or(CertificateError::BadEncoding)?.to_owned(),
            key: extract_key(&parsed)?,
            begins: moment(validity.not_before.timestamp()),
            ends: moment(validity.not_after.timestamp()),
            tenants: (!tenants.is_empty()).then_some(tenants),
            groups: extract_uris(&parsed, GROUP_URI)?,
        })
    }
}

/// The public key that a certificate is issued for.
struct NodeKey([u8; 32]);

impl PublicKeyData for NodeKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ED25519
    }
}

/// Returns bytes from the operating system's random number generator.
pub(crate) fn random_bytes<const N: usize>() -> [u8; N] {
    let drawn = generate(&SystemRandom::new());
    drawn.expect("the operating system gives random bytes").expose()
}

pub(crate) fn new_key() -> KeyPair {
    KeyPair::generate_for(&PKCS_ED25519).expect("the operating system gives random bytes")
}

pub(crate) fn public_key(key: &KeyPair) -> [u8; 32] {
    let bytes = key.public_key_raw().try_into();
    bytes.expect("an Ed25519 key has 32 bytes")
}

pub(crate) fn sign(key: &KeyPair, bytes: &[u8]) -> [u8; 64] {
    let signature = key.sign(bytes).expect("an Ed25519 key signs any bytes");
    signature.try_into().expect("an Ed25519 signature has 64 bytes")
}

/// Returns whether `signature` is a valid signature of `bytes` by `key`.
pub(crate) fn is_signed(key: &[u8; 32], bytes: &[u8], signature: &[u8]) -> bool {
    let key = UnparsedPublicKey::new(&ED25519, key);
    key.verify(bytes, signature).is_ok()
}

/// Returns the fingerprint that identifies the authority's certificate in a join token. It is 128 bits of the
/// certificate's hash, which is enough to resist second preimages.
pub(crate) fn fingerprint(certificate: &[u8]) -> String {
    let hash = blake3::hash(certificate).to_hex();
    hash[..32].to_owned()
}

/// Returns the DNS name that identifies a node in its certificate.
fn node_dns_name(node: u64) -> String {
    format!("n{node:016x}.{NODE_NAME}")
}

fn parse(certificate: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    match x509_parser::parse_x509_certificate(certificate) {
        Ok(([], parsed)) => Ok(parsed),
        _ => Err(CertificateError::BadEncoding),
    }
}

fn extract_key(certificate: &X509Certificate<'_>) -> Result<[u8; 32], CertificateError> {
    let key: &[u8] = &certificate.public_key().subject_public_key.data;
    key.try_into().map_err(|_| CertificateError::BadEncoding)
}

fn extract_node(certificate: &X509Certificate<'_>) -> Option<u64> {
    let names = certificate.subject_alternative_name().ok()??;
    names.value.general_names.iter().find_map(|name| match name {
        GeneralName::DNSName(name) => {
            let number = name.strip_prefix('n')?.strip_suffix(NODE_NAME)?;
            u64::from_str_radix(number.strip_suffix('.')?, 16).ok()
        }
        _ => None,
    })
}

/// Parses the certificate's subject alternative name URIs that start with `prefix`.
fn extract_uris<T: FromStr + Ord>(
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
