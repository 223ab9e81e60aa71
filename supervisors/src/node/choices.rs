//! Makes the choices of a new job with what this node has and knows.

use std::sync::{Arc, Weak};

use anthill_actors::planner;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::choice::Choice;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::conversations::TurnHost;
use anthill_contracts::ports::gateway::WorkerDirectory;
use anthill_contracts::ports::store::{JobRow, StoreError};

use super::bundles::Kept;
use super::{Listing, Node, defect};
use crate::choosing::{Chooser, has_choices, has_needs};
use crate::lead::machine::TurnWrites;
use crate::lead::turns::{TurnWritesSource, writes_of};

impl Node {
    /// Lets the agents of turns reach their conversations.
    pub fn offer_conversations(&self, host: Weak<dyn TurnHost>) {
        self.services.turn_host.get_or_init(|| host);
    }

    /// Lets turns read the writes of their conversations. A service that writes conversations replaces the source with its own handle,
    /// because each handle has a cache.
    pub fn offer_turn_writes(&self, source: TurnWritesSource) {
        self.services.turn_writes.send_replace(Some(source));
    }

    /// Returns the writes that an ended turn shares with later ones.
    pub async fn turn_writes(&self, row: &JobRow, is_interrupted: bool) -> Result<TurnWrites, StoreError> {
        writes_of(&*self.services.store, row, is_interrupted).await
    }

    /// Returns a check of whether a job's current run on this node has paused or lost the job. Later runs do not change its result.
    pub fn interruption(&self, job_id: JobId) -> Option<Arc<dyn Fn() -> bool + Send + Sync>> {
        Some(self.runs.get(job_id)?.job_progress.interruption())
    }

    /// Lets nodes with `needs` find the roles of workers.
    pub fn offer_workers(&self, directory: Weak<dyn WorkerDirectory>) {
        self.workers.get_or_init(|| directory);
    }

    /// Returns a valid job and its bundle as they are after its choices.
    pub(super) async fn choose(
        &self,
        spec: Arc<JobSpec>,
        kept: Arc<Kept>,
    ) -> Result<(Arc<JobSpec>, Arc<Kept>, Vec<Choice>), UserError> {
        let roles = &*kept.roles;
        let arguments = &self.arguments;
        if !has_choices(&spec, roles.bundle()) {
            return Ok((spec, kept, Vec::new()));
        }
        let mut listed = None;
        if planner::is_advised(&spec, roles.bundle()) {
            let sources = self.open(&spec, Listing::Demanded).await?;
            let listing = tokio::task::spawn_blocking(move || sources.list()).await;
            listed = Some(crate::forecast::listed(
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
        };
        let job = chooser.choose().await?;
        let kept = Kept::new(Arc::new(job.roles(roles)?))?;
        planner::validate_spec(&job.spec, &kept.roles)?;
        Ok((
            self.services.ports.bundles.name_in(job.spec, &kept),
            Arc::new(kept),
            job.choices,
        ))
    }
}
