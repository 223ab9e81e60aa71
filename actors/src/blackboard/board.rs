//! The blackboard's pure state machine. Each artifact is a chain of versions with a single writer.
//!
//! A posted version is only a proposal. It joins its chain, and becomes readable, once it is journaled. A post names
//! its parent version, and fails with a conflict and no other effect if another version was added in between. Posting
//! twice under one key returns the same version, so a retry after a crash is harmless.
//!
//! The lead records an accepted proposal to an artifact on behalf of the artifact's owner, which is not writing at that
//! time.
//!
//! A writer may crash after posting but before reporting to its lead. The next attempt starts from the
//! journal, and its post replaces the pending one. Rejecting that post would fail tasks whose documents
//! changed between the crash and the next attempt.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{ArtifactId, TaskId};
use anthill_contracts::job::artifact::ArtifactVersion;

/// The reason why a version was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PostError {
    /// The version does not directly follow the latest one.
    #[error("version {claimed} does not follow the latest version, {current}")]
    Conflict {
        /// The number of the posted version.
        claimed: u32,
        /// The number of the latest journaled version.
        current: u32,
    },
    /// The artifact has another owner.
    #[error("the artifact belongs to {owner}")]
    NotOwner { owner: TaskId },
    /// Too many artifacts or versions.
    #[error("the blackboard has reached its limit of {versions_max} versions")]
    Full { versions_max: usize },
}

/// The versions of one artifact.
#[derive(Debug, Clone, Default)]
struct VersionChain {
    /// The journaled versions, oldest first.
    recorded: Vec<Arc<ArtifactVersion>>,
    /// The last posted version, if it is not yet known to be journaled.
    proposed: Option<Arc<ArtifactVersion>>,
}

impl VersionChain {
    fn newest(&self) -> Option<&Arc<ArtifactVersion>> {
        self.proposed.as_ref().or(self.recorded.last())
    }

    /// Checks that `wanted` has the same owner as the last journaled version and directly follows it.
    fn check_successor(&self, wanted: &ArtifactVersion) -> Result<(), PostError> {
        let last = self.recorded.last();
        if let Some(owner) = last.map(|last| last.owner).filter(|owner| *owner != wanted.owner) {
            return Err(PostError::NotOwner { owner });
        }
        let (current, parent) = last.map_or((0, None), |last| (last.version, Some(last.body)));
        if wanted.version != current + 1 || wanted.parent != parent {
            return Err(PostError::Conflict {
                claimed: wanted.version,
                current,
            });
        }
        Ok(())
    }
}

/// All artifacts of one job.
#[derive(Debug, Clone, Default)]
pub struct BlackboardState {
    chains: BTreeMap<ArtifactId, VersionChain>,
    recorded: usize,
}

impl BlackboardState {
    /// Maximum number of versions across all artifacts of a job.
    pub const VERSIONS_MAX: usize = 1_000_000;

    /// Rebuilds the state from journaled versions. The versions of each artifact must be in order.
    pub fn restore(versions: impl IntoIterator<Item = Arc<ArtifactVersion>>) -> Result<Self, PostError> {
        let mut board = Self::default();
        for version in versions {
            board.record(&version)?;
        }
        Ok(board)
    }

    /// Posts a version. If the newest version has the same key, returns that one instead.
    pub fn post(&mut self, wanted: &Arc<ArtifactVersion>) -> Result<Arc<ArtifactVersion>, PostError> {
        let newest = self
            .chains
            .get(&wanted.artifact_id)
            .and_then(VersionChain::newest);
        if let Some(first) = newest.filter(|newest| newest.key == wanted.key) {
            return Ok(Arc::clone(first));
        }
        if self.recorded >= Self::VERSIONS_MAX {
            return Err(PostError::Full {
                versions_max: Self::VERSIONS_MAX,
            });
        }
        let chain = self.chains.entry(wanted.artifact_id).or_default();
        chain.check_successor(wanted)?;
        chain.proposed = Some(Arc::clone(wanted));
        Ok(Arc::clone(wanted))
    }

    /// Appends a journaled version to its chain. Returns `false` if the chain already contains it.
    pub fn record(&mut self, version: &Arc<ArtifactVersion>) -> Result<bool, PostError> {
        let chain = self.chains.entry(version.artifact_id).or_default();
        let place = (version.version as usize).checked_sub(1);
        if place.and_then(|place| chain.recorded.get(place)) == Some(version) {
            return Ok(false);
        }
        chain.check_successor(version)?;
        chain.recorded.push(Arc::clone(version));
        chain.proposed = None;
        self.recorded += 1;
        Ok(true)
    }

    /// Returns the journaled versions of an artifact, oldest first.
    pub fn history(&self, artifact_id: ArtifactId) -> &[Arc<ArtifactVersion>] {
        self.chains
            .get(&artifact_id)
            .map_or(&[], |chain| chain.recorded.as_slice())
    }

    /// Checks that every artifact's versions are numbered without gaps and that each references its predecessor's
    /// content.
    pub fn check_invariants(&self) -> Result<(), String> {
        for (artifact_id, chain) in &self.chains {
            let mut parent: Option<Digest> = None;
            for (position, version) in chain.recorded.iter().enumerate() {
                if version.version as usize != position + 1 || version.parent != parent {
                    return Err(format!(
                        "the history of {artifact_id} is broken at version {}",
                        version.version
                    ));
                }
                parent = Some(version.body);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests;
