//! A trigger's job: loading its file, and submitting it once per idempotency key.

use std::path::{Path, PathBuf};

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::bundle::BundleRef;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::conversations::{ConversationSettings, Conversations, IfBusy, NewMessage};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::services::{JobControl, Submission};

use crate::config::{ServeConfig, TriggerConfig};
use crate::{document, metrics};

/// Fails if the job file of a trigger cannot be read. Blocks on the disk.
pub(crate) fn check_files(serve: &ServeConfig) -> Result<(), UserError> {
    for (name, trigger) in &serve.triggers {
        read(&trigger.job).map_err(|problem| {
            UserError::new(
                problem.code,
                format!("invalid `serve.triggers.{name}.job`: {}", problem.message),
            )
        })?;
    }
    Ok(())
}

/// Returns the caller that submits a trigger's jobs. This caller may name any path and any tenant, because the operator
/// wrote the job file.
pub(super) fn caller(name: &str) -> Caller {
    Caller {
        name: format!("trigger {name}"),
        ..Caller::owner()
    }
}

/// Reads a job file on the blocking pool.
pub(super) async fn load(file: &Path) -> Result<JobSpec, UserError> {
    let file = file.to_owned();
    let reading = tokio::task::spawn_blocking(move || read(&file));
    reading
        .await
        .map_err(|error| UserError::new(&codes::DEFECT, error))?
}

/// Reads a job file. An input or bundle that does not exist next to the file is left as a name, for the daemon to
/// resolve.
fn read(file: &Path) -> Result<JobSpec, UserError> {
    let mut spec: JobSpec = document::load(file, &codes::SPEC_MISSING)?;
    let place = |path: &mut PathBuf| {
        if let Ok(found) = file.with_file_name("").join(&path).canonicalize() {
            *path = found;
        }
    };
    spec.inputs.iter_mut().for_each(|input| place(&mut input.path));
    spec.rows.iter_mut().for_each(|rows| place(&mut rows.path));
    if let Some(BundleRef::Folder(path)) = &mut spec.bundle {
        place(path);
    }
    Ok(spec)
}

/// Submits a job once per `occasion`, which identifies a scheduled time or a webhook delivery. Returns `None` if the
/// occasion already has a different job, which happens if the job file or the payload has changed.
pub(super) async fn submit(
    control: &dyn JobControl,
    spec: JobSpec,
    name: &str,
    occasion: &str,
) -> Result<Option<JobId>, UserError> {
    let key = Some(format!("trigger:{name}:{}", Digest::of(occasion.as_bytes())));
    let submitted = match control.submit(Submission { spec, key }).await {
        Err(problem) if problem.code == &codes::SUBMISSION_DIFFERS => Ok(None),
        submitted => submitted.map(Some),
    };
    metrics::record_trigger(if submitted.is_ok() { "started" } else { "failed" });
    submitted
}

/// Returns the conversation message that a trigger sends for a scheduled time or a webhook delivery, and its sender.
pub(super) async fn message(
    trigger: &TriggerConfig,
    name: &str,
    occasion: &str,
) -> Result<(NewMessage, Caller), UserError> {
    let mut spec = load(&trigger.job).await?;
    let sender = Caller {
        tenant: Some(spec.tenant.clone()),
        ..caller(name)
    };
    let message = NewMessage {
        text: std::mem::take(&mut spec.goal),
        id: Some(Digest::of_parts([name.as_bytes(), occasion.as_bytes()]).to_string()),
        settings: Some(ConversationSettings {
            budget: trigger.budget.unwrap_or_default(),
            keep: trigger.keep,
            ..ConversationSettings::new(spec)
        }),
        if_busy: trigger.if_busy(),
    };
    Ok((message, sender))
}

/// Sends a trigger's message once. Returns `false` if it is skipped because the conversation is busy and the message
/// must not wait.
pub(super) async fn send(
    conversations: &dyn Conversations,
    name: &str,
    key: String,
    message: NewMessage,
) -> Result<bool, UserError> {
    if message.if_busy == IfBusy::Reject
        && conversations
            .show(key.clone())
            .await
            .is_ok_and(|row| row.pending > 0)
    {
        metrics::record_trigger("skipped");
        return Ok(false);
    }
    let sent = match conversations.trigger(name.to_owned(), key, message).await {
        Err(problem) if problem.code == &codes::SUBMISSION_DIFFERS => Ok(true),
        sent => sent.map(|_| true),
    };
    metrics::record_trigger(if sent.is_ok() { "started" } else { "failed" });
    sent
}
