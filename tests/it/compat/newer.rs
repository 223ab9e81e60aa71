//! Data in a newer format is rejected as newer, never reported as corrupt, and left unchanged.

use std::fs;

use anthill_contracts::digest::Digest;
use anthill_contracts::job::event::EVENT_FORMAT;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::control::{ControlRow, ControlSpace, ControlStore as _};
use anthill_contracts::ports::knowledge::{FactRow, KnowledgeBatch, KnowledgeStore as _};
use anthill_kit::cli::Workplace;
use anthill_signals::facts::codec::{SNAPSHOT_MAGIC, VERSION_END};
use anthill_store::journal::{FrameHeader, GENESIS, frame_hash};
use anthill_store::{ControlDb, KnowledgeDb, StoreOptions};
use rusqlite::{Connection, params};

use super::fixture::{job_id, unpack};
use crate::cli::workplace;

const SERVE: &str = "serve --config anthill.toml";

fn fixture() -> Workplace {
    let place = unpack(workplace(), "a1f324c");
    let config = "[telemetry]\nmetrics_addr = \"127.0.0.1:0\"\n[serve]\nlisten = \"off\"\n";
    place.write("anthill.toml", config);
    place
}

fn database(place: &Workplace, file: &str) -> Connection {
    Connection::open(place.path(".anthill").join(file)).expect("the database opens")
}

#[track_caller]
fn assert_refused_as_newer(place: &Workplace, command: &str) {
    let finished = place.run(command.split(' '));
    let output = finished.stdout() + &finished.stderr();
    assert_eq!(finished.exit(), Some(4), "{command}: {output}");
    assert!(finished.stderr().contains("AH0206"), "{command}: {output}");
    for wrong in ["damaged", "corrupt"] {
        assert!(!output.contains(wrong), "{command}: {output}");
    }
}

#[test]
fn newer_database_is_rejected_and_unchanged() {
    let databases: [(&str, &[&str]); 4] = [
        ("journal.db", &["job list", "audit verify", "run job.toml"]),
        ("views.db", &["job list", "audit verify", "run job.toml"]),
        ("control.db", &["key list", "audit list"]),
        (
            "knowledge.db",
            &[
                "knowledge list",
                "knowledge import knowledge.export",
                "run job.toml",
            ],
        ),
    ];
    for (file, commands) in databases {
        let place = fixture();
        let raised = database(&place, file).pragma_update(None, "user_version", 99);
        raised.expect("the format is raised");
        let path = place.path(".anthill").join(file);
        let digest = || Digest::of(&fs::read(&path).expect("the file is still there"));
        let before = digest();
        for command in commands.iter().chain(&["doctor", SERVE]) {
            assert_refused_as_newer(&place, command);
        }
        assert_eq!(digest(), before, "{file} has changed");
    }
}

#[test]
fn frame_with_unknown_event_or_field_is_rejected() {
    // `[{"later": []}]` and `[{"job_cancelled": [1, 2]}]`
    let unknown: [&[u8]; 2] = [b"\x91\x81\xa5later\x90", b"\x91\x81\xadjob_cancelled\x92\x01\x02"];
    for events in unknown {
        let place = fixture();
        let job = job_id(&place, "killed");
        let header = FrameHeader {
            job_id: job.parse().expect("a job id"),
            seq: 1,
            epoch: 1,
            at: Timestamp(1),
        };
        // Readers stop at the first frame, so the rest of the chain need not be hashed again.
        let body = [&[EVENT_FORMAT], events].concat();
        let hash = frame_hash(GENESIS, &header, &body);
        let sql = "UPDATE frames SET epoch = 1, at = 1, body = ?1, hash = ?2
                   WHERE id = (SELECT (job_no << 32) + 1 FROM leases WHERE job_id = ?3)";
        let values = params![body, hash.as_bytes(), header.job_id.as_bytes()];
        assert_eq!(database(&place, "journal.db").execute(sql, values), Ok(1));
        for command in ["audit verify --job", "job events", "job resume"] {
            assert_refused_as_newer(&place, &format!("{command} {job}"));
        }
        // Without its cached row, a list must not leave the job out.
        let forgotten = database(&place, "views.db").execute_batch("DELETE FROM cursors; DELETE FROM jobs");
        forgotten.expect("the rows are deleted");
        assert_refused_as_newer(&place, "job list");
    }
}

#[test]
fn newer_export_is_rejected() {
    let place = fixture();
    let mut export = fs::read(place.path("knowledge.export")).expect("the fixture has an export");
    export[SNAPSHOT_MAGIC.len()] = VERSION_END;
    place.write("knowledge.export", export);
    assert_refused_as_newer(&place, "knowledge import knowledge.export");
}

#[test]
fn records_with_extra_fields_are_rejected() {
    /// Appends a field to a `MessagePack` array of fewer than 15 fields.
    fn extended(mut record: Vec<u8>) -> Vec<u8> {
        assert!((0x91..0x9f).contains(&record[0]), "{record:?}");
        record[0] += 1;
        record.push(0xc3);
        record
    }

    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    for space in [ControlSpace::Keys, ControlSpace::Holds, ControlSpace::Bundles] {
        let place = fixture();
        let control = ControlDb::open(&place.path(".anthill")).expect("it opens");
        let rows = runtime.block_on(control.list(space, String::new(), 1));
        let row = rows.expect("the rows are read").remove(0);
        // This release already knows one more field of a key.
        let value = extended(extended(row.value.clone()));
        assert_eq!(
            runtime.block_on(control.swap(space, ControlRow { value, ..row })),
            Ok(true)
        );
        assert_refused_as_newer(&place, SERVE);
    }

    let place = fixture();
    let knowledge = KnowledgeDb::open(&place.path(".anthill"), StoreOptions::default()).expect("it opens");
    let mut rows = runtime
        .block_on(knowledge.load_facts())
        .expect("the rows are read")
        .into_iter();
    let node = rows.find(|row| row.key == b"\xffn").expect("the node has a row");
    let batch = KnowledgeBatch {
        facts: vec![FactRow {
            key: node.key,
            value: node.value.map(extended),
        }],
        ..KnowledgeBatch::default()
    };
    assert_eq!(runtime.block_on(knowledge.commit(batch)), Ok(()));
    drop(knowledge);
    for command in [
        "run job.toml",
        "knowledge import knowledge.export",
        SERVE,
        "knowledge list",
    ] {
        assert_refused_as_newer(&place, command);
    }
}
