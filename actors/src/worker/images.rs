//! Finds the images and PDFs that a task's first message shows: its document, the files that its row names, and those of
//! its conversation.

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::attachment::{
    Attachment, COUNT_MAX, FILE_BYTES_MAX, IMAGES_REMEDY, attached_uploads, is_attachment_path,
};
use anthill_contracts::job::prompts::TaskWarning;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::sources::SourceError;
use anthill_text::line::shorten;
use serde_json::Value;

use super::{WorkerBehavior, with_sources_blocking};
use crate::attachments::AgentAttachments;
use crate::step_agent::AgentPorts;

/// A file that a task refers to.
struct NamedFile {
    /// The text by which the prompt refers to it.
    name: String,
    /// Its path in the job's inputs, if it has one.
    path: Option<String>,
    /// Whether the task fails without it. A file of an earlier turn must not block the conversation.
    is_required: bool,
}

impl WorkerBehavior {
    /// Prepares the files for the first message, and returns each with the text that refers to it.
    pub(super) async fn attach_files(
        &self,
        ports: &AgentPorts,
    ) -> Result<Vec<(String, Attachment)>, AgentFailure> {
        let spec = &self.task.spec;
        if !spec.uses_images() {
            self.warn_if_only_names();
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
        let mut attached = Vec::new();
        for NamedFile {
            name,
            path,
            is_required,
        } in self.named_files(ports).await?
        {
            let path = path.ok_or_else(|| SourceError::Missing { path: name.clone() });
            let read = with_sources_blocking(ports, move |sources| {
                sources.file_bytes(&sources.resolve(&path?)?, FILE_BYTES_MAX as u64 + 1)
            });
            let added = match read.await? {
                Ok(bytes) => attachments.add(bytes).await,
                Err(SourceError::Missing { .. } | SourceError::Outside { .. }) => {
                    Err("not among the job's inputs; name its directory with `--input`, and give a path relative to that".to_owned())
                }
                Err(error) => return Err((&error).into()),
            };
            match added.map_err(|reason| format!("`{}` cannot be attached: {reason}", shorten(&name, 200))) {
                Ok(attachment) => attached.push((name, attachment)),
                Err(detail) if is_required => return Err(input_failure(detail)),
                Err(detail) => drop(self.warning.set(TaskWarning::ImageUnseen(detail))),
            }
        }
        Ok(attached)
    }

    /// Warns if a task that is not run by a model has files to see, because its program gets only their names.
    pub(super) async fn warn_of_unattached_files(&self, ports: &AgentPorts) -> Result<(), AgentFailure> {
        let spec = &self.task.spec;
        // A program can read the file that its row names.
        if spec.uses_images() && spec.rows.is_none() && !self.named_files(ports).await?.is_empty() {
            let reason = "only a role that a model runs is shown attachments";
            let _ = self.warning.set(TaskWarning::ImageUnseen(reason.to_owned()));
        }
        Ok(())
    }

    fn warn_if_only_names(&self) {
        let is_name = |cell: &Value| cell.as_str().is_some_and(is_attachment_path);
        if self.task.spec.inputs.is_empty() && self.cells().next().is_some() && self.cells().all(is_name) {
            let _ = self.warning.set(TaskWarning::ImageUnseen(format!(
                "it saw only the file's name; {IMAGES_REMEDY}"
            )));
        }
    }

    fn cells(&self) -> impl Iterator<Item = &Value> {
        let row = self.task.item.as_ref().filter(|_| self.task.spec.rows.is_some());
        row.and_then(|row| row.value.as_ref()?.as_object())
            .into_iter()
            .flat_map(|cells| cells.values())
    }

    async fn named_files(&self, ports: &AgentPorts) -> Result<Vec<NamedFile>, AgentFailure> {
        let spec = &self.task.spec;
        let cells = self.cells().filter_map(Value::as_str);
        let mut paths: Vec<String> = cells
            .filter(|cell| is_attachment_path(cell))
            .map(|cell| cell.trim().to_owned())
            .collect();
        if paths.len() > COUNT_MAX {
            return Err(input_failure(format!(
                "the row names more than {COUNT_MAX} files: show the role fewer columns"
            )));
        }
        // A PDF that is partly text may have several chunks.
        if let Some(slice) = self
            .task
            .item
            .as_ref()
            .and_then(|item| item.document.as_ref())
            .filter(|slice| slice.start == 0)
        {
            let path = slice.path.clone();
            paths.extend(
                with_sources_blocking(ports, move |sources| sources.is_visual(&path).then_some(path)).await?,
            );
        }
        let files = paths.into_iter().map(|name| NamedFile {
            path: Some(name.replace('\\', "/")),
            name,
            is_required: true,
        });
        let mut files: Vec<NamedFile> = files.collect();
        let Some(context) = spec.conversation.as_ref().filter(|_| !spec.inputs.is_empty()) else {
            return Ok(files);
        };
        let earlier = context
            .history
            .iter()
            .flat_map(|turn| attached_uploads(&turn.message));
        for (name, is_required) in attached_uploads(&spec.goal)
            .map(|name| (name, true))
            .chain(earlier.map(|name| (name, false)))
        {
            // A daemon may have replaced the input's path with that of its own copy.
            let ending = name.trim_start_matches("upload/").trim_start_matches("b3:");
            let index = spec
                .inputs
                .iter()
                .position(|input| input.path.to_string_lossy().ends_with(ending));
            if files.iter().all(|file| file.name != name) {
                files.push(NamedFile {
                    name: name.to_owned(),
                    path: index.and_then(|index| ports.sources.file_input(index)),
                    is_required,
                });
            }
        }
        Ok(files)
    }
}

const fn input_failure(detail: String) -> AgentFailure {
    AgentFailure {
        reason: ReasonCode::InputUnreadable,
        detail,
        concerns_job: false,
    }
}
