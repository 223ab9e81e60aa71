//! Mutual TLS 1.3 between nodes, with certificates from the fleet's authority.
//!
//! Certificates are verified here instead of by the web PKI rules of `rustls`, which involve chains, names and lists
//! that a fleet does not have, and lack immediate revocation. A certificate error is sent to the peer as an alert, so
//! that the operators of both nodes see the same reason.

use std::fmt;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anthill_contracts::ports::clock::{Clock, Timestamp};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::time_provider::TimeProvider;
use rustls::version::TLS13;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error,
    ServerConfig, SignatureScheme,
};

use crate::authority::{AuthorityKey, NODE_NAME, fingerprint};
use crate::records::FleetRecords;

/// The ALPN protocol for a joining node, which has no certificate yet.
pub(crate) const JOIN_PROTOCOL: &[u8] = b"anthill-join/1";

/// Close reason: the peer rejects this node as revoked, before this node has received the revocation.
pub(crate) const PEER_REPORTS_REVOKED: &str = "the other node says that this one was revoked";

/// The kind of traffic on a link. Each class has its own connections, so that neither blocks the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LinkClass {
    /// Members, revocations, requests and responses.
    Control,
    /// Gossip messages.
    Facts,
}

impl LinkClass {
    /// Returns the ALPN protocol name.
    pub(crate) const fn protocol(self) -> &'static [u8] {
        match self {
            Self::Control => b"anthill-control/1",
            Self::Facts => b"anthill-facts/1",
        }
    }
}

/// Returns the server name that all nodes share. A node's identity comes from its certificate.
pub(crate) fn server_name() -> ServerName<'static> {
    to_server_name(NODE_NAME)
}

/// Converts one of the certificates' DNS names to a TLS server name.
pub(crate) fn to_server_name(name: &'static str) -> ServerName<'static> {
    ServerName::try_from(name).expect("it is the name of a host")
}

/// Determines which certificates are accepted.
#[derive(Debug)]
pub(crate) enum TrustAnchor {
    /// Certificates from this authority, unless revoked or superseded.
    Fleet(AuthorityKey, Arc<Mutex<FleetRecords>>),
    /// Certificates from the authority with this fingerprint. The peer must also present the authority's own certificate.
    Pinned(String),
}

/// Verifies the peer's certificate.
#[derive(Debug)]
struct FleetCertVerifier {
    trust: TrustAnchor,
    algorithms: WebPkiSupportedAlgorithms,
}

impl FleetCertVerifier {
    fn check(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let authority = match &self.trust {
            TrustAnchor::Fleet(authority, _) => *authority,
            TrustAnchor::Pinned(pin) => {
                let pinned = others.iter().find(|other| fingerprint(other) == *pin);
                AuthorityKey::from_certificate(pinned.ok_or(CertificateError::UnknownIssuer)?)?
            }
        };
        let read = authority.verify_certificate(shown)?;
        let [begins, ends] = [read.begins, read.ends].map(to_unix_time);
        if now < begins {
            return Err(CertificateError::NotValidYetContext {
                time: now,
                not_before: begins,
            });
        }
        if now > ends {
            return Err(CertificateError::ExpiredContext {
                time: now,
                not_after: ends,
            });
        }
        match &self.trust {
            TrustAnchor::Fleet(_, records) => {
                let records = records.lock().unwrap_or_else(PoisonError::into_inner);
                if records.rejects(&read) {
                    return Err(CertificateError::Revoked);
                }
                Ok(())
            }
            TrustAnchor::Pinned(_) => Ok(()),
        }
    }
}

impl ServerCertVerifier for FleetCertVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(end_entity, intermediates, now)?;
        verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for FleetCertVerifier {
    /// A joining node has no certificate. All other connections are identified after the handshake.
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(end_entity, intermediates, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls12_signature(self, message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls13_signature(self, message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ServerCertVerifier::supported_verify_schemes(self)
    }
}

/// Adapts the node's clock to `rustls`.
struct NodeTime(Arc<dyn Clock>);

impl fmt::Debug for NodeTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NodeTime({})", self.0.now())
    }
}

impl TimeProvider for NodeTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(to_unix_time(self.0.now()))
    }
}

/// A certificate chain and its private key.
pub(crate) type TlsIdentity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Builds the server configuration for links and joins.
pub(crate) fn server_config(
    trust: TrustAnchor,
    (chain, key): TlsIdentity,
    clock: Arc<dyn Clock>,
) -> Result<ServerConfig, Error> {
    #[expect(deprecated, reason = "see `rustls` in Cargo.toml")]
    let provider = ring::default_provider();
    let algorithms = provider.signature_verification_algorithms;
    let verifier = FleetCertVerifier { trust, algorithms };
    let mut config = ServerConfig::builder_with_details(Arc::new(provider), Arc::new(NodeTime(clock)))
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_single_cert(chain, key)?;
    let protocols = [
        LinkClass::Control.protocol(),
        LinkClass::Facts.protocol(),
        JOIN_PROTOCOL,
    ];
    config.alpn_protocols = protocols.map(<[u8]>::to_vec).into();
    // A resumed session presents no certificate, so a revoked node could use one to reconnect.
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Builds the client configuration for a protocol. `identity` is `None` for a joining node.
pub(crate) fn client_config(
    trust: TrustAnchor,
    identity: Option<TlsIdentity>,
    protocol: &[u8],
    clock: Arc<dyn Clock>,
) -> Result<ClientConfig, Error> {
    #[expect(deprecated, reason = "see `rustls` in Cargo.toml")]
    let provider = ring::default_provider();
    let algorithms = provider.signature_verification_algorithms;
    let verifier = FleetCertVerifier { trust, algorithms };
    let builder = ClientConfig::builder_with_details(Arc::new(provider), Arc::new(NodeTime(clock)))
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match identity {
        Some((chain, key)) => builder.with_client_auth_cert(chain, key)?,
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![protocol.to_vec()];
    Ok(config)
}

/// Describes a connection error for this node's operator.
pub(crate) fn describe_connection_error(error: &io::Error) -> String {
    match tls_error(error) {
        Some(Error::InvalidCertificate(flaw)) => describe_certificate_error(flaw),
        Some(Error::AlertReceived(AlertDescription::CertificateExpired)) => {
            "the other node reports that this node's certificate has expired, or one of the two clocks is wrong"
                .to_owned()
        }
        Some(Error::AlertReceived(AlertDescription::CertificateRevoked)) => {
            PEER_REPORTS_REVOKED.to_owned()
        }
        Some(Error::AlertReceived(AlertDescription::UnknownCA)) => {
            "the other node belongs to another fleet".to_owned()
        }
        Some(Error::InvalidMessage(_) | Error::AlertReceived(AlertDescription::NoApplicationProtocol)) => {
            "the peer is not a fleet node".to_owned()
        }
        _ => error.to_string(),
    }
}

/// Returns the error in the peer's certificate, if that is why the connection failed.
pub(crate) fn certificate_error(error: &io::Error) -> Option<&CertificateError> {
    match tls_error(error) {
        Some(Error::InvalidCertificate(flaw)) => Some(flaw),
        _ => None,
    }
}

fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref().and_then(|inner| inner.downcast_ref())
}

/// Describes an error in the peer's certificate.
pub(crate) fn describe_certificate_error(error: &CertificateError) -> String {
    match error {
        CertificateError::NotValidYetContext { time, not_before } => format!(
            "the other node's certificate is not valid until {}, and this node's time is {}",
            to_timestamp(*not_before),
            to_timestamp(*time)
        ),
        CertificateError::ExpiredContext { time, not_after } => format!(
            "the other node's certificate expired at {}, and this node's time is {}",
            to_timestamp(*not_after),
            to_timestamp(*time)
        ),
        CertificateError::Revoked => "the other node was revoked".to_owned(),
        CertificateError::UnknownIssuer => "the other node belongs to another fleet".to_owned(),
        CertificateError::NotValidForNameContext { .. } => {
            "the other node is not the fleet's authority".to_owned()
        }
        _ => "the certificate of the other node cannot be read".to_owned(),
    }
}

fn to_unix_time(moment: Timestamp) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_millis(moment.0))
}

fn to_timestamp(time: UnixTime) -> Timestamp {
    Timestamp(time.as_secs().saturating_mul(1000))
}
