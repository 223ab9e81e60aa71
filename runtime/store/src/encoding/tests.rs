//! Golden frames: every frame ever written must stay decodable.
//!
//! `UPDATE_GOLDEN=1 cargo test -p anthill-store golden` regenerates the samples of the base format, and writes any
//! missing samples of later formats.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anthill_conformance::samples;
use anthill_contracts::job::artifact::{ArtifactVersion, ProposedChange, Review};
use anthill_contracts::job::blocker::{Blocker, Shortfall};
use anthill_contracts::job::budget::Dimension;
use anthill_contracts::job::event::BASE_FORMAT;
use anthill_contracts::job::prompts::{PromptVersion, TaskWarning};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::operations::Period;
use proptest::prelude::*;

use super::*;
use crate::journal::{FrameHeader, GENESIS, frame_hash};

fn golden_folder(format: u8) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../tests/golden/frames_v{format}"))
}

#[expect(
    clippy::disallowed_methods,
    reason = "the switch of the golden files is the environment's"
)]
fn is_update() -> bool {
    std::env::var_os("UPDATE_GOLDEN").is_some()
}

/// The hashes of all samples, each as the first frame of a journal.
fn chain_lines(bodies: &[(&'static str, Vec<u8>)]) -> String {
    let header = FrameHeader {
        job_id: samples::job_id(),
        seq: 1,
        epoch: 1,
        at: Timestamp(1),
    };
    let lines = bodies
        .iter()
        .map(|(kind, body)| format!("{kind} {}", frame_hash(GENESIS, &header, body)));
    lines.collect::<Vec<_>>().join("\n") + "\n"
}

#[test]
fn golden_frames_decode() {
    let folder = golden_folder(BASE_FORMAT);
    if is_update() {
        std::fs::create_dir_all(&folder).expect("the golden folder");
        let bodies: Vec<_> = samples::events()
            .iter()
            .map(|event| {
                (
                    event.kind(),
                    encode_events(std::slice::from_ref(event)).expect("a sample encodes"),
                )
            })
            .collect();
        for (kind, body) in &bodies {
            std::fs::write(folder.join(format!("{kind}.frame")), body).expect("a golden file");
        }
        std::fs::write(folder.join("chain.txt"), chain_lines(&bodies)).expect("the golden hashes");
    }
    for format in 1..=BASE_FORMAT {
        check_golden_frames(format);
    }
}

/// Returns one sample for each addition after the base format, with the name of its golden file.
fn later_samples() -> Vec<(&'static str, JobEvent)> {
    let submitted = |field: &str, value| {
        let spec = serde_json::json!({ "name": "a", "goal": "b", field: value });
        let spec = serde_json::from_value(spec).expect("it is a job");
        JobEvent::JobSubmitted { spec }
    };
    vec![
        ("job_user", submitted("user", serde_json::json!("ada"))),
        (
            "job_labels",
            submitted("labels", serde_json::json!({ "team": "web" })),
        ),
        (
            "prompts_selected",
            JobEvent::PromptsSelected {
                version: PromptVersion::V2,
            },
        ),
        (
            "task_warned",
            JobEvent::TaskWarned {
                task_id: samples::reader(0),
                warning: TaskWarning::NoQuotation,
            },
        ),
        (
            "table_read",
            JobEvent::TableRead {
                source: Box::default(),
            },
        ),
        (
            "row_skipped",
            JobEvent::RowSkipped {
                task_id: samples::reader(0),
            },
        ),
    ]
}

#[test]
fn an_addition_has_its_own_format_and_golden_frame() {
    for (name, event) in later_samples() {
        let body = encode_events(std::slice::from_ref(&event)).expect("it encodes");
        assert!(body[0] > BASE_FORMAT, "{name}");
        let path = golden_folder(body[0]).join(format!("{name}.frame"));
        if is_update() && !path.exists() {
            std::fs::create_dir_all(golden_folder(body[0])).expect("the golden folder");
            std::fs::write(&path, &body).expect("a golden file");
        }
        let golden = std::fs::read(path).expect("a golden file");
        assert_eq!(decode_events(&golden), Ok(vec![event.clone()]));
        // Any other event can share its frame.
        let events = [samples::events(), vec![event]].concat();
        assert_eq!(
            decode_events(&encode_events(&events).expect("they encode")),
            Ok(events)
        );
    }
}

/// Nodes of the previous version read these frames while an upgrade is open.
#[test]
fn base_format_events_match_their_golden_bytes() {
    for event in samples::events() {
        let golden = std::fs::read(golden_folder(BASE_FORMAT).join(format!("{}.frame", event.kind())));
        assert_eq!(encode_events(&[event]).ok(), golden.ok());
    }
}

/// Returns the first format that has this kind of event.
const fn first_format(event: &JobEvent) -> u8 {
    match event {
        JobEvent::SharedArtifactChanged { .. }
        | JobEvent::ChildChanged { .. }
        | JobEvent::CallRelayed { .. } => 13,
        JobEvent::RowsRetried { .. } => 14,
        JobEvent::ChoiceMade { .. }
        | JobEvent::ResultSelected { .. }
        | JobEvent::WaitStarted { .. }
        | JobEvent::WaitEnded { .. }
        | JobEvent::ProvenanceRecorded { .. } => 8,
        JobEvent::WorkspaceChanged { .. } | JobEvent::WorkspaceRebased { .. } => 6,
        JobEvent::TextExtracted { .. } => 5,
        JobEvent::CallDecided { .. }
        | JobEvent::ApprovalAnswered { .. }
        | JobEvent::EffectPrepared { .. }
        | JobEvent::CallSettled { .. }
        | JobEvent::EffectReplayed { .. }
        | JobEvent::TaskParked { .. }
        | JobEvent::TaskResumed { .. }
        | JobEvent::CompensationStarted { .. } => 4,
        JobEvent::ModelFellBack { .. } => 3,
        _ => 1,
    }
}

fn check_golden_frames(format: u8) {
    let folder = golden_folder(format);
    let mut bodies = Vec::new();
    let is_in_format = |event: &JobEvent| format >= first_format(event);
    for event in samples::events().into_iter().filter(is_in_format) {
        let path = folder.join(format!("{}.frame", event.kind()));
        let body = std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        assert_eq!(
            decode_events(&body),
            Ok(vec![event.clone()]),
            "{}",
            path.display()
        );
        bodies.push((event.kind(), body));
    }
    let hashes = std::fs::read_to_string(folder.join("chain.txt")).expect("the golden hashes");
    assert_eq!(
        chain_lines(&bodies),
        hashes,
        "the chain's hash function has changed"
    );
}

#[test]
fn every_kind_of_event_has_a_sample() {
    let mut kinds: BTreeSet<_> = samples::events().iter().map(JobEvent::kind).collect();
    assert_eq!(kinds.len(), samples::events().len());
    kinds.extend(later_samples().iter().map(|(_, event)| event.kind()));
    let schema = serde_json::to_value(schema_of_events()).expect("a schema is JSON");
    let variants = schema["oneOf"].as_array().expect("one schema per variant").len();
    assert_eq!(
        kinds.len(),
        variants,
        "a new event needs a sample and a golden frame"
    );
}

fn schema_of_events() -> schemars::Schema {
    schemars::schema_for!(JobEvent)
}

#[test]
fn all_samples_fit_one_frame() {
    let body = encode_events(&samples::events()).expect("the samples encode");
    assert_eq!(body[0], BASE_FORMAT);
    assert_eq!(decode_events(&body), Ok(samples::events()));
}

/// The golden frames have neither: a version and a review say it only where there is something to say.
#[test]
fn artifact_change_and_its_merge_round_trip() {
    let owner = samples::reader(0);
    let by = samples::reader(1);
    let mut version = ArtifactVersion::clone(&samples::version(owner, 2));
    let base = version.parent.expect("there is a version before");
    version.change = Some(Box::new(ProposedChange { owner, base, by }));
    let review = Review {
        merged_with: Some(base),
        ..samples::review(by, 1, Vec::new())
    };
    let events = vec![
        JobEvent::ArtifactPosted {
            task_id: owner,
            version: Arc::new(version),
        },
        JobEvent::ArtifactReviewed { task_id: by, review },
    ];
    let body = encode_events(&events).expect("they encode");
    assert_eq!(decode_events(&body), Ok(events));
}

/// Fields are found by their places: one that is left out would make the next one take its place.
#[test]
fn pause_round_trips_with_its_blocker() {
    let shortfall = Shortfall {
        whose: None,
        period: Period::Day,
        dimension: Dimension::Usd,
        limit: 5_000_000,
        cost: 7_000_000,
        until: None,
        spent: Some(1),
    };
    for until in [None, Some(Timestamp(7))] {
        let paused = JobEvent::JobPaused {
            reason: ReasonCode::Held,
            partial: None,
            wall_ms: 1,
            detail: shortfall.to_string(),
            until,
            obstacle: Some(Box::new(Blocker::Budget(shortfall.clone()))),
            provider: None,
        };
        let body = encode_events(std::slice::from_ref(&paused)).expect("it encodes");
        assert_eq!(decode_events(&body), Ok(vec![paused]));
    }
}

#[test]
fn a_frame_of_an_older_format_is_never_newer() {
    let unknown_event = rmp_serde::to_vec(&["no_such_event"]).expect("it encodes");
    let decode = |format: u8| decode_events(&[&[format], unknown_event.as_slice()].concat());
    assert!(matches!(decode(1), Err(StoreError::Corrupt { .. })));
    assert!(matches!(decode(EVENT_FORMAT), Err(StoreError::TooNew { .. })));
}

#[test]
fn only_format_1_has_its_provider_in_the_detail() {
    let check = |format: u8, detail: &str, written: Option<&str>, expected: Option<&str>| {
        let paused = |provider: Option<&str>| JobEvent::JobPaused {
            reason: ReasonCode::ModelError,
            partial: None,
            wall_ms: 1,
            detail: detail.to_owned(),
            until: None,
            obstacle: None,
            provider: provider.map(str::to_owned),
        };
        let mut body = encode_events(&[paused(written)]).expect("it encodes");
        body[0] = format;
        assert_eq!(decode_events(&body), Ok(vec![paused(expected)]));
    };
    let outage = "AH0305: the provider `cloud` failed once: HTTP 500";
    check(1, outage, None, Some("cloud"));
    check(1, "AH0301: the model `a/b` is not known", None, None);
    check(2, outage, None, None);
    check(2, "any wording", Some("cloud"), Some("cloud"));
}

#[test]
fn newer_format_is_distinguished_from_corruption() {
    let mut body = encode_events(&samples::events()).expect("the samples encode");
    body[0] = EVENT_FORMAT + 1;
    assert!(matches!(decode_events(&body), Err(StoreError::TooNew { .. })));
    body[0] = 0;
    assert!(matches!(decode_events(&body), Err(StoreError::Corrupt { .. })));
    assert!(matches!(decode_events(&[]), Err(StoreError::Corrupt { .. })));
}

#[test]
fn an_unknown_event_is_newer_unless_it_is_malformed() {
    let mut body = vec![EVENT_FORMAT];
    // A list of one map from an unknown variant to an empty list of fields.
    body.extend([0x91, 0x81, 0xa5]);
    body.extend(b"later");
    assert!(matches!(decode_events(&body), Err(StoreError::Corrupt { .. })));
    body.push(0x90);
    assert!(matches!(decode_events(&body), Err(StoreError::TooNew { .. })));
}

#[test]
fn trailing_bytes_are_rejected() {
    let mut body = encode_events(&samples::events()).expect("the samples encode");
    body.push(0);
    assert!(matches!(decode_events(&body), Err(StoreError::Corrupt { .. })));
}

proptest! {
    /// Damage of any kind ends in an error or in events, never in a panic or an endless allocation.
    #[test]
    fn damaged_bodies_do_not_panic(position in 0_usize..4_000, byte in any::<u8>(), cut in 0_usize..4_000) {
        let mut body = encode_events(&samples::events()).expect("the samples encode");
        let length = body.len();
        body[position % length] ^= byte;
        body.truncate(length - cut % length);
        let _ = decode_events(&body);
    }

    #[test]
    fn noise_does_not_panic(mut noise in prop::collection::vec(any::<u8>(), 0..200)) {
        noise.insert(0, EVENT_FORMAT);
        let _ = decode_events(&noise);
    }
}

#[test]
fn frame_size_is_limited() {
    let encoded = |chars: usize| {
        let event = JobEvent::JobFailed {
            reason: ReasonCode::Poison,
            detail: "x".repeat(chars),
            wall_ms: 1,
        };
        encode_events(&[event]).map(|body| body.len())
    };
    // Texts of this length and more take the same room beside their characters.
    let long = 1 << 16;
    let beside = encoded(long).expect("it fits") - long;
    assert_eq!(encoded(BODY_BYTES_MAX - beside), Ok(BODY_BYTES_MAX));
    let refused = encoded(BODY_BYTES_MAX - beside + 1);
    assert!(matches!(refused, Err(StoreError::Invalid { .. })), "{refused:?}");
}
