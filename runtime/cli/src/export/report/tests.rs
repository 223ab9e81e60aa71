//! Tests of the size limit on a report that identifies files as generated.

use anthill_kit::jobs::job_row;

use super::*;

#[test]
fn a_report_vouches_for_its_files_up_to_the_bound() {
    let folder = tempfile::tempdir().expect("a folder");
    let question = Digest::of(b"why?");
    let files = [("colony.md".to_owned(), b"Because.".to_vec())];
    let (_, report) = of(
        &job_row(),
        &Effects::default(),
        None,
        question,
        &crate::export::contents(&files),
    )
    .expect("a report can be written");
    let vouches_at = |bytes: u64| {
        // Line ends behind it are no part of what it says.
        let mut longer = report.clone();
        longer.resize(usize::try_from(bytes).expect("a small file"), b'\n');
        fs::write(folder.path().join(REPORT), longer).expect("it can be written");
        vouches(folder.path(), "colony.md", Digest::of(b"Because."), question)
    };
    assert!(vouches_at(BYTES_MAX) && !vouches_at(BYTES_MAX + 1));
}
