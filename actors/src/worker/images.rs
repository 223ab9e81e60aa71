//! Finds the images and PDFs that a task's first message shows: those of its row, its document, its conversation, or the
//! job's inputs.

use std::sync::atomic::Ordering;

use anthill_bundle::roles::ReadyRole;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::attachment::{
    Attachment, COUNT_MAX, FILE_BYTES_MAX, IMAGES_REMEDY, PLACEHOLDER, attached_uploads, is_attachment_path,
};
use anthill_contracts::job::bundle::EVERY_TOOL;
use anthill_contracts::job::document::DocumentSlice;
use anthill_contracts::job::prompts::TaskWarning;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::job::wait::DELEGATE;
use anthill_contracts::ports::sources::SourceError;
use anthill_text::line::shorten;
use serde_json::Value;

use super::{WorkerBehavior, with_sources_blocking};
use crate::attachments::AgentAttachments;
use crate::row_files::{RowFile, row_files, texts};
use crate::step_agent::AgentPorts;

/// A file that a task refers to.
struct NamedFile {
    /// The text by which the prompt refers to it.
    name: String,
    /// Its path in the job's inputs, or the reason why it has none.
    path: Result<String, &'static str>,
    /// Whether the task fails without it. Otherwise it gets a warning.
    is_required: bool,
}

impl WorkerBehavior {
    /// Prepares the files for the first message, and returns each with the text that refers to it.
    pub(super) async fn attach_files(
        &self,
        ports: &AgentPorts,
        role: &ReadyRole,
    ) -> Result<Vec<(String, Attachment)>, AgentFailure> {
        let spec = &self.task.spec;
        if !spec.uses_images() {
            let cells = self.row().map_or_default(texts);
            if spec.inputs.is_empty() && !cells.is_empty() && cells.into_iter().all(is_attachment_path) {
                self.warn_unseen(format!("it saw only the file's name; {IMAGES_REMEDY}"));
            }
            return Ok(Vec::new());
        }
        let attachments = self.attachments.get_or_init(|| {
            AgentAttachments::new(
                spec.tenant.clone(),
                ports.executor.extractor(),
                ports.store.clone(),
            )
            .into()
        });
        let mut files = self.named_files(ports).await?;
        if files.is_empty() && self.row().is_some() {
            self.has_unseen_files.store(true, Ordering::Relaxed);
        } else if files.is_empty()
            && self.task.item.is_none()
            && spec.rows.is_none()
            && spec.conversation.is_none()
        {
            files = self.input_files(ports, role).await?;
        }
        let mut attached = Vec::new();
        for file in files {
            let added = match file.path {
                Ok(path) => {
                    let read = with_sources_blocking(ports, move |sources| {
                        sources.file_bytes(&path, FILE_BYTES_MAX as u64 + 1)
                    });
                    attachments
                        .add(read.await?.map_err(|error| AgentFailure::from(&error))?)
                        .await
                }
                Err(reason) => Err(reason.to_owned()),
            };
            match added
                .map_err(|reason| format!("`{}` cannot be attached: {reason}", shorten(&file.name, 200)))
            {
                Ok(attachment) => attached.push((file.name, attachment)),
                Err(detail) if file.is_required => return Err(input_failure(detail)),
                Err(detail) => self.warn_unseen(detail),
            }
        }
        Ok(attached)
    }

    /// Warns if a task that is not run by a model has files to see, because its program gets only their names.
    pub(super) async fn warn_of_unattached_files(&self, ports: &AgentPorts) -> Result<(), AgentFailure> {
        let spec = &self.task.spec;
        // A program can read the file that its row names.
        if spec.uses_images() && spec.rows.is_none() && !self.named_files(ports).await?.is_empty() {
            self.warn_unseen("only a role that a model runs is shown attachments".to_owned());
        }
        Ok(())
    }

    /// Returns a warning if the task was expected to see a file, but has seen none.
    pub(super) fn unseen_files_warning(&self) -> Option<TaskWarning> {
        let reason = match self.row() {
            Some(_) => "no column that the role is shown names one among the job's inputs",
            None => "it opened none of those in the job's inputs",
        };
        self.has_unseen_files
            .load(Ordering::Relaxed)
            .then(|| TaskWarning::ImageUnseen(reason.to_owned()))
    }

    fn warn_unseen(&self, reason: String) {
        self.warning.get_or_init(|| TaskWarning::ImageUnseen(reason));
    }

    fn row(&self) -> Option<&Value> {
        self.task
            .item
            .as_ref()
            .filter(|_| self.task.spec.rows.is_some())?
            .value
            .as_ref()
    }

    async fn named_files(&self, ports: &AgentPorts) -> Result<Vec<NamedFile>, AgentFailure> {
        if let Some(row) = self.row().cloned() {
            let files = with_sources_blocking(ports, move |sources| row_files(&row, sources)).await?;
            if files.iter().filter(|file| file.path.is_some()).count() > COUNT_MAX {
                return Err(input_failure(format!(
                    "the row names more than {COUNT_MAX} files: show the role fewer columns"
                )));
            }
            return Ok(files.into_iter().map(of_row).collect());
        }
        let mut files = self.conversation_files(ports);
        let slice = self.task.item.as_ref().and_then(|item| item.document.clone());
        // A PDF that is partly text may have several chunks.
        if let Some(DocumentSlice {
            path, start: 0, end, ..
        }) = slice
        {
            let visual =
                with_sources_blocking(ports, move |sources| sources.is_visual(&path).then_some(path));
            files.extend(visual.await?.map(|path| of_document(path, end)));
        }
        Ok(files)
    }

    /// Returns the inputs' images and scans if the job has only one document, or the role has no way to open them.
    async fn input_files(
        &self,
        ports: &AgentPorts,
        role: &ReadyRole,
    ) -> Result<Vec<NamedFile>, AgentFailure> {
        if !self.task.inputs.is_empty() {
            return Ok(Vec::new());
        }
        let listed = with_sources_blocking(ports, |sources| {
            let mut documents = sources.list()?.documents;
            let count = documents.len();
            documents.retain(|document| sources.is_visual(&document.path));
            Ok::<_, SourceError>((documents, count))
        });
        let (visual, count) = listed.await?.map_err(|error| AgentFailure::from(&error))?;
        let has_tool = |name: &str| role.spec.tools.iter().any(|tool| tool == name);
        let delegates = has_tool(DELEGATE) || !ports.roles.bundle().delegates_of(&role.name).is_empty();
        if count > 1 && (has_tool("read_file") || has_tool(EVERY_TOOL) || delegates) {
            self.has_unseen_files
                .store(!visual.is_empty() && !delegates, Ordering::Relaxed);
            return Ok(Vec::new());
        }
        if visual.len() > COUNT_MAX {
            self.warn_unseen(format!(
                "only the first {COUNT_MAX} are attached; give the role `read_file`"
            ));
        }
        let shown = visual.into_iter().take(COUNT_MAX);
        Ok(shown
            .map(|document| of_document(document.path, document.bytes))
            .collect())
    }

    fn conversation_files(&self, ports: &AgentPorts) -> Vec<NamedFile> {
        let spec = &self.task.spec;
        let own = attached_uploads(&spec.goal).filter(|_| spec.conversation.is_some());
        let mut files: Vec<NamedFile> = Vec::new();
        // The file of an earlier turn must not block the conversation.
        for (name, is_required) in own
            .map(|name| (name, true))
            .chain(spec.earlier_uploads().map(|name| (name, false)))
        {
            let path = spec
                .upload_input(name)
                .and_then(|index| ports.sources.file_input(index));
            if files.iter().all(|file| file.name != name) {
                files.push(NamedFile {
                    name: name.to_owned(),
                    path: path.ok_or("it was erased, has expired, or is too far back; attach it again"),
                    is_required,
                });
            }
        }
        files
    }
}

fn of_row(RowFile { name, path }: RowFile) -> NamedFile {
    let remedy = if name.contains("://") {
        "a URL is not downloaded; save the file, and give its path"
    } else {
        "no such file; a path starts at the table's directory, or at the one that `--input` names"
    };
    NamedFile {
        // A sentence may end with a file's name.
        is_required: path.is_some() || !name.contains(' '),
        path: path.ok_or(remedy),
        name,
    }
}

/// A document that also has text can be worked on without its file.
fn of_document(path: String, text_bytes: u64) -> NamedFile {
    NamedFile {
        name: path.clone(),
        path: Ok(path),
        is_required: text_bytes == PLACEHOLDER.len() as u64,
    }
}

const fn input_failure(detail: String) -> AgentFailure {
    AgentFailure {
        reason: ReasonCode::InputUnreadable,
        detail,
        concerns_job: false,
    }
}
