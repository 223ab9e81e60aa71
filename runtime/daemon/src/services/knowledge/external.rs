//! The `recall`, `outcome` and `propose` calls of external agents: validation, evidence classes, and routing to the
//! node that issued a receipt.

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, ReceiptId, TenantId};
use anthill_contracts::knowledge::external::{
    AcceptedLesson, DEFAULT_KIND, LessonProposal, OutcomeReport, OutcomeResponse, OutcomeStatus, RecallQuery,
    RecallResponse, ReceiptCall, ReceiptRequest, ReceiptResult, ReceiptToken, RunVerdict,
};
use anthill_contracts::knowledge::signal::{EvidenceClass, TaskExcerpt};
use anthill_contracts::knowledge::verdict::lesson_text;
use anthill_contracts::ports::erasure::ErasureSubject;
use anthill_contracts::ports::fleet::{PeerAnswer, PeerQuestion};
use anthill_contracts::ports::identity::{Caller, caller_id};
use anthill_knowledge::KnowledgeHandle;
use anthill_signals::base::ExternalRecall;
use anthill_signals::choice::sanitize::task_excerpt;

use super::KnowledgeServiceArguments;
use crate::entropy;
use crate::services::gc::links::{ProvenanceLink, receipt_from_reply};

/// Handles the external agent calls of one caller.
#[derive(Clone, Copy)]
pub(super) struct ExternalCalls<'a> {
    pub(super) caller: &'a Caller,
    pub(super) handle: &'a KnowledgeHandle,
    pub(super) arguments: &'a KnowledgeServiceArguments,
}

impl ExternalCalls<'_> {
    /// Recalls lessons for a task. `response` identifies an earlier response of the model endpoint. If that response has a
    /// receipt, the recall reuses it.
    pub(super) async fn recall(
        self,
        query: RecallQuery,
        response: Option<Digest>,
        mut users: Vec<String>,
    ) -> Result<RecallResponse, UserError> {
        query.check()?;
        users.extend(
            query
                .tags
                .iter()
                .filter_map(|tag| tag.strip_prefix("user="))
                .map(str::to_owned),
        );
        let scope = query.kind.clone().or_else(|| DEFAULT_KIND.parse().ok());
        let scope = scope.expect("the default kind is a scope");
        let tenant = self.caller.acting_tenant();
        let task = Some(TaskExcerpt {
            text: task_excerpt(&query.task),
            digest: Digest::of_parts([tenant.as_str(), scope.as_str(), &query.task].map(str::as_bytes)),
        });
        let has_episode = query.episode.is_some();
        let caller = caller_id(&self.caller.name);
        let recall = ExternalRecall {
            task,
            ..ExternalRecall::new(query, scope, tenant, caller, entropy::random())
        };
        let earlier = match response {
            Some(response) => self.receipt_for_response(response).await?,
            None => has_episode.then_some(recall.request.receipt_id),
        };
        // Link the users to the receipt first, so that no receipt exists without its provenance links. If the
        // earlier receipt has expired, the recall issues a new one, which is linked afterwards.
        let expected = earlier.unwrap_or(recall.request.receipt_id);
        self.link_users(&users, expected).await?;
        let recalled = self.handle.recall_external(recall, earlier).await?;
        if recalled.receipt.id != expected {
            self.link_users(&users, recalled.receipt.id).await?;
        }
        Ok(recalled)
    }

    async fn link_users(self, users: &[String], receipt: ReceiptId) -> Result<(), UserError> {
        for user in users {
            self.save_provenance_link(
                &self.caller.acting_tenant(),
                ErasureSubject::User(user.clone()),
                JobId::external(receipt),
            )
            .await?;
        }
        Ok(())
    }

    async fn save_provenance_link(
        self,
        tenant: &TenantId,
        source: ErasureSubject,
        target: JobId,
    ) -> Result<(), UserError> {
        if let Some(control) = &self.arguments.control {
            ProvenanceLink::new(tenant.clone(), &source, target, self.arguments.clock.now())
                .save(&**control)
                .await?;
        }
        Ok(())
    }

    /// Returns the receipt contained in the id of a recorded response.
    async fn receipt_for_response(self, response: Digest) -> Result<Option<ReceiptId>, UserError> {
        let Some(store) = &self.arguments.jobs else {
            return Ok(None);
        };
        let Some(entry) = store
            .memo(JobId::new(0, 0), self.caller.acting_tenant(), response)
            .await?
        else {
            return Ok(None);
        };
        Ok(receipt_from_reply(&store.blob(entry.output).await?))
    }

    pub(super) async fn outcome(self, report: OutcomeReport) -> Result<OutcomeResponse, UserError> {
        report.check()?;
        let class = self.evidence_class(&report)?;
        let request = self.outcome_request(&report, class)?;
        let has_correction = report.comment.is_some() || report.answer.is_some();
        let (status, task, lesson) = match self.call_issuer(report.receipt, request).await? {
            ReceiptResult::Outcome(..) if has_correction => {
                let message = "the receipt's node runs an older version, which makes no lesson from a verdict: upgrade it";
                return Err(UserError::new(&codes::VERDICT_REFUSED, message));
            }
            ReceiptResult::Outcome(status, task) => (status, task, None),
            ReceiptResult::Judged(status, task, lesson) => (status, task, lesson),
            other => return Err(receipt_error(other, report.receipt, "used")),
        };
        let counted = status == OutcomeStatus::Counted;
        let mut reason = if counted && self.is_human_verdict(class) {
            "a person's verdict"
        } else {
            status.reason()
        }
        .to_owned();
        let mut reflection = None;
        if let Some(reflecting) = self.arguments.reflection.as_ref().filter(|_| counted) {
            // The outcome is durable, so a failure here must not make the caller retry.
            let tenant = task.tenant.clone();
            let linked = async {
                let Some((job_id, receipts)) = reflecting.reflect(task, &report).await? else {
                    return Ok(None);
                };
                for receipt in receipts {
                    self.save_provenance_link(&tenant, ErasureSubject::Job(JobId::external(receipt)), job_id)
                        .await?;
                }
                Ok::<_, UserError>(Some(job_id))
            };
            match linked.await {
                Ok(job_id) => reflection = job_id,
                Err(problem) => {
                    reason = format!("{reason}; no reflection: {}", problem.for_callers().message);
                }
            }
        } else if counted && report.why.as_ref().is_some_and(|why| !why.is_empty()) {
            reason.push_str("; no reflection: it needs a daemon with `knowledge.reflection.model`");
        }
        Ok(OutcomeResponse {
            counted,
            counted_as: class,
            status,
            reason,
            reflection,
            lesson,
        })
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "both are within checked ranges"
    )]
    fn outcome_request(
        self,
        report: &OutcomeReport,
        class: EvidenceClass,
    ) -> Result<ReceiptRequest, UserError> {
        let lesson = lesson_text(report.comment.as_deref(), report.answer.as_deref())?;
        if lesson.is_some() && !self.is_human_verdict(class) {
            let message = "`comment` and `answer` belong to a person's verdict: pass `--evidence human`, use a key of that class, \
                           or add the lesson with `propose`";
            return Err(UserError::new(&codes::CALLER_REFUSED, message));
        }
        let score_milli = (report.score * 1000.0).round() as u16;
        Ok(ReceiptRequest::Outcome {
            score_milli,
            class,
            cost_micro: report.cost.map(|cost| (cost * 1e6).round() as u64),
            used: report.used.clone(),
            verdict: self.is_human_verdict(class).then(|| RunVerdict {
                score_milli,
                lesson,
                ..RunVerdict::default()
            }),
        })
    }

    /// Whether a report is a human verdict, which can overrule other evidence. A key with a stronger evidence class may also
    /// label its report `human`, but that does not count as a human verdict.
    fn is_human_verdict(self, class: EvidenceClass) -> bool {
        class == EvidenceClass::Human && (self.caller.evidence == class || self.caller.is_owner)
    }

    pub(super) async fn propose(self, proposal: LessonProposal) -> Result<AcceptedLesson, UserError> {
        proposal.check()?;
        let LessonProposal {
            receipt,
            polarity,
            text,
            supersedes,
        } = proposal;
        let request = match supersedes {
            Some(old) => ReceiptRequest::Supersede { polarity, text, old },
            None => ReceiptRequest::Propose { polarity, text },
        };
        match self.call_issuer(receipt, request).await? {
            ReceiptResult::Proposed(proposed) => Ok(proposed),
            other => Err(receipt_error(other, receipt, "supersedes")),
        }
    }

    /// Returns a report's evidence class. The data directory's owner may claim any class, because they could create a key of
    /// that class.
    fn evidence_class(self, report: &OutcomeReport) -> Result<EvidenceClass, UserError> {
        let Caller { name, evidence, .. } = self.caller;
        let claimed = report.evidence.unwrap_or(*evidence);
        if claimed >= *evidence || self.caller.is_owner {
            return Ok(claimed);
        }
        let own = evidence.as_str();
        let claimed = claimed.as_str();
        let message = format!(
            "{name} reports evidence of the class {own}, not {claimed}: use a key that was created with `--evidence {claimed}`"
        );
        Err(UserError::new(&codes::CALLER_REFUSED, message))
    }

    /// Runs a request on the node that issued `receipt`. In a cluster, this node handles it if that node does not respond.
    async fn call_issuer(
        self,
        receipt: ReceiptToken,
        request: ReceiptRequest,
    ) -> Result<ReceiptResult, UserError> {
        let call = ReceiptCall {
            receipt,
            caller: caller_id(&self.caller.name).to_owned(),
            tenant: self.caller.tenant.clone(),
            request,
            is_agent: self.caller.evidence == EvidenceClass::SelfReport,
        };
        let is_own = receipt.node == self.handle.node();
        let forwarded = match self.arguments.fleet.as_ref().filter(|_| !is_own) {
            Some(fleet) => fleet.ask(receipt.node, PeerQuestion::Receipt(call.clone())).await,
            None => None,
        };
        match forwarded {
            Some(Ok(PeerAnswer::Receipt(result))) => Ok(result),
            Some(Err(problem)) if !self.handle.shares_receipts() => Err(UserError::new(
                &codes::ISSUER_AWAY,
                format!("cannot forward the request to the issuer of its receipt: {problem}"),
            )),
            _ => Ok(self.handle.handle_receipt_call(call).await?),
        }
    }
}

/// Returns the error of a call that failed. `field` is the request's field that names lessons.
fn receipt_error(result: ReceiptResult, receipt: ReceiptToken, field: &str) -> UserError {
    match result {
        ReceiptResult::Rejected(detail) => UserError::new(&codes::SIGNAL_REFUSED, detail),
        ReceiptResult::NotShown(lesson) => UserError::new(
            &codes::REQUEST_INVALID,
            format!(
                "invalid `{field}`: the receipt did not show {lesson}; use an `id` from the `lessons` of its recall"
            ),
        ),
        _ => UserError::new(
            &codes::RECEIPT_NOT_FOUND,
            format!("unknown or expired receipt `{receipt}`"),
        ),
    }
}
