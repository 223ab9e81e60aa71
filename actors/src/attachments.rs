//! The images and PDFs of one agent: preparing them, and adding their content to its requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::{ModelName, TenantId};
use anthill_contracts::job::attachment::{
    Attachment, AttachmentSize, COUNT_MAX, FILE_BYTES_MAX, PAGES_MAX, PDF_PREFIX, stored_url,
};
use anthill_contracts::job::document::SkipReason;
use anthill_contracts::ports::extractor::Extractor;
use anthill_contracts::ports::model::{ImageType, Message, ModelRequest};
use anthill_contracts::ports::store::Store;
use anthill_contracts::ports::tool::ToolOutput;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use tokio::sync::Semaphore;

/// Limits the memory that decoding takes, which can be hundreds of megabytes for one image.
static CONVERSIONS: Semaphore = Semaphore::const_new(2);

/// Starts the line that replaces an attachment of a tool's result that could not be prepared.
pub(crate) const NOT_SHOWN_PREFIX: &str = "[The file cannot be shown: ";

/// Ends the line that replaces an attachment of a tool's result.
pub(crate) const ATTACHED_SUFFIX: &str = " is attached below.]";

/// Returns the error for a model that is not known to read images.
pub fn no_vision_message(model: &ModelName) -> String {
    format!(
        "`{model}` is not known to read images: choose another model, or set `vision = true` under `[models.options.\"{model}\"]`"
    )
}

/// The attachments that an agent has prepared or loaded.
pub struct AgentAttachments {
    tenant: TenantId,
    extractor: Option<Arc<dyn Extractor>>,
    store: Arc<dyn Store>,
    state: Mutex<AttachmentState>,
}

#[derive(Default)]
struct AttachmentState {
    /// The blobs that no step of this agent has stored.
    pending: BTreeMap<Digest, Blob>,
    recorded: BTreeSet<Digest>,
}

impl AgentAttachments {
    pub(crate) fn new(
        tenant: TenantId,
        extractor: Option<Arc<dyn Extractor>>,
        store: Arc<dyn Store>,
    ) -> Self {
        Self {
            tenant,
            extractor,
            store,
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, AttachmentState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Prepares a file. An error describes the problem and its remedy.
    pub(crate) async fn add(&self, bytes: Vec<u8>) -> Result<Attachment, String> {
        if bytes.len() > FILE_BYTES_MAX {
            return Err(format!(
                "larger than {} MiB; make it smaller",
                FILE_BYTES_MAX >> 20
            ));
        }
        let extractor = self.extractor.clone().ok_or("this node cannot read images")?;
        let permit = CONVERSIONS.acquire().await;
        let converting = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            extractor.attachment(&bytes)
        });
        let prepared =
            converting
                .await
                .unwrap_or(Err(SkipReason::Damaged))
                .map_err(|reason| match reason {
                    SkipReason::Binary => {
                        "not a supported format; save it as PNG, JPEG, WebP, GIF, BMP or PDF"
                    }
                    SkipReason::UnpacksTooLarge => {
                        "too large or too long; scale it down, or cut it into parts"
                    }
                    reason => reason.description(),
                })?;
        if matches!(prepared.size, AttachmentSize::Pages(pages) if pages > PAGES_MAX) {
            return Err(format!("more than {PAGES_MAX} pages; split it"));
        }
        let (attachment, blob) = prepared
            .into_blob(&self.tenant)
            .map_err(|error| error.to_string())?;
        self.state().pending.insert(attachment.digest, blob);
        Ok(attachment)
    }

    /// Whether a tool's output has a file that must be prepared before the output is recorded. A file's line starts with `prefix`.
    pub(crate) fn has_files(output: &ToolOutput, prefix: &str) -> bool {
        output.ok
            && output
                .text
                .lines()
                .any(|line| line.starts_with(prefix) && encoded_file(line).is_some())
    }

    /// Replaces each line of a tool's output that is a `data:` URL with an attachment.
    pub(crate) async fn extract_files(&self, mut output: ToolOutput, prefix: &str) -> ToolOutput {
        let text = std::mem::take(&mut output.text);
        let mut lines = Vec::new();
        let mut count = 0;
        for line in text.split('\n') {
            let Some(data) = encoded_file(line).filter(|_| line.starts_with(prefix)) else {
                lines.push(line.to_owned());
                continue;
            };
            count += 1;
            let added = match BASE64_STANDARD.decode(data) {
                _ if count > COUNT_MAX => Err(format!("a result can have at most {COUNT_MAX}")),
                Ok(bytes) => self.add(bytes).await,
                Err(_) => Err("invalid base64".to_owned()),
            };
            output
                .passages
                .extend(added.iter().map(|attachment| attachment.to_passage("")));
            lines.push(match added {
                // The digest tells results apart that would otherwise have the same text.
                Ok(attachment) => format!("[The file {:.11}{ATTACHED_SUFFIX}", attachment.digest.to_string()),
                Err(reason) => format!("{NOT_SHOWN_PREFIX}{reason}]"),
            });
        }
        ToolOutput {
            text: lines.join("\n"),
            ..output
        }
    }

    /// Returns the digests that a step must refer to, and the blobs that it must store.
    pub(crate) fn record(&self, attachments: impl Iterator<Item = Attachment>) -> (Vec<Digest>, Vec<Blob>) {
        let mut state = self.state();
        let digests: Vec<Digest> = attachments
            .map(|each| each.digest)
            .filter(|digest| state.recorded.insert(*digest))
            .collect();
        let blobs = digests
            .iter()
            .filter_map(|digest| state.pending.remove(digest))
            .collect();
        (digests, blobs)
    }

    /// Returns the request with each reference replaced by its content.
    pub(crate) async fn resolve(&self, request: &ModelRequest) -> Result<ModelRequest, AgentFailure> {
        let mut request = request.clone();
        for message in &mut request.messages {
            let Message::User { images, .. } = message else {
                continue;
            };
            for image in images {
                let Some(Attachment { digest, .. }) = Attachment::parse(&image.data) else {
                    continue;
                };
                let pending = self.state().pending.get(&digest).cloned();
                let blob = match pending {
                    Some(blob) => blob,
                    None => self
                        .store
                        .blob(digest)
                        .await
                        .map_err(|error| AgentFailure::defect(error.to_string()))?,
                };
                let url = stored_url(blob.bytes())
                    .ok_or_else(|| AgentFailure::defect(format!("{digest} is not an attachment")))?;
                if url.starts_with("data:image/jpeg") {
                    image.media_type = ImageType::Jpeg;
                }
                encoded_file(&url)
                    .filter(|_| !url.starts_with(PDF_PREFIX))
                    .unwrap_or(&url)
                    .clone_into(&mut image.data);
            }
        }
        Ok(request)
    }
}

/// Returns the base64 data if a line is only the `data:` URL of an image or a PDF, or that URL as a JSON string.
fn encoded_file(line: &str) -> Option<&str> {
    let url = line.trim().trim_matches('"');
    let data = url
        .strip_prefix(PDF_PREFIX)
        .or_else(|| Some(url.strip_prefix("data:image/")?.split_once(";base64,")?.1))?;
    data.bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte))
        .then_some(data)
}
