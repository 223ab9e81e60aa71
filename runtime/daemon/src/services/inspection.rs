//! Reports that only a running daemon can produce, scoped to one caller.

use std::sync::Arc;

use anthill_brief::brief::{Brief, Citation};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, SignalId};
use anthill_contracts::knowledge::report::RevocationImpact;
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::inspection::{
    CitedSource, DaemonActivity, Inspection, JobLease, ProviderStatus, SpendingReport,
};
use anthill_contracts::ports::services::PortFuture;
use anthill_contracts::ports::sources::QUOTE_RANGE_BYTES_MAX;
use anthill_knowledge::KnowledgeHandle;
use anthill_models::Registry;
use anthill_supervisors::node::OpenSources;
use anthill_text::encoding::decode;

use super::gateway::GatewayService;
use super::knowledge::KnowledgeService;
use super::triggers::ScheduleService;
use super::webhooks::WebhookService;

mod spending;

/// The bytes of context on each side of a quotation. A multiple of every encoding's code unit size.
const CONTEXT_BYTES: u64 = 2048;

/// The services that the reports come from.
pub(crate) struct Inspector {
    pub(crate) schedules: ScheduleService,
    pub(crate) webhooks: WebhookService,
    pub(crate) gateway: GatewayService,
    pub(crate) knowledge: (KnowledgeService, KnowledgeHandle),
    pub(crate) models: Arc<Registry>,
    pub(crate) open_sources: OpenSources,
}

impl Inspector {
    /// Reports each warning to the operator.
    pub(crate) async fn report_warnings(&self) {
        for text in self.warnings().await {
            crate::notices::warning(&text);
        }
    }

    /// Returns a warning for each trigger and webhook endpoint that has a problem.
    pub(crate) async fn warnings(&self) -> Vec<String> {
        let triggers = self
            .schedules
            .status()
            .await
            .unwrap_or_default()
            .into_iter()
            .map(|status| ("triggers", status.name, status.problem));
        let endpoints = self
            .webhooks
            .status()
            .await
            .unwrap_or_default()
            .into_iter()
            .map(|status| ("webhooks", status.name, status.problem));
        triggers
            .chain(endpoints)
            .filter_map(|(table, name, problem)| {
                Some(format!("`serve.{table}.{name}` is failing: {}", problem?))
            })
            .collect()
    }
}

/// The reports for one caller.
pub(crate) struct CallerReports(pub(crate) Arc<Inspector>, pub(crate) Caller);

impl Inspection for CallerReports {
    fn activity(&self) -> PortFuture<'_, DaemonActivity> {
        Box::pin(async move {
            let Self(inspector, caller) = self;
            let mut activity = DaemonActivity::default();
            let cards = inspector.schedules.cluster.cards();
            for row in inspector.schedules.cluster.coordinator().owned().await? {
                let node = row
                    .owner
                    .and_then(|owner| Some(cards.get(&owner)?.name.clone()))
                    .unwrap_or_default();
                activity.leases.extend(caller.sees(&row.tenant).then(|| JobLease {
                    job_id: row.job_id,
                    tenant: row.tenant.clone(),
                    node,
                }));
            }
            (activity.workers, activity.unanswered) = inspector.gateway.workers().await;
            activity.workers.retain(|group| caller.sees(&group.tenant));
            let outages = inspector.models.outages();
            let mut names = inspector.models.providers_with_keys();
            names.extend(inspector.models.configured_providers());
            names.extend(outages.iter().map(|(name, ..)| name.clone()));
            for name in names {
                let outage = outages.iter().find(|(failing, ..)| *failing == name);
                activity.providers.push(ProviderStatus {
                    name,
                    failing_since: outage.map(|(_, since, _)| *since),
                    problem: outage
                        .filter(|_| caller.tenant.is_none())
                        .map(|(.., why)| why.clone()),
                });
            }
            if caller.tenant.is_none() {
                activity.triggers = Some(inspector.schedules.status().await?);
                activity.webhooks = Some(inspector.webhooks.status().await?);
            }
            Ok(activity)
        })
    }

    fn spending(&self, days: u16) -> PortFuture<'_, SpendingReport> {
        Box::pin(async move {
            let WebhookService { store, clock, .. } = &self.0.webhooks;
            Ok(spending::read(&**store, &self.1, clock.now(), days).await?)
        })
    }

    fn citation(&self, job_id: JobId, number: u32) -> PortFuture<'_, CitedSource> {
        Box::pin(async move {
            let service = &self.0.schedules.jobs;
            let missing = || {
                UserError::new(
                    &codes::ARTIFACT_NOT_FOUND,
                    format!("the job's result has no citation {number}"),
                )
            };
            let jobs = service.reads(&self.1);
            let result = jobs
                .body(job_id, jobs.show(job_id).await?.row.output.ok_or_else(missing)?)
                .await?;
            let brief: Brief = serde_json::from_slice(result.bytes()).map_err(|_| missing())?;
            let cited = brief
                .citations
                .into_iter()
                .find(|cited| cited.n == number)
                .ok_or_else(missing)?;
            let from = cited.start.saturating_sub(CONTEXT_BYTES);
            let length = cited
                .end
                .saturating_sub(from)
                .min(CONTEXT_BYTES + QUOTE_RANGE_BYTES_MAX)
                + CONTEXT_BYTES;
            let bytes = if let Some(text) = &cited.provenance.extracted {
                let body = jobs.body(job_id, text.digest).await?;
                body.bytes()
                    .iter()
                    .skip(offset_to_usize(from))
                    .take(offset_to_usize(length))
                    .copied()
                    .collect()
            } else {
                let spec = jobs.spec(job_id).await?.ok_or_else(missing)?;
                let open = Arc::clone(&self.0.open_sources);
                let service = service.clone();
                let path = cited.path.clone();
                let is_owner = self.1.is_owner;
                let reading = tokio::task::spawn_blocking(move || {
                    if !is_owner {
                        service.admission().readmit(&spec)?;
                    }
                    open(&spec)
                        .and_then(|sources| sources.bytes(&path, from, length))
                        .map_err(|_| input_changed_error(&path))
                });
                reading
                    .await
                    .map_err(|error| UserError::new(&codes::DEFECT, error))??
            };
            Ok(CitedSource {
                text: split_around_quote(&cited, &bytes, from)
                    .ok_or_else(|| input_changed_error(&cited.path))?,
                document: cited.path,
                location: cited.provenance.location,
                start: cited.start,
            })
        })
    }

    fn reach(&self, signal: SignalId) -> PortFuture<'_, RevocationImpact> {
        let (service, handle) = &self.0.knowledge;
        Box::pin(service.preview_revocation(handle.clone(), &self.1, signal))
    }
}

fn offset_to_usize(offset: u64) -> usize {
    usize::try_from(offset).unwrap_or(usize::MAX)
}

fn input_changed_error(path: &str) -> UserError {
    let message = format!("`{path}` has changed since the job read it, or this node cannot read it");
    UserError::new(&codes::INPUT_CHANGED, message)
}

/// Splits an excerpt of a document into the text before a quotation, the quotation and the text after it. `from` is the
/// excerpt's offset in the document. Returns `None` if the quotation is not at its recorded position.
fn split_around_quote(cited: &Citation, bytes: &[u8], from: u64) -> Option<[String; 3]> {
    let (before, rest) = bytes.split_at_checked(offset_to_usize(cited.start - from))?;
    let (quote, after) = rest.split_at_checked(offset_to_usize(cited.end.checked_sub(cited.start)?))?;
    let quote = decode(quote, cited.encoding).filter(|quote| *quote == cited.quote)?;
    // The start and the end of `bytes` may fall inside a character.
    let before = (0..4).find_map(|cut| decode(before.get(cut..)?, cited.encoding));
    let after = (0..4).find_map(|cut| decode(&after[..after.len().checked_sub(cut)?], cited.encoding));
    Some([before.unwrap_or_default(), quote, after.unwrap_or_default()])
}
