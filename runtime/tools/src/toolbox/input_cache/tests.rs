//! Each job has its own view of its documents, which is dropped when the job ends.

use super::*;
use crate::toolbox::tests::Bench;

#[test]
fn views_are_cached_per_job() {
    let one = Bench::new(&[("a.txt", b"One.")]);
    let other = Bench::new(&[("b.txt", b"Two.")]);
    let views = InputCaches::default();
    let first = views.view_for(&one.sources);
    let listing = first.listing().expect("it can be listed");
    assert!(Arc::ptr_eq(
        &listing,
        &views.view_for(&one.sources).listing().expect("it is known")
    ));
    assert_eq!(
        views
            .view_for(&other.sources)
            .listing()
            .expect("it can be listed")
            .documents[0]
            .path,
        "b.txt"
    );
}

#[test]
fn only_running_jobs_retain_a_view() {
    let views = InputCaches::default();
    let benches: Vec<Bench> = (0..12).map(|_| Bench::new(&[])).collect();
    let first = views.view_for(&benches[0].sources);
    for bench in &benches {
        views.view_for(&bench.sources);
    }
    assert_eq!(lock(&views.0).len(), benches.len());
    let again = views.view_for(&benches[0].sources);
    assert!(
        Arc::ptr_eq(&first.cache, &again.cache),
        "the first one is remembered"
    );
    drop((first, again));
    drop(benches);
    let last = Bench::new(&[]);
    views.view_for(&last.sources);
    assert_eq!(lock(&views.0).len(), 1);
}

#[test]
fn path_suggestions_are_limited() {
    for count in [SUGGESTIONS_MAX, SUGGESTIONS_MAX + 1] {
        let paths: Vec<String> = (0..count).map(|folder| format!("{folder}/a.txt")).collect();
        let files: Vec<(&str, &[u8])> = paths.iter().map(|path| (path.as_str(), &b"Words."[..])).collect();
        let bench = Bench::new(&files);
        let view = InputCaches::default().view_for(&bench.sources);
        let told = not_found_message(&view.listing().expect("it can be listed"), "a.txt");
        assert_eq!(told.matches("/a.txt`").count(), SUGGESTIONS_MAX, "{told}");
    }
}
