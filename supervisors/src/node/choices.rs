//! Makes a new job's submission-time choices, and connects the node to conversations and SDK workers.

use std::sync::{Arc, Weak};

use anthill_actors::planner;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::choice::SubmissionChoice;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::conversations::TurnHost;
use anthill_contracts::ports::gateway::WorkerDirectory;
use anthill_contracts::ports::store::{JobRow, StoreError};

use super::bundles::PreparedBundle;
use super::{InputCheck, Node, defect};
use crate::lead::machine::TurnWrites;
use crate::lead::turns::{TurnWritesSource, load_turn_writes};
use crate::submission_choices::{Chooser, has_choices, has_needs};

impl Node {
    /// Sets the host through which a turn's agents reach their conversation.
    pub fn offer_conversations(&self, host: Weak<dyn TurnHost>) {
        self.services.turn_host.get_or_init(|| host);
    }

    /// Sets the source from which turns read their conversation's writes. A service that writes conversations must replace it
    /// with its own store handle, because each handle has a separate cache.
    pub fn offer_turn_writes(&self, source: TurnWritesSource) {
        self.services.turn_writes.send_replace(Some(source));
    }

    /// Returns the writes that a finished turn shares with later ones.
    pub async fn turn_writes(&self, row: &JobRow, is_interrupted: bool) -> Result<TurnWrites, StoreError> {
        load_turn_writes(&*self.services.store, row, is_interrupted).await
    }

    /// Returns a function that checks whether the job's current run on this node has ended without finishing the job, for
    /// example by pausing. Later runs do not affect what that function returns.
    pub fn interruption(&self, job_id: JobId) -> Option<Arc<dyn Fn() -> bool + Send + Sync>> {
        Some(self.runs.get(job_id)?.job_progress.interruption_check())
    }

    /// Sets the directory in which plan nodes with `needs` find the roles of SDK workers.
    pub fn offer_workers(&self, directory: Weak<dyn WorkerDirectory>) {
        self.workers.get_or_init(|| directory);
    }

    /// Chooses a validated job's shape, roles and debate forms. Returns the updated spec and bundle, and the choices.
    pub(super) async fn choose(
        &self,
        spec: Arc<JobSpec>,
        kept: Arc<PreparedBundle>,
    ) -> Result<(Arc<JobSpec>, Arc<PreparedBundle>, Vec<SubmissionChoice>), UserError> {
        let roles = &*kept.roles;
        let arguments = &self.arguments;
        if !has_choices(&spec, roles.bundle()) {
            return Ok((spec, kept, Vec::new()));
        }
        let mut listed = None;
        if planner::is_advised(&spec, roles.bundle()) {
            let sources = self.open_inputs(&spec, InputCheck::Required).await?;
            let listing = tokio::task::spawn_blocking(move || sources.list()).await;
            listed = Some(crate::forecast::input_listing(
                &listing.map_err(|error| defect(error.to_string()))??,
            )?);
        }
        let workers = match self
            .workers
            .get()
            .and_then(Weak::upgrade)
            .filter(|_| has_needs(&spec, roles.bundle()))
        {
            Some(directory) => directory.roles(spec.tenant.clone()).await?,
            None => Vec::new(),
        };
        let policy = arguments
            .policy
            .rules(roles.bundle())
            .map_err(|problem| UserError::new(&codes::POLICY_INVALID, problem))?;
        let chooser = Chooser {
            spec: &spec,
            roles,
            listed: listed.as_ref(),
            models: &*arguments.models,
            rules: &*policy,
            gate: &arguments.gate,
            workers: &workers,
            knowledge: Some(&self.knowledge),
            embedder: self.services.ports.router.embedder.as_ref(),
        };
        let job = chooser.choose().await?;
        let kept = PreparedBundle::new(Arc::new(job.roles(roles)?))?;
        planner::validate_spec(&job.spec, &kept.roles)?;
        Ok((
            self.services.ports.bundles.bind_to_spec(job.spec, &kept),
            Arc::new(kept),
            job.choices,
        ))
    }
}
