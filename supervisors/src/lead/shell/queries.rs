//! Runs the machine's read-only requests in background tasks: node inputs, plans, memo lookups and partial results.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_actors::row_files::key_with_files;
use anthill_actors::step_agent::AgentPorts;
use anthill_actors::worker::{TaskInputs, load_task_view};
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::bundle::RoleInput;
use anthill_contracts::job::coverage::Coverage;
use tracing::warn;

use super::{LeadShell, input_message};
use crate::lead::machine::LeadInput;
use crate::lead::machine::{MemoLookup, NodeInputQuery, PartialResult, PlanProposal, PlanRequest};

impl LeadShell {
    pub(super) fn query_inputs(&mut self, reading: NodeInputQuery) {
        let store = Arc::clone(&self.ports.store);
        self.spawn(async move {
            let mut bodies = BTreeMap::new();
            let mut failure = None;
            for digest in reading.digests() {
                match store.blob(digest).await {
                    Ok(body) => drop(bodies.insert(digest, body)),
                    Err(error) => failure = Some(AgentFailure::defect(error.to_string())),
                }
            }
            let found = failure.map_or_else(|| Ok(reading.evaluate(&bodies)), Err);
            let reading = Box::new(reading);
            input_message(LeadInput::InputsQueried { reading, found })
        });
    }

    pub(super) fn make_plan(&mut self, request: PlanRequest) {
        self.spawn(async move { input_message(request.evaluate()) });
    }

    pub(super) fn validate_plan(&mut self, proposal: PlanProposal) {
        self.spawn(async move { input_message(proposal.validate()) });
    }

    pub(super) fn look_up_memo(&mut self, lookup: MemoLookup) {
        let ports = Arc::clone(&self.ports);
        let job_id = self.arguments.job_id;
        let task_id = lookup.task_id;
        let shares_work = self.machine.shares_work(lookup.task_id);
        let corrections = self.corrections.clone();
        self.spawn(async move {
            let key = compute_memo_key(&lookup, &ports).await.filter(|_| shares_work);
            let key = key.map(|key| with_provider_settings(key, &lookup, &ports));
            let memo = match key {
                None => None,
                Some(key) => {
                    let found = ports.store.memo(job_id, lookup.spec.tenant.clone(), key).await;
                    // If the lookup fails, the work is redone, which costs money but is harmless.
                    found
                        .inspect_err(|error| warn!(%task_id, %error, "memo lookup failed"))
                        .unwrap_or_default()
                }
            };
            let memo = match memo {
                Some(memo)
                    if ports
                        .knowledge
                        .is_rejected(&lookup.spec.tenant, memo.task_id)
                        .await =>
                {
                    corrections.prepare(&ports, &lookup, &memo).await;
                    None
                }
                memo => memo,
            };
            input_message(LeadInput::MemoLookedUp { task_id, key, memo })
        });
    }

    pub(super) fn compose(&mut self, partial: PartialResult) {
        let ports = Arc::clone(&self.ports);
        self.spawn(async move {
            let body = compose_partial_result(&partial, &ports).await;
            input_message(LeadInput::PartialReady { body })
        });
    }
}

/// Extends a memo key with the provider settings that change the task's requests, such as a switch for thinking.
fn with_provider_settings(key: Digest, lookup: &MemoLookup, ports: &AgentPorts) -> Digest {
    let members = ports.roles.bundle().with_delegates(lookup.node.roles());
    let roles: Vec<_> = members
        .into_iter()
        .filter_map(|name| ports.roles.get(name))
        .collect();
    let row = lookup.item.as_ref().filter(|_| lookup.spec.rows.is_some());
    if row.is_none() && !roles.iter().any(|role| role.is_model()) {
        return key;
    }
    let models = lookup.spec.models(roles.iter().map(|role| &role.spec));
    let all = models
        .into_iter()
        .filter_map(|model| ports.models.provider(model).ok()?.request_settings(model));
    all.fold(key, |key, settings| {
        // Equal rows must not share a sampled response.
        let is_sampled = settings["body"]["temperature"].as_f64() > Some(0.0);
        let own = row
            .filter(|_| is_sampled)
            .map(|row| (&lookup.spec.name, &row.label));
        Digest::of(serde_json::json!([key, settings, own]).to_string().as_bytes())
    })
}

async fn compute_memo_key(lookup: &MemoLookup, ports: &AgentPorts) -> Option<Digest> {
    let row = lookup
        .item
        .as_ref()
        .filter(|_| lookup.spec.rows.is_some() && lookup.spec.uses_images());
    if let Some(row) = row.and_then(|row| row.value.clone()) {
        let key = lookup.key(&ports.roles, &ports.natives, &Coverage::default())?;
        let sources = Arc::clone(&ports.sources);
        return tokio::task::spawn_blocking(move || key_with_files(key, &row, &*sources))
            .await
            .ok()?;
    }
    if lookup.item.is_some() || lookup.spec.inputs.is_empty() {
        return lookup.key(&ports.roles, &ports.natives, &Coverage::default());
    }
    let coverage = lookup.covered.load(ports).await.ok()?;
    lookup.key(&ports.roles, &ports.natives, &coverage)
}

/// Returns the finished result if there is one. Otherwise returns a partial result, built by the composer of the role that
/// produces the job's result.
async fn compose_partial_result(partial: &PartialResult, ports: &AgentPorts) -> Option<Blob> {
    if let Some(finished) = partial.finished {
        return ports.store.blob(finished).await.ok();
    }
    let role = ports.roles.get(partial.node.role.as_ref()?)?;
    let composer = ports.natives.composer_named(role.spec.compose.as_ref()?)?;
    let context = TaskInputs {
        item: None,
        inputs: &partial.inputs,
        coverage: &partial.covered,
        target: None,
    };
    let task = load_task_view(ports, &partial.spec, &partial.node, &RoleInput::Outputs, context)
        .await
        .ok()?;
    let composer = Arc::clone(composer);
    let sources = Arc::clone(&ports.sources);
    let composing = tokio::task::spawn_blocking(move || composer.partial(&task, &*sources));
    let body = composing.await.ok()?.ok()??;
    Some(Blob::new(body))
}
