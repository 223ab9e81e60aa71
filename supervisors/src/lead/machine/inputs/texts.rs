//! Stores the extracted texts of the listed documents as artifacts before the listing is used.
//!
//! Texts are loaded in batches, each after the previous one is durable, so the lead holds at most one batch. No task
//! owns them, so they appear in no result and in no task's inputs.

use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::event::JobEvent;
use anthill_contracts::job::extracted_text;

use super::listed_text::LoadedText;
use super::listing::InputListing;
use crate::lead::machine::lifecycle::LeadState;
use crate::lead::machine::messages::LeadAction;
use crate::lead::machine::{Lead, MutantConfig};

/// Maximum number of texts in one frame.
const BATCH_TEXTS_MAX: usize = 256;

/// A batch is closed once it reaches this size.
const BATCH_BYTES: u64 = 4 * 1024 * 1024;

impl<B: MutantConfig> Lead<B> {
    /// Requests the next batch of a listing's texts, or applies the listing once they are all stored.
    pub(crate) fn store_texts(&mut self, mut listing: InputListing) {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < BATCH_TEXTS_MAX
            && bytes < BATCH_BYTES
            && let Some(text) = listing.texts.pop_front()
        {
            if !self.has_text(&text.path, text.digest) {
                bytes += text.bytes;
                batch.push(text);
            }
        }
        if batch.is_empty() {
            self.use_listing(listing);
        } else if self.state == LeadState::Working {
            self.inputs.pending_listing = Some(listing);
            self.journal.defer(LeadAction::LoadTexts(batch));
        }
    }

    pub(crate) fn on_texts_loaded(&mut self, texts: Result<Vec<LoadedText>, AgentFailure>) {
        let texts = match texts {
            Ok(texts) => texts,
            Err(failure) => return self.pause(failure.reason, failure.detail),
        };
        for LoadedText { path, body } in texts {
            if self.has_text(&path, body.digest()) {
                continue;
            }
            let job = &self.journal.job;
            let previous = job.texts.get(&extracted_text::artifact_id(job.job_id, &path));
            let version = Arc::new(extracted_text::next_version(
                job.job_id,
                &path,
                &body,
                previous.copied(),
            ));
            self.journal.outbox.blobs.push(body);
            self.journal.emit(JobEvent::TextExtracted { version });
        }
        if let Some(listed) = self.inputs.pending_listing.take() {
            self.store_texts(listed);
        }
    }

    /// Whether agents must list the job's inputs because no plan node does. After a resume, they see the current documents.
    pub(crate) fn agents_list_inputs(&self) -> bool {
        let job = &self.journal.job;
        let has_inputs = job.spec.as_ref().is_some_and(|spec| !spec.inputs.is_empty());
        has_inputs
            && !job
                .plan
                .iter()
                .flat_map(|plan| &plan.nodes)
                .any(|node| node.lists_inputs())
    }

    fn has_text(&self, path: &str, digest: Digest) -> bool {
        let job = &self.journal.job;
        let stored = job.texts.get(&extracted_text::artifact_id(job.job_id, path));
        stored.is_some_and(|stored| stored.body == digest)
    }
}
