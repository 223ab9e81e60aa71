//! Verification of token signatures with `ring`.
//!
//! One table lists the accepted algorithms, and all of them use a public key. A token that claims a shared-secret
//! algorithm is rejected before verification, because the provider's public key could be passed off as that secret.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::signature::{Error as SignatureError, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256,
    RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256,
    RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RsaParameters, RsaPublicKeyComponents,
    UnparsedPublicKey, VerificationAlgorithm,
};

/// The `ring` verification method of an algorithm.
enum VerificationMethod {
    Rsa(&'static RsaParameters),
    Curve(&'static dyn VerificationAlgorithm),
}

/// Returns the verification method of an accepted algorithm.
fn method(algorithm: Algorithm) -> Option<VerificationMethod> {
    match algorithm {
        Algorithm::RS256 => Some(VerificationMethod::Rsa(&RSA_PKCS1_2048_8192_SHA256)),
        Algorithm::RS384 => Some(VerificationMethod::Rsa(&RSA_PKCS1_2048_8192_SHA384)),
        Algorithm::RS512 => Some(VerificationMethod::Rsa(&RSA_PKCS1_2048_8192_SHA512)),
        Algorithm::PS256 => Some(VerificationMethod::Rsa(&RSA_PSS_2048_8192_SHA256)),
        Algorithm::PS384 => Some(VerificationMethod::Rsa(&RSA_PSS_2048_8192_SHA384)),
        Algorithm::PS512 => Some(VerificationMethod::Rsa(&RSA_PSS_2048_8192_SHA512)),
        Algorithm::ES256 => Some(VerificationMethod::Curve(&ECDSA_P256_SHA256_FIXED)),
        Algorithm::ES384 => Some(VerificationMethod::Curve(&ECDSA_P384_SHA384_FIXED)),
        Algorithm::EdDSA => Some(VerificationMethod::Curve(&ED25519)),
        _ => None,
    }
}

/// Whether tokens with this algorithm can be accepted.
pub(super) fn is_accepted(algorithm: Algorithm) -> bool {
    method(algorithm).is_some()
}

/// Installs this module as the signature verifier of `jsonwebtoken`. Must be called before the first verification.
pub(super) fn install() {
    static RING: CryptoProvider = CryptoProvider {
        signer_factory: |_, _| Err(ErrorKind::UnsupportedAlgorithm.into()),
        verifier_factory: |algorithm, key| PublicKeyVerifier::boxed(*algorithm, key),
        key_utils: KeyUtils::new_unimplemented(),
    };
    // This fails harmlessly if it is already installed.
    let _ = RING.install_default();
}

/// A public key with the algorithm that a token names.
struct PublicKeyVerifier {
    algorithm: Algorithm,
    method: VerificationMethod,
    key: DecodingKey,
}

impl PublicKeyVerifier {
    fn boxed(algorithm: Algorithm, key: &DecodingKey) -> Result<Box<dyn JwtVerifier>, Error> {
        Ok(Box::new(Self {
            algorithm,
            method: method(algorithm).ok_or(ErrorKind::InvalidAlgorithm)?,
            key: key.clone(),
        }))
    }
}

impl Verifier<Vec<u8>> for PublicKeyVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), SignatureError> {
        let checked = match (&self.method, self.key.kind()) {
            (VerificationMethod::Rsa(parameters), DecodingKeyKind::RsaModulusExponent { n, e }) => {
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signature)
            }
            (VerificationMethod::Curve(curve), DecodingKeyKind::SecretOrDer(point)) => {
                UnparsedPublicKey::new(*curve, point).verify(message, signature)
            }
            // The key is for a different algorithm.
            _ => return Err(SignatureError::new()),
        };
        checked.map_err(|_| SignatureError::new())
    }
}

impl JwtVerifier for PublicKeyVerifier {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}
