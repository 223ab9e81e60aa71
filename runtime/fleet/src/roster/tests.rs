//! Nodes that enroll from one control store.

use std::sync::Mutex;

use anthill_contracts::ports::cluster::StoreFuture;
use anthill_contracts::ports::fleet::Signatures as _;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::store::AuditLogReport;

use super::*;
use crate::fleet_dir::AUTHORITY_KEY;
use crate::testing::{ManualClock, NOW, fleet, folder};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Rows of one space. Every read yields, so that concurrent callers conflict.
#[derive(Default)]
struct Rows(Mutex<BTreeMap<String, ControlRow>>);

impl ControlStore for Rows {
    fn get(&self, _: ControlSpace, _: String) -> StoreFuture<'_, Option<ControlRow>> {
        unreachable!("the roster is read whole")
    }

    fn list(&self, _: ControlSpace, after: String, rows_max: usize) -> StoreFuture<'_, Vec<ControlRow>> {
        let rows = self.0.lock().expect("no panic");
        let page = rows.values().filter(|row| row.name > after).take(rows_max);
        let page = page.cloned().collect();
        Box::pin(async {
            tokio::task::yield_now().await;
            Ok(page)
        })
    }

    fn swap(&self, _: ControlSpace, mut row: ControlRow) -> StoreFuture<'_, bool> {
        let mut rows = self.0.lock().expect("no panic");
        let is_current = rows.get(&row.name).map_or(0, |held| held.version) == row.version;
        if is_current {
            row.version += 1;
            rows.insert(row.name.clone(), row);
        }
        Box::pin(async move { Ok(is_current) })
    }

    fn remove(&self, _: ControlSpace, _: String, _: u64) -> StoreFuture<'_, bool> {
        unreachable!("no row is removed")
    }

    fn record(&self, _: AuditEntry, change: Option<ControlChange>) -> StoreFuture<'_, bool> {
        let Some(ControlChange::Swap(space, row)) = change else {
            unreachable!("every entry comes with its change")
        };
        self.swap(space, row)
    }

    fn verify_trail(&self) -> StoreFuture<'_, AuditLogReport> {
        unreachable!("the roster does not verify")
    }
}

fn node(node: u64, clock: &Arc<ManualClock>) -> Enrollment {
    Enrollment {
        folder: folder(),
        node,
        name: format!("node-{node}"),
        clock: Arc::clone(clock) as _,
    }
}

fn entry() -> AuditEntry {
    AuditEntry::new((&Caller::owner(), NOW), "", "", "")
}

fn accepts(node: &Credentials, other: &Credentials) -> bool {
    node.identify(&[other.certificate().into()]).is_ok()
}

#[tokio::test]
async fn concurrently_started_nodes_agree_and_renew_certificates() {
    let rows = Rows::default();
    let clock = ManualClock::at(NOW);
    let first = node(1, &clock);
    let second = node(2, &clock);
    let (one, two) = tokio::join!(first.join(&rows), second.join(&rows));
    let one = one.expect("it joins");
    let two = two.expect("it joins");
    assert!(accepts(&one, &two) && accepts(&two, &one));
    assert!(!first.folder.join(AUTHORITY_KEY).exists());
    let ends = one.expires_at();
    for (days, is_renewed) in [(14, false), (2, true)] {
        clock.advance(days * DAY_MS);
        first.refresh(&rows).await.expect("it refreshes");
        one.refresh().expect("the folder is valid");
        assert_eq!(
            (one.expires_at() > ends, one.is_renewal_due()),
            (is_renewed, false)
        );
    }
}

#[tokio::test]
async fn a_rotation_rejects_old_certificates_and_keeps_signatures_and_revocations() {
    let rows = Rows::default();
    let clock = ManualClock::at(NOW);
    let [first, second, third] = [1, 2, 3].map(|number| node(number, &clock));
    let one = first.join(&rows).await.expect("it joins");
    let revoked = second.join(&rows).await.expect("it joins");
    let departed = third.join(&rows).await.expect("it joins");
    Roster::revoke(&rows, 2, entry()).await.expect("it is stored");
    first.refresh(&rows).await.expect("it refreshes");
    one.refresh().expect("the folder is valid");
    assert!(!accepts(&one, &revoked) && accepts(&one, &departed));

    Roster::rotate(&rows, entry()).await.expect("it is stored");
    first.refresh(&rows).await.expect("it refreshes");
    one.refresh().expect("the folder is valid");
    let new = node(4, &clock).join(&rows).await.expect("it joins");
    assert!(accepts(&one, &new) && !accepts(&one, &departed) && new.is_revoked(2));
    for writer in [&revoked, &departed] {
        assert!(new.is_signed((writer.node(), NOW), b"fact", &writer.sign(b"fact")));
    }
    assert_eq!(second.join(&rows).await.err(), Some(revoked_error(2)));
    assert!(accepts(&one, &third.join(&rows).await.expect("it returns")));
}

#[tokio::test]
async fn a_member_of_another_fleet_joins_only_after_a_migration() {
    let clock = ManualClock::at(NOW);
    let cluster = Rows::default();
    let member = node(1, &clock);
    let own = Credentials::create(&member.folder, 1, "one", Arc::clone(&clock) as _).expect("it is new");
    let refused = member.join(&cluster).await.expect_err("the authority is unknown");
    assert_eq!(refused, other_fleet_error(&member.folder));
    Roster::import(&cluster, &own).await.expect("it is stored");
    let joined = member.join(&cluster).await.expect("it joins");
    assert_ne!(joined.authority_certificate(), own.authority_certificate());

    let empty = Rows::default();
    let nodes = fleet(3);
    nodes[0].revoke_node(3).expect("it has the authority");
    for _ in 0..2 {
        Roster::import(&empty, &nodes[0]).await.expect("it is stored");
    }
    let new = node(4, &clock).join(&empty).await.expect("it joins");
    assert!(accepts(&nodes[1], &new) && accepts(&new, &nodes[1]) && !accepts(&new, &nodes[2]));
}
