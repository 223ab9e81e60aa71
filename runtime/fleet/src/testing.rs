//! Test fleets: nodes with certificates from one authority, in folders that are removed when the test's thread exits.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anthill_contracts::ports::clock::{Clock, Timestamp};
use tempfile::TempDir;

use crate::Credentials;
use crate::authority::{CertificateSubject, public_key};
use crate::credentials::{install, load_or_create_key};
use crate::fleet_dir::{FleetDir, NODE_KEY};
use crate::membership::CertificateStore as _;
use crate::records::FleetRecords;

/// The time at which test clocks start.
pub(crate) const NOW: Timestamp = Timestamp(1_800_000_000_000);

thread_local! {
    static FOLDERS: RefCell<Vec<TempDir>> = const { RefCell::new(Vec::new()) };
}

/// A wall clock that is set by hand.
pub(crate) struct ManualClock(AtomicU64);

impl ManualClock {
    pub(crate) fn at(now: Timestamp) -> Arc<Self> {
        Arc::new(Self(AtomicU64::new(now.0)))
    }

    pub(crate) fn advance(&self, milliseconds: u64) {
        self.0.fetch_add(milliseconds, Ordering::Relaxed);
    }

    pub(crate) fn rewind(&self, milliseconds: u64) {
        self.0.fetch_sub(milliseconds, Ordering::Relaxed);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Timestamp {
        Timestamp(self.0.load(Ordering::Relaxed))
    }

    fn mono(&self) -> Duration {
        Duration::from_millis(self.now().0)
    }
}

/// Creates a temporary folder that is removed when the test's thread exits.
pub(crate) fn folder() -> PathBuf {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().to_owned();
    FOLDERS.with_borrow_mut(|folders| folders.push(folder));
    path
}

/// Creates a fleet of nodes with the IDs 1 to `n`. The first node holds the certificate authority.
pub(crate) fn fleet(n: usize) -> Vec<Credentials> {
    let clock = ManualClock::at(NOW);
    let keeper = Credentials::create(&folder(), 1, "node-1", Arc::clone(&clock) as _);
    let mut nodes = vec![keeper.expect("the folder is new")];
    for node in (2..).take(n - 1) {
        nodes.push(enrol(&nodes[0], node, Arc::clone(&clock) as _));
    }
    nodes
}

/// Adds a node to `keeper`'s fleet without the join protocol. Its certificate is issued at the time on `clock`.
pub(crate) fn enrol(keeper: &Credentials, node: u64, clock: Arc<dyn Clock>) -> Credentials {
    let path = folder();
    let name = format!("node-{node}");
    let place = FleetDir::new(&path);
    let key = load_or_create_key(&place, NODE_KEY).expect("the folder is there");
    let authority = keeper.authority().expect("it keeps the authority");
    let subject = CertificateSubject {
        node,
        name: &name,
        public_key: public_key(&key),
        is_authority: false,
        tenants: None,
        groups: &BTreeSet::new(),
    };
    let certificate = authority.issue(&subject, clock.now());
    keeper
        .learn_certificate(&certificate)
        .expect("the authority has signed it");
    let installed = install(
        &place,
        [authority.certificate(), &certificate],
        &FleetRecords::default(),
    );
    installed.expect("the folder can be written");
    Credentials::open_installed(&path, clock).expect("the files are right")
}
