//! The blackboard tools, which read, append to and edit a shared artifact or an earlier plan node's output.
//!
//! A change is journaled in the same frame as its call's outcome, so repeating the call after a crash changes nothing.

use std::sync::Arc;

use anthill_actors::blackboard::edits::ArtifactText;
use anthill_actors::dispatch::{CallIntent, CallOrder};
use anthill_actors::lead_tools::LeadCall;
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::{ArtifactId, StepId, TaskId, ToolCallId, is_name};
use anthill_contracts::job::artifact::{ArtifactVersion, ContentTrust, ProposedChange, Splice};
use anthill_contracts::job::bundle::TEXT;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::plan::NodeKind;
use anthill_contracts::job::state::{JobState, SharedArtifacts};
use anthill_contracts::job::wait::{WaitOutcome, WaitRequest};
use serde_json::json;

use super::coordination::{shared_artifact, subscription_target};
use super::relays::relay_callers;
use crate::lead::machine::messages::LeadAction;
use crate::lead::machine::plan::parts::{lineage, root_task};
use crate::lead::machine::{Lead, MutantConfig};

/// Maximum number of shared artifacts per job.
const SHARED_MAX: usize = 64;

const REPEATED_NOTE: &str = "An earlier attempt has already made this change, so it was not made again.";

/// Resolves `name` to the task whose output it refers to, or to `None` for a shared artifact.
fn resolve_owner(job: &JobState, by: TaskId, name: &str) -> Result<Option<TaskId>, String> {
    let root = job.node_of(root_task(job, by)).zip(job.plan.as_ref());
    let named = subscription_target(job, by, name, None)
        .ok()
        .and_then(|owner| Some((owner, job.node_of(owner)?.1)));
    match named.zip(root) {
        _ if job.shared.named.contains_key(name) => Ok(None),
        Some(((owner, node), ((_, own), plan)))
            if node.kind != NodeKind::Map
                && job.tasks[&owner].output.is_some()
                && plan
                    .transitive_deps(own)
                    .iter()
                    .any(|before| before.id == node.id) =>
        {
            Ok(Some(owner))
        }
        named if named.is_some() || job.node_index(name).is_some() => Err(format!(
            "`{name}` is a node of the plan that has no single output before yours: use another name"
        )),
        _ if is_name(name) => Ok(None),
        _ => Err(
            "invalid `name`: expected lowercase letters, digits, `-` and `_`, such as `findings`".to_owned(),
        ),
    }
}

/// Builds the wait request for a call that waits for a new version of an artifact.
pub(crate) fn version_wait(job: &JobState, by: TaskId, call: LeadCall) -> Result<WaitRequest, String> {
    Ok(match call {
        LeadCall::Subscribe {
            node, item, after, ..
        } => WaitRequest::Version {
            of: subscription_target(job, by, &node, item.as_deref())?,
            after: after.unwrap_or(0),
        },
        LeadCall::ReadArtifact {
            name,
            after: Some(after),
            offset,
            ..
        } => match resolve_owner(job, by, &name.0)? {
            Some(of) => WaitRequest::Version { of, after },
            None => WaitRequest::Artifact {
                name: name.0,
                after,
                offset: offset.unwrap_or(0),
            },
        },
        _ => return Err("it does not wait".to_owned()),
    })
}

/// Evaluates a call on an artifact. Returns the new text, if the call changes it, and the result for the agent.
fn evaluate_call(
    job: &JobState,
    artifact: ArtifactText<'_>,
    call: &LeadCall,
) -> Result<(Option<String>, String), String> {
    let name = artifact.name;
    Ok(match call {
        LeadCall::AppendArtifact { text, list, .. } => (
            Some(artifact.with_entry(text, list.as_deref())?),
            format!("Appended to `{name}`."),
        ),
        LeadCall::EditArtifact {
            version, old, new, ..
        } => (
            Some(artifact.with_edit(*version, old, new)?),
            format!("`{name}` is now at version {}.", artifact.version + 1),
        ),
        LeadCall::ReadArtifact { offset, .. } if artifact.version > 0 || !artifact.text.is_empty() => {
            (None, artifact.page(offset.unwrap_or(0)))
        }
        _ => (
            None,
            format!(
                "`{name}` is empty, at version 0.{} The artifacts with content are: {:?}",
                artifact.schema_hint(),
                job.shared.named.keys()
            ),
        ),
    })
}

impl<B: MutantConfig> Lead<B> {
    /// Executes a non-waiting artifact call, and returns the order for the calling agent.
    pub(crate) fn execute_artifact_call(
        &mut self,
        by: TaskId,
        intent: &CallIntent,
        name: &str,
        call: &LeadCall,
    ) -> Result<CallOrder, String> {
        let job = &self.journal.job;
        let owner = resolve_owner(job, by, name)?;
        let contracts = &self.roles.bundle().contracts;
        let any = Arc::new(json!({}));
        let mut artifact = ArtifactText {
            schema: contracts.get(name),
            ..shared_artifact(job, name)
        };
        let mut contract = if artifact.schema.is_some() { name } else { TEXT };
        if let Some(owner) = owner {
            let task = &job.tasks[&owner];
            let digest = task
                .current_versions()
                .last()
                .map(|newest| newest.body)
                .or(task.output)
                .ok_or("it has no output")?;
            let mut bodies = self.last_edited_output.iter().chain(&intent.loaded);
            let Some(body) = bodies.find(|body| body.digest() == digest) else {
                return Ok(CallOrder::Load(digest));
            };
            let role = self.role_of(owner).map(|role| &role.spec);
            if !matches!(call, LeadCall::ReadArtifact { .. })
                && role.is_none_or(|role| !role.checks.is_empty() || role.compose.is_some())
            {
                return Err(format!(
                    "a change to `{name}` needs a review, so only a role with `proposes` can make it"
                ));
            }
            contract = role.map_or(TEXT, |role| &role.output);
            artifact = ArtifactText {
                name,
                version: task.versions.last().map_or(0, |newest| newest.version),
                text: str::from_utf8(body.bytes()).map_err(|_| "it is not text")?,
                schema: contracts.get(contract).or((contract != TEXT).then_some(&any)),
            };
        }
        let key = change_key(job, name, owner, call);
        let earlier = earlier_change(job, by, key)
            .filter(|_| is_change_present(artifact, call))
            .map(|position| WaitRequest::EarlierChange { key, position });
        let (changed, text) = match earlier {
            Some(_) => (None, REPEATED_NOTE.to_owned()),
            None => evaluate_call(job, artifact, call)?,
        };
        if let Some(changed) = changed {
            if owner.is_none() && artifact.version == 0 && job.shared.named.len() >= SHARED_MAX {
                return Err(format!(
                    "the job has its maximum of {SHARED_MAX} shared artifacts: use one of them"
                ));
            }
            let contract = contract.to_owned();
            self.record_change(by, key, name, owner, contract, changed);
        }
        let at_once = WaitRequest::Artifact {
            name: name.to_owned(),
            after: 0,
            offset: 0,
        };
        self.record_wait(by, intent, earlier.unwrap_or(at_once), None);
        self.end_wait(
            by,
            WaitOutcome {
                is_granted: true,
                text,
                ..WaitOutcome::default()
            },
        );
        Ok(self.order_for_wait(by))
    }

    fn record_change(
        &mut self,
        by: TaskId,
        key: ToolCallId,
        name: &str,
        node: Option<TaskId>,
        contract: String,
        text: String,
    ) {
        let job = &self.journal.job;
        let owner = node.unwrap_or_else(|| SharedArtifacts::owner(job.job_id));
        let (name, newest, first) = match node.map(|owner| &job.tasks[&owner]) {
            Some(task) => (contract.as_str(), task.versions.last(), task.output),
            None => (
                name,
                job.shared
                    .named
                    .get(name)
                    .and_then(|artifact| artifact.versions.last()),
                None,
            ),
        };
        let parent = newest.map(|newest| newest.body);
        let version = Arc::new(ArtifactVersion {
            artifact_id: ArtifactId::derive(owner, name),
            name: name.to_owned(),
            version: newest.map_or(0, |newest| newest.version) + 1,
            parent,
            body: Digest::of(text.as_bytes()),
            bytes: text.len() as u64,
            owner,
            key,
            contract,
            model: "none".to_owned(),
            trust: ContentTrust::External,
            change: Some(Box::new(ProposedChange {
                owner,
                base: parent.or(first).unwrap_or_else(|| Digest::of(&[])),
                by,
            })),
        });
        let shown = LeadAction::ShowVersion(Arc::clone(&version));
        if node.is_some() {
            let body = self.last_edited_output.insert(Blob::new(text.into_bytes()));
            self.journal.outbox.blobs.push(body.clone());
            self.journal.emit(JobEvent::ArtifactPosted {
                task_id: owner,
                version,
            });
        } else {
            let splice = Box::new(Splice::between(shared_artifact(job, &version.name).text, &text));
            self.journal
                .emit(JobEvent::SharedArtifactChanged { version, splice });
        }
        self.journal.defer(shown);
    }
}

/// Returns a key that is equal for identical changes to an artifact. The key changes if the task that owns the artifact
/// rewrites it, because a rewrite discards earlier changes.
fn change_key(job: &JobState, name: &str, owner: Option<TaskId>, call: &LeadCall) -> ToolCallId {
    let change = match call {
        LeadCall::AppendArtifact { text, list, .. } => json!([text, list]).to_string(),
        LeadCall::EditArtifact { old, new, .. } => json!({ old: new }).to_string(),
        _ => String::new(),
    };
    let times = owner.map_or(0, |owner| job.tasks[&owner].base().times);
    ToolCallId::derive(
        StepId::derive(owner.unwrap_or_else(|| SharedArtifacts::owner(job.job_id)), times),
        name,
        &change,
    )
}

fn is_change_present(artifact: ArtifactText<'_>, call: &LeadCall) -> bool {
    match call {
        LeadCall::EditArtifact { old, new, .. } => artifact.has_edit(old, new),
        LeadCall::AppendArtifact { text, .. } => {
            artifact.schema.is_some() || text.as_str().is_none_or(|text| artifact.text.contains(text))
        }
        _ => false,
    }
}

/// Returns the index of an identical change that was made before the task `by` or one of its ancestors restarted. Each such
/// change can stand in for one repeated call.
fn earlier_change(job: &JobState, by: TaskId, key: ToolCallId) -> Option<usize> {
    job.shared.authors(key).iter().position(|(author, since)| {
        lineage(job, by).any(|above| {
            job.shared.has_restarted(above, *since) && lineage(job, *author).any(|other| other == above)
        }) || relay_callers(job, by).any(|(above, run)| {
            relay_callers(job, *author).any(|(other, then)| other == above && then != run)
        })
    })
}
