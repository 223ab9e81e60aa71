//! Learning: what the end of a run teaches, and what people and agents contribute.
//!
//! Weight moves by what users of a signal achieved, and only on the word of others than the run itself. A
//! lesson proves nothing by the task that proposed it, and a strategy nothing by that task's job.

use anthill_contracts::id::{JobId, ScopePath, SignalId};
use anthill_contracts::knowledge::recall::RunReport;
use anthill_contracts::knowledge::signal::{
    ACCEPTED_SOURCE, BundleClass, CHECK_SOURCE, EvidenceClass, GUARD_SCHEMA, Guard, OUTAGE_SCHEMA, Origin,
    Outcome, PROPOSALS_PER_RUN_MAX, Polarity, Proposal, REPAIR_SOURCE, Receipt, SIGNAL_TEXT_BYTES_MAX,
    SelectionReason, Signal, SignalBody, TOOL_SOURCE, Trigger, Visibility,
};
use serde::{Deserialize, Serialize};

use super::holdings::{Holdings, tokens};
use super::views::Views;
use super::{Counts, conventions, recurrence};
use crate::beliefs::contrast::{Role, is_widespread};
use crate::beliefs::view::{BeliefCache, ReadContext};
use crate::beliefs::{credit, votes, writers};
use crate::choice::outage::Outage;
use crate::choice::{guard, hygiene};
use crate::facts::codec::PARENTS_MAX;
use crate::facts::dedup;
use crate::facts::fact::{Fact, ScopeId};
use crate::facts::replica::ACTIONS_PER_TREE_MAX;

/// Least score, in thousandths, of a run that may advise others.
const ADVICE_SCORE_MIN: u16 = 500;

/// The share of failed runs from which a kind keeps its accepted answers as examples.
const OFTEN_REJECTED_FROM: f64 = 0.2;

/// What the end of a run came to.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Concluded {
    /// Facts to be kept and passed on.
    pub facts: Vec<Fact>,
    /// Signals that its proposals became, new or known.
    pub signals: Vec<SignalId>,
    /// Proposals that were refused, and why.
    pub refused: Vec<Refusal>,
    /// The baseline against which it was credited.
    pub baseline: f64,
}

/// Why a signal is not taken in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{detail}")]
pub struct Refusal {
    /// Which rule, and what would fit it.
    pub detail: String,
}

impl Refusal {
    pub(super) fn because(detail: impl Into<String>) -> Self {
        Self {
            detail: detail.into(),
        }
    }
}

impl From<hygiene::Rejection> for Refusal {
    fn from(rejection: hygiene::Rejection) -> Self {
        Self::because(rejection.to_string())
    }
}

/// A signal as it is contributed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contribution {
    /// For which kind of task.
    pub scope: ScopePath,
    /// What.
    pub proposal: Proposal,
    /// Number of the tenant for which it is written.
    pub tenant: u128,
    /// How far it may travel.
    pub share: Visibility,
    /// The job that it was learned in; `None` where a person says it.
    pub born_in: Option<JobId>,
    /// With what it was learned.
    pub bundle: BundleClass,
}

/// A signal that was taken in.
#[derive(Debug, Clone, PartialEq)]
pub struct Contributed {
    /// Its id.
    pub signal: SignalId,
    /// Whether no origin had said it before.
    pub is_new: bool,
    /// Whether it was revoked or superseded: then no run is shown it.
    pub is_revoked: bool,
    /// Known signals that say nearly the same; they count as one with it from now on.
    pub near: Vec<SignalId>,
    /// Facts to be kept and passed on.
    pub facts: Vec<Fact>,
}

/// Takes in what a node learns, and what it is told.
pub(super) struct Learner<'a> {
    pub(super) held: &'a mut Holdings,
    pub(super) views: &'a mut Views,
    pub(super) counts: &'a mut Counts,
}

impl Learner<'_> {
    /// Takes in how a run ended. Who calls it makes sure that a receipt is concluded once.
    pub(super) fn conclude(&mut self, conclusion: &RunReport, now: u64) -> Concluded {
        let receipt = &conclusion.receipt;
        let mut concluded = Concluded::default();
        let Some(outcome) = credit::surest(&conclusion.outcomes) else {
            return concluded;
        };
        let tenant = Origin::tenant_number(&receipt.tenant);
        let shown = shown(self.held, receipt);
        let run = run(receipt, &outcome, &shown, now);
        self.counts.concluded += 1;
        concluded
            .facts
            .extend(self.held.name_scopes(tenant, &receipt.scope));
        concluded.baseline = self.settle(tenant, &receipt.scope, &run, &mut concluded.facts);
        let scored = super::benefit::scored(receipt, &outcome, now);
        concluded
            .facts
            .extend(scored.and_then(|run| super::benefit::add(self.held, &run)));
        // An agent's own word moves no weight, and no figure either.
        if let Some(spent) = conclusion
            .spent
            .filter(|_| outcome.class != EvidenceClass::SelfReport)
        {
            let measured = super::route::measure(self.held, conclusion, spent, now);
            concluded.facts.extend(measured);
        }
        let first = shown.iter().find(|one| one.kept && one.lesson.is_some());
        if let Some((first, task)) = first.zip(receipt.task_text())
            && outcome.class != EvidenceClass::SelfReport
            && outcome.score_milli >= ADVICE_SCORE_MIN
        {
            concluded
                .facts
                .extend(self.held.train_search(first.signal, tenant, task, now));
        }
        self.adopt(conclusion, &outcome, &mut concluded, now);
        concluded
    }

    /// Writes a run down: what it leaves is cut to the regime that this node sees, and where a signal of it has broken,
    /// this node votes for a new one. Returns the baseline.
    fn settle(
        &mut self,
        tenant: u128,
        scope: &ScopePath,
        run: &credit::Run<'_>,
        facts: &mut Vec<Fact>,
    ) -> f64 {
        let params = self.held.params.clone();
        self.views.refresh(self.held, tenant, run.now);
        let blank = (run.now, BeliefCache::blank(self.held.origin(tenant)));
        let (expiry, mut view) = self.views.take(tenant).unwrap_or(blank);
        let scopes: Vec<ScopeId> = scope.lineage().map(|path| ScopeId::of(&path)).collect();
        for scope in &scopes {
            view.refresh(&self.held.replica, *scope, run.now, &params);
        }
        let reader = ReadContext {
            view: &view,
            bundle: run.bundle,
            now: run.now,
            params: &params,
        };
        let used = || {
            run.shown
                .iter()
                .filter(|shown| shown.kept && !shown.own && shown.lesson.is_none())
                .map(|shown| shown.signal)
        };
        let (writer, replica) = self.held.writer_for(tenant);
        for scope in &scopes {
            facts.extend(used().filter_map(|signal| votes::fold(replica, writer, &reader, *scope, signal)));
        }
        let baseline = credit::baseline(replica, run.scope, run.now, &params, |origin| view.weight(origin));
        facts.extend(credit::settle_against(replica, writer, run, baseline));
        let votes: Vec<Fact> = scopes
            .iter()
            .filter_map(|scope| votes::vote(replica, writer, &reader, *scope, used()))
            .collect();
        self.counts.votes += votes.len() as u64;
        facts.extend(votes);
        if run.class != EvidenceClass::SelfReport {
            self.review_lessons(&view, run, facts);
        }
        self.views.put(tenant, expiry, view);
        baseline
    }

    /// Records what a run says about the writer of its first lesson, about unchecked lessons and about possible conventions.
    fn review_lessons(&mut self, view: &BeliefCache, run: &credit::Run<'_>, facts: &mut Vec<Fact>) {
        let tenant = view.own().tenant;
        let kind = self.held.reading(view, run.now).outcomes(run.scope);
        let usual = kind.mean().unwrap_or(0.0);
        let shown = run.shown.iter().filter(|shown| shown.kept && !shown.own);
        let lessons = shown.filter_map(|shown| Some((shown.signal, shown.lesson?)));
        if let Some((id, first)) = lessons.clone().find(|(_, lesson)| lesson.credit > 0.0) {
            for key in self
                .held
                .replica
                .signal(id)
                .map(|lesson| writers::keys(lesson))
                .into_iter()
                .flatten()
            {
                let (writer, replica) = self.held.writer_for(tenant);
                facts.push(writer.cell(replica, key, run.now, |cell| {
                    cell.slow = cell.slow.with_weight(first.credit, run.y, 0.0);
                }));
            }
        }
        for (id, lesson) in lessons.filter(|_| run.y > 0.0 && run.y >= usual.min(0.9)) {
            if lesson.credit > 0.5 {
                facts.extend(self.mark_checked(id, tenant, run.now));
            }
            if lesson.role == Role::Convention || is_widespread(&self.held.reading(view, run.now), id) {
                facts.extend(conventions::nominate(self.held, view, id, run.now));
            }
        }
    }

    /// Seconds what others have voted for, as far as this node's facts say the same.
    pub(super) fn second(&mut self, tenant: u128, now: u64) -> Vec<Fact> {
        let params = self.held.params.clone();
        let Some((expiry, view)) = self.views.take(tenant) else {
            return Vec::new();
        };
        let reader = ReadContext {
            view: &view,
            // Whichever bundles the evidence is of, each is read as by a run of its own.
            bundle: BundleClass::default(),
            now,
            params: &params,
        };
        let (writer, replica) = self.held.writer_for(tenant);
        let facts = votes::second(replica, writer, &reader);
        self.counts.votes += facts.len() as u64;
        self.views.put(tenant, expiry, view);
        facts
    }

    /// Takes in what a run proposes.
    fn adopt(&mut self, conclusion: &RunReport, outcome: &Outcome, concluded: &mut Concluded, now: u64) {
        let receipt = &conclusion.receipt;
        let scores = conclusion.outcomes.iter().map(|outcome| outcome.score_milli);
        let best_score = scores.max().unwrap_or_default();
        let tenant = Origin::tenant_number(&receipt.tenant);
        for proposal in conclusion.proposals.iter().take(PROPOSALS_PER_RUN_MAX) {
            if proposal.source == ACCEPTED_SOURCE && !self.is_often_rejected(tenant, &receipt.scope, now) {
                continue;
            }
            let mut proposal = proposal.clone();
            if proposal.source.is_empty() {
                proposal.source = receipt.task_id.to_string();
            }
            if let SignalBody::Text { text } = &mut proposal.body {
                // The runtime's quotations are cleaned, where an agent's own words would be refused.
                *text = if [ACCEPTED_SOURCE, CHECK_SOURCE, REPAIR_SOURCE, TOOL_SOURCE]
                    .contains(&proposal.source.as_str())
                {
                    hygiene::excerpt(text, SIGNAL_TEXT_BYTES_MAX)
                } else {
                    crate::facts::redact::redact(text)
                };
            }
            // It is for every role that has the tool, and may come from an end user's task, which must not be stored.
            let is_about_tool = proposal.source == TOOL_SOURCE;
            let root = receipt.scope.lineage().last().filter(|_| is_about_tool);
            let taken = may_propose(&proposal, outcome, best_score).and_then(|()| {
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
                    concluded.signals.push(contributed.signal);
                    concluded.facts.extend(contributed.facts);
                    let id = contributed.signal;
                    let mut task = String::new();
                    if !is_about_tool {
                        self.held
                            .linkable_task(receipt, id, conclusion.share)
                            .clone_into(&mut task);
                    }
                    let link = self.link_task(id, tenant, receipt.job_id, &task, now);
                    // A task that is run again is no recurrence.
                    if is_about_tool || !link.is_empty() {
                        concluded
                            .facts
                            .extend(recurrence::count(self.held, id, tenant, &task, now));
                    }
                    concluded.facts.extend(link);
                }
                Err(refusal) => {
                    self.counts.refused += 1;
                    concluded.refused.push(refusal);
                }
            }
        }
    }

    fn is_often_rejected(&self, tenant: u128, scope: &ScopePath, now: u64) -> bool {
        self.views.get(tenant).is_some_and(|view| {
            let runs = self.held.reading(view, now).outcomes(ScopeId::of(scope));
            (runs.n - runs.y) / (runs.n + 2.0) >= OFTEN_REJECTED_FROM
        })
    }

    /// Takes in a signal. One that says the same as a known one pools with it; one that says nearly the same counts
    /// with it from now on.
    pub(super) fn contribute(
        &mut self,
        contribution: &Contribution,
        now: u64,
    ) -> Result<Contributed, Refusal> {
        if contribution.proposal.body.is_outage() {
            return Err(Refusal::because(format!(
                "invalid schema `{OUTAGE_SCHEMA}`: reserved for tool outages that the runtime reports; use another schema"
            )));
        }
        self.take(contribution, now)
    }

    /// Takes in that a tool gives no answer on this node.
    pub(super) fn note_outage(
        &mut self,
        outage: &Outage,
        tenant: u128,
        now: u64,
    ) -> Result<Contributed, Refusal> {
        let scope = outage.scope().map_err(Refusal::because)?;
        if self.held.replica.is_tree_full(tenant, &scope, now) {
            return Err(Refusal::because("too many outages are already recorded"));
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
        self.take(&contribution, now)
    }

    fn take(&mut self, contribution: &Contribution, now: u64) -> Result<Contributed, Refusal> {
        let signal = self.signal_of(contribution, now)?;
        let id = signal.id;
        let tenant = contribution.tenant;
        let is_new = !self.held.has(tenant, id);
        // What people say, and what a bundle brings, is not crowded out by what agents have found.
        let is_lesson = signal.body.text().is_some();
        let is_found = contribution.born_in.is_some() && is_new && !is_lesson;
        if is_found && self.held.replica.is_tree_full(tenant, &signal.scope, now) {
            return Err(Refusal::because(format!(
                "too many actions for tasks like `{}`: at most {ACTIONS_PER_TREE_MAX} are allowed; revoke \
                 signals that are not useful",
                signal.scope
            )));
        }
        if is_new && is_lesson && self.held.replica.is_nearly_full(self.held.origin(tenant)) {
            return Err(Refusal::because(
                "this node stores too many facts for the tenant; erase lessons with `anthill knowledge revoke --erase`",
            ));
        }
        let mut facts = self.held.name_scopes(tenant, &contribution.scope);
        if is_new && is_lesson {
            facts.extend(self.held.make_room(tenant, ScopeId::tree_of(&signal.scope), now));
        }
        let (writer, replica) = self.held.writer_for(tenant);
        facts.extend(is_new.then(|| writer.claim(replica, signal)));
        let mut near = self.held.admit(id).unwrap_or_default();
        near.retain(|alias| self.held.has(tenant, alias.stands) && self.held.has(tenant, alias.follows));
        let (writer, replica) = self.held.writer_for(tenant);
        for alias in near.iter().filter(|_| is_new) {
            facts.extend(writer.alias(replica, *alias));
        }
        let near = near
            .into_iter()
            .map(|alias| {
                if alias.stands == id {
                    alias.follows
                } else {
                    alias.stands
                }
            })
            .collect();
        Ok(Contributed {
            signal: id,
            is_new,
            is_revoked: !self.held.is_in_use(id, tenant),
            near,
            facts,
        })
    }

    /// The signal of a contribution, or why it is none.
    fn signal_of(&self, contribution: &Contribution, now: u64) -> Result<Signal, Refusal> {
        let Contribution { scope, proposal, .. } = contribution;
        let body = canonical(&proposal.body, proposal.polarity)?;
        let id = self.held.id_of(scope, proposal.polarity, &body);
        let now = self
            .held
            .replica
            .evicted_at(id, contribution.tenant)
            .map_or(now, |at| now.max(at + 1));
        let signal = Signal {
            id,
            scope: scope.clone(),
            polarity: proposal.polarity,
            tokens: tokens(&body),
            body,
            trigger: proposal.trigger.clone(),
            parents: proposal.parents.iter().copied().take(PARENTS_MAX).collect(),
            author: self.held.origin(contribution.tenant),
            born_in: contribution.born_in,
            created: anthill_contracts::ports::clock::Timestamp(now),
            bundle: contribution.bundle,
            share: contribution.share,
            source: proposal.source.clone(),
        };
        let leaves = matches!(signal.share, Visibility::Group(_) | Visibility::Public);
        let clean = hygiene::check(&signal).and_then(|()| {
            if leaves {
                hygiene::check_leaving(&signal)
            } else {
                Ok(())
            }
        });
        clean?;
        Ok(signal)
    }
}

/// Whether a run has proposed a signal. The other rows of a table are evidence for a row's lesson.
fn is_own(signal: &Signal, run: &Receipt) -> bool {
    signal.born_in == Some(run.job_id)
        && (signal.body.text().is_none()
            || run.external.is_some()
            || signal.source == run.task_id.to_string())
}

/// Returns the signals of a receipt as credit sees them.
pub(super) fn shown(held: &Holdings, receipt: &Receipt) -> Vec<credit::Shown> {
    let shown = receipt.exposures.iter().map(|exposure| credit::Shown {
        signal: exposure.signal,
        mean: f64::from(exposure.mean_micro) / 1e6,
        kept: exposure.kept,
        own: held
            .replica
            .signal(exposure.signal)
            .is_some_and(|signal| is_own(signal, receipt)),
        lesson: exposure.body.text().map(|_| credit::LessonUse {
            role: if exposure.chosen == SelectionReason::Convention {
                Role::Convention
            } else {
                Role::Match
            },
            credit: exposure.credit_milli.map_or_else(
                || f64::from(!exposure.is_standing()),
                |milli| f64::from(milli) / 1000.0,
            ),
            propensity: f64::from(exposure.propensity_milli) / 1000.0,
        }),
    });
    shown.collect()
}

/// Returns a run as credit sees it.
pub(super) fn run<'a>(
    receipt: &Receipt,
    outcome: &Outcome,
    shown: &'a [credit::Shown],
    now: u64,
) -> credit::Run<'a> {
    credit::Run {
        scope: ScopeId::of(&receipt.scope),
        bundle: receipt.bundle,
        y: f64::from(outcome.score_milli.min(1000)) / 1000.0,
        class: outcome.class,
        arm: receipt.arm,
        shown,
        harm: outcome.harm,
        now,
    }
}

/// Whether a run that ended like this may propose. Its best score is that of its last revision.
fn may_propose(proposal: &Proposal, outcome: &Outcome, best_score: u16) -> Result<(), Refusal> {
    if outcome.class == EvidenceClass::SelfReport && proposal.source != TOOL_SOURCE {
        return Err(Refusal::because(
            "only the agent can report the outcome of its run",
        ));
    }
    if proposal.polarity == Polarity::Do
        && ![CHECK_SOURCE, TOOL_SOURCE].contains(&proposal.source.as_str())
        && best_score < ADVICE_SCORE_MIN
    {
        return Err(Refusal::because(
            "a failed run can contribute only warnings, not advice",
        ));
    }
    Ok(())
}

/// The body with its arguments in canonical form, or what is wrong with it.
fn canonical(body: &SignalBody, polarity: Polarity) -> Result<SignalBody, Refusal> {
    let SignalBody::Action { schema, args } = body else {
        return Ok(body.clone());
    };
    if serde_json::from_str::<serde::de::IgnoredAny>(args).is_err() {
        return Err(Refusal::because(format!(
            "invalid arguments for `{schema}`: expected JSON"
        )));
    }
    let canonical = dedup::canonical_args(args);
    if schema == GUARD_SCHEMA {
        if polarity != Polarity::Avoid {
            return Err(Refusal::because("a guard must have the polarity `avoid`"));
        }
        let read = serde_json::from_str::<Guard>(&canonical).map_err(|error| error.to_string());
        read.and_then(|read| guard::check(&read))
            .map_err(|error| Refusal::because(format!("invalid guard: {error}")))?;
    }
    Ok(SignalBody::Action {
        schema: schema.clone(),
        args: canonical,
    })
}
