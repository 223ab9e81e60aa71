//! Reflection on the checked tasks of jobs. A task cannot be affected, because its record is read only after it has ended.

use anthill_api::transcript::StepReader;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::spec::RoutingSpec;
use anthill_contracts::knowledge::recall::RunReport;
use anthill_contracts::knowledge::signal::{EvidenceClass, Receipt, Visibility, worker_receipt};
use anthill_contracts::ports::control::ControlStore;
use anthill_contracts::ports::erasure::ErasureSubject;
use anthill_contracts::ports::services::JobReads;
use tokio::sync::broadcast::error::RecvError;
use tracing::warn;

use super::texts::excerpt;
use super::{HOUR_MS, ReflectionJobParams, ReflectionService, SUCCESS_MIN, submitter};
use crate::services::gc::links::ProvenanceLink;

impl ReflectionService {
    /// Starts reflection jobs for agent runs as they end. The future runs until it is dropped.
    pub(in crate::services::knowledge) async fn reflect_on_runs(&self, control: Option<&dyn ControlStore>) {
        let mut runs = self.knowledge.subscribe_ended_runs();
        loop {
            match runs.recv().await {
                Ok(run) => {
                    if let Err(problem) = self.reflect_on_run(&run, control).await {
                        warn!(task_id = %run.receipt.task_id, %problem, "cannot reflect on a task");
                    }
                }
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            }
        }
    }

    async fn reflect_on_run(
        &self,
        run: &RunReport,
        control: Option<&dyn ControlStore>,
    ) -> Result<(), UserError> {
        let receipt = &run.receipt;
        let Some(outcome) = run.outcomes.iter().min_by_key(|outcome| outcome.class) else {
            return Ok(());
        };
        let has_failed = f64::from(outcome.score_milli) / 1000.0 < SUCCESS_MIN;
        let is_worker = (0..RoutingSpec::MODELS_MAX)
            .any(|tier| worker_receipt(receipt.task_id, tier) == receipt.receipt_id);
        if !is_worker
            || outcome.class == EvidenceClass::SelfReport
            || run.share != Visibility::Tenant
            || !self.has_capacity(&receipt.tenant, has_failed)
        {
            return Ok(());
        }
        let jobs = self.jobs.reads(&submitter(Some(&receipt.tenant)));
        if !jobs
            .spec(receipt.job_id)
            .await?
            .is_some_and(|spec| spec.may_be_quoted())
        {
            return Ok(());
        }
        let mut params = ReflectionJobParams {
            kind: Some(receipt.scope.clone()),
            task: excerpt(receipt.task_text().unwrap_or_default()),
            tried: excerpt(&trajectory(&*jobs, receipt).await?),
            is_record: true,
            sources: vec![receipt.job_id],
            ..ReflectionJobParams::default()
        };
        if params.tried.is_empty() {
            return Ok(());
        }
        self.add_shown_lessons(&mut params, receipt.receipt_id).await?;
        let job_id = self
            .submit(
                &receipt.tenant,
                "reflect",
                &params,
                receipt.receipt_id.to_string(),
            )
            .await?;
        if let Some(control) = control {
            let source = ErasureSubject::Job(receipt.job_id);
            ProvenanceLink::new(receipt.tenant.clone(), &source, job_id, self.clock.now())
                .save(control)
                .await?;
        }
        Ok(())
    }

    /// Whether the hourly limit allows a reflection job for an agent run. Failed runs may use up to half of the limit, and
    /// successful runs up to a quarter; the rest is reserved for other callers.
    fn has_capacity(&self, tenant: &TenantId, has_failed: bool) -> bool {
        let now = self.clock.now().0;
        let state = self.state();
        let started = state
            .started
            .iter()
            .filter(|(at, of)| of == tenant && now.saturating_sub(*at) < HOUR_MS);
        started.count() < self.config.jobs_per_hour.div_ceil(if has_failed { 2 } else { 4 })
    }
}

/// Returns a task's messages, calls and results as text, followed by its outcome. The text is empty if the task took no
/// step.
async fn trajectory(jobs: &dyn JobReads, receipt: &Receipt) -> Result<String, UserError> {
    let mut reader = StepReader::new(jobs, receipt.job_id);
    let mut lines = Vec::new();
    let steps = jobs.steps(receipt.job_id).await?.into_iter();
    for step in steps.filter(|step| step.task_id == receipt.task_id) {
        let parts = reader.read_step(step).await?.parts;
        lines.extend(
            parts
                .into_iter()
                .map(|part| format!("[{}] {}", part.name, part.text)),
        );
    }
    let tasks = jobs.tasks(receipt.job_id).await?;
    if let Some(task) = tasks
        .iter()
        .find(|task| task.task_id == receipt.task_id && !lines.is_empty())
    {
        lines.push(format!(
            "[outcome] {} {}",
            task.status,
            task.detail.as_deref().unwrap_or_default()
        ));
    }
    Ok(lines.join("\n"))
}
