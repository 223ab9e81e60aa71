//! A property test of approvals: the ledger accepts an answer exactly if a simple model of the rules does.

use std::collections::BTreeSet;
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ApprovalId, JobId, StepId, TaskId, ToolCallId};
use anthill_contracts::job::call::{
    ApprovalTerms, ApprovalVerdict, CallDecision, CallState, PolicyDecision, arguments_blob,
};
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::state::{JobState, LedgerEntry};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::tool::EffectClass;
use anthill_kit::extent::extent;
use anthill_supervisors::lead::machine::{CallAnswer, CallAnswerKind};
use proptest::prelude::*;
use proptest::sample::{Index, select, subsequence};
use proptest::test_runner::{Config, TestRunner};
use serde_json::json;

use super::people::PEOPLE;
use super::scenario::{SUBMITTER, spec};

const EXPIRES_MS: u64 = 100;

#[derive(Debug, Clone)]
struct Rule {
    quorum: u32,
    approvers: Vec<&'static str>,
}

/// The request that an answer names.
#[derive(Debug, Clone)]
enum Target {
    Current,
    /// Any request that the call has had.
    Past(Index),
    /// The request of an equal call in another job.
    Foreign,
}

#[derive(Debug, Clone)]
enum Move {
    Answer(&'static str, ApprovalVerdict, Target),
    /// The lead requests approval again, perhaps under the same rule.
    Request(Rule),
    Wait(u64),
}

fn rules() -> impl Strategy<Value = Rule> {
    (1..=3u32, subsequence(PEOPLE.to_vec(), 0..=3)).prop_map(|(quorum, approvers)| Rule { quorum, approvers })
}

fn moves() -> impl Strategy<Value = Move> {
    let verdict = prop_oneof![
        8 => Just(ApprovalVerdict::Approve),
        // Few amounts, so that edits restore earlier arguments.
        3 => (0..2u32).prop_map(|amount| ApprovalVerdict::Edit(Arc::new(json!({"amount": amount})))),
        1 => Just(ApprovalVerdict::Deny("no".to_owned())),
    ];
    let target = prop_oneof![
        6 => Just(Target::Current),
        3 => any::<Index>().prop_map(Target::Past),
        1 => Just(Target::Foreign),
    ];
    prop_oneof![
        8 => (select(PEOPLE.to_vec()), verdict, target).prop_map(|(by, verdict, target)| Move::Answer(by, verdict, target)),
        2 => rules().prop_map(Move::Request),
        1 => select(vec![1, EXPIRES_MS - 1, EXPIRES_MS]).prop_map(Move::Wait),
    ]
}

/// One call in a ledger, beside the model of its approval.
struct Case {
    job: JobState,
    now_ms: u64,
    allows_self_approval: bool,
    rule: Rule,
    expires_ms: u64,
    /// The ids of its requests, the current one last.
    ids: Vec<ApprovalId>,
    approved_by: BTreeSet<&'static str>,
    state: CallState,
}

impl Case {
    fn new(job_number: u128, rule: Rule) -> Self {
        let mut case = Self {
            job: JobState::new(JobId::new(1, job_number)),
            now_ms: 0,
            allows_self_approval: false,
            rule: rule.clone(),
            expires_ms: 0,
            ids: Vec::new(),
            approved_by: BTreeSet::new(),
            state: CallState::Waiting,
        };
        case.job.apply(&JobEvent::JobSubmitted {
            spec: Arc::new(spec()),
        });
        case.request(rule);
        case
    }

    fn entry(&self) -> &LedgerEntry {
        &self.job.calls.entries()[0]
    }

    fn request(&mut self, rule: Rule) {
        let task_id = TaskId::derive(self.job.job_id, "pay", None);
        let known = self.job.calls.entries().first();
        self.expires_ms = self.now_ms + EXPIRES_MS;
        let call = Box::new(CallDecision {
            call_id: ToolCallId::derive(StepId::derive(task_id, 0), "charge", ""),
            seq: 0,
            tool: "charge".to_owned(),
            effect: EffectClass::IdempotentWrite,
            arguments: known.map_or(arguments_blob(&json!({"amount": 0})).digest(), |entry| {
                entry.arguments
            }),
            reason: None,
            decision: PolicyDecision::Ask,
            rule: None,
            message: String::new(),
            approval: Some(ApprovalTerms {
                binding: Digest::of(format!("{rule:?}").as_bytes()),
                quorum: rule.quorum,
                approvers: rule.approvers.iter().map(|name| (*name).to_owned()).collect(),
                expires_at: Timestamp(self.expires_ms),
            }),
            undoes: None,
            normalized: None,
            once: None,
        });
        self.job.apply(&JobEvent::CallDecided { task_id, call });
        self.rule = rule;
        self.state = CallState::Waiting;
        self.void_approvals();
    }

    fn void_approvals(&mut self) {
        let approval_id = self
            .entry()
            .approval
            .as_ref()
            .expect("it was requested")
            .approval_id;
        assert!(
            !self.ids.contains(&approval_id),
            "an earlier request is valid again"
        );
        self.ids.push(approval_id);
        self.approved_by.clear();
    }

    /// Returns why the model refuses an answer.
    fn refusal(&self, by: &str, verdict: &ApprovalVerdict, approval_id: ApprovalId) -> Option<&'static str> {
        let Rule { approvers, .. } = &self.rule;
        // Every approver may deny.
        let approves = !matches!(verdict, ApprovalVerdict::Deny(_));
        let is_eligible = approvers.is_empty() || approvers.contains(&by);
        let is_barred = by == SUBMITTER && !self.allows_self_approval;
        let reasons = [
            (!self.ids.contains(&approval_id), "foreign"),
            (self.ids.last() != Some(&approval_id), "changed"),
            (self.state != CallState::Waiting, "replayed"),
            (self.now_ms >= self.expires_ms, "expired"),
            (approves && !is_eligible, "ineligible"),
            (approves && is_barred, "self"),
            (
                *verdict == ApprovalVerdict::Approve && self.approved_by.contains(by),
                "duplicate",
            ),
        ];
        reasons
            .into_iter()
            .find_map(|(applies, reason)| applies.then_some(reason))
    }

    /// Submits an answer, compares the ledger with the model, and returns the outcome's name.
    fn answer(
        &mut self,
        by: &'static str,
        verdict: &ApprovalVerdict,
        approval_id: ApprovalId,
    ) -> &'static str {
        let answer = CallAnswer {
            call_id: self.entry().call_id,
            by: by.to_owned(),
            kind: CallAnswerKind::Approval {
                approval_id,
                verdict: verdict.clone(),
                allows_self_approval: self.allows_self_approval,
            },
        };
        let recorded = answer.to_event(&self.job, Timestamp(self.now_ms));
        if let Some(reason) = self.refusal(by, verdict, approval_id) {
            let is_forbidden = matches!(reason, "ineligible" | "self");
            let code = if is_forbidden {
                &codes::CALLER_REFUSED
            } else {
                &codes::CALL_CLOSED
            };
            assert_eq!(
                recorded.err().map(|error| error.code.id),
                Some(code.id),
                "{reason}"
            );
            return reason;
        }
        self.job.apply(&recorded.expect("a valid answer is accepted").0);
        if let ApprovalVerdict::Edit(args) = verdict {
            assert_eq!(self.entry().arguments, arguments_blob(args).digest());
            self.void_approvals();
        }
        self.approved_by.insert(by);
        self.state = match verdict {
            ApprovalVerdict::Deny(_) => CallState::Denied,
            _ if self.approved_by.len() >= self.rule.quorum as usize => CallState::Allowed,
            _ => CallState::Waiting,
        };
        assert_eq!(self.entry().state, self.state);
        self.state.as_str()
    }
}

#[test]
fn only_current_answers_of_eligible_approvers_count() {
    let config = Config {
        cases: extent(300, 20_000),
        failure_persistence: None,
        ..Config::default()
    };
    let rng = proptest::test_runner::TestRng::deterministic_rng(config.rng_algorithm);
    let outcomes = std::cell::RefCell::new(BTreeSet::new());
    let cases = (rules(), any::<bool>(), proptest::collection::vec(moves(), 1..20));
    let result = TestRunner::new_with_rng(config, rng).run(&cases, |(rule, allows_self_approval, moves)| {
        let foreign = Case::new(2, rule.clone()).ids[0];
        let mut case = Case {
            allows_self_approval,
            ..Case::new(1, rule)
        };
        for next in moves {
            match next {
                Move::Wait(wait_ms) => case.now_ms += wait_ms,
                Move::Request(rule) => case.request(rule),
                Move::Answer(by, verdict, target) => {
                    let approval_id = match target {
                        Target::Current => case.ids[case.ids.len() - 1],
                        Target::Past(index) => *index.get(&case.ids),
                        Target::Foreign => foreign,
                    };
                    let outcome = case.answer(by, &verdict, approval_id);
                    outcomes.borrow_mut().insert(outcome);
                }
            }
        }
        Ok(())
    });
    result.unwrap_or_else(|failure| panic!("{failure}"));
    let refusals = [
        "foreign",
        "changed",
        "replayed",
        "expired",
        "ineligible",
        "self",
        "duplicate",
    ];
    let all = refusals.into_iter().chain(["waiting", "allowed", "denied"]);
    assert_eq!(
        outcomes.into_inner(),
        all.collect(),
        "void: an outcome was never reached"
    );
}
