//! The length limit of job listings.

use std::path::Path;

use anthill_conformance::samples;
use anthill_contracts::job::event::JobEvent;

use super::*;
use crate::listing::{JOBS_MAX, ROWS_DEFAULT};

/// Tables with this many jobs, which differ in nothing but their ids.
fn tables(jobs: usize) -> Connection {
    let mut tables = Connection::open_in_memory().expect("it is in memory");
    views::set_up(&mut tables).expect("tables can be made");
    let mut fold = JobFold::new(samples::job_id());
    let mut delta = ProjectionDelta::default();
    let submitted = JobEvent::JobSubmitted {
        spec: Arc::new(samples::spec("default")),
    };
    let frame = Frame {
        job_id: samples::job_id(),
        seq: 1,
        epoch: 1,
        at: Timestamp(1),
        events: vec![submitted],
        hash: Digest::of(b""),
    };
    fold.apply(frame, &mut delta);
    for number in 0..jobs as u128 {
        views::write(&tables, JobId::new(1, number), 0, &fold, &delta).expect("rows can be written");
    }
    tables
}

#[test]
fn job_list_length_is_limited() {
    let reader = StoreReader {
        journal: Connection::open_in_memory().expect("it is in memory"),
        folder: Arc::new(BlobFolder::new(Path::new("nowhere"))),
        views: Some(tables(JOBS_MAX + 1)),
    };
    let listed = |rows_max: usize| {
        let filter = JobFilter {
            rows_max,
            ..JobFilter::default()
        };
        let rows = reader.jobs(&filter, ProjectionStatus::CaughtUp);
        rows.expect("the tables can be read").len()
    };
    assert_eq!([0, JOBS_MAX + 1].map(listed), [ROWS_DEFAULT, JOBS_MAX]);
}
