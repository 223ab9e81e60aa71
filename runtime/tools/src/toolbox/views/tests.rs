//! Each job has its own view of its documents, which is dropped when the job ends.

use super::*;
use crate::toolbox::tests::Bench;

#[test]
fn a_job_keeps_its_view_and_another_job_gets_its_own() {
    let one = Bench::new(&[("a.txt", b"One.")]);
    let other = Bench::new(&[("b.txt", b"Two.")]);
    let views = Views::default();
    let first = views.of(&one.sources);
    let listing = first.listing().expect("it can be listed");
    assert!(Arc::ptr_eq(
        &listing,
        &views.of(&one.sources).listing().expect("it is known")
    ));
    assert_eq!(
        views
            .of(&other.sources)
            .listing()
            .expect("it can be listed")
            .documents[0]
            .path,
        "b.txt"
    );
}

#[test]
fn there_are_as_many_views_as_jobs_that_run() {
    let views = Views::default();
    let benches: Vec<Bench> = (0..12).map(|_| Bench::new(&[])).collect();
    let first = views.of(&benches[0].sources);
    for bench in &benches {
        views.of(&bench.sources);
    }
    assert_eq!(lock(&views.0).len(), benches.len());
    let again = views.of(&benches[0].sources);
    assert!(
        Arc::ptr_eq(&first.kept, &again.kept),
        "the first one is remembered"
    );
    drop((first, again));
    drop(benches);
    let last = Bench::new(&[]);
    views.of(&last.sources);
    assert_eq!(lock(&views.0).len(), 1);
}

#[test]
fn paths_are_offered_up_to_the_bound() {
    for count in [SUGGESTIONS_MAX, SUGGESTIONS_MAX + 1] {
        let paths: Vec<String> = (0..count).map(|folder| format!("{folder}/a.txt")).collect();
        let files: Vec<(&str, &[u8])> = paths.iter().map(|path| (path.as_str(), &b"Words."[..])).collect();
        let bench = Bench::new(&files);
        let view = Views::default().of(&bench.sources);
        let told = missing(&view.listing().expect("it can be listed"), "a.txt");
        assert_eq!(told.matches("/a.txt`").count(), SUGGESTIONS_MAX, "{told}");
    }
}
