//! Rules of the fold that the conformance suite does not cover.

use std::sync::Arc;

use anthill_conformance::samples;
use anthill_contracts::job::event::RenderedQuestion;
use anthill_contracts::job::plan::{MapItem, NodeKind, PlanNode};
use anthill_contracts::job::step::StepKind;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::model::TokenCountSource;

use super::*;

struct Journal {
    fold: JobFold,
    delta: ProjectionDelta,
}

impl Journal {
    fn new() -> Self {
        Self {
            fold: JobFold::new(samples::job_id()),
            delta: ProjectionDelta::default(),
        }
    }

    fn with(mut self, events: Vec<JobEvent>) -> Self {
        let seq = self.fold.seq() + 1;
        let hash = Digest::of(&seq.to_le_bytes());
        let frame = Frame {
            job_id: samples::job_id(),
            seq,
            epoch: 1,
            at: Timestamp(seq),
            events,
            hash,
        };
        self.fold.apply(frame, &mut self.delta);
        self
    }

    fn submitted() -> Self {
        Self::new().with(vec![JobEvent::JobSubmitted {
            spec: Arc::new(samples::spec("default")),
        }])
    }

    fn row(&self, task_id: TaskId) -> TaskRow {
        let rows = self.fold.task_rows();
        rows.into_iter()
            .find(|row| row.task_id == task_id)
            .expect("the task is known")
    }

    fn job(&self) -> JobRow {
        self.fold.job_row().expect("the job was submitted")
    }
}

fn succeeded(task_id: TaskId) -> JobEvent {
    JobEvent::TaskSucceeded {
        task_id,
        output: None,
        reused: None,
        memo: None,
    }
}

#[test]
fn question_prefers_its_rendered_wording() {
    let node = PlanNode {
        instructions: Some("Refund {{ order }}?".to_owned()),
        ..PlanNode::new("confirm", NodeKind::Ask)
    };
    let task_id = TaskId::derive(samples::job_id(), "confirm", None);
    let shown = |wording: Option<RenderedQuestion>| {
        let journal = Journal::submitted().with(vec![
            JobEvent::PlanProposed {
                plan: Plan::from_iter([node.clone()]),
                author: "test".to_owned(),
            },
            JobEvent::TaskStarted { task_id, attempt: 1 },
            JobEvent::QuestionAsked {
                task_id,
                until: None,
                wording: wording.map(Box::new),
            },
        ]);
        let question = journal.row(task_id).question.expect("it was asked");
        (question.text, question.about)
    };
    assert_eq!(shown(None), ("Refund {{ order }}?".to_owned(), BTreeMap::new()));
    let wording = RenderedQuestion {
        text: "Refund A-1?".to_owned(),
        about: [("order".to_owned(), "A-1".to_owned())].into(),
    };
    assert_eq!(shown(Some(wording.clone())), (wording.text, wording.about));
}

#[test]
fn a_task_ends_once() {
    let task_id = samples::reader(0);
    let failed = JobEvent::TaskFailed {
        task_id,
        reason: ReasonCode::Poison,
        detail: String::new(),
    };
    let journal = Journal::submitted().with(vec![succeeded(task_id), failed, succeeded(task_id)]);
    assert_eq!(journal.fold.task_row(0).status, TaskStatus::Succeeded);
    assert_eq!(journal.job().tasks_succeeded, 1);
}

#[test]
fn task_with_estimated_tokens_is_marked() {
    let counted = samples::reader(0);
    let guessed = samples::reader(1);
    let recorded = |task_id: TaskId, kind: StepKind| JobEvent::StepRecorded {
        task_id,
        step: samples::step(task_id, 0, kind),
    };
    let asked = |counted: TokenCountSource| StepKind::Model {
        model: "a/model".to_owned(),
        counted,
        alias: None,
    };
    let journal = Journal::submitted().with(vec![
        recorded(counted, asked(TokenCountSource::Provider)),
        recorded(guessed, asked(TokenCountSource::Partly)),
    ]);
    let marks: Vec<bool> = journal
        .fold
        .task_rows()
        .iter()
        .map(|task| task.estimated)
        .collect();
    assert_eq!(marks, [false, true]);
}

#[test]
fn the_planning_task_is_listed_and_ends_with_the_plan() {
    let planning = TaskId::planning(samples::job_id());
    let started = JobEvent::TaskStarted {
        task_id: planning,
        attempt: 1,
    };
    let step = JobEvent::StepRecorded {
        task_id: planning,
        step: samples::model_step(planning, 0),
    };
    let journal = Journal::submitted().with(vec![started, step]);
    let task = journal.fold.task_row(0);
    assert_eq!(
        (task.node.as_str(), task.status),
        (PLANNING_NODE, TaskStatus::Running)
    );
    assert_eq!(
        journal.job().spent,
        Amount {
            agents: 1,
            ..samples::cost()
        }
    );
    let proposed = JobEvent::PlanProposed {
        plan: samples::plan(),
        author: "a/model".to_owned(),
    };
    let journal = journal.with(vec![proposed]);
    assert_eq!(journal.fold.task_row(0).status, TaskStatus::Succeeded);
    assert_eq!(journal.job().tasks, 4, "planning, documents, brief, verify");
}

#[test]
fn a_map_without_a_role_costs_no_agent() {
    let mut plan = samples::plan();
    Arc::make_mut(&mut plan.nodes[1]).role = None;
    let proposed = JobEvent::PlanProposed {
        plan,
        author: "spec".to_owned(),
    };
    let expanded = JobEvent::NodeExpanded {
        node: "read".to_owned(),
        items: samples::items(),
    };
    let started = JobEvent::TaskStarted {
        task_id: samples::reader(1),
        attempt: 1,
    };
    let journal = Journal::submitted().with(vec![proposed, expanded, started]);
    assert_eq!(journal.job().spent, Amount::ZERO);
    assert_eq!(journal.job().tasks, 5);
}

#[test]
fn unplanned_task_is_listed_as_undoing() {
    let stray = TaskId::derive(samples::job_id(), "elsewhere", None);
    let started = JobEvent::TaskStarted {
        task_id: stray,
        attempt: 1,
    };
    let journal = Journal::submitted().with(vec![started]);
    assert_eq!(journal.fold.task_row(0).node, UNDO_NODE);
}

#[test]
fn each_attempt_has_its_own_start_time() {
    let task_id = samples::reader(0);
    let started = |attempt| vec![JobEvent::TaskStarted { task_id, attempt }];
    let journal = Journal::submitted().with(started(1)).with(started(2));
    let row = journal.row(task_id);
    let times = (row.started_at, row.attempt_at);
    assert_eq!(times, (Some(Timestamp(2)), Some(Timestamp(3))));
}

#[test]
fn repeated_plan_adds_no_duplicate_tasks() {
    let proposed = || JobEvent::PlanProposed {
        plan: samples::plan(),
        author: "spec".to_owned(),
    };
    let expanded = || JobEvent::NodeExpanded {
        node: "read".to_owned(),
        items: samples::items(),
    };
    let journal = Journal::submitted().with(vec![proposed(), expanded(), proposed(), expanded()]);
    assert_eq!(journal.job().tasks, 5);
}

#[test]
fn work_without_an_output_leaves_no_memo() {
    let memo = Some(Digest::of(b"key"));
    let ended = JobEvent::TaskSucceeded {
        task_id: samples::reader(0),
        output: None,
        reused: None,
        memo,
    };
    let journal = Journal::submitted().with(vec![ended]);
    assert!(journal.delta.memos.is_empty());
}

#[test]
fn reposted_version_is_listed_once() {
    let task_id = samples::reader(0);
    let posted = || JobEvent::ArtifactPosted {
        task_id,
        version: samples::version(task_id, 1),
    };
    let review = JobEvent::ArtifactReviewed {
        task_id,
        review: samples::review(task_id, 9, Vec::new()),
    };
    let journal = Journal::submitted().with(vec![posted(), posted(), review]);
    assert_eq!(journal.delta.artifacts.len(), 1);
    assert!(
        journal.delta.reviews.is_empty(),
        "a review of nothing is shown nowhere"
    );
}

#[test]
fn a_journal_that_was_never_submitted_has_no_row() {
    let journal = Journal::new().with(vec![succeeded(samples::reader(0))]);
    assert_eq!(journal.fold.job_row(), None);
    assert_eq!(journal.fold.task_rows().len(), 1);
}

#[test]
#[should_panic(expected = "frame by frame")]
fn sequence_gap_panics() {
    let frame = Frame {
        job_id: samples::job_id(),
        seq: 2,
        epoch: 1,
        at: Timestamp(1),
        events: Vec::new(),
        hash: Digest::of(b""),
    };
    JobFold::new(samples::job_id()).apply(frame, &mut ProjectionDelta::default());
}

/// A task that was read badly, was read again, and whose document had grown a part by then.
#[test]
fn reopening_a_task_clears_its_outcome() {
    let task_id = samples::reader(0);
    let proposed = JobEvent::PlanProposed {
        plan: samples::plan(),
        author: "spec".to_owned(),
    };
    let expanded = JobEvent::NodeExpanded {
        node: "read".to_owned(),
        items: samples::items(),
    };
    let reopened = |item: Option<MapItem>| JobEvent::TaskReopened {
        task_id,
        item: item.map(Arc::new),
    };
    let failed = JobEvent::TaskFailed {
        task_id,
        reason: ReasonCode::InputChanged,
        detail: "it changed".to_owned(),
    };
    let mut journal = Journal::submitted().with(vec![proposed, expanded, succeeded(task_id)]);
    assert_eq!(journal.job().tasks_succeeded, 1);
    journal = journal.with(vec![reopened(None), failed]);
    let row = journal.row(task_id);
    assert_eq!(
        (row.status, row.reason),
        (TaskStatus::Failed, Some(ReasonCode::InputChanged))
    );
    assert_eq!(journal.job().tasks_succeeded, 0);
    let item = MapItem {
        label: "a.md (1 of 2)".to_owned(),
        ..MapItem::clone(&samples::items()[0])
    };
    let grown = JobEvent::NodeGrown {
        node: "read".to_owned(),
        items: samples::items().into_iter().take(1).collect(),
    };
    journal = journal.with(vec![reopened(Some(item)), grown]);
    let row = journal.row(task_id);
    assert_eq!(
        (row.status, row.reason, row.detail),
        (TaskStatus::Pending, None, None)
    );
    assert_eq!(row.label.as_deref(), Some("a.md (1 of 2)"));
    assert_eq!(journal.job().tasks, 6);
    journal = journal.with(vec![succeeded(task_id), succeeded(samples::reader(2))]);
    assert_eq!(journal.job().tasks_succeeded, 2);
}
