//! TLS for database connections: client certificates, and the verification levels of `libpq`'s `sslmode`.

mod verifier;

use std::sync::{Arc, LazyLock};

use anthill_contracts::ports::store::StoreError;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use tokio_postgres_rustls::MakeRustlsConnect;

use self::verifier::{Verifier, parse};
use crate::failure::unusable;

/// The system's root certificates. They are spread over many files, so they are loaded only once.
static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> =
    LazyLock::new(|| root_store(rustls_native_certs::load_native_certs().certs));

/// The properties of the server's certificate that are checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum CertVerification {
    #[default]
    Nothing,
    Issuer,
    IssuerAndName,
}

/// Settings for server verification and the client certificate.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct TlsOptions {
    pub(crate) check: CertVerification,
    /// The file of trusted certificates. Defaults to the system's.
    pub(crate) roots: Option<String>,
    /// The file of the client's certificate and its intermediates.
    pub(crate) certificate: Option<String>,
    /// The file of the client's key. Defaults to the certificate file.
    pub(crate) key: Option<String>,
}

impl TlsOptions {
    /// Reads the files and returns the connector.
    pub(crate) fn connector(&self) -> Result<MakeRustlsConnect, StoreError> {
        #[expect(deprecated, reason = "see `rustls` in Cargo.toml")]
        let provider = ring::default_provider();
        let custom_roots = match &self.roots {
            Some(file) => read_certificates("sslrootcert", file)?,
            None => Vec::new(),
        };
        let roots = if self.check != CertVerification::Nothing && self.roots.is_none() {
            Arc::clone(&SYSTEM_ROOTS)
        } else {
            root_store(custom_roots.clone())
        };
        if self.check != CertVerification::Nothing && roots.is_empty() {
            return Err(unusable(
                "no trusted certificate found: set `sslrootcert` to a PEM file",
            ));
        }
        let verifier = Verifier {
            check: self.check,
            roots,
            custom_roots,
            algorithms: provider.signature_verification_algorithms,
        };
        let identity = self.client_identity(&provider)?;
        let builder = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .map_err(unusable)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match identity {
            Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok(MakeRustlsConnect::new(config))
    }

    /// Reads the client's certificate and key and checks that they match. `rustls`'s check is not used, because it
    /// rejects X.509 version 1.
    fn client_identity(&self, provider: &CryptoProvider) -> Result<Option<CertifiedKey>, StoreError> {
        let Some(file) = &self.certificate else {
            return match self.key {
                Some(_) => Err(unusable(
                    "`sslkey` is set without a certificate: set `sslcert` too",
                )),
                None => Ok(None),
            };
        };
        let chain = read_certificates("sslcert", file)?;
        let key_file = self.key.as_ref().unwrap_or(file);
        let invalid = |why: String| {
            unusable(format!(
                "cannot read `sslkey` `{key_file}`: {why}; expected an RSA, P-256, P-384 or Ed25519 key as PEM, without a passphrase"
            ))
        };
        // Other errors may quote a line of the key.
        let key = PrivateKeyDer::from_pem_file(key_file).map_err(|error| match error {
            rustls::pki_types::pem::Error::Io(error) => invalid(error.to_string()),
            _ => invalid("no key found".to_owned()),
        })?;
        let key = provider.key_provider.load_private_key(key);
        let key = key.map_err(|error| invalid(error.to_string()))?;
        let own = chain.first().and_then(|own| parse(own).ok());
        let is_pair = own
            .zip(key.public_key())
            .is_some_and(|(own, public)| own.public_key().raw == public.as_ref());
        if !is_pair {
            return Err(unusable(format!(
                "`sslcert` `{file}` does not start with the certificate of the key in `{key_file}`: use a matching pair"
            )));
        }
        Ok(Some(CertifiedKey::new(chain, key)))
    }
}

fn read_certificates(option: &str, file: &str) -> Result<Vec<CertificateDer<'static>>, StoreError> {
    let read = CertificateDer::pem_file_iter(file).and_then(Iterator::collect);
    read.map_err(|error| unusable(format!("cannot read `{option}` `{file}`: {error}")))
}

fn root_store(certificates: Vec<CertificateDer<'static>>) -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    Arc::new(roots)
}
