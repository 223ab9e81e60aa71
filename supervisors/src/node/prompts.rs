//! Chooses a new job's prompt version, and fits the job's document chunk size to the context windows of its models.

use std::sync::Arc;

use anthill_actors::prompts::prompt_tokens_max;
use anthill_bundle::roles::Roles;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::job::event::PROMPTS_FORMAT;
use anthill_contracts::job::prompts::PromptVersion;
use anthill_contracts::job::provenance::Provenance;
use anthill_contracts::job::spec::JobSpec;
use futures::future::BoxFuture;

use super::Node;

/// Returns whether every node of the cluster can read the given format.
pub(super) type FormatCheck = Box<dyn Fn(u8) -> BoxFuture<'static, Result<bool, UserError>> + Send + Sync>;

/// The smallest chunk size that a context window can force.
const CHUNK_BYTES_MIN: u64 = 2048;

impl Node {
    /// Sets the check for whether the cluster's upgrade is finalized. Until it is, new jobs use the older prompt version.
    pub fn follow_format(&self, check: FormatCheck) {
        self.format_check.get_or_init(|| check);
    }

    pub(super) async fn prompt_version(&self, provenance: &Provenance) -> Result<PromptVersion, UserError> {
        if let Some(fork) = provenance.fork {
            let first = self.arguments.store.frames(fork.parent, 1, 1).await?;
            return Ok(first.first().map_or(PromptVersion::V1, |frame| {
                PromptVersion::from_events(&frame.events)
            }));
        }
        Ok(match self.format_check.get() {
            Some(check) if !check(PROMPTS_FORMAT).await? => PromptVersion::V1,
            _ => PromptVersion::CURRENT,
        })
    }

    /// Returns the largest prompt, in tokens, that fits all of a job's models. Ignores unknown context windows.
    pub fn prompt_tokens_max(&self, spec: &JobSpec, roles: &Roles) -> Option<u32> {
        let models = spec.models(roles.bundle().roles.values()).into_iter();
        let limits = models.filter_map(|model| {
            prompt_tokens_max(&*self.arguments.models, model, spec.work.answer_tokens_max)
        });
        limits.min()
    }

    /// Lowers the chunk size to fit a small context window. Larger chunks would leave passages unread.
    pub(super) fn with_fitting_chunks(&self, mut spec: Arc<JobSpec>, roles: &Roles) -> Arc<JobSpec> {
        // Five eighths of a prompt, at four bytes per token.
        let bytes = self
            .prompt_tokens_max(&spec, roles)
            .filter(|_| !roles.is_v1())
            .map(|tokens| (u64::from(tokens) * 5 / 2).max(CHUNK_BYTES_MIN));
        if let Some(bytes) = bytes.filter(|bytes| *bytes < spec.work.chunk_bytes && !spec.inputs.is_empty()) {
            Arc::make_mut(&mut spec).work.chunk_bytes = bytes;
        }
        spec
    }
}

/// Rejects a new job that uses `supervise` while the cluster may have nodes that would ignore it.
pub(super) fn check_supervision(
    bundle: &Bundle,
    version: PromptVersion,
    is_fork: bool,
) -> Result<(), UserError> {
    let supervises = || bundle.roles.keys().any(|role| bundle.supervision(role).is_some());
    if version == PromptVersion::V1 && !is_fork && supervises() {
        let message = "`supervise` is unavailable until the cluster's upgrade is finalized";
        return Err(UserError::new(&codes::UPGRADE_OPEN, message));
    }
    Ok(())
}
