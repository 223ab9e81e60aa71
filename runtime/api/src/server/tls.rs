//! TLS for the server: its certificate and the handshake.
//!
//! It uses `rustls` with `ring`, for TLS 1.2 and 1.3. The certificate can be replaced while the server runs, which does
//! not affect existing connections. ALPN offers only HTTP/1.1.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anthill_contracts::ports::clock::Timestamp;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError as Refusal, RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::metrics;

/// The only protocol that ALPN offers.
const HTTP_1_1: &[u8] = b"http/1.1";

/// An error in loading a certificate and its key.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error("the certificate file contains no PEM certificate")]
    NoCertificate,
    #[error("the key file contains no unencrypted PEM key")]
    NoKey,
    #[error("the key does not match the certificate")]
    KeyMismatch,
    /// The certificate or the key is malformed, or of an unsupported kind.
    #[error(transparent)]
    Unusable(#[from] rustls::Error),
}

/// A certificate chain with its private key.
#[derive(Debug, Clone)]
pub struct Certificate {
    certified_key: Arc<CertifiedKey>,
    expires_at: Timestamp,
}

impl Certificate {
    /// Parses a certificate chain, leaf first, and its key. Both are PEM.
    pub fn from_pem(certificates: &[u8], key: &[u8]) -> Result<Self, CertificateError> {
        let chain = CertificateDer::pem_slice_iter(certificates).collect::<Result<Vec<_>, _>>();
        let chain = chain.map_err(|_| CertificateError::NoCertificate)?;
        let expires_at = parse_expiry(chain.first().ok_or(CertificateError::NoCertificate)?)?;
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| CertificateError::NoKey)?;
        #[expect(deprecated, reason = "see `rustls` in Cargo.toml")]
        let signed = CertifiedKey::from_der(chain, key, &ring::default_provider());
        let signed = signed.map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => CertificateError::KeyMismatch,
            other => CertificateError::Unusable(other),
        })?;
        Ok(Self {
            certified_key: Arc::new(signed),
            expires_at,
        })
    }

    pub const fn expires_at(&self) -> Timestamp {
        self.expires_at
    }
}

/// Returns a certificate's expiry time. `rustls` does not expose it, except in the error for an expired
/// certificate, so this provokes that error by verifying the certificate at a time far in the future.
fn parse_expiry(certificate: &CertificateDer<'_>) -> Result<Timestamp, rustls::Error> {
    let parsed = ParsedCertificate::try_from(certificate)?;
    let never = UnixTime::since_unix_epoch(Duration::from_secs(u64::MAX));
    let verdict =
        verify_server_cert_signed_by_trust_anchor(&parsed, &RootCertStore::empty(), &[], never, &[]);
    match verdict {
        Err(rustls::Error::InvalidCertificate(Refusal::ExpiredContext { not_after, .. })) => {
            Ok(Timestamp(not_after.as_secs().saturating_mul(1000)))
        }
        Err(other) => Err(other),
        Ok(()) => Err(Refusal::BadEncoding.into()),
    }
}

/// The certificate that is currently presented to clients.
#[derive(Debug)]
struct CurrentCertificate(Mutex<Certificate>);

impl CurrentCertificate {
    fn lock(&self) -> MutexGuard<'_, Certificate> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ResolvesServerCert for CurrentCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.lock().certified_key))
    }
}

/// A server's TLS configuration. Clones share the certificate.
#[derive(Clone)]
pub struct ServerTls {
    certificate: Arc<CurrentCertificate>,
    acceptor: TlsAcceptor,
}

impl ServerTls {
    pub fn new(certificate: Certificate) -> Self {
        record_expiry(&certificate);
        let shown = Arc::new(CurrentCertificate(Mutex::new(certificate)));
        #[expect(deprecated, reason = "see `rustls` in Cargo.toml")]
        let mut config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("the provider has ciphers for both versions")
            .with_no_client_auth()
            .with_cert_resolver(Arc::clone(&shown) as _);
        config.alpn_protocols = vec![HTTP_1_1.to_vec()];
        Self {
            certificate: shown,
            acceptor: TlsAcceptor::from(Arc::new(config)),
        }
    }

    /// Returns the current certificate's expiry time.
    pub fn expires_at(&self) -> Timestamp {
        self.certificate.lock().expires_at
    }

    /// Replaces the certificate, and returns whether the new one differs.
    pub fn renew(&self, certificate: Certificate) -> bool {
        record_expiry(&certificate);
        let mut shown = self.certificate.lock();
        let is_other = shown.certified_key.cert != certificate.certified_key.cert;
        *shown = certificate;
        is_other
    }

    /// Performs the TLS handshake with a client.
    pub(super) async fn accept<S>(&self, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        self.acceptor.accept(stream).await
    }
}

fn record_expiry(certificate: &Certificate) {
    let seconds = certificate.expires_at.0 / 1000;
    ::metrics::gauge!(metrics::CERTIFICATE_END).set(seconds as f64);
}

/// Waits for a client's first byte, and returns whether it starts a plain HTTP request. The first byte of a TLS
/// handshake is never a letter.
pub(super) async fn is_plain_http(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    Ok(first[0].is_ascii_alphabetic())
}

#[cfg(test)]
mod tests;
