//! Verification of the database server's certificate.
//!
//! `rustls` applies the rules of the public web. Plain `openssl` commands create certificates that break these rules
//! but that `libpq` accepts: X.509 version 1, a CA certificate used by the server itself, or a name only in the CN.
//! These are accepted if the operator supplies an `sslrootcert`.

use std::net::IpAddr;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::x509::X509Version;

use super::CertVerification;

#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) check: CertVerification,
    pub(super) roots: Arc<RootCertStore>,
    /// The certificates in `sslrootcert`.
    pub(super) custom_roots: Vec<CertificateDer<'static>>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Whether `libpq`'s more lenient rules apply. They do not evaluate name constraints, so no CA may have any.
    fn allows_libpq_rules(&self, chain: &[CertificateDer<'_>]) -> bool {
        let is_unconstrained = |der: &CertificateDer<'_>| {
            parse(der).is_ok_and(|authority| matches!(authority.name_constraints(), Ok(None)))
        };
        !self.custom_roots.is_empty()
            && self.custom_roots.iter().all(is_unconstrained)
            && chain.iter().all(is_unconstrained)
    }

    /// Whether a certificate is itself in `sslrootcert`, or is an X.509 version 1 certificate signed by a CA
    /// in that file.
    fn is_directly_trusted(&self, der: &CertificateDer<'_>, own: &X509Certificate<'_>) -> bool {
        let has_signed = |root: X509Certificate<'_>| {
            (root.is_ca() || root.version() == X509Version::V1)
                && root.subject().as_raw() == own.issuer().as_raw()
                && is_signed(
                    self.algorithms.all,
                    &root,
                    own.tbs_certificate.as_ref(),
                    &own.signature_value.data,
                )
        };
        let mut roots = self.custom_roots.iter().filter_map(|root| parse(root).ok());
        self.custom_roots.iter().any(|root| root.as_ref() == der.as_ref())
            || (own.version() == X509Version::V1 && roots.any(has_signed))
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.check == CertVerification::Nothing {
            return Ok(ServerCertVerified::assertion());
        }
        let own = parse(der)?;
        let is_private = self.allows_libpq_rules(chain);
        if is_private && self.is_directly_trusted(der, &own) {
            check_dates(&own, now)?;
        } else {
            let strict = ParsedCertificate::try_from(der)?;
            verify_server_cert_signed_by_trust_anchor(&strict, &self.roots, chain, now, self.algorithms.all)?;
        }
        if self.check == CertVerification::IssuerAndName && !(is_private && has_name(&own, name)) {
            let strict = ParsedCertificate::try_from(der).map_err(|_| CertificateError::NotValidForName)?;
            verify_server_name(&strict, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let own = parse(der)?;
        let mut schemes = self.algorithms.mapping.iter();
        if schemes.any(|(scheme, algorithms)| {
            *scheme == signed.scheme && is_signed(algorithms, &own, message, signed.signature())
        }) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let own = parse(der)?;
        let key = SubjectPublicKeyInfoDer::from(own.public_key().raw);
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Parses a certificate of any version.
pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    let parsed = x509_parser::parse_x509_certificate(der);
    parsed
        .map(|(_, certificate)| certificate)
        .map_err(|_| CertificateError::BadEncoding)
}

/// Whether `signature` is a valid signature of `message` by `signer` under one of `algorithms`.
fn is_signed(
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    signer: &X509Certificate<'_>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = &signer.public_key().subject_public_key.data;
    algorithms
        .iter()
        .any(|algorithm| algorithm.verify_signature(key, message, signature).is_ok())
}

fn check_dates(own: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < own.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now > own.validity().not_after.timestamp() {
        return Err(CertificateError::Expired);
    }
    Ok(())
}

/// Whether a host matches a DNS name of a certificate, or its CN if it has no alternative name of the host's type.
fn has_name(own: &X509Certificate<'_>, name: &ServerName<'_>) -> bool {
    let host = name.to_str();
    let is_address = host.parse::<IpAddr>().is_ok();
    let is_match = |pattern: &str| match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(parent), Some((_, of_host))) => !is_address && parent.eq_ignore_ascii_case(of_host),
        _ => pattern.eq_ignore_ascii_case(&host),
    };
    let Ok(extension) = own.subject_alternative_name() else {
        return false;
    };
    let mut uses_common_name = true;
    for alternative in extension
        .iter()
        .flat_map(|extension| &extension.value.general_names)
    {
        match alternative {
            GeneralName::DNSName(pattern) if is_match(pattern) => return true,
            GeneralName::DNSName(_) => uses_common_name &= is_address,
            GeneralName::IPAddress(_) => uses_common_name &= !is_address,
            _ => {}
        }
    }
    let common_name = own.subject().iter_common_name().next();
    uses_common_name && common_name.is_some_and(|name| name.as_str().is_ok_and(is_match))
}
