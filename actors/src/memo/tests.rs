//! Tests of the inputs that a memo key depends on.

use std::sync::Arc;

use anthill_contracts::digest::Blob;
use anthill_contracts::job::document::{DocumentKind, DocumentSlice, Encoding, SkipReason, SkippedFile};
use anthill_contracts::ports::program::{Program, ProgramFiles};
use anthill_contracts::ports::sources::{Document, DocumentListing};
use anthill_contracts::ports::tool::{BundleTool, Repeats, ToolRun};

use super::*;
use crate::testing::{node, roles, spec};

/// A change to what a task works on or how.
type Change = fn(&mut JobSpec, &mut DocumentSlice);

#[test]
fn memo_keys_depend_on_exactly_the_relevant_inputs() {
    let spec = spec();
    let slice = DocumentSlice {
        path: "food.md".to_owned(),
        digest: Digest::of(b"food"),
        start: 0,
        end: 4,
    };
    let natives = anthill_brief::natives();

    let key = |spec: &JobSpec, slice: &DocumentSlice| {
        let item = MapItem {
            document: Some(slice.clone()),
            ..MapItem::inline("")
        };
        memo_key(spec, &node(1), roles(), &natives, MemoInput::Item(&item))
    };
    let base = key(&spec, &slice);
    assert!(base.is_some());
    let same: [Change; 4] = [
        |spec, _| spec.name = "other".to_owned(),
        |spec, _| spec.work.workers_max = 1,
        |spec, _| drop(spec.params.insert("words_max".to_owned(), 10.into())),
        |spec, _| spec.review.rounds = 0,
    ];
    let other: [Change; 9] = [
        |spec, _| spec.routing.models = vec!["a/b".parse().expect("a model's name")],
        |spec, _| spec.goal.push('?'),
        |spec, _| spec.model = "a/b".parse().expect("a model's name"),
        |spec, _| drop(spec.output.insert("claims_per_document_max".to_owned(), 1.into())),
        |spec, _| spec.work.context_tokens_max = 1_000,
        |spec, _| spec.review.opinion = true,
        |_, slice| slice.path = "drink.md".to_owned(),
        |_, slice| slice.digest = Digest::of(b"drink"),
        |_, slice| slice.end = 3,
    ];
    for (changes, matters) in [(&same[..], false), (&other[..], true)] {
        for (index, change) in changes.iter().enumerate() {
            let mut changed = spec.clone();
            let mut part = slice.clone();
            change(&mut changed, &mut part);
            assert_eq!(key(&changed, &part) != base, matters, "change {index}");
        }
    }
    let whole = MemoInput::Whole {
        bodies: &[],
        coverage: &Coverage::default(),
    };
    let verify = memo_key(&spec, &node(3), roles(), &natives, whole);
    assert_eq!(verify, None, "a check is never remembered");
}

#[test]
fn a_writers_memo_key_follows_its_inputs() {
    let spec = spec();
    let natives = anthill_brief::natives();
    let key = |bodies: &[Digest], coverage: &Coverage| {
        memo_key(
            &spec,
            &node(2),
            roles(),
            &natives,
            MemoInput::Whole { bodies, coverage },
        )
    };
    let whole = Coverage::whole(DocumentListing {
        documents: vec![Document {
            path: "nest.md".to_owned(),
            digest: Digest::of(b"nest"),
            bytes: 4,
            encoding: Encoding::Utf8,
            kind: DocumentKind::Text,
            cuts: Vec::new(),
            extracted: None,
        }],
        skipped: vec![SkippedFile {
            path: "logo.png".to_owned(),
            reason: SkipReason::Binary,
        }],
    });
    let bodies = [Digest::of(b"one"), Digest::of(b"two")];
    let base = key(&bodies, &whole);
    assert_eq!(base, key(&bodies, &whole.clone()));
    assert_ne!(base, key(&bodies[..1], &whole));
    let mut without_logo = whole.clone();
    without_logo.listing.skipped.clear();
    assert_ne!(
        base,
        key(&bodies, &without_logo),
        "a brief lists what was skipped"
    );
    let failed = Coverage {
        failed: vec![SkippedFile {
            path: "nest.md".to_owned(),
            reason: SkipReason::ReaderFailed,
        }],
        ..whole
    };
    assert_ne!(base, key(&bodies, &failed));
}

/// Work that one program has accepted may be refused by another, and by the same one when the job wishes otherwise.
#[test]
fn memo_key_covers_check_programs_and_their_inputs() {
    let mut bundle = anthill_brief::bundle();
    let reader = bundle.roles.get_mut("reader").expect("the brief has readers");
    let check = CheckSpec::Program(Program::new(vec!["programs/check".to_owned()]));
    Arc::make_mut(reader).checks.push(check);
    let bundle = Arc::new(bundle);
    let natives = anthill_brief::natives();
    let item = MapItem::inline("food");
    let key = |script: &str, length: u32| {
        let files = [("programs/check".to_owned(), Blob::new(script.as_bytes()))];
        let roles = Roles::new(Arc::clone(&bundle)).expect("the bundle has no flaw");
        let roles = roles.with_files(ProgramFiles::new(files.into()));
        let mut spec = spec();
        spec.params.insert("length".to_owned(), json!(length));
        memo_key(&spec, &node(1), &roles, &natives, MemoInput::Item(&item)).expect("it is remembered")
    };
    assert_eq!(key("exit 0", 1), key("exit 0", 1));
    assert_ne!(key("exit 0", 1), key("exit 1", 1));
    assert_ne!(key("exit 0", 1), key("exit 0", 2));
}

/// What a tool reads may be another thing tomorrow, and its author may have changed what a pure one computes.
#[test]
fn memoization_requires_pure_unchanged_bundle_tools() {
    let natives = anthill_brief::natives();
    let key = |effect: EffectClass, program: &str| {
        let mut bundle = anthill_brief::bundle();
        let writer = bundle.roles.get_mut("writer").expect("the brief has a writer");
        Arc::make_mut(writer).tools.push("sum".to_owned());
        let tool = BundleTool {
            description: String::new(),
            version: String::new(),
            effect,
            arguments: Arc::new(json!({ "type": "object" })),
            result: None,
            key: None,
            probe: None,
            undo: None,
            run: ToolRun::Program(Program::new(vec![program.to_owned()])),
            repeats: Repeats::Equal,
            success: None,
        };
        bundle.tools.insert("sum".to_owned(), Arc::new(tool));
        let roles = Roles::new(Arc::new(bundle)).expect("the bundle has no flaw");
        let whole = MemoInput::Whole {
            bodies: &[],
            coverage: &Coverage::default(),
        };
        memo_key(&spec(), &node(2), &roles, &natives, whole)
    };
    assert_eq!(key(EffectClass::Read, "one"), None);
    assert!(key(EffectClass::Pure, "one").is_some());
    assert_eq!(key(EffectClass::Pure, "one"), key(EffectClass::Pure, "one"));
    assert_ne!(key(EffectClass::Pure, "one"), key(EffectClass::Pure, "two"));
}
