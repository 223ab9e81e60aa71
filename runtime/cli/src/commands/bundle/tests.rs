//! Tests of the bundle list and its job counts.

use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::JobId;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::clock::{SystemClock, Timestamp};
use anthill_contracts::ports::services::BundleVersion;
use anthill_kit::jobs::append_frames;
use anthill_store::{SqliteStore, StoreOptions};
use futures::future::join_all;

use super::*;

#[tokio::test]
async fn jobs_are_counted_up_to_the_limit() {
    let folder = tempfile::tempdir().expect("a folder");
    let clock = Arc::new(SystemClock::new());
    let store = SqliteStore::open(folder.path(), clock, StoreOptions::default()).expect("the store opens");
    let spec = serde_json::from_value(json!({ "name": "notes", "goal": "What is still to do?" }));
    let mut spec: JobSpec = spec.expect("the spec is complete");
    spec.bundle = Some(BundleRef::Kept {
        name: "todo".to_owned(),
        address: Digest::of(b"todo"),
    });
    let submitted = vec![JobEvent::JobSubmitted { spec: Arc::new(spec) }];
    let numbers = 0..=JOBS_MAX as u128;
    let submit = |number| append_frames(&store, JobId::new(1, number), [(submitted.clone(), Vec::new())]);
    join_all(numbers.map(submit)).await;
    let found = recently_used_bundles(&store)
        .await
        .expect("the store can be read");
    let jobs: Vec<u64> = found.into_iter().map(|(_, _, jobs)| jobs).collect();
    assert_eq!(jobs, [JOBS_MAX as u64]);
}

#[test]
fn each_version_has_one_row_with_its_job_count() {
    let addresses = ["first", "second", "other"].map(|text| Digest::of(text.as_bytes()));
    let row = |name: &str, version: Option<u64>, is_in_use| BundleRow {
        name: name.to_owned(),
        version: version.map(|number| BundleVersion {
            number,
            address: addresses[usize::from(number > 1)],
            pushed_at: Timestamp(1),
        }),
        is_in_use,
    };
    let named = vec![
        row("listed", None, true),
        row("notes", Some(2), true),
        row("notes", Some(1), false),
    ];
    let ran = |name: &str, address: Digest, jobs| (name.to_owned(), address.to_string(), jobs);
    let ran = vec![ran("other", addresses[2], 3), ran("notes", addresses[0], 5)];
    let told = list_rows(named, Some(ran)).into_iter();
    let told: Vec<_> = told
        .map(|line| (line.name, line.version, line.is_in_use, line.jobs))
        .collect();
    let line = |name: &str, version, is_in_use, jobs| (name.to_owned(), version, is_in_use, Some(jobs));
    let expected = [
        line("listed", None, true, 0),
        line("notes", Some(2), true, 0),
        line("notes", Some(1), false, 5),
        line("other", None, false, 3),
    ];
    assert_eq!(told, expected);
    let elsewhere = list_rows(vec![row("notes", Some(1), true)], None);
    assert_eq!(elsewhere[0].jobs, None, "their number is not known here");
}
