//! Certificates for tests, signed by an authority that only the test trusts.

use std::time::Duration;

use anthill_contracts::ports::clock::Timestamp;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};

/// The host names for which certificates are issued.
const NAMES: [&str; 2] = ["localhost", "127.0.0.1"];

/// A certificate authority with its own key.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

/// A certificate for localhost and its key, both as PEM.
pub struct Issued {
    pub certificate: String,
    pub key: String,
}

impl Authority {
    pub fn generate() -> Self {
        let mut params = CertificateParams::new(Vec::<String>::new()).expect("there is no name");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
            .distinguished_name
            .push(DnType::CommonName, "authority of a test");
        let issuer = CertifiedIssuer::self_signed(params, new_key());
        Self(issuer.expect("an authority signs its own certificate"))
    }

    /// Returns the authority's certificate as PEM, for clients to trust.
    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// Issues a certificate for localhost that expires at `ends`.
    pub fn issue(&self, ends: Timestamp) -> Issued {
        let mut params = CertificateParams::new(NAMES.map(str::to_owned)).expect("they are names");
        params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_millis(ends.0);
        let key = new_key();
        let certificate = params.signed_by(&key, &self.0);
        Issued {
            certificate: certificate.expect("an authority signs").pem(),
            key: key.serialize_pem(),
        }
    }
}

fn new_key() -> KeyPair {
    KeyPair::generate().expect("the system gives random bytes")
}
