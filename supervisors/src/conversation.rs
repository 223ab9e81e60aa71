//! Conversation state, computed as a pure function of the conversation's log.
//!
//! A turn's job depends only on the log up to the start of the turn, so every node that submits it submits the same
//! job.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, ModelName};
use anthill_contracts::job::budget::{Amount, BudgetLimits, Dimension};
use anthill_contracts::job::conversation::SteeringMessage;
use anthill_contracts::job::conversation::{PastTurn, Reminder, TurnContext};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::status::JobStatus;
use anthill_contracts::knowledge::signal::Visibility;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::conversations::{
    ConversationEvent, ConversationRow, ConversationSettings, IfBusy, MessageSource, NewMessage, TurnEnd,
};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::identity::caller_id;
use serde::{Deserialize, Serialize};

mod filter;

use filter::FilterState;
pub use filter::hides_turns;

/// The prefix of a message from a trigger or another agent.
pub(crate) const FORWARDED_PREFIX: &str = "[From the ";

/// The built-in bundle of the jobs that summarize a conversation's older turns.
pub const SUMMARY_BUNDLE: &str = "anthill-summary";

const MAILBOX_MAX: usize = 32;
/// Maximum length of a chain of messages between agents.
const HOPS_MAX: u32 = 8;
/// A history with more turns than this is summarized, however short they are.
const TURNS_MAX: usize = 50;
/// The number of recent turns that are left out of a summary, unless they are long.
const UNSUMMARIZED_TURNS: usize = 2;
/// Lower bound on a context limit inferred from a turn whose prompt was too long. A smaller estimate is ignored, because the
/// overflow may have come from a long result, not from the history. Does not apply to limits inferred from summaries.
const CONTEXT_TOKENS_MIN: usize = 2048;
/// Minimum length of a message or reply that may be split across summaries.
const SPLIT_BYTES_MIN: usize = 2048;

/// The identity on whose behalf a turn runs.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Sender {
    /// The caller that sent this message. For a chain of messages between agents, the caller that sent the first one.
    pub caller: Caller,
    /// The number of agents that the message has passed through.
    pub hops: u32,
    /// When the first message in this chain of agent messages arrived, plus the delays of any reminders in the chain.
    #[serde(default)]
    pub since: Option<Timestamp>,
}

/// The internal part of a log entry, which is not shown to readers.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Attachment {
    #[default]
    None,
    /// A message's sender, and any new settings.
    Sender(Sender, Option<Arc<ConversationSettings>>),
    /// The notes at the start of a turn.
    Notes(BTreeMap<String, String>),
    /// The sequence number of the frame at which the job paused.
    Pause(u64),
    /// The reminders after a turn.
    Reminders(BTreeMap<String, Reminder>),
    /// The reminders after a turn, with feedback about its model. Requires event format 18.
    Outcome(BTreeMap<String, Reminder>, ModelFeedback),
}

/// What a turn revealed about its model's limits: the prompt size that it accepts, and whether it rejects the content.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModelFeedback {
    /// Whether a content filter or the model rejected the turn.
    pub is_filtered: bool,
    /// Whether the provider rejected a prompt as too long, or a turn had to be omitted from the prompt for a summary.
    pub was_too_long: bool,
    /// The largest prompt that fits the model's known context window, if that is below the job's limit.
    pub window_tokens: Option<u32>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct QueuedMessage {
    seq: u64,
    text: String,
    sender: Sender,
    at: Timestamp,
    /// The reason for cancelling this message's turn, if it was stopped.
    stop: Option<String>,
    /// Whether this message may join the preceding turn as a steering message.
    #[serde(default)]
    steers: bool,
}

/// The turn or summary in progress.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ActiveTurn {
    /// The sequence number of the entry that started the turn.
    pub seq: u64,
    /// The sequence number of the message being answered, or `None` for a summary.
    pub to: Option<u64>,
    pub sender: Sender,
    /// The job to submit.
    pub spec: Arc<JobSpec>,
    /// The job's ID, once its submission is logged.
    pub job_id: Option<JobId>,
    /// The sequence number of the journal frame at which the job last paused, according to the conversation's log. 0 if the
    /// turn had to wait before its job was submitted.
    pub pause: Option<u64>,
    /// The reason for cancelling the turn, if it was stopped.
    pub stop: Option<String>,
    /// Whether the conversation's settings came from the daemon's owner.
    #[serde(default)]
    has_owner_settings: bool,
}

impl ActiveTurn {
    /// Returns the caller that submits the turn's job. This is the message's sender. If the daemon's owner supplied the
    /// conversation's settings, the caller also gets access to the paths in them.
    pub fn submitter(&self) -> Caller {
        let sender = &self.sender.caller;
        // Besides path access, owner rights allow sharing knowledge with all tenants. Withhold them if the
        // sender would gain that.
        let would_gain = sender.tenant.is_some() && self.spec.knowledge.share == Visibility::Public;
        Caller {
            is_owner: sender.is_owner || self.has_owner_settings && !would_gain,
            ..sender.clone()
        }
    }
}

/// The state of a conversation after applying a prefix of its log.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ConversationState {
    /// The sequence number of the last entry.
    pub seq: u64,
    /// Set by the first message.
    pub settings: Option<Arc<ConversationSettings>>,
    /// The turn or summary in progress.
    pub turn: Option<ActiveTurn>,
    /// Whether the conversation is being deleted.
    pub is_deleted: bool,
    /// The base context for the next turn. Its `now` is the time of the last entry.
    context: TurnContext,
    /// The messages that have no reply yet. The first one stays here until the turn that answers it ends.
    mailbox: VecDeque<QueuedMessage>,
    reminder_senders: BTreeMap<String, Sender>,
    has_tried_summary: bool,
    spent: Amount,
    /// The last turn's outcome. Kept until it has been logged as the reply to each of that turn's steering messages.
    shared_end: Option<TurnEnd>,
    /// Whether the settings came from a caller who may not use local paths. `None` in the first stored format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    has_remote_settings: Option<bool>,
    /// The model's observed context limit, if it is below the job's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    context_tokens: Option<usize>,
    /// The state of recovery from content filter rejections.
    #[serde(default, skip_serializing_if = "FilterState::is_clear")]
    filter: FilterState,
    /// The sequence number of the first entry of the last completed turn. A turn is completed if it succeeded and was
    /// not stopped.
    #[serde(default)]
    pub last_completed: u64,
}

impl ConversationState {
    pub fn new(key: String) -> Self {
        Self {
            context: TurnContext {
                key,
                ..TurnContext::default()
            },
            ..Self::default()
        }
    }

    /// Returns the conversation's overview for API callers, or `None` if the conversation is empty or deleted.
    pub fn row(&self) -> Option<ConversationRow> {
        Some(ConversationRow {
            user: self.settings.as_ref().filter(|_| !self.is_deleted)?.user.clone(),
            labels: self.settings.as_ref()?.job.labels.clone(),
            key: self.context.key.clone(),
            seq: self.seq,
            updated_at: self.context.now,
            pending: self.mailbox.len(),
            current: self.mailbox.front().map(|first| first.seq),
            job_id: self.turn.as_ref().and_then(|turn| turn.job_id),
            spent: self.spent,
            reminders: self.context.reminders.clone(),
        })
    }

    /// Returns the sequence number and sender of the first unanswered message, unless it was stopped.
    pub fn current_message(&self) -> Option<(u64, &Sender)> {
        self.mailbox
            .front()
            .filter(|first| first.stop.is_none())
            .map(|first| (first.seq, &first.sender))
    }

    /// Returns the queued messages that may join the job's turn. Messages are never reordered and never run with
    /// another sender's rights.
    ///
    /// They stay in the mailbox until the turn ends, so the size limit applies to all of them together.
    pub fn steering_messages(&self, job_id: JobId) -> Vec<SteeringMessage> {
        let Some(turn) = self
            .turn
            .as_ref()
            .filter(|turn| turn.job_id == Some(job_id) && turn.to.is_some() && turn.stop.is_none())
        else {
            return Vec::new();
        };
        // A quarter of the context, at four bytes per token.
        let bytes_max = turn.spec.work.context_tokens_max as usize;
        let mut bytes = 0;
        let joins = |queued: &&QueuedMessage| {
            bytes += queued.text.len();
            bytes <= bytes_max
                && queued.steers
                && caller_id(&queued.sender.caller.name) == caller_id(&turn.sender.caller.name)
        };
        self.mailbox
            .iter()
            .skip(1)
            .take_while(joins)
            .map(|queued| SteeringMessage {
                seq: queued.seq,
                text: queued.text.clone(),
            })
            .collect()
    }

    /// Checks that the conversation can accept `message` now.
    pub fn check_message(&self, message: &NewMessage, sender: &Sender) -> Result<(), UserError> {
        let settings = message
            .settings
            .as_ref()
            .or(self.settings.as_deref())
            .ok_or_else(|| not_found(&self.context.key))?;
        if self
            .settings
            .as_ref()
            .is_some_and(|known| known.user != settings.user)
        {
            return Err(UserError::new(
                &codes::REQUEST_INVALID,
                "the `user` of a conversation cannot change: repeat that of its first message, or choose another key",
            ));
        }
        let cause = if self.is_deleted {
            "it is being deleted".to_owned()
        } else if sender.hops > HOPS_MAX {
            format!("a chain of agents' messages ends after {HOPS_MAX}")
        } else if self.mailbox.len() >= MAILBOX_MAX {
            format!("{MAILBOX_MAX} messages wait for a reply")
        } else if message.if_busy == IfBusy::Reject && !self.mailbox.is_empty() {
            "it is busy".to_owned()
        } else if let Some(cause) = exhaustion_reason(&self.budget(settings)) {
            cause
        } else {
            return Ok(());
        };
        Err(UserError::new(
            &codes::CONVERSATION_CLOSED,
            format!("the conversation rejected the message: {cause}"),
        ))
    }

    /// Returns the next entry to append while no turn is in progress. For a `Started` event, the caller attaches the
    /// notes.
    pub fn next_entry(&self, now: Timestamp) -> Option<(ConversationEvent, Attachment)> {
        let settings = self.settings.as_ref()?;
        if let Some((first, end)) = self.mailbox.front().zip(self.shared_end.clone()) {
            return Some((ConversationEvent::Reply { to: first.seq, end }, Attachment::None));
        }
        // Messages that arrived before a reminder was due run first, because they may cancel it.
        let is_due = |due| {
            due <= now
                && self.mailbox.len() < MAILBOX_MAX
                && self.mailbox.iter().all(|queued| queued.at > due)
        };
        let earliest = self
            .context
            .reminders
            .iter()
            .min_by_key(|(_, reminder)| reminder.due);
        if let Some((name, reminder)) = earliest.filter(|(_, reminder)| is_due(reminder.due)) {
            let event = ConversationEvent::Message {
                text: reminder.text.clone(),
                id: None,
                from: MessageSource::Reminder(name.clone()),
                if_busy: IfBusy::Queue,
            };
            return Some((
                event,
                Attachment::Sender(self.reminder_senders.get(name)?.clone(), None),
            ));
        }
        let event = match self.mailbox.front() {
            Some(QueuedMessage {
                seq,
                stop: Some(detail),
                ..
            }) => ConversationEvent::Reply {
                to: *seq,
                end: unstarted_turn_end(JobStatus::Cancelled, detail.clone()),
            },
            Some(first) => {
                let has_model = *settings.job.default_model(None) != ModelName::default();
                let is_long = history_exceeds(&self.context.history, self.context_limit(&settings.job), 4);
                let needs_summary = has_model && !self.has_tried_summary && is_long;
                ConversationEvent::Started {
                    to: (!needs_summary).then_some(first.seq),
                }
            }
            None if self.next_deadline()? <= now => ConversationEvent::Deleted,
            None => return None,
        };
        Some((event, Attachment::None))
    }

    /// Returns when the next reminder is due, or else when the conversation expires.
    pub fn next_deadline(&self) -> Option<Timestamp> {
        self.context
            .reminders
            .values()
            .map(|reminder| reminder.due)
            .min()
            .or_else(|| {
                let keep = self.settings.as_ref()?.keep?.0;
                // Round the expiry time up, so that most turns need no new timer.
                self.context
                    .now
                    .0
                    .checked_add(keep)?
                    .checked_next_multiple_of(1 + keep / 32)
                    .map(Timestamp)
            })
    }

    /// Applies the next entry.
    pub fn apply(&mut self, at: Timestamp, event: ConversationEvent, attachment: Attachment) {
        self.seq += 1;
        self.context.now = at;
        match (event, attachment, &mut self.turn) {
            (
                ConversationEvent::Message {
                    text, from, if_busy, ..
                },
                Attachment::Sender(sender, settings),
                turn,
            ) => {
                if let Some(first) = self.mailbox.front_mut().filter(|_| if_busy == IfBusy::Interrupt) {
                    first.stop = Some("interrupted by a later message".to_owned());
                    if let Some(turn) = turn.as_mut().filter(|turn| turn.to.is_some()) {
                        turn.stop.clone_from(&first.stop);
                    }
                }
                self.enqueue(text, from, if_busy, sender, settings);
            }
            (ConversationEvent::Started { to }, Attachment::Notes(notes), _) => {
                self.turn = self.build_turn(to, notes);
            }
            (ConversationEvent::Submitted { job_id }, _, Some(turn)) => turn.job_id = Some(job_id),
            (ConversationEvent::Waiting { .. }, Attachment::Pause(frame), Some(turn)) => {
                turn.pause = Some(frame);
            }
            (ConversationEvent::Resumed, _, Some(turn)) => turn.pause = None,
            (ConversationEvent::Stopped { to, detail }, _, turn) => {
                if let Some(turn) = turn {
                    turn.stop = Some(detail.clone());
                }
                if let Some(first) = self.mailbox.front_mut().filter(|_| to.is_some()) {
                    first.stop = Some(detail);
                }
            }
            (ConversationEvent::Reply { end, .. } | ConversationEvent::Summary(end), attachment, _) => {
                self.end_turn(end, attachment);
            }
            (ConversationEvent::Deleted, _, turn) => {
                self.is_deleted = true;
                if let Some(turn) = turn {
                    turn.stop = Some("the conversation was deleted".to_owned());
                }
            }
            _ => {}
        }
    }

    fn enqueue(
        &mut self,
        text: String,
        from: MessageSource,
        if_busy: IfBusy,
        mut sender: Sender,
        settings: Option<Arc<ConversationSettings>>,
    ) {
        sender.since.get_or_insert(self.context.now);
        let text = match from {
            MessageSource::User => text,
            MessageSource::Peer(key) => {
                format!("{FORWARDED_PREFIX}agent of the conversation `{key}`] {text}")
            }
            MessageSource::Trigger(name) => format!("{FORWARDED_PREFIX}trigger `{name}`] {text}"),
            MessageSource::Reminder(name) => {
                self.context.reminders.remove(&name);
                format!("[Your reminder `{name}` is due] {text}")
            }
        };
        let steers = if_busy == IfBusy::Steer && settings.is_none();
        if let Some(new) = &settings {
            self.context_tokens.take_if(|_| {
                self.settings
                    .as_ref()
                    .is_some_and(|old| old.job.model != new.job.model)
            });
            self.settings = settings;
            self.has_remote_settings = Some(!sender.caller.is_owner);
        }
        self.mailbox.push_back(QueuedMessage {
            seq: self.seq,
            at: self.context.now,
            stop: None,
            text,
            sender,
            steers,
        });
    }

    /// Returns the budget for the next job.
    fn budget(&self, settings: &ConversationSettings) -> BudgetLimits {
        BudgetLimits::from_fn(|dimension| {
            let left = settings
                .budget
                .get(dimension)
                .map(|limit| limit.saturating_sub(self.spent.get(dimension)));
            left.into_iter().chain(settings.job.budget.get(dimension)).min()
        })
    }

    fn context_limit(&self, job: &JobSpec) -> usize {
        (job.work.context_tokens_max as usize).min(self.context_tokens.unwrap_or(usize::MAX))
    }

    fn build_turn(&self, to: Option<u64>, notes: BTreeMap<String, String>) -> Option<ActiveTurn> {
        let settings = self.settings.as_ref()?;
        let message = self.mailbox.front()?;
        let mut context = TurnContext {
            notes,
            user: settings.user.clone(),
            peers: settings.peers.clone(),
            teaches: settings.learns,
            ..self.context.clone()
        };
        let mut spec = JobSpec::clone(&settings.job);
        self.filter.apply(&mut context, to.is_some());
        if to.is_none() {
            let older = context.history.len().saturating_sub(UNSUMMARIZED_TURNS);
            if !history_exceeds(&context.history[older..], self.context_limit(&spec), 2) {
                context.history.truncate(older);
            }
            // With a small context window, a long history is summarized in several passes.
            while context.history.len() > 1
                && self
                    .context_tokens
                    .is_some_and(|limit| history_exceeds(&context.history, limit, 12))
            {
                context.history.pop();
            }
        }
        // Pasted text may contain escape codes, which are not allowed in a goal.
        spec.goal = message.text.replace(
            |letter: char| letter.is_control() && !"\n\r\t".contains(letter),
            "\u{fffd}",
        );
        spec.budget = self.budget(settings);

        spec.conversation = Some(Arc::new(context));
        let mut sender = message.sender.clone();
        sender.caller.is_owner &= self.has_remote_settings != Some(true);
        Some(ActiveTurn {
            seq: self.seq,
            to,
            sender,
            spec: Arc::new(spec),
            job_id: None,
            pause: None,
            stop: None,
            has_owner_settings: self.has_remote_settings == Some(false),
        })
    }

    fn lower_context_limit(&mut self, tokens: Option<usize>) {
        self.context_tokens = self.context_tokens.into_iter().chain(tokens).min();
    }

    fn end_summary(&mut self, turns: &[PastTurn], end: TurnEnd, was_too_long: bool) {
        if was_too_long && (turns.len() > 1 || split_first_turn(&mut self.context.history)) {
            // The model did not read all of these turns, so retry the summary with less history.
            self.lower_context_limit(Some(total_bytes(turns) / 4));
            self.has_tried_summary = false;
        } else if end.status == JobStatus::Succeeded {
            self.context.history.drain(..turns.len());
            self.context.omitted += u64::from(was_too_long);
            self.context.summary = end.text;
            self.has_tried_summary = self.context_tokens.is_none();
        }
    }

    fn set_reminders(&mut self, reminders: BTreeMap<String, Reminder>, turn: &ActiveTurn) {
        let context = &mut self.context;
        let reminders = filter::restore_reminders(reminders, context);
        self.reminder_senders
            .retain(|name, _| reminders.contains_key(name));
        for (name, reminder) in reminders
            .iter()
            .filter(|(name, reminder)| context.reminders.get(*name) != Some(reminder))
        {
            // Count from the chain's start instead of using the due time. After a restore from backup this
            // turn may be a rerun, and the original run's reminder was due earlier.
            let delay = reminder.due.0.saturating_sub(context.now.0);
            let sender = Sender {
                since: turn
                    .sender
                    .since
                    .map(|since| Timestamp(since.0.saturating_add(delay))),
                ..turn.sender.clone()
            };
            self.reminder_senders.insert(name.clone(), sender);
        }
        context.reminders = reminders;
    }

    fn end_turn(&mut self, end: TurnEnd, attachment: Attachment) {
        if let Some(shared) = self.shared_end.take() {
            let answered = self.mailbox.pop_front().map(|first| first.seq);
            self.shared_end = Some(shared).filter(|shared| shared.steered.last().copied() > answered);
            return;
        }
        // A message that was stopped while queued has no `Started` entry.
        let Some(turn) = self
            .turn
            .take()
            .or_else(|| self.build_turn(Some(self.mailbox.front()?.seq), BTreeMap::new()))
        else {
            return;
        };
        let (reminders, feedback) = match attachment {
            Attachment::Reminders(reminders) => (Some(reminders), ModelFeedback::default()),
            Attachment::Outcome(reminders, feedback) => (Some(reminders), feedback),
            _ => (None, ModelFeedback::default()),
        };
        self.lower_context_limit(feedback.window_tokens.map(|tokens| tokens as usize));
        self.spent = self.spent.plus(end.spent);
        self.has_tried_summary = turn.to.is_none();
        let shown = turn
            .spec
            .conversation
            .as_ref()
            .map_or(&[][..], |context| &context.history);
        if turn.to.is_none() {
            return self.end_summary(shown, end, feedback.was_too_long);
        }
        if end.status == JobStatus::Succeeded && turn.stop.is_none() {
            self.last_completed = turn.seq;
        }
        // Lower the limit only if the turn succeeded with less history. Otherwise its own message was too
        // long.
        if feedback.was_too_long && end.status == JobStatus::Succeeded {
            self.lower_context_limit(
                Some(total_bytes(shown) / 4).filter(|tokens| *tokens >= CONTEXT_TOKENS_MIN),
            );
        }
        if let Some(reminders) = reminders {
            self.set_reminders(reminders, &turn);
        }
        let context = &mut self.context;
        self.mailbox.pop_front();
        self.shared_end = (!end.steered.is_empty()).then(|| TurnEnd {
            calls: Vec::new(),
            spent: Amount::ZERO,
            ..end.clone()
        });
        let mut message = turn.spec.goal.clone();
        message.extend(
            self.mailbox
                .iter()
                .take(end.steered.len())
                .flat_map(|queued| ["\n\n", &queued.text]),
        );
        let remark = status_note(&end);
        context.history.push(PastTurn {
            message,
            calls: end.calls,
            reply: [end.preface, end.text, remark].concat(),
        });
        if feedback.is_filtered {
            self.filter
                .record_rejection(context, turn.spec.conversation.as_deref());
        } else if end.status == JobStatus::Succeeded {
            self.filter.record_success();
        }
        // Drop the oldest turns. This happens only if there is no model for summaries, or if they keep failing.
        let limit = turn.spec.work.context_tokens_max as usize;
        while history_exceeds(&context.history[..context.history.len() - 1], limit, 12) {
            context.history.remove(0);
            context.omitted += 1;
        }
    }
}

/// Returns the note that follows a missing or unfinished reply in the history.
fn status_note(end: &TurnEnd) -> String {
    let status = serde_json::json!(end.status);
    match end.status {
        _ if end.text.trim().is_empty() => format!("[No reply: the turn's status is {status}]"),
        JobStatus::Succeeded => String::new(),
        _ => format!(" [Cut off: the turn's status is {status}]"),
    }
}

/// Splits the first turn in two so that each half fits in a summary. Returns `false` if it is too short to split.
fn split_first_turn(history: &mut Vec<PastTurn>) -> bool {
    let is_long = |turn: &&mut PastTurn| turn.message.len().max(turn.reply.len()) >= SPLIT_BYTES_MIN;
    let Some(first) = history.first_mut().filter(is_long) else {
        return false;
    };
    let second_half = |text: &mut String| {
        let middle = text.floor_char_boundary(text.len() / 2);
        let space = text[..middle]
            .rfind(char::is_whitespace)
            .filter(|space| *space > middle / 2);
        text.split_off(space.unwrap_or(middle))
    };
    let continues = "[Continue.]".to_owned();
    let (message, reply) = if first.message.len() > first.reply.len() {
        (
            second_half(&mut first.message),
            std::mem::replace(&mut first.reply, continues),
        )
    } else {
        (continues, second_half(&mut first.reply))
    };
    history.insert(
        1,
        PastTurn {
            message,
            calls: Vec::new(),
            reply,
        },
    );
    true
}

fn total_bytes(turns: &[PastTurn]) -> usize {
    let calls = turns.iter().flat_map(|turn| &turn.calls);
    let texts = turns.iter().map(|turn| turn.message.len() + turn.reply.len());
    texts
        .chain(calls.map(|call| call.arguments.len() + call.result.len()))
        .sum()
}

/// Whether `turns` exceed either of two thresholds: `sixteenths / 16` of the context, at four bytes per token, or
/// `sixteenths / 4` times `TURNS_MAX` turns.
fn history_exceeds(turns: &[PastTurn], context_tokens: usize, sixteenths: usize) -> bool {
    4 * total_bytes(turns) > sixteenths * context_tokens || 4 * turns.len() > sixteenths * TURNS_MAX
}

/// Returns the outcome of a turn whose job was never submitted.
pub const fn unstarted_turn_end(status: JobStatus, detail: String) -> TurnEnd {
    TurnEnd {
        job_id: None,
        status,
        text: String::new(),
        preface: String::new(),
        steered: Vec::new(),
        detail,
        calls: Vec::new(),
        spent: Amount::ZERO,
    }
}

/// Returns an explanation if any dimension of the remaining budget is used up.
pub fn exhaustion_reason(left: &BudgetLimits) -> Option<String> {
    let dimension = Dimension::ALL
        .into_iter()
        .find(|dimension| left.get(*dimension) == Some(0))?;
    Some(format!(
        "its budget for `{dimension}` is used up; raise `settings.budget`"
    ))
}

/// Returns the error for an unknown conversation key.
pub fn not_found(key: &str) -> UserError {
    UserError::new(
        &codes::CONVERSATION_NOT_FOUND,
        format!("conversation `{key}` not found"),
    )
}

#[cfg(test)]
mod tests;
