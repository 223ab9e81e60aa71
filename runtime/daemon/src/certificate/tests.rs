//! Tests of certificate validation, reloading and expiry warnings.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use anthill_contracts::ports::clock::SystemClock;
use anthill_kit::certificates::Authority;
use tempfile::TempDir;
use tokio::task::JoinSet;

use super::*;

/// 2100-01-01.
const END: Timestamp = Timestamp(4_102_444_800_000);

/// A folder for the two files.
struct Folder(TempDir);

impl Folder {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a temporary folder"))
    }

    fn files(&self) -> TlsConfig {
        TlsConfig {
            certificate: self.0.path().join("certificate.pem"),
            key: self.0.path().join("key.pem"),
        }
    }

    /// Writes a new certificate that ends then, with its key.
    fn renew(&self, ends: Timestamp) {
        let issued = Authority::generate().issue(ends);
        fs::write(self.files().certificate, issued.certificate).expect("it is written");
        fs::write(self.files().key, issued.key).expect("it is written");
        self.set_mode(0o600);
    }

    fn set_mode(&self, mode: u32) {
        fs::set_permissions(self.files().key, Permissions::from_mode(mode)).expect("it is one's own");
    }

    fn refused(&self, code: &'static codes::Code, part: &str) {
        let problem = load_certificate(&self.files(), Timestamp(0)).expect_err(part);
        assert_eq!(
            (problem.code, problem.message.contains(part)),
            (code, true),
            "{problem}"
        );
    }
}

#[test]
fn invalid_certificates_and_exposed_keys_are_rejected() {
    let folder = Folder::new();
    folder.refused(&codes::CERTIFICATE_INVALID, "key.pem: No such file");
    folder.renew(END);
    for (mode, is_private) in [
        (0o600, true),
        (0o400, true),
        (0o640, true),
        (0o644, false),
        (0o660, false),
    ] {
        folder.set_mode(mode);
        let read = load_certificate(&folder.files(), Timestamp(0));
        assert_eq!(read.is_ok(), is_private, "{mode:o}");
    }
    folder.refused(&codes::CERTIFICATE_INVALID, "invalid mode 660 of the key");
    folder.renew(END);
    let ended = load_certificate(&folder.files(), END).expect_err("its time is over");
    assert_eq!(ended.code, &codes::CERTIFICATE_ENDED, "{ended}");

    let first = fs::read(folder.files().key);
    let second = Folder::new();
    second.renew(END);
    fs::write(second.files().key, first.expect("it is there")).expect("it is written");
    second.refused(
        &codes::CERTIFICATE_INVALID,
        "the key does not match the certificate",
    );
}

#[test]
fn file_size_is_limited() {
    let folder = Folder::new();
    folder.renew(END);
    let bytes = usize::try_from(FILE_BYTES_MAX).expect("it is small");
    for (length, code) in [
        (bytes, &codes::CERTIFICATE_INVALID),
        (bytes + 1, &codes::FILE_TOO_LARGE),
    ] {
        fs::write(folder.files().certificate, vec![b' '; length]).expect("it is written");
        folder.refused(code, "certificate.pem");
    }
}

#[test]
fn expiry_warning_starts_two_weeks_ahead() {
    let day = |days: u64| Timestamp(END.0 - days * DAY_MS);
    assert_eq!(expiry_warning(END, day(WARNING_DAYS)), None);
    let soon = expiry_warning(END, day(WARNING_DAYS - 1)).expect("it ends soon");
    assert!(
        soon.contains("expires in 13 days, at 2100-01-01 00:00:00"),
        "{soon}"
    );
    assert!(expiry_warning(END, END).is_some_and(|told| told.contains("expired at")));
}

#[test]
fn renewed_files_are_loaded_and_invalid_ones_reported() {
    let folder = Folder::new();
    folder.renew(END);
    let certificate = DaemonCertificate::open(folder.files(), Arc::new(SystemClock::new()));
    let certificate = certificate.expect("the files are right");
    let later = Timestamp(END.0 + DAY_MS);
    folder.renew(later);
    certificate.reload();
    assert_eq!(certificate.tls.expires_at(), later);
    folder.set_mode(0o644);
    certificate.reload();
    assert_eq!(certificate.tls.expires_at(), later, "it stays as it was");
    let warnings = certificate.warnings().join("");
    assert!(warnings.contains("invalid mode 644"), "{warnings}");
    folder.renew(END);
    certificate.reload();
    assert_eq!(
        (certificate.tls.expires_at(), certificate.warnings()),
        (END, Vec::new())
    );

    // Its end keeps no other setting from changing, and another file that has ended is refused.
    let past = Timestamp(1_000_000_000_000);
    let read = |files: &TlsConfig| certificate.read(files).map(|renewal| renewal.is_some());
    assert_eq!(read(&folder.files()), Ok(true));
    folder.renew(past);
    assert_eq!(read(&folder.files()), Ok(false));
    let other = Folder::new();
    other.renew(past);
    let refused = read(&other.files()).map_err(|problem| problem.code);
    assert_eq!(refused, Err(&codes::CERTIFICATE_ENDED));
}

/// Other programs renew certificates, and tell no one.
#[tokio::test(start_paused = true)]
async fn renewed_files_reload_automatically_within_a_minute() {
    let folder = Folder::new();
    folder.renew(END);
    let certificate = DaemonCertificate::open(folder.files(), Arc::new(SystemClock::new()));
    let certificate = certificate.expect("the files are right");
    let mut following = JoinSet::new();
    following.spawn(certificate.clone().watch_files());
    // The first look is behind it, and the second one is to come.
    time::sleep(POLL_INTERVAL / 2).await;
    let later = Timestamp(END.0 + DAY_MS);
    folder.renew(later);
    assert_eq!(certificate.tls.expires_at(), END);
    time::sleep(POLL_INTERVAL).await;
    assert_eq!(certificate.tls.expires_at(), later);
}
