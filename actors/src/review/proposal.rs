//! Merges a proposal before its review, so that the checks see the merged result.
//!
//! Two changes that pass separately may fail together. An accepted merge result is never modified afterwards:
//! if another version is added first, the lead has the proposal merged and reviewed again. Checking before
//! merging would let later tasks build on content that no check has seen.

use std::sync::Arc;

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::ArtifactId;
use anthill_contracts::job::artifact::{ArtifactVersion, ProposedChange, Violation};
use anthill_contracts::job::task::ReasonCode;

use super::load_blob;
use crate::merge::{MergeInputs, MergeOutcome};
use crate::step_agent::AgentPorts;
use crate::worker::with_sources_blocking;

/// The result of merging a proposal.
pub(super) struct ProposalMerge {
    /// The content digest of the version with which the merge was attempted.
    pub(super) merged_with: Digest,
    /// The artifact's next version and its content, or the reason why the merge failed.
    pub(super) outcome: Result<(Arc<ArtifactVersion>, Blob), Violation>,
}

/// Merges a proposal with the newest version of the artifact that it changes.
pub(super) async fn merge(
    ports: &AgentPorts,
    proposed: &Arc<ArtifactVersion>,
    change: &ProposedChange,
) -> Result<ProposalMerge, AgentFailure> {
    let artifact_id = ArtifactId::derive(change.owner, &proposed.name);
    let history = ports.blackboard.history(artifact_id).await;
    let history = history.map_err(|error| AgentFailure::defect(error.to_string()))?;
    let newest = history.last().cloned();
    // Work that the owner reused from an earlier job has no version.
    let merged_with = newest.as_ref().map_or(change.base, |newest| newest.body);
    let base = load_blob(ports, change.base).await?;
    let present = load_blob(ports, merged_with).await?;
    let body = load_blob(ports, proposed.body).await?;
    let contract = proposed.contract.clone();
    let merging = with_sources_blocking(ports, move |_| {
        let bodies = MergeInputs {
            base: base.bytes(),
            newest: present.bytes(),
            proposed: body.bytes(),
        };
        crate::merge::merge(&history, base.digest(), &contract, bodies)
    });
    let refused = |reason: ReasonCode, detail: String| Err(Violation { reason, detail });
    let outcome = match merging.await? {
        MergeOutcome::Merged(body) => {
            let body = Blob::new(body);
            Ok((
                Arc::new(next_version(proposed, change, newest.as_deref(), &body)),
                body,
            ))
        }
        MergeOutcome::Conflict(place) => refused(
            ReasonCode::MergeConflict,
            format!("the proposal conflicts with a newer change {place}; start from the current version"),
        ),
        MergeOutcome::Stale(why) => refused(ReasonCode::ProposalStale, why),
    };
    Ok(ProposalMerge { merged_with, outcome })
}

/// Builds the version that results from a proposal. It retains the proposal's key, which identifies the call that made
/// it.
fn next_version(
    proposed: &ArtifactVersion,
    change: &ProposedChange,
    newest: Option<&ArtifactVersion>,
    body: &Blob,
) -> ArtifactVersion {
    ArtifactVersion {
        artifact_id: ArtifactId::derive(change.owner, &proposed.name),
        version: newest.map_or(0, |newest| newest.version) + 1,
        parent: newest.map(|newest| newest.body),
        body: body.digest(),
        bytes: body.bytes().len() as u64,
        owner: change.owner,
        trust: newest.map_or(proposed.trust, |newest| newest.trust.min(proposed.trust)),
        ..proposed.clone()
    }
}
