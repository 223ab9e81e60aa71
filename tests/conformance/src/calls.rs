//! Conformance cases for effect ledgers: rows, filters, and changes after a job has ended.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::digest::Blob;
use anthill_contracts::id::{JobId, TaskId, TenantId};
use anthill_contracts::job::call::{
    ApprovalVerdict, CallDecision, CallState, DeferredEnd, PolicyDecision, arguments_blob,
};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::state::UNDO_NODE;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::calls::{CallCursor, CallFilter, CallRow, OpenCallCounts};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::{JobStatus, Store};
use serde_json::json;

use super::{Lead, Subject, samples};

/// A row tracks its ledger entry. Its timestamp changes only with its state or approval ID.
pub async fn a_call_is_read_as_it_changes(subject: Subject) {
    let (store, job_id) = (&subject.store, JobId::new(70, 1));
    let mut lead = start(store, job_id, "web").await;
    assert_eq!(list(&**store, CallFilter::default()).await, []);
    let (task_id, mut call) = (task(job_id), samples::call(task(job_id), 0));
    call.approval.as_mut().expect("it asks").quorum = 2;
    lead.append(vec![decided(task_id, &call)], bodies()).await;
    let asked = only(&**store).await;
    assert_eq!((asked.call_id, asked.state), (call.call_id, CallState::Waiting));
    assert_eq!(
        (asked.role.as_deref(), asked.label.as_deref()),
        (Some("reader"), Some("a.md"))
    );
    assert_eq!(
        (asked.submitter.as_deref(), asked.requested_digest),
        (Some("key ci"), None)
    );
    assert_eq!((asked.at, asked.updated_at), (Timestamp(1_002), Timestamp(1_002)));

    let answer = |row: &CallRow, by: &str, verdict| JobEvent::ApprovalAnswered {
        task_id,
        call_id: row.call_id,
        approval_id: row.approval.as_ref().expect("it asks").approval_id,
        by: by.to_owned(),
        verdict,
    };
    lead.append(vec![answer(&asked, "ann", ApprovalVerdict::Approve)], Vec::new())
        .await;
    let half = only(&**store).await;
    assert_eq!(half.approval.as_ref().expect("it asks").approved_by, ["ann"]);
    assert_eq!(half.updated_at, asked.at);

    let arguments = Arc::new(json!({ "amount": 40 }));
    let edit = arguments_blob(&arguments);
    lead.append(
        vec![answer(&half, "bob", ApprovalVerdict::Edit(arguments))],
        vec![edit.clone()],
    )
    .await;
    let edited = only(&**store).await;
    assert_eq!(
        (edited.state, edited.updated_at),
        (CallState::Waiting, Timestamp(1_004))
    );
    assert_eq!(
        (edited.arguments_digest, edited.requested_digest),
        (edit.digest(), Some(call.arguments))
    );
    let by_old_id = with_prefix(&asked.approval.expect("it asks").approval_id.to_string());
    assert_eq!(list(&**store, by_old_id).await, []);

    let events = vec![
        answer(&edited, "ann", ApprovalVerdict::Approve),
        prepared(task_id, &call),
        done(task_id, &call),
    ];
    lead.append(events, bodies()).await;
    let row = only(&**store).await;
    assert_eq!((row.state, row.sends), (CallState::Done, 1));
    assert_eq!((row.at, row.updated_at), (asked.at, Timestamp(1_005)));
    assert_eq!(row.result_digest, Some(samples::body("result").digest()));
    let job = store.job(job_id).await.expect("a read").expect("it is known");
    assert_eq!((job.effects.done, job.effects.waiting), (1, 0));
    drop(lead);
    assert_eq!(only(&*subject.reopen().store).await, row);
}

/// Filters combine, and pages continue across jobs, also after a restart.
pub async fn calls_are_filtered_and_paged(subject: Subject) {
    write_ledgers(&subject.store).await;
    check_ledgers(&*subject.store).await;
    check_ledgers(&*subject.reopen().store).await;
}

/// An ended job's effect is resolved without a lead and then compensated. Its rows and blobs are removed with the job.
pub async fn the_ledger_changes_after_the_end_of_its_job(subject: Subject) {
    let (store, job_id) = (&subject.store, JobId::new(72, 1));
    let job = async || store.job(job_id).await.expect("a read").expect("it is known");
    let (task_id, call) = (task(job_id), allowed(task(job_id), 0));
    let (reason, end) = (ReasonCode::Cancelled, JobEvent::JobCancelled { wall_ms: 1 });
    let mut lead = start(store, job_id, "web").await;
    lead.append(vec![decided(task_id, &call), prepared(task_id, &call)], bodies())
        .await;
    lead.append(
        vec![JobEvent::TaskCancelled { task_id, reason }, end.clone()],
        Vec::new(),
    )
    .await;
    assert_eq!(
        (only(&**store).await.state, job().await.effects.in_doubt),
        (CallState::InDoubt, 1)
    );

    lead = Lead::take(store, job_id).await;
    lead.append(vec![done(task_id, &call)], bodies()).await;
    assert_eq!(
        (only(&**store).await.state, job().await.status),
        (CallState::Done, JobStatus::Cancelled)
    );
    assert_eq!(store.open_calls().await, Ok(BTreeMap::new()));

    lead = Lead::take(store, job_id).await;
    let undoing = TaskId::derive(job_id, UNDO_NODE, Some(0));
    lead.append(start_compensation(lead.epoch, undoing), Vec::new())
        .await;
    assert_eq!(job().await.status, JobStatus::Running);
    let undo = CallDecision {
        tool: "cancel".to_owned(),
        undoes: Some(call.call_id),
        ..allowed(undoing, 0)
    };
    let events = vec![
        decided(undoing, &undo),
        prepared(undoing, &undo),
        done(undoing, &undo),
        end,
    ];
    lead.append(events, bodies()).await;
    let rows = list(&**store, CallFilter::default()).await;
    let shown: Vec<_> = rows.iter().map(|row| (row.state, row.role.as_deref())).collect();
    assert_eq!(
        shown,
        [
            (CallState::Compensated, Some("reader")),
            (CallState::Done, Some("tool:cancel"))
        ]
    );
    let last = store.tasks(job_id).await.expect("a read").pop().expect("a task");
    assert_eq!(
        (last.node.as_str(), last.role.as_deref()),
        (UNDO_NODE, Some("tool:cancel"))
    );
    assert_eq!(store.verify(None).await.expect("an audit").flaws, []);

    assert_eq!(store.remove(job_id, lead.seq).await, Ok(()));
    assert_eq!(list(&**store, CallFilter::default()).await, []);
    assert_eq!(
        store.sweep().await.expect("a sweep").bodies,
        bodies().len() as u64
    );
}

/// Writes three jobs, of the tenants `web`, `shop` and `web`. Each has calls that are waiting, in doubt and waiting.
pub async fn write_ledgers(store: &Arc<dyn Store>) -> Vec<Lead> {
    let mut leads = Vec::new();
    for (number, tenant) in (0..).zip(["web", "shop", "web"]) {
        let job_id = JobId::new(71, number);
        let mut lead = start(store, job_id, tenant).await;
        let task_id = task(job_id);
        let sent = allowed(task_id, 1);
        for events in [
            vec![decided(task_id, &samples::call(task_id, 0))],
            vec![
                decided(task_id, &sent),
                settled(task_id, &sent, CallState::InDoubt),
            ],
            vec![decided(task_id, &samples::call(task_id, 2))],
        ] {
            lead.append(events, bodies()).await;
        }
        leads.push(lead);
    }
    leads
}

/// Checks all kinds of reads against the jobs of [`write_ledgers`].
pub async fn check_ledgers(store: &dyn Store) {
    let all = list(store, CallFilter::default()).await;
    let places: Vec<_> = all.iter().map(|row| (row.job_id, row.position)).collect();
    let expected = (0..3).flat_map(|job| (0..3).map(move |position| (JobId::new(71, job), position)));
    assert_eq!(places, expected.collect::<Vec<_>>());
    let check = async |mut filter: CallFilter, expected: &[usize]| {
        let expected: Vec<CallRow> = expected.iter().map(|index| all[*index].clone()).collect();
        assert_eq!(list(store, filter.clone()).await, expected, "{filter:?}");
        filter.rows_max = 2;
        for page in expected.chunks(2) {
            assert_eq!(list(store, filter.clone()).await, page, "{filter:?}");
            filter.after = page.last().map(|row| CallCursor {
                job_id: row.job_id,
                position: row.position,
            });
        }
        assert_eq!(list(store, filter).await, []);
    };
    let of = |tenant: Option<&str>, job: Option<u128>, state| CallFilter {
        tenant: tenant.map(tenant_id),
        job_id: job.map(|number| JobId::new(71, number)),
        state,
        ..CallFilter::default()
    };
    check(of(Some("web"), None, None), &[0, 1, 2, 6, 7, 8]).await;
    check(of(None, Some(1), None), &[3, 4, 5]).await;
    check(of(Some("web"), Some(1), None), &[]).await;
    check(of(None, None, Some(CallState::InDoubt)), &[1, 4, 7]).await;
    check(of(Some("web"), Some(2), Some(CallState::Waiting)), &[6, 8]).await;
    check(with_prefix(""), &[0, 1, 2, 3, 4, 5, 6, 7, 8]).await;
    check(with_prefix("approval_"), &[0, 2, 3, 5, 6, 8]).await;
    check(with_prefix(&all[4].call_id.to_string()[..20]), &[4]).await;
    check(
        with_prefix(&all[5].approval.as_ref().expect("it asks").approval_id.to_string()),
        &[5],
    )
    .await;
    check(with_prefix("call%"), &[]).await;
    let foreign = CallFilter {
        tenant: Some(tenant_id("web")),
        ..with_prefix(&all[4].call_id.to_string())
    };
    check(foreign, &[]).await;
    let open = |jobs: u64| OpenCallCounts {
        waiting: 2 * jobs,
        waiting_since: Some(Timestamp(1_002)),
        in_doubt: jobs,
    };
    let expected = [(tenant_id("shop"), open(1)), (tenant_id("web"), open(2))];
    assert_eq!(store.open_calls().await, Ok(expected.into()));
}

/// Writes the first frame of a job, in which its [`task`] starts.
async fn start(store: &Arc<dyn Store>, job_id: JobId, tenant: &str) -> Lead {
    let mut lead = Lead::take(store, job_id).await;
    let spec = JobSpec {
        submitter: Some("key ci".to_owned()),
        ..samples::spec(tenant)
    };
    let events = vec![
        JobEvent::JobSubmitted { spec: Arc::new(spec) },
        JobEvent::PlanProposed {
            plan: samples::plan(),
            author: "test".to_owned(),
        },
        JobEvent::NodeExpanded {
            node: "read".to_owned(),
            items: samples::items(),
        },
        JobEvent::TaskStarted {
            task_id: task(job_id),
            attempt: 1,
        },
    ];
    lead.append(events, Vec::new()).await;
    lead
}

fn start_compensation(epoch: u64, task_id: TaskId) -> Vec<JobEvent> {
    let then = Box::new(DeferredEnd {
        status: JobStatus::Cancelled,
        reason: Some(ReasonCode::Cancelled),
        detail: String::new(),
        output: None,
    });
    let node_id = samples::node_id();
    vec![
        JobEvent::LeadChanged { node_id, epoch },
        JobEvent::CompensationStarted { by: None, then },
        JobEvent::TaskStarted { task_id, attempt: 1 },
    ]
}

fn task(job_id: JobId) -> TaskId {
    TaskId::derive(job_id, "read", Some(0))
}

fn tenant_id(name: &str) -> TenantId {
    name.parse().expect("a tenant")
}

fn bodies() -> Vec<Blob> {
    ["arguments", "reason", "result"].map(samples::body).into()
}

fn allowed(task_id: TaskId, seq: u32) -> CallDecision {
    CallDecision {
        decision: PolicyDecision::Allow,
        approval: None,
        ..samples::call(task_id, seq)
    }
}

fn decided(task_id: TaskId, call: &CallDecision) -> JobEvent {
    let call = Box::new(call.clone());
    JobEvent::CallDecided { task_id, call }
}

const fn prepared(task_id: TaskId, call: &CallDecision) -> JobEvent {
    JobEvent::EffectPrepared {
        task_id,
        call_id: call.call_id,
        at: Timestamp(1),
    }
}

fn done(task_id: TaskId, call: &CallDecision) -> JobEvent {
    settled(task_id, call, CallState::Done)
}

fn settled(task_id: TaskId, call: &CallDecision, state: CallState) -> JobEvent {
    JobEvent::CallSettled {
        task_id,
        call_id: call.call_id,
        state,
        result: (state == CallState::Done).then(|| samples::body("result").digest()),
        detail: String::new(),
        by: None,
    }
}

fn with_prefix(prefix: &str) -> CallFilter {
    CallFilter {
        id_prefix: Some(prefix.to_owned()),
        ..CallFilter::default()
    }
}

async fn list(store: &dyn Store, filter: CallFilter) -> Vec<CallRow> {
    store.calls(filter).await.expect("a read")
}

async fn only(store: &dyn Store) -> CallRow {
    let [row] = list(store, CallFilter::default())
        .await
        .try_into()
        .expect("one call");
    row
}
