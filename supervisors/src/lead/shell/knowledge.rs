//! The lead's client of the knowledge actor: snapshots, recalls and outcome reports, with retries and deadlines.

use std::sync::Arc;
use std::time::Duration;

use anthill_actors::agent::AgentKey;
use anthill_contracts::job::document::DocumentSlice;
use anthill_contracts::knowledge::recall::{RecallRequest, RunReport, SnapshotRef};
use anthill_contracts::ports::knowledge::KnowledgeError;
use anthill_otp::mailbox::Envelope;
use futures::future::{BoxFuture, join_all};
use tracing::{Instrument as _, debug, warn};

use super::{LeadShell, input_message, inputs, kill_on_panic};
use crate::lead::machine::LeadInput;
use crate::metrics;
use crate::outages::Outages;

/// The timeout for a recall. It is long, because load on the host must not change a job's result.
const RECALL_DEADLINE: Duration = Duration::from_secs(20);

/// Maximum number of retries while the knowledge actor is unavailable.
pub(super) const UNAVAILABLE_RETRIES_MAX: u32 = 20;

/// The timeout for the knowledge actor's acknowledgement of a run report.
const REPORT_DEADLINE: Duration = Duration::from_secs(5);

/// The delay before a retry while the knowledge actor is busy or unavailable.
const KNOWLEDGE_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Sends a run report to the knowledge actor, retrying while it is busy or unavailable. Fails if the report was not
/// accepted before the deadline, in which case it is dropped for now.
pub(crate) async fn report_outcome<F: Future<Output = Result<(), KnowledgeError>>>(
    conclusion: RunReport,
    conclude: impl Fn(RunReport) -> F,
) -> Result<(), KnowledgeError> {
    let receipt_id = conclusion.receipt.receipt_id;
    let telling = async {
        loop {
            match conclude(conclusion.clone()).await {
                Ok(()) => break Ok(()),
                Err(KnowledgeError::Busy | KnowledgeError::Away) => {
                    tokio::time::sleep(KNOWLEDGE_RETRY_DELAY).await;
                }
                Err(error) => break Err(error),
            }
        }
    };
    let Ok(told) = tokio::time::timeout(REPORT_DEADLINE, telling).await else {
        warn!(%receipt_id, "timed out waiting for an outcome to be acknowledged");
        return Err(KnowledgeError::Away);
    };
    told.inspect_err(|error| warn!(%receipt_id, %error, "failed to record an outcome"))
}

/// Retries a request while the knowledge actor is busy, and a limited number of times while it is unavailable. Returns
/// `None` on timeout. Database outages do not count toward the timeout.
pub(super) async fn retry_while_unavailable<'a, T>(
    outages: &Outages,
    ask: impl Fn() -> BoxFuture<'a, Result<T, KnowledgeError>>,
) -> Option<Result<T, KnowledgeError>> {
    let asking = async {
        let mut away = 0;
        loop {
            match ask().await {
                Err(KnowledgeError::Busy) => {}
                Err(KnowledgeError::Away) if away < UNAVAILABLE_RETRIES_MAX => away += 1,
                answer => break answer,
            }
            tokio::time::sleep(KNOWLEDGE_RETRY_DELAY).await;
        }
    };
    tokio::select! {
        biased;
        answer = asking => Some(answer),
        () = outages.sleep(RECALL_DEADLINE) => None,
    }
}

impl LeadShell {
    /// Asks the knowledge actor to pin a snapshot for the job.
    pub(super) fn pin_snapshot(&mut self, known: Option<SnapshotRef>) {
        let job_id = self.arguments.job_id;
        let knowledge = Arc::clone(&self.arguments.services.ports.knowledge);
        let outages = self.arguments.services.outages.clone();
        self.spawn(async move {
            let cut = match retry_while_unavailable(&outages, || knowledge.cut(job_id)).await {
                Some(Ok(cut)) => {
                    if known.is_some_and(|known| known != cut) {
                        warn!(%job_id, "the knowledge snapshot from the start of the job is gone; continuing with current knowledge");
                    }
                    Some(cut)
                }
                Some(Err(error)) => {
                    warn!(%job_id, %error, "agents run without learned knowledge");
                    None
                }
                None => {
                    warn!(%job_id, "the knowledge service timed out; agents run without knowledge");
                    None
                }
            };
            input_message(LeadInput::SnapshotPinned { cut })
        });
    }

    /// Recalls the signals to show to an agent.
    pub(super) fn recall(
        &mut self,
        key: AgentKey,
        mut request: RecallRequest,
        document: Option<DocumentSlice>,
    ) {
        let knowledge = Arc::clone(&self.arguments.services.ports.knowledge);
        let outages = self.arguments.services.outages.clone();
        let sources = Arc::clone(&self.arguments.sources);
        self.spawn(async move {
            if let Some(document) = document {
                request.text.insert_str(0, &inputs::document_text(sources, document).await);
            }
            let receipt = match retry_while_unavailable(&outages, || knowledge.recall(request.clone())).await {
                Some(Ok(receipt)) => Some(Box::new(receipt)),
                Some(Err(KnowledgeError::CutGone)) => return input_message(LeadInput::SnapshotLost { key }),
                Some(Err(error)) => {
                    debug!(task_id = %key.task_id, %error, "agent runs without knowledge");
                    None
                }
                None => {
                    metrics::recall_timed_out(key.kind.as_str());
                    warn!(task_id = %key.task_id, agent = key.kind.as_str(), "the knowledge service timed out");
                    None
                }
            };
            input_message(LeadInput::Recalled { key, receipt })
        });
    }

    /// Reports the outcomes of runs to the knowledge actor. One task sends them all, so that they can share a sync.
    pub(super) fn report_runs(&mut self, reports: Vec<RunReport>) {
        if reports.is_empty() {
            return;
        }
        let reporting = reports.into_iter().map(|report| {
            let receipt_id = report.receipt.receipt_id;
            let knowledge = Arc::clone(&self.arguments.services.ports.knowledge);
            let cost = crate::lead::machine::work_cost(self.machine.job(), &report);
            let myself = self.myself.clone();
            async move {
                if let Some(cost) = cost {
                    knowledge.count_cost(&report.receipt, cost);
                }
                let is_acknowledged = report_outcome(report, |report| knowledge.conclude(report))
                    .await
                    .is_ok();
                if !is_acknowledged {
                    metrics::report_dropped("run");
                }
                let input = LeadInput::RunReported {
                    receipt_id,
                    is_acknowledged,
                };
                drop(myself.send_message(Envelope::internal(input_message(input))));
            }
        });
        let reporting = join_all(reporting);
        while self.tasks.try_join_next().is_some() {}
        let running = kill_on_panic(self.myself.clone(), async { drop(reporting.await) });
        self.tasks.spawn(running.instrument(self.span.clone()));
    }
}
