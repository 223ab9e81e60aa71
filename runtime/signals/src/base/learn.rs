//! Learning from the outcomes of runs, and from signals that people and agents contribute.
//!
//! A signal's evidence comes from the outcomes of the runs that used it, and never from a run's own report. A lesson gets no
//! evidence from the task that proposed it, and a strategy gets none from the job that proposed it.

use anthill_contracts::id::{JobId, ScopePath, SignalId};
use anthill_contracts::knowledge::recall::RunReport;
use anthill_contracts::knowledge::signal::{
    ACCEPTED_SOURCE, BundleClass, CHECK_SOURCE, EvidenceClass, FactOrigin, GUARD_SCHEMA, Guard,
    OUTAGE_SCHEMA, PROPOSALS_PER_RUN_MAX, Polarity, Proposal, REPAIR_SOURCE, Receipt, SIGNAL_TEXT_BYTES_MAX,
    ScoredOutcome, SelectionReason, Signal, SignalBody, TOOL_SOURCE, Trigger, Visibility,
};
use serde::{Deserialize, Serialize};

use super::fact_store::{FactStore, estimate_tokens};
use super::views::ViewCache;
use super::{KnowledgeCounters, conventions, recurrence};
use crate::beliefs::contrast::{LessonRole, is_widespread};
use crate::beliefs::view::{BeliefCache, ReadContext};
use crate::beliefs::{credit, votes, writers};
use crate::choice::outage::Outage;
use crate::choice::{guard, sanitize};
use crate::facts::codec::PARENTS_MAX;
use crate::facts::dedup;
use crate::facts::fact::{Fact, ScopeId};
use crate::facts::replica::ACTIONS_PER_TREE_MAX;

/// Minimum score, in thousandths, for a run to contribute advice.
const ADVICE_SCORE_MIN: u16 = 500;

/// The failure rate at or above which the accepted answers for a kind of task are stored as examples.
const EXAMPLE_FAILURE_RATE_MIN: f64 = 0.2;

/// The result of learning from a run's outcome.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct LearningResult {
    /// The facts to persist and replicate.
    pub facts: Vec<Fact>,
    /// The new or existing signals that the run's proposals became.
    pub signals: Vec<SignalId>,
    /// The reasons why other proposals were rejected.
    pub rejected: Vec<SignalRejection>,
    /// The baseline against which the run was credited.
    pub baseline: f64,
}

/// The reason why a signal or an operation on one was rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{detail}")]
pub struct SignalRejection {
    /// The violated rule, and how to satisfy it.
    pub detail: String,
}

impl SignalRejection {
    pub(super) fn new(detail: impl Into<String>) -> Self {
        Self {
            detail: detail.into(),
        }
    }
}

impl From<sanitize::InvalidSignal> for SignalRejection {
    fn from(rejection: sanitize::InvalidSignal) -> Self {
        Self::new(rejection.to_string())
    }
}

/// A signal to add to the knowledge base.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contribution {
    /// The kind of task that it applies to.
    pub scope: ScopePath,
    pub proposal: Proposal,
    /// The numeric ID of the tenant that contributes it.
    pub tenant: u128,
    /// The audience that it may be shared with.
    pub share: Visibility,
    /// The job in which it was learned, or `None` if it did not come from a job.
    pub born_in: Option<JobId>,
    /// The bundle class with which it was learned.
    pub bundle: BundleClass,
}

/// The result of adding a signal.
#[derive(Debug, Clone, PartialEq)]
pub struct ContributionResult {
    pub signal: SignalId,
    /// Whether the tenant did not have the signal before.
    pub is_new: bool,
    /// Whether the signal is revoked or superseded, in which case no run is shown it.
    pub is_revoked: bool,
    /// The signal's known near duplicates, whose evidence is pooled with its own from now on.
    pub near_duplicates: Vec<SignalId>,
    /// The facts to persist and replicate.
    pub facts: Vec<Fact>,
}

/// Applies outcomes and contributions to a node's fact store.
pub(super) struct Learner<'a> {
    pub(super) store: &'a mut FactStore,
    pub(super) views: &'a mut ViewCache,
    pub(super) counts: &'a mut KnowledgeCounters,
}

impl Learner<'_> {
    /// Learns from the outcome of a run. The caller must report each receipt only once.
    pub(super) fn record_outcome(&mut self, conclusion: &RunReport, now: u64) -> LearningResult {
        let receipt = &conclusion.receipt;
        let mut concluded = LearningResult::default();
        let Some(outcome) = credit::most_reliable_outcome(&conclusion.outcomes) else {
            return concluded;
        };
        let tenant = FactOrigin::tenant_number(&receipt.tenant);
        let shown = credited_signals(self.store, receipt);
        let run = credited_run(receipt, &outcome, &shown, now);
        self.counts.concluded += 1;
        concluded
            .facts
            .extend(self.store.write_scope_paths(tenant, &receipt.scope));
        concluded.baseline = self.credit_run(tenant, &receipt.scope, &run, &mut concluded.facts);
        let scored = super::benefit::scored_run(receipt, &outcome, now);
        concluded
            .facts
            .extend(scored.and_then(|run| super::benefit::add_run(self.store, &run)));
        // An agent's own report affects neither evidence nor measurements.
        if let Some(spent) = conclusion
            .spent
            .filter(|_| outcome.class != EvidenceClass::SelfReport)
        {
            let measured = super::route::record_usage(self.store, conclusion, spent, now);
            concluded.facts.extend(measured);
        }
        let first = shown.iter().find(|one| one.is_shown && one.lesson.is_some());
        if let Some((first, task)) = first.zip(receipt.task_text())
            && outcome.class != EvidenceClass::SelfReport
            && outcome.score_milli >= ADVICE_SCORE_MIN
        {
            concluded
                .facts
                .extend(self.store.train_search(first.signal, tenant, task, now));
        }
        self.add_proposals(conclusion, &outcome, &mut concluded, now);
        concluded
    }

    /// Credits a run and returns its baseline. Before that, discounts any affected evidence cell that predates the agreed
    /// regime. Afterwards, votes for a new regime if one of the run's signals has drifted.
    fn credit_run(
        &mut self,
        tenant: u128,
        scope: &ScopePath,
        run: &credit::CreditedRun<'_>,
        facts: &mut Vec<Fact>,
    ) -> f64 {
        let params = self.store.params.clone();
        self.views.refresh(self.store, tenant, run.now);
        let blank = (run.now, BeliefCache::empty(self.store.origin(tenant)));
        let (expiry, mut view) = self.views.take(tenant).unwrap_or(blank);
        let scopes: Vec<ScopeId> = scope.lineage().map(|path| ScopeId::from_path(&path)).collect();
        for scope in &scopes {
            view.refresh(&self.store.replica, *scope, run.now, &params);
        }
        let reader = ReadContext {
            view: &view,
            bundle: run.bundle,
            now: run.now,
            params: &params,
        };
        let used = || {
            run.signals
                .iter()
                .filter(|shown| shown.is_shown && !shown.is_self_proposed && shown.lesson.is_none())
                .map(|shown| shown.signal)
        };
        let (writer, replica) = self.store.writer_for(tenant);
        for scope in &scopes {
            facts.extend(
                used().filter_map(|signal| votes::discount_cell(replica, writer, &reader, *scope, signal)),
            );
        }
        let baseline = credit::baseline(replica, run.scope, run.now, &params, |origin| view.weight(origin));
        facts.extend(credit::credit_against_baseline(replica, writer, run, baseline));
        let votes: Vec<Fact> = scopes
            .iter()
            .filter_map(|scope| votes::vote(replica, writer, &reader, *scope, used()))
            .collect();
        self.counts.votes += votes.len() as u64;
        facts.extend(votes);
        if run.class != EvidenceClass::SelfReport {
            self.review_lessons(&view, run, facts);
        }
        self.views.insert(tenant, expiry, view);
        baseline
    }

    /// Credits the writer of the run's top-ranked lesson. After a good outcome, also marks lessons as checked
    /// and nominates possible conventions.
    fn review_lessons(&mut self, view: &BeliefCache, run: &credit::CreditedRun<'_>, facts: &mut Vec<Fact>) {
        let tenant = view.origin().tenant;
        let kind = self.store.reader(view, run.now).outcomes(run.scope);
        let default = kind.mean().unwrap_or(0.0);
        let shown = run
            .signals
            .iter()
            .filter(|shown| shown.is_shown && !shown.is_self_proposed);
        let lessons = shown.filter_map(|shown| Some((shown.signal, shown.lesson?)));
        if let Some((id, first)) = lessons.clone().find(|(_, lesson)| lesson.credit > 0.0) {
            for key in self
                .store
                .replica
                .signal(id)
                .map(|lesson| writers::evidence_keys(lesson))
                .into_iter()
                .flatten()
            {
                let (writer, replica) = self.store.writer_for(tenant);
                facts.push(writer.update_cell(replica, key, run.now, |cell| {
                    cell.slow = cell.slow.with_weighted_run(first.credit, run.y, 0.0);
                }));
            }
        }
        for (id, lesson) in lessons.filter(|_| run.y > 0.0 && run.y >= default.min(0.9)) {
            if lesson.credit > 0.5 {
                facts.extend(self.mark_checked(id, tenant, run.now));
            }
            if lesson.role == LessonRole::Convention || is_widespread(&self.store.reader(view, run.now), id) {
                facts.extend(conventions::nominate(self.store, view, id, run.now));
            }
        }
    }

    /// Casts this node's vote for each regime change that other nodes have proposed and its own evidence
    /// confirms.
    pub(super) fn confirm_votes(&mut self, tenant: u128, now: u64) -> Vec<Fact> {
        let params = self.store.params.clone();
        let Some((expiry, view)) = self.views.take(tenant) else {
            return Vec::new();
        };
        let reader = ReadContext {
            view: &view,
            // A placeholder: the evidence of each bundle class is read separately, as a run of that class would read
            // it.
            bundle: BundleClass::default(),
            now,
            params: &params,
        };
        let (writer, replica) = self.store.writer_for(tenant);
        let facts = votes::confirm_votes(replica, writer, &reader);
        self.counts.votes += facts.len() as u64;
        self.views.insert(tenant, expiry, view);
        facts
    }

    /// Adds the signals that a run proposes.
    fn add_proposals(
        &mut self,
        conclusion: &RunReport,
        outcome: &ScoredOutcome,
        result: &mut LearningResult,
        now: u64,
    ) {
        let receipt = &conclusion.receipt;
        let scores = conclusion.outcomes.iter().map(|outcome| outcome.score_milli);
        let best_score = scores.max().unwrap_or_default();
        let tenant = FactOrigin::tenant_number(&receipt.tenant);
        for proposal in conclusion.proposals.iter().take(PROPOSALS_PER_RUN_MAX) {
            if proposal.source == ACCEPTED_SOURCE && !self.is_often_rejected(tenant, &receipt.scope, now) {
                continue;
            }
            let mut proposal = proposal.clone();
            if proposal.source.is_empty() {
                proposal.source = receipt.task_id.to_string();
            }
            if let SignalBody::Text { text } = &mut proposal.body {
                // Text that the runtime quotes is sanitized so that it passes validation. An agent's own text
                // is only redacted, and may be rejected later.
                *text = if [ACCEPTED_SOURCE, CHECK_SOURCE, REPAIR_SOURCE, TOOL_SOURCE]
                    .contains(&proposal.source.as_str())
                {
                    sanitize::excerpt(text, SIGNAL_TEXT_BYTES_MAX)
                } else {
                    crate::facts::redact::redact(text)
                };
            }
            // A tool lesson applies to every role that has the tool. Its task is not stored, because it may
            // be an end user's.
            let is_about_tool = proposal.source == TOOL_SOURCE;
            let root = receipt.scope.lineage().last().filter(|_| is_about_tool);
            let taken = check_may_propose(&proposal, outcome, best_score).and_then(|()| {
                let contribution = Contribution {
                    scope: root.unwrap_or_else(|| receipt.scope.clone()),
                    proposal,
                    tenant,
                    share: conclusion.share,
                    born_in: Some(receipt.job_id),
                    bundle: receipt.bundle,
                };
                self.contribute(&contribution, now)
            });
            match taken {
                Ok(contributed) => {
                    self.counts.proposed += 1;
                    result.signals.push(contributed.signal);
                    result.facts.extend(contributed.facts);
                    let id = contributed.signal;
                    let mut task = String::new();
                    if !is_about_tool {
                        self.store
                            .linkable_task(receipt, id, conclusion.share)
                            .clone_into(&mut task);
                    }
                    let link = self.link_task(id, tenant, receipt.job_id, &task, now);
                    // Rerunning a task does not count as a recurrence.
                    if is_about_tool || !link.is_empty() {
                        result
                            .facts
                            .extend(recurrence::count_mistake(self.store, id, tenant, &task, now));
                    }
                    result.facts.extend(link);
                }
                Err(rejection) => {
                    self.counts.refused += 1;
                    result.rejected.push(rejection);
                }
            }
        }
    }

    fn is_often_rejected(&self, tenant: u128, scope: &ScopePath, now: u64) -> bool {
        self.views.get(tenant).is_some_and(|view| {
            let runs = self.store.reader(view, now).outcomes(ScopeId::from_path(scope));
            (runs.n - runs.y) / (runs.n + 2.0) >= EXAMPLE_FAILURE_RATE_MIN
        })
    }

    /// Adds a signal. An exact duplicate is merged with the known signal. A near duplicate is linked to it, and their
    /// evidence is pooled from then on.
    pub(super) fn contribute(
        &mut self,
        contribution: &Contribution,
        now: u64,
    ) -> Result<ContributionResult, SignalRejection> {
        if contribution.proposal.body.is_outage() {
            return Err(SignalRejection::new(format!(
                "invalid schema `{OUTAGE_SCHEMA}`: reserved for tool outages that the runtime reports; use another schema"
            )));
        }
        self.add_signal(contribution, now)
    }

    /// Records that a tool does not respond on this node.
    pub(super) fn record_outage(
        &mut self,
        outage: &Outage,
        tenant: u128,
        now: u64,
    ) -> Result<ContributionResult, SignalRejection> {
        let scope = outage.scope().map_err(SignalRejection::new)?;
        if self.store.replica.is_tree_full(tenant, &scope, now) {
            return Err(SignalRejection::new("too many outages are already recorded"));
        }
        let contribution = Contribution {
            scope,
            proposal: Proposal {
                polarity: Polarity::Avoid,
                body: outage.body(),
                trigger: Trigger::default(),
                parents: Vec::new(),
                source: "calls without an answer".to_owned(),
            },
            tenant,
            share: Visibility::Tenant,
            born_in: None,
            bundle: BundleClass::default(),
        };
        self.add_signal(&contribution, now)
    }

    fn add_signal(
        &mut self,
        contribution: &Contribution,
        now: u64,
    ) -> Result<ContributionResult, SignalRejection> {
        let signal = self.build_signal(contribution, now)?;
        let id = signal.id;
        let tenant = contribution.tenant;
        let is_new = !self.store.has_signal(tenant, id);
        // The limit applies only to learned actions, so they cannot crowd out contributions from people and bundles.
        let is_lesson = signal.body.text().is_some();
        let is_found = contribution.born_in.is_some() && is_new && !is_lesson;
        if is_found && self.store.replica.is_tree_full(tenant, &signal.scope, now) {
            return Err(SignalRejection::new(format!(
                "too many actions for tasks like `{}`: at most {ACTIONS_PER_TREE_MAX} are allowed; revoke \
                 signals that are not useful",
                signal.scope
            )));
        }
        if is_new && is_lesson && self.store.replica.is_nearly_full(self.store.origin(tenant)) {
            return Err(SignalRejection::new(
                "this node stores too many facts for the tenant; erase lessons with `anthill knowledge revoke --erase`",
            ));
        }
        let mut facts = self.store.write_scope_paths(tenant, &contribution.scope);
        if is_new && is_lesson {
            facts.extend(
                self.store
                    .reserve_lesson_slot(tenant, ScopeId::for_tree(&signal.scope), now),
            );
        }
        let (writer, replica) = self.store.writer_for(tenant);
        facts.extend(is_new.then(|| writer.claim(replica, signal)));
        let mut near = self.store.admit(id).unwrap_or_default();
        near.retain(|alias| {
            self.store.has_signal(tenant, alias.stands) && self.store.has_signal(tenant, alias.follows)
        });
        let (writer, replica) = self.store.writer_for(tenant);
        for alias in near.iter().filter(|_| is_new) {
            facts.extend(writer.write_alias(replica, *alias));
        }
        let near_duplicates = near
            .into_iter()
            .map(|alias| {
                if alias.stands == id {
                    alias.follows
                } else {
                    alias.stands
                }
            })
            .collect();
        Ok(ContributionResult {
            signal: id,
            is_new,
            is_revoked: !self.store.is_in_use(id, tenant),
            near_duplicates,
            facts,
        })
    }

    /// Validates a contribution and builds its signal.
    fn build_signal(&self, contribution: &Contribution, now: u64) -> Result<Signal, SignalRejection> {
        let Contribution { scope, proposal, .. } = contribution;
        let body = canonicalize(&proposal.body, proposal.polarity)?;
        let id = self.store.resolve_id(scope, proposal.polarity, &body);
        let now = self
            .store
            .replica
            .evicted_at(id, contribution.tenant)
            .map_or(now, |at| now.max(at + 1));
        let signal = Signal {
            id,
            scope: scope.clone(),
            polarity: proposal.polarity,
            tokens: estimate_tokens(&body),
            body,
            trigger: proposal.trigger.clone(),
            parents: proposal.parents.iter().copied().take(PARENTS_MAX).collect(),
            author: self.store.origin(contribution.tenant),
            born_in: contribution.born_in,
            created: anthill_contracts::ports::clock::Timestamp(now),
            bundle: contribution.bundle,
            share: contribution.share,
            source: proposal.source.clone(),
        };
        let leaves = matches!(signal.share, Visibility::Group(_) | Visibility::Public);
        let clean = sanitize::check(&signal).and_then(|()| {
            if leaves {
                sanitize::check_shareable(&signal)
            } else {
                Ok(())
            }
        });
        clean?;
        Ok(signal)
    }
}

/// Whether `run` itself proposed `signal`, and so is not evidence for it. For a lesson, only the proposing task counts as
/// the proposer. For an action, or if the run is an external agent's, the whole job does.
fn is_proposed_by(signal: &Signal, run: &Receipt) -> bool {
    signal.born_in == Some(run.job_id)
        && (signal.body.text().is_none()
            || run.external.is_some()
            || signal.source == run.task_id.to_string())
}

/// Converts a receipt's exposures for credit assignment.
pub(super) fn credited_signals(held: &FactStore, receipt: &Receipt) -> Vec<credit::CreditedSignal> {
    let shown = receipt.exposures.iter().map(|exposure| credit::CreditedSignal {
        signal: exposure.signal,
        mean: f64::from(exposure.mean_micro) / 1e6,
        is_shown: exposure.kept,
        is_self_proposed: held
            .replica
            .signal(exposure.signal)
            .is_some_and(|signal| is_proposed_by(signal, receipt)),
        lesson: exposure.body.text().map(|_| credit::LessonUse {
            role: if exposure.chosen == SelectionReason::Convention {
                LessonRole::Convention
            } else {
                LessonRole::Match
            },
            credit: exposure.credit_milli.map_or_else(
                || f64::from(!exposure.is_standing_note()),
                |milli| f64::from(milli) / 1000.0,
            ),
            propensity: f64::from(exposure.propensity_milli) / 1000.0,
        }),
    });
    shown.collect()
}

/// Converts a run for credit assignment.
pub(super) fn credited_run<'a>(
    receipt: &Receipt,
    outcome: &ScoredOutcome,
    signals: &'a [credit::CreditedSignal],
    now: u64,
) -> credit::CreditedRun<'a> {
    credit::CreditedRun {
        scope: ScopeId::from_path(&receipt.scope),
        bundle: receipt.bundle,
        y: f64::from(outcome.score_milli.min(1000)) / 1000.0,
        class: outcome.class,
        arm: receipt.arm,
        signals,
        harm: outcome.harm,
        now,
    }
}

/// Checks that a run with this outcome may make a proposal. `best_score` is the score of the run's last
/// revision.
fn check_may_propose(
    proposal: &Proposal,
    outcome: &ScoredOutcome,
    best_score: u16,
) -> Result<(), SignalRejection> {
    if outcome.class == EvidenceClass::SelfReport && proposal.source != TOOL_SOURCE {
        return Err(SignalRejection::new(
            "a run whose outcome only its agent reported cannot propose signals",
        ));
    }
    if proposal.polarity == Polarity::Do
        && ![CHECK_SOURCE, TOOL_SOURCE].contains(&proposal.source.as_str())
        && best_score < ADVICE_SCORE_MIN
    {
        return Err(SignalRejection::new(
            "a failed run can contribute only warnings, not advice",
        ));
    }
    Ok(())
}

/// Validates a body, and returns it with its arguments in canonical form.
fn canonicalize(body: &SignalBody, polarity: Polarity) -> Result<SignalBody, SignalRejection> {
    let SignalBody::Action { schema, args } = body else {
        return Ok(body.clone());
    };
    if serde_json::from_str::<serde::de::IgnoredAny>(args).is_err() {
        return Err(SignalRejection::new(format!(
            "invalid arguments for `{schema}`: expected JSON"
        )));
    }
    let canonical = dedup::canonical_args(args);
    if schema == GUARD_SCHEMA {
        if polarity != Polarity::Avoid {
            return Err(SignalRejection::new("a guard must have the polarity `avoid`"));
        }
        let read = serde_json::from_str::<Guard>(&canonical).map_err(|error| error.to_string());
        read.and_then(|read| guard::validate(&read))
            .map_err(|error| SignalRejection::new(format!("invalid guard: {error}")))?;
    }
    Ok(SignalBody::Action {
        schema: schema.clone(),
        args: canonical,
    })
}
