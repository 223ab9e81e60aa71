//! Feedback on a reply, which is logged as an entry and reported as a verdict for learning.

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::knowledge::verdict::JobVerdict;
use anthill_contracts::ports::conversations::{ConversationEntry, ConversationEvent, Feedback, TurnEnd};
use anthill_contracts::ports::identity::Caller;
use anthill_supervisors::conversation::{Attachment, not_found};

use super::ConversationService;
use super::log::ConversationAddress;
use super::outcome::is_transient;

const COMMENT_BYTES_MAX: usize = 4000;

impl ConversationService {
    pub(super) async fn add_feedback(
        &self,
        address: ConversationAddress,
        caller: &Caller,
        Feedback { to, rating, comment }: Feedback,
    ) -> Result<ConversationEntry, UserError> {
        let invalid = |message| UserError::new(&codes::REQUEST_INVALID, message);
        if comment
            .as_ref()
            .is_some_and(|comment| comment.len() > COMMENT_BYTES_MAX)
        {
            return Err(invalid(format!(
                "invalid `comment`: expected up to {COMMENT_BYTES_MAX} bytes"
            )));
        }
        let job_id = self
            .find_reply(&address, to)
            .await?
            .and_then(|end| end.job_id)
            .ok_or_else(|| {
                invalid(format!(
                    "invalid `to`: {to} is not the `seq` of a message that the agent has answered"
                ))
            })?;
        let mut log = self.logs.open(address).await?;
        let learns = log
            .state
            .settings
            .as_ref()
            .is_some_and(|settings| settings.learns);
        let control = self.jobs.control(caller);
        let mut detail = String::new();
        // If the comment is rejected as a lesson, the rating still counts.
        for lesson in comment.iter().filter(|_| learns).cloned().map(Some).chain([None]) {
            match control
                .judge(
                    job_id,
                    JobVerdict {
                        task_id: None,
                        rating,
                        comment: lesson,
                        answer: None,
                    },
                )
                .await
            {
                Ok(_) => break,
                Err(problem) if is_transient(&problem) => return Err(problem),
                Err(problem) => detail = problem.message,
            }
        }
        let event = ConversationEvent::Feedback {
            to,
            rating,
            comment,
            detail,
        };
        while !log.state.is_deleted {
            if let Some(entry) = log.append(event.clone(), Attachment::None).await? {
                // Wake the driver, which takes snapshots and removes any entry that was appended after a deletion.
                self.wake(&log.address, entry.seq).await?;
                return Ok(entry);
            }
        }
        Err(not_found(&log.address.key))
    }

    async fn find_reply(
        &self,
        address: &ConversationAddress,
        message: u64,
    ) -> Result<Option<TurnEnd>, UserError> {
        let mut after = message;
        loop {
            let entries = self.logs.entries(address, after).await?;
            let Some(last) = entries.last() else {
                return Ok(None);
            };
            after = last.seq;
            for entry in entries {
                if let ConversationEvent::Reply { to, end } = entry.event
                    && to >= message
                {
                    return Ok((to == message).then_some(end));
                }
            }
        }
    }
}
