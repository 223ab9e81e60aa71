//! TLS settings for HTTP clients. Nothing is installed process-wide.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, RootCertStore};
use rustls_platform_verifier::Verifier;

/// The certificate authorities that a client trusts.
#[derive(Debug)]
pub enum Roots {
    /// Only the given certificates. This avoids loading the system's, which fails on a machine that has none.
    Only(Vec<CertificateDer<'static>>),
    /// The system's certificates and the given ones.
    SystemAnd(Vec<CertificateDer<'static>>),
}

/// Returns settings for reqwest's `tls_backend_preconfigured`. They use the crypto provider that the
/// application has installed, or `ring` if it has installed none.
pub fn client_tls(roots: Roots) -> Result<ClientConfig, rustls::Error> {
    let installed = CryptoProvider::get_default().cloned();
    #[expect(deprecated, reason = "see `rustls` in Cargo.toml")]
    let provider = installed.unwrap_or_else(|| Arc::new(ring::default_provider()));
    let builder =
        ClientConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions()?;
    let builder = match roots {
        Roots::Only(certificates) => {
            let mut store = RootCertStore::empty();
            for certificate in certificates {
                store.add(certificate)?;
            }
            builder.with_root_certificates(store)
        }
        Roots::SystemAnd(certificates) => {
            let verifier = Verifier::new_with_extra_roots(certificates, provider)?;
            builder
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(verifier))
        }
    };
    let mut config = builder.with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}
