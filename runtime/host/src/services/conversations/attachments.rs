//! The files that chat messages attach. Each is an upload, which becomes an input of the turns that show it.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::attachment::{COUNT_MAX, IMAGES_REMEDY, attached_uploads};
use anthill_contracts::job::spec::{InputSpec, JobSpec};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::services::JobControl;

use super::ConversationService;

/// Maximum number of files that a turn shows, including those of earlier messages.
const SHOWN_MAX: usize = 2 * COUNT_MAX;

impl ConversationService {
    /// Checks that a conversation with this job can show each file that `text` attaches.
    pub(super) async fn check_attachments(
        &self,
        text: &str,
        job: &JobSpec,
        caller: &Caller,
    ) -> Result<(), UserError> {
        let invalid = |message: String| Err(UserError::new(&codes::REQUEST_INVALID, message));
        if !job.uses_images() {
            return invalid(format!(
                "this conversation takes no attachments: start one and {IMAGES_REMEDY}"
            ));
        }
        if attached_uploads(text).count() > COUNT_MAX {
            return invalid(format!("a message can have at most {COUNT_MAX} attachments"));
        }
        for path in attached_uploads(text) {
            if path.split('/').count() < 3 {
                return invalid("invalid attachment: expected `upload/DIGEST/NAME`".to_owned());
            }
            if self
                .jobs
                .control(caller)
                .forecast(trial_job(job, path))
                .await?
                .documents
                == 0
            {
                return invalid(format!(
                    "`{path}` cannot be read: attach a PNG, JPEG, WebP, GIF, BMP or PDF file"
                ));
            }
        }
        Ok(())
    }
}

/// Returns a turn's spec with the files of its message, and of the latest earlier ones up to the limit.
pub(super) fn with_attachments(turn: &JobSpec) -> JobSpec {
    let mut spec = turn.clone();
    let earlier: Vec<&str> = turn.earlier_uploads().collect();
    let uploads = attached_uploads(&turn.goal).chain(earlier.into_iter().rev());
    for path in uploads.filter(|_| turn.uses_images()).take(SHOWN_MAX) {
        let input = InputSpec::whole(path.into());
        if !spec.inputs.contains(&input) {
            spec.inputs.push(input);
        }
    }
    spec
}

/// Like [`with_attachments`], but without the files of earlier messages that have expired or been erased.
pub(super) async fn with_remaining_attachments(turn: &JobSpec, control: &dyn JobControl) -> JobSpec {
    let mut spec = with_attachments(turn);
    for path in turn.earlier_uploads() {
        let Some(index) = spec.upload_input(path) else {
            continue;
        };
        let forecast = control.forecast(trial_job(turn, path)).await;
        if forecast.is_err_and(|problem| problem.code == &codes::UPLOAD_NOT_FOUND) {
            spec.inputs.remove(index);
        }
    }
    spec
}

/// Returns a job whose forecast shows whether an upload can be read.
fn trial_job(job: &JobSpec, path: &str) -> JobSpec {
    JobSpec {
        goal: "Hello".to_owned(),
        inputs: vec![InputSpec::whole(path.into())],
        ..job.clone()
    }
}
