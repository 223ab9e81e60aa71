//! Tests of the size limit on a report that identifies files as generated.

use anthill_kit::jobs::job_row;

use super::*;

#[test]
fn an_oversized_report_is_not_trusted() {
    let folder = tempfile::tempdir().expect("a folder");
    let question = Digest::of(b"why?");
    let files = [("colony.md".to_owned(), b"Because.".to_vec())];
    let (_, report) = build(
        &job_row(),
        &Effects::default(),
        None,
        question,
        &crate::export::file_digests(&files),
    )
    .expect("a report can be written");
    let vouches_at = |bytes: u64| {
        // Line ends behind it are no part of what it says.
        let mut longer = report.clone();
        longer.resize(usize::try_from(bytes).expect("a small file"), b'\n');
        fs::write(folder.path().join(REPORT), longer).expect("it can be written");
        vouches_for(folder.path(), "colony.md", Digest::of(b"Because."), question)
    };
    assert!(vouches_at(BYTES_MAX) && !vouches_at(BYTES_MAX + 1));
}
