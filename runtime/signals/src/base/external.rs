//! Recall and learning for external agents. Their runs are served and credited like a job's runs, but the outcomes come
//! from callers instead of the runtime.

use std::collections::BTreeMap;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{JobId, ReceiptId, ScopePath, SignalId, TaskId, TenantId};
use anthill_contracts::job::spec::Quality;
use anthill_contracts::knowledge::external::{Lesson, RecallQuery, RecallResponse, ReceiptToken};
use anthill_contracts::knowledge::recall::{RecallRequest, SIGNALS_SHOWN_MAX};
use anthill_contracts::knowledge::report::Interval;
use anthill_contracts::knowledge::signal::{
    Arm, BundleClass, EvidenceClass, ExternalRun, FactOrigin, PROPOSALS_PER_RUN_MAX, Polarity, Proposal,
    Receipt, ScoredOutcome, SignalBody, TaskExcerpt, Trigger, Visibility,
};

use super::fact_store::{FactStore, KnowledgeInit};
use super::{Contribution, ContributionResult, KnowledgeBase, SignalRejection, learn, retraction};
use crate::beliefs::reporters::ReportedOutcome;
use crate::beliefs::{credit, lifecycle};
use crate::choice::retrieval::TAGS_END;
use crate::choice::retrieval::Vector;
use crate::choice::sanitize;
use crate::facts::dedup::{canonical_args, signal_id};
use crate::facts::fact::{Fact, ScopeId};
use crate::facts::fixed;

/// The schema of the actions that represent a caller's options.
const OPTION_SCHEMA: &str = "option";

/// Maximum number of options per tenant and scope tree. A further option evicts the least used one.
const OPTIONS_MAX: usize = 256;

/// An external agent's request, prepared for the knowledge base.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalRecall {
    /// The query, expressed as the request that a job's task would make.
    pub request: RecallRequest,
    /// The options that the caller wants to choose between.
    pub options: Vec<String>,
    /// The caller's ID.
    pub caller: String,
    /// The excerpt of the task to store with the receipt.
    pub task: Option<TaskExcerpt>,
}

impl ExternalRecall {
    /// Prepares a query. The receipt ID is derived from the query's episode, or from `random` if it has none.
    pub fn new(query: RecallQuery, scope: ScopePath, tenant: TenantId, caller: &str, random: u128) -> Self {
        let random = random.to_le_bytes();
        let episode = query.episode.as_ref().map_or(&random[..], String::as_bytes);
        let names = [tenant.as_str(), caller, scope.as_str()].map(str::as_bytes);
        let receipt_id = ReceiptId::external(&[names[0], names[1], names[2], episode]);
        let job_id = JobId::external(receipt_id);
        let listed: Vec<String> = query.options.iter().map(|option| option_args(option)).collect();
        let ways = BTreeMap::from_iter((!listed.is_empty()).then(|| (OPTION_SCHEMA.to_owned(), listed)));
        let separator = if query.tags.is_empty() { " " } else { TAGS_END };
        Self {
            request: RecallRequest {
                receipt_id,
                job_id,
                task_id: TaskId::derive(job_id, "external", None),
                seed: Digest::of(receipt_id.as_bytes()),
                cut: None,
                peers: 1,
                tenant,
                scope,
                bundle: BundleClass::default(),
                text: [&query.tags.join(" "), separator, &query.task].concat(),
                state: query.attributes(),
                schemas: ways.keys().cloned().collect(),
                ways,
                reads_text: true,
                tokens_max: query.tokens_max.unwrap_or(u32::MAX),
                slots_max: SIGNALS_SHOWN_MAX,
                models: Vec::new(),
                quality_min: Quality::default(),
                judge: EvidenceClass::Verifier,
            },
            options: query.options,
            caller: caller.to_owned(),
            task: None,
        }
    }
}

/// The run that taught a lesson, and the scope to which the lesson applies.
#[derive(Debug, Clone, Copy)]
pub struct LessonOrigin<'a> {
    pub tenant: &'a TenantId,
    pub scope: &'a ScopePath,
    pub run: JobId,
}

impl KnowledgeBase {
    /// Creates signals for the caller's new options, and appends the written facts to `facts`.
    pub fn add_options(
        &mut self,
        recall: &ExternalRecall,
        facts: &mut Vec<Fact>,
        now: u64,
    ) -> Result<(), SignalRejection> {
        let ask = &recall.request;
        let tenant = FactOrigin::tenant_number(&recall.request.tenant);
        for body in recall.options.iter().map(|option| option_action(option)) {
            if !self
                .store
                .has_signal(tenant, signal_id(&ask.scope, Polarity::Do, &body))
            {
                let replica = &self.store.replica;
                let known = replica.actions().filter(|signal| {
                    matches!(&signal.body, SignalBody::Action { schema, .. } if schema == OPTION_SCHEMA)
                        && ScopeId::for_tree(&signal.scope) == ScopeId::for_tree(&ask.scope)
                        && replica
                            .claims(signal.id)
                            .any(|claim| claim.author.tenant == tenant)
                        && !replica.is_signal_revoked(signal.id)
                });
                let known: Vec<_> = known.collect();
                let unlisted = known
                    .iter()
                    .filter(|signal| signal.scope != ask.scope || ask.lists(signal) != Some(true));
                let least = unlisted
                    .map(|signal| (replica.run_count(signal.id), signal.created, signal.id))
                    .min();
                if let Some((.., id)) = least.filter(|_| known.len() >= OPTIONS_MAX) {
                    facts.extend(self.store.evict(id, tenant, now));
                }
                let origin = LessonOrigin {
                    tenant: &ask.tenant,
                    scope: &ask.scope,
                    run: ask.job_id,
                };
                let contribution = Contribution {
                    born_in: None,
                    ..contribution(origin, Polarity::Do, body, &recall.caller)
                };
                facts.extend(self.contribute(&contribution, now)?.facts);
            }
        }
        Ok(())
    }

    /// Selects lessons and one of the options. The options must have been added with [`Self::add_options`].
    pub fn recall_external(&mut self, recall: ExternalRecall, vector: Option<&Vector>, now: u64) -> Receipt {
        let ExternalRecall {
            request,
            options,
            caller,
            task,
        } = recall;
        let mut receipt = self.recall_with_vector(&request, vector, now);
        let is_chosen = |option: &&String| {
            receipt
                .exposures
                .iter()
                .any(|shown| shown.body == option_action(option))
        };
        let is_alive = |option: &&String| {
            let id = signal_id(&request.scope, Polarity::Do, &option_action(option));
            !self.store.replica.is_signal_revoked(id)
        };
        let option = options
            .iter()
            .find(is_chosen)
            .or_else(|| options.iter().find(is_alive));
        receipt.external = Some(Box::new(ExternalRun {
            caller,
            task,
            option: option.cloned(),
        }));
        receipt
    }

    /// Returns a receipt's lessons with their current evidence, omitting any that have since been revoked.
    pub fn recall_response(&mut self, receipt: &Receipt, now: u64) -> RecallResponse {
        let tenant = FactOrigin::tenant_number(&receipt.tenant);
        self.views.refresh(&self.store, tenant, now);
        let replica = &self.store.replica;
        let params = &self.store.params;
        let mut shown = receipt.exposures.clone();
        shown.retain(|one| {
            one.kept && matches!(one.body, SignalBody::Text { .. }) && !replica.is_signal_revoked(one.signal)
        });
        let lessons = shown.iter().filter_map(|one| {
            let (SignalBody::Text { text }, Some(view)) = (&one.body, self.views.get(tenant)) else {
                return None;
            };
            let lifecycle::SignalStatus { state, posterior, .. } =
                lifecycle::compute_status(replica, view, one.signal, now, params);
            let Interval { mean, low, high } = Interval::of(posterior.mean, posterior.sd);
            Some(Lesson {
                id: one.signal,
                polarity: one.polarity,
                text: text.clone(),
                state,
                gain: round_to_thousandths(mean),
                interval: [round_to_thousandths(low), round_to_thousandths(high)],
                runs: round_to_thousandths(posterior.runs),
            })
        });
        RecallResponse {
            receipt: ReceiptToken {
                node: self.store.node,
                id: receipt.receipt_id,
            },
            text: sanitize::render(&shown),
            lessons: lessons.collect(),
            option: receipt.external.as_ref().and_then(|run| run.option.clone()),
        }
    }

    /// Screens a checker's report. Returns whether the report may count as evidence. Also returns the facts that retract
    /// earlier reports, grouped by receipt.
    pub fn screen_report(
        &mut self,
        receipt: &Receipt,
        reporter: &str,
        outcome: &ScoredOutcome,
    ) -> (bool, Vec<(ReceiptId, Vec<Fact>)>) {
        let replica = &self.store.replica;
        let params = &self.store.params;
        let now = outcome.at.0;
        let tenant = FactOrigin::tenant_number(&receipt.tenant);
        if receipt.arm == Arm::Control {
            // A control run needs no screening: it yields no evidence for any signal, and a caller cannot
            // choose to be in the control group.
            return (
                self.reporters.trusts(tenant, &receipt.scope, reporter),
                Vec::new(),
            );
        }
        let view = self.views.get(tenant);
        let weight = |origin| view.map_or(fixed::ONE, |view| view.weight(origin));
        let report = ReportedOutcome {
            receipt_id: receipt.receipt_id,
            scope: receipt.scope.clone(),
            y: f64::from(outcome.score_milli) / 1000.0,
            class: outcome.class,
            baseline: credit::baseline(
                replica,
                self.store.known_scope(&receipt.scope),
                now,
                params,
                weight,
            ),
            signals: learn::credited_signals(&self.store, receipt),
            at: now,
            scored: super::benefit::scored_run(receipt, outcome, now),
        };
        let (is_admitted, retracted) = self.reporters.admit(tenant, reporter, report);
        let facts = retracted
            .iter()
            .map(|report| (report.receipt_id, self.retract(tenant, report, now)));
        (is_admitted, facts.collect())
    }

    /// Subtracts a previously counted report from this node's evidence, allowing for its decay since then.
    fn retract(&mut self, tenant: u128, report: &ReportedOutcome, now: u64) -> Vec<Fact> {
        let mut credited = FactStore::open(KnowledgeInit {
            node: self.store.node,
            params: self.store.params.clone(),
            ..KnowledgeInit::default()
        });
        credited.write_scope_paths(tenant, &report.scope);
        let run = credit::CreditedRun {
            scope: ScopeId::from_path(&report.scope),
            bundle: BundleClass::default(),
            y: report.y,
            class: report.class,
            arm: Arm::Treated,
            signals: &report.signals,
            harm: false,
            now: report.at,
        };
        let (writer, replica) = credited.writer_for(tenant);
        let mut facts = credit::credit_against_baseline(replica, writer, &run, report.baseline);
        facts.extend(
            report
                .scored
                .and_then(|run| super::benefit::add_run(&mut credited, &run)),
        );
        facts
            .into_iter()
            .filter_map(|fact| retraction::subtract(&mut self.store, fact, now))
            .collect()
    }

    /// Redacts and adds a lesson that `origin.run` taught. That run does not count as evidence for it.
    pub fn propose(
        &mut self,
        origin: LessonOrigin<'_>,
        polarity: Polarity,
        text: &str,
        source: &str,
        now: u64,
    ) -> Result<(ContributionResult, String), SignalRejection> {
        self.propose_derived(origin, polarity, text, source, None, now)
    }

    /// Like [`Self::propose`], but the lesson has a parent, and is revoked or erased whenever that parent is.
    pub fn propose_derived(
        &mut self,
        origin: LessonOrigin<'_>,
        polarity: Polarity,
        text: &str,
        source: &str,
        parent: Option<SignalId>,
        now: u64,
    ) -> Result<(ContributionResult, String), SignalRejection> {
        let LessonOrigin { scope, run, .. } = origin;
        let text = sanitize::clean_lesson(text)?;
        let body = SignalBody::Text { text: text.clone() };
        let id = self.store.resolve_id(scope, polarity, &body);
        let earlier = self
            .store
            .replica
            .proposed_by(run)
            .filter(|earlier| *earlier != id);
        if earlier.count() >= PROPOSALS_PER_RUN_MAX {
            return Err(SignalRejection::new(format!(
                "a task can propose at most {PROPOSALS_PER_RUN_MAX} lessons"
            )));
        }
        let mut lesson = contribution(origin, polarity, body, source);
        lesson
            .proposal
            .parents
            .extend(parent.filter(|parent| *parent != id));
        Ok((self.contribute(&lesson, now)?, text))
    }
}

fn contribution(
    origin: LessonOrigin<'_>,
    polarity: Polarity,
    body: SignalBody,
    source: &str,
) -> Contribution {
    let LessonOrigin { tenant, scope, run } = origin;
    Contribution {
        scope: scope.clone(),
        proposal: Proposal {
            polarity,
            body,
            trigger: Trigger::default(),
            parents: Vec::new(),
            source: source.to_owned(),
        },
        tenant: FactOrigin::tenant_number(tenant),
        share: Visibility::Tenant,
        born_in: Some(run),
        bundle: BundleClass::default(),
    }
}

fn option_args(option: &str) -> String {
    canonical_args(&serde_json::Value::from(option).to_string())
}

fn option_action(option: &str) -> SignalBody {
    SignalBody::Action {
        schema: OPTION_SCHEMA.to_owned(),
        args: option_args(option),
    }
}

fn round_to_thousandths(value: f64) -> f64 {
    (value * 1000.0).round() / 1000.0
}

#[cfg(test)]
pub(super) mod tests;
