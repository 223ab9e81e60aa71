//! Extracted texts are stored once and before the plan, whichever lead does it, and no task sees them.

use super::*;

/// More than fit into one frame.
const TEXTS: usize = 300;

fn texts() -> BTreeMap<String, Blob> {
    let text = |number| {
        (
            format!("d{number}"),
            Blob::new(format!("text {number}").into_bytes()),
        )
    };
    (0..TEXTS).map(text).collect()
}

/// The number of stored texts in each frame that has any.
fn batches(world: &World) -> Vec<usize> {
    let count = |frame: &Vec<JobEvent>| {
        frame
            .iter()
            .filter(|event| event.kind() == "text_extracted")
            .count()
    };
    world
        .journal
        .iter()
        .map(count)
        .filter(|count| *count > 0)
        .collect()
}

#[test]
fn texts_are_stored_in_batches_and_change_no_result() {
    let expected = World::new(1, BudgetLimits::default()).run().job().output;
    let mut world = World::new(1, BudgetLimits::default());
    world.texts = texts();
    let lead = world.run();
    assert_eq!(lead.job().output, expected);
    assert_eq!(batches(&world), [256, 44]);
    let kinds = kinds(&world);
    let last_text = kinds.iter().rposition(|kind| *kind == "text_extracted");
    assert!(last_text < kinds.iter().position(|kind| *kind == "plan_proposed"));
    let mut versions = lead.job().tasks.values().flat_map(|task| &task.versions);
    assert!(versions.all(|version| version.contract != "extracted_text"));
}

#[test]
fn new_lead_stores_only_the_missing_texts() {
    let mut whole = World::new(1, BudgetLimits::default());
    whole.texts = texts();
    whole.run();
    for frames in 1..6 {
        let mut world = World::resumed(&whole, frames);
        world.texts = texts();
        assert_eq!(world.run().job().texts.len(), TEXTS);
        assert_eq!(batches(&world), [256, 44], "after {frames} frames");
    }
}

#[test]
fn a_text_that_has_changed_becomes_the_next_version() {
    let mut first = World::new(1, BudgetLimits::default());
    first.texts = texts();
    first.run();
    let mut world = World::resumed(&first, 2);
    world.texts = BTreeMap::from([("d0".to_owned(), Blob::new(b"revised".to_vec()))]);
    world.run();
    let versions = world.journal.iter().flatten().filter_map(|event| match event {
        JobEvent::TextExtracted { version } if version.name == "d0.txt" => {
            Some((version.version, version.parent))
        }
        _ => None,
    });
    assert_eq!(
        versions.collect::<Vec<_>>(),
        [(1, None), (2, Some(Digest::of(b"text 0")))]
    );
}
