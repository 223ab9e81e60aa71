//! Group commit: forming groups, and acknowledging only after the commit. The tests drive the writer directly, without
//! its thread.

use anthill_contracts::job::event::JobEvent;
use anthill_contracts::ports::clock::{SystemClock, Timestamp};
use anthill_kit::recorded::Recorded;
use tokio::sync::oneshot::error::TryRecvError;

use super::*;
use crate::encoding::encode_events;

struct Bed {
    _folder: tempfile::TempDir,
    writer: JournalWriter,
    handle: WriterHandle,
}

fn bed(options: StoreOptions) -> Bed {
    let folder = tempfile::tempdir().expect("a folder");
    let projector = Arc::new(ProjectorQueue::new(options.project_linger));
    let ports = WriterPorts {
        health: Arc::default(),
        projector,
        clock: Arc::new(SystemClock::new()),
    };
    let (writer, handle) = JournalWriter::open(folder.path(), options, ports).expect("a writer");
    Bed {
        _folder: folder,
        writer,
        handle,
    }
}

impl Bed {
    fn queue(&self, work: WriteOp) -> oneshot::Receiver<WriteResult> {
        self.handle.try_push(work).expect("there is room")
    }

    fn group(&mut self) -> Vec<WriteCommand> {
        self.writer
            .next_group()
            .ok()
            .flatten()
            .expect("something is queued")
    }

    fn write_one(&mut self) -> usize {
        let group = self.group();
        let size = group.len();
        assert!(self.writer.write(group).is_ok(), "it is written");
        size
    }
}

fn job(number: u128) -> JobId {
    JobId::new(1, number)
}

fn lease(number: u128) -> WriteOp {
    WriteOp::TakeLease {
        job_id: job(number),
        holder: NodeId::new(1, 1),
    }
}

fn append(number: u128, seq: u64) -> WriteOp {
    let header = FrameHeader {
        job_id: job(number),
        seq,
        epoch: 1,
        at: Timestamp(seq),
    };
    let body = encode_events(&[JobEvent::JobCancelled { wall_ms: seq }]).expect("it encodes");
    WriteOp::Append(PreparedAppend {
        packed: None,
        header,
        body,
        events: Arc::default(),
        blobs: Vec::new(),
        reused_outputs: Vec::new(),
    })
}

#[test]
fn appends_of_many_jobs_share_one_commit() {
    let mut bed = bed(StoreOptions::default());
    let mut answers = Vec::new();
    for number in 0..5 {
        answers.push(bed.queue(lease(number)));
        answers.extend((1..=10).map(|seq| bed.queue(append(number, seq))));
    }
    assert_eq!(bed.write_one(), 55);
    for mut answer in answers {
        answer.try_recv().expect("it is answered").expect("it is durable");
    }
    let frames: u64 = bed
        .writer
        .conn
        .query_row("SELECT count(*) FROM frames", [], |row| row.get(0))
        .expect("a count");
    assert_eq!(frames, 50);
}

#[test]
fn no_reply_is_sent_before_the_commit() {
    let mut bed = bed(StoreOptions::default());
    let mut answer = bed.queue(lease(1));
    let group = bed.group();
    assert_eq!(answer.try_recv(), Err(TryRecvError::Empty));
    assert!(bed.writer.write(group).is_ok());
    assert_eq!(
        answer.try_recv(),
        Ok(Ok(WriteAck::Leased(Lease {
            epoch: 1,
            last_seq: 0
        })))
    );
}

#[test]
fn a_group_is_bounded_by_count_and_by_bytes() {
    let mut bed = bed(StoreOptions {
        batch_max: 3,
        batch_bytes_max: 25,
        ..StoreOptions::default()
    });
    let recorded = Recorded::begin();
    let mut answers: Vec<_> = (0..4).map(|number| bed.queue(lease(number))).collect();
    assert_eq!(bed.write_one(), 3);
    recorded.check("anthill_store_queue_appends 1");
    assert_eq!(bed.write_one(), 1);
    let bytes = append(1, 1).bytes();
    assert!(bytes < 25 && bytes * 2 > 25, "one fits and two do not: {bytes}");
    answers.extend((1..=2).map(|seq| bed.queue(append(1, seq))));
    assert_eq!(bed.write_one(), 1);
    assert_eq!(
        bed.write_one(),
        1,
        "what did not fit comes first in the next group"
    );
    for mut answer in answers {
        answer.try_recv().expect("it is answered").expect("it is durable");
    }
}

#[test]
fn new_lease_fences_later_appends_in_its_group() {
    let mut bed = bed(StoreOptions::default());
    let first = bed.queue(lease(1));
    let good = bed.queue(append(1, 1));
    let second = bed.queue(lease(1));
    let late = bed.queue(append(1, 2));
    assert_eq!(bed.write_one(), 4);
    let answers: Vec<WriteResult> = [first, good, second, late]
        .into_iter()
        .map(|mut answer| answer.try_recv().expect("answered"))
        .collect();
    assert_eq!(answers[1], Ok(WriteAck::Done));
    assert_eq!(
        answers[2],
        Ok(WriteAck::Leased(Lease {
            epoch: 2,
            last_seq: 1
        }))
    );
    assert_eq!(
        answers[3],
        Err(StoreError::Fenced {
            job_id: job(1),
            epoch: 1,
            current: 2
        })
    );
}

#[test]
fn externally_changed_lease_stops_the_writer() {
    let mut bed = bed(StoreOptions::default());
    let _lease = bed.queue(lease(1));
    bed.write_one();
    bed.writer
        .conn
        .execute("UPDATE leases SET epoch = 7", [])
        .expect("somebody else");
    let mut answer = bed.queue(append(1, 1));
    let group = bed.group();
    assert!(bed.writer.write(group).is_err());
    assert!(matches!(answer.try_recv(), Ok(Err(StoreError::Corrupt { .. }))));
    let frames: u64 = bed
        .writer
        .conn
        .query_row("SELECT count(*) FROM frames", [], |row| row.get(0))
        .expect("a count");
    assert_eq!(frames, 0, "the frame went with its transaction");
    assert!(matches!(
        bed.handle.try_push(lease(2)),
        Err(StoreError::Stopped { .. })
    ));
}

#[test]
fn wal_is_checkpointed_at_its_threshold() {
    let mut bed = bed(StoreOptions {
        checkpoint_bytes: 50_000,
        ..StoreOptions::default()
    });
    let handle = &bed.handle;
    let mut answers = vec![handle.try_push(lease(1)).expect("room")];
    answers.extend((1..=40).map(|seq| handle.try_push(append(1, seq)).expect("room")));
    bed.writer.options.batch_max = 4;
    bed.handle.close();
    assert!(bed.writer.run_loop().is_ok());
    assert_eq!(bed.writer.log_bytes, 0);
    for mut answer in answers {
        answer.try_recv().expect("it is answered").expect("it is durable");
    }
}

#[test]
fn wait_for_a_larger_group_is_limited() {
    assert!(expects_more(1, 2, GATHER_YIELDS_MAX - 1));
    assert!(!expects_more(1, 2, GATHER_YIELDS_MAX));
    assert!(!expects_more(2, 2, 0), "it is as large as the last one");
}

#[test]
fn head_cache_is_cleared_above_its_limit() {
    let mut bed = bed(StoreOptions::default());
    let mut answers = vec![bed.queue(lease(0))];
    bed.write_one();
    let head = bed.writer.heads[&job(0)].clone();
    let others = (1..CACHED_HEADS_MAX).map(|number| (job(number as u128), head.clone()));
    bed.writer.heads.extend(others);
    // The first of these commits still finds as many heads as may be kept, the second one more.
    for (number, kept) in [(1, CACHED_HEADS_MAX + 1), (2, 1)] {
        answers.push(bed.queue(lease((CACHED_HEADS_MAX + number) as u128)));
        bed.write_one();
        assert_eq!(bed.writer.heads.len(), kept);
    }
    for mut answer in answers {
        answer.try_recv().expect("it is answered").expect("it is durable");
    }
}
