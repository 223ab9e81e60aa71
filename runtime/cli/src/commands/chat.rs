//! `anthill chat`: a conversation in the terminal. Starts an in-process daemon if none is running.

use std::collections::BTreeSet;
use std::io::{IsTerminal as _, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anthill_api::ConversationClient;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ApprovalId, JobId, ModelName, TaskId, TenantId};
use anthill_contracts::job::attachment::FILE_BYTES_MAX;
use anthill_contracts::job::call::{ApprovalVerdict, CallState};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::status::JobStatus;
use anthill_contracts::ports::calls::CallFilter;
use anthill_contracts::ports::conversations::{
    ConversationEntry, ConversationEvent, ConversationSettings, ConversationUpdate, EntryQuery,
    MessageSource, NewMessage, TurnEnd,
};
use anthill_contracts::ports::services::Uploads;
use anthill_host::os_signals::OsSignals;
use clap::Args;
use futures::StreamExt as _;
use rustix::termios::{QueueSelector, tcflush};
use serde_json::json;
use tokio::sync::mpsc::Receiver;

use self::screen::ChatScreen;
use crate::commands::GlobalOptions;
use crate::connect::JobBackend;
use crate::console::{CommandFailure, Console};
use crate::context::CommandContext;
use crate::job_file::{self, BudgetFlag, JobFlags};
use crate::{blocking, boot, bundles, connect, display, document, notices};

mod screen;

/// A line of this length or more may have been truncated by the terminal.
const LINE_BYTES_MAX: usize = if cfg!(target_os = "linux") { 4000 } else { 1000 };

/// How long to wait for the text of a paused turn's reply, so that the text is shown before the pause is reported.
const TEXT_TIMEOUT: Duration = Duration::from_secs(2);

const APPROVAL_HINT: &str = "type `yes`, or `no` with an optional reason";

/// Arguments of `anthill chat`.
#[derive(Debug, Args)]
pub struct ChatArguments {
    /// Agent file, directory of roles, or job file; not needed to continue a conversation
    #[arg(value_name = "AGENT", required_unless_present = "key")]
    agent: Option<PathBuf>,
    /// Model to use
    #[arg(long, value_name = "PROVIDER/NAME")]
    model: Option<ModelName>,
    /// File or directory that the agent can read; can be repeated
    #[arg(long = "input", value_name = "PATH")]
    inputs: Vec<PathBuf>,
    /// Conversation to start or continue [default: a new one]
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// End user, whose notes carry over between conversations
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Limit for all turns together, such as `usd=0.50`; can be repeated
    #[arg(long, value_name = "DIMENSION=LIMIT")]
    budget: Vec<BudgetFlag>,
    #[command(flatten)]
    switches: super::switches::JobSwitches,
}

#[derive(Clone, Copy)]
enum Prompted {
    Approval(ApprovalId),
    Answer(TaskId),
}

struct ChatSession<'a> {
    client: ConversationClient,
    backend: JobBackend,
    uploads: Arc<dyn Uploads>,
    /// The names and contents of the next message's files.
    attached: Vec<(String, Vec<u8>)>,
    console: &'a mut Console,
    screen: ChatScreen,
    /// The sequence number of the last entry handled.
    seq: u64,
    /// The sequence numbers of messages that have no reply yet.
    pending: BTreeSet<u64>,
    /// A paused job that has not yet been reported to the user, and the reason for the pause.
    paused: Option<(JobId, String)>,
    /// Whether the stream is about to resend the paused job's reply text, as it does after each pause.
    expects_text: bool,
    /// The decision that the user is being prompted for.
    prompted: Option<(JobId, Prompted)>,
    has_failed: bool,
    /// The sequence number of the last message that this command sent.
    last_sent: Option<u64>,
}

/// Returns the job spec for the turns of a new conversation.
fn turn_job_spec(arguments: &ChatArguments) -> Result<JobSpec, UserError> {
    let agent = arguments.agent.as_deref().ok_or_else(|| {
        UserError::new(
            &codes::USAGE,
            "no conversation has this `--key`: name an AGENT to start one",
        )
    })?;
    let mut spec = job_file::load_or_build(
        Some(agent),
        JobFlags {
            inputs: arguments.inputs.clone(),
            model: arguments.model.clone(),
            goal: Some("Hello".to_owned()),
            ..JobFlags::default()
        },
    )?;
    spec.labels.extend(arguments.switches.labels());
    super::run::warn_about_agents(&spec);
    if is_job_file(agent) {
        notices::notice("each message runs the whole job, and replaces its `goal`");
    }
    spec.goal.clear();
    Ok(spec)
}

fn is_job_file(agent: &Path) -> bool {
    agent.is_file()
        && agent
            .extension()
            .is_none_or(|ending| !ending.eq_ignore_ascii_case("md"))
}

/// Returns the tenant that an agent's job file names, even if the job is incomplete.
fn job_file_tenant(agent: Option<&Path>) -> Result<Option<TenantId>, UserError> {
    let file = match agent {
        Some(agent) if is_job_file(agent) => Some(agent.to_owned()),
        Some(agent) => ["job.toml", "job.json"]
            .map(|name| agent.join(name))
            .into_iter()
            .find(|file| file.is_file()),
        None => None,
    };
    let Some(file) = file else { return Ok(None) };
    let spec: JobSpec = document::load(&file, &codes::SPEC_MISSING)?;
    Ok(Some(spec.tenant).filter(|tenant| *tenant != TenantId::default()))
}

pub(super) fn chat(
    common: &GlobalOptions,
    arguments: ChatArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let mut setting = common.load_settings(None)?;
    // Allow self-approval, as `anthill run` does, because only the owner can reach an in-process daemon.
    setting.config.policy.self_approval = true;
    connect::fetch_missing_bundle(&setting, arguments.agent.as_deref())?;
    // Defer any error, because the spec is needed only for a new conversation.
    let spec = turn_job_spec(&arguments);
    let has_settings = arguments.agent.is_some()
        || arguments.model.is_some()
        || !arguments.inputs.is_empty()
        || !arguments.budget.is_empty();
    let tenant = job_file_tenant(arguments.agent.as_deref())?;
    let budget = job_file::raised_limits(&arguments.budget)?.unwrap_or_default();
    let key = if let Some(key) = arguments.key {
        key
    } else {
        let name = spec.clone()?.name;
        let key = format!("{name}-{:x}-{}", boot::clock().now().0 / 1000, std::process::id());
        notices::notice(&format!("to continue this conversation later, add `--key {key}`"));
        key
    };
    blocking::block_on_all_cores(async {
        let mut hosted = None;
        let outcome = Box::pin(async {
            super::mcp::connect_or_host(&setting, None, &mut hosted).await?;
            let daemon = connect::daemon_client(&setting)
                .await?
                .zip(JobBackend::with_daemon(&setting).await?);
            let (client, backend) =
                daemon.ok_or_else(|| UserError::new(&codes::SERVER_AWAY, "the daemon has stopped"))?;
            if hosted.is_none() {
                setting.reject_policy_flag()?;
            }
            let mut chat = ChatSession {
                uploads: client.services(tenant.clone()).uploads,
                attached: Vec::new(),
                client: client.conversation(tenant, &key)?,
                backend,
                console,
                screen: ChatScreen::default(),
                seq: 0,
                pending: BTreeSet::new(),
                paused: None,
                expects_text: false,
                prompted: None,
                has_failed: false,
                last_sent: None,
            };
            chat.catch_up().await?;
            let settings = chat.new_conversation_settings(&setting, spec, arguments.user).await?;
            if settings.is_none() && has_settings {
                notices::notice(
                    "this conversation keeps the agent, model, inputs and budget that it was started with; to select others, choose another `--key` (edits to a local agent's files still take effect)",
                );
            }
            let exit = chat
                .run_loop(settings.map(|settings| ConversationSettings { budget, ..settings }))
                .await;
            chat.screen.end_line()?;
            if hosted.is_some() && !chat.pending.is_empty() {
                notices::notice(
                    "leaving once the calls in flight have ended; the turn continues with the next chat",
                );
            }
            exit
        })
        .await;
        if let Some(daemon) = hosted {
            Box::pin(daemon.stop(|_| {})).await?;
        }
        outcome
    })
}

fn is_interactive() -> bool {
    std::io::stdin().is_terminal()
}

/// Parses a line as an approval or a denial, if it is unambiguous.
fn parse_verdict(line: &str) -> Option<ApprovalVerdict> {
    let line = line.trim();
    let (word, reason) = line.split_once(' ').unwrap_or((line, ""));
    match (
        word.trim_matches(['/', ',', '.', '!']).to_lowercase().as_str(),
        reason,
    ) {
        ("y" | "yes" | "approve", "") => Some(ApprovalVerdict::Approve),
        ("n" | "no" | "deny", "") => Some(ApprovalVerdict::Deny("denied in the chat".to_owned())),
        ("n" | "no" | "deny", _) => Some(ApprovalVerdict::Deny(reason.to_owned())),
        _ => None,
    }
}

/// Returns the reason why a line typed in a terminal must not be sent, if there is one.
fn rejection_reason(text: &str) -> Option<&'static str> {
    let word = text.split(char::is_whitespace).next().unwrap_or_default();
    if word.strip_prefix('/').is_some_and(|name| !name.contains('/')) {
        return Some(
            "unknown command. `/attach PATH` adds an image, Ctrl-C stops a turn, and Ctrl-D leaves; to send this as a message, put a space before it",
        );
    }
    (text.contains('\u{1b}') || text.lines().any(|line| line.len() >= LINE_BYTES_MAX)).then_some(
        "the terminal cuts long lines, and arrow keys do not edit here; type it again, or use a pipe",
    )
}

/// In a terminal, appends the lines that arrived together with `text`, as in a paste.
async fn append_pasted_lines(mut text: String, lines: &mut Receiver<String>) -> String {
    while is_interactive()
        && let Ok(Some(line)) = tokio::time::timeout(Duration::from_millis(50), lines.recv()).await
    {
        text.extend(["\n", &line]);
    }
    text
}

/// Returns the name and content of the file that `/attach` names.
fn read_attachment(typed: &str) -> Result<(String, Vec<u8>), UserError> {
    // A terminal quotes or escapes the path of a file that is dropped on it.
    let path = PathBuf::from(typed.trim().trim_matches(['\'', '"']).replace('\\', ""));
    let invalid = |reason: &str| {
        UserError::new(
            &codes::INPUT_UNREADABLE,
            format!("cannot attach `{}`: {reason}", path.display()),
        )
    };
    let mut bytes = Vec::new();
    let read = std::fs::File::open(&path)
        .and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
    read.map_err(|error| invalid(&error.to_string()))?;
    if !anthill_documents::is_image(&bytes) && !anthill_documents::is_pdf(&bytes) {
        return Err(invalid("expected a PNG, JPEG, WebP, GIF, BMP or PDF file"));
    }
    Ok((
        path.file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned(),
        bytes,
    ))
}

impl ChatSession<'_> {
    /// Reads the conversation's earlier entries, and shows them if the session is interactive.
    async fn catch_up(&mut self) -> Result<(), CommandFailure> {
        loop {
            let entries = match self
                .client
                .entries(EntryQuery {
                    after: self.seq,
                    wait_ms: 0,
                })
                .await
            {
                Err(problem) if problem.code == &codes::CONVERSATION_NOT_FOUND => Vec::new(),
                entries => entries?,
            };
            if entries.is_empty() {
                self.has_failed = false;
                return Ok(());
            }
            for entry in entries {
                self.handle_entry(&entry, is_interactive())?;
            }
        }
    }

    /// Returns the settings with which to create the conversation, or `None` if it already exists.
    async fn new_conversation_settings(
        &self,
        setting: &CommandContext,
        spec: Result<JobSpec, UserError>,
        user: Option<String>,
    ) -> Result<Option<ConversationSettings>, UserError> {
        if self.seq == 0 {
            let spec = spec?;
            let roles = bundles::roles_for_job(&spec)?;
            let job = self
                .backend
                .prepare_spec(spec, roles.bundle(), &setting.config.data.dir)
                .await?;
            return Ok(Some(ConversationSettings {
                user,
                ..ConversationSettings::new(job)
            }));
        }
        if user.is_some() && user != self.client.show().await?.user {
            return Err(UserError::new(
                &codes::USAGE,
                "this conversation was not started for that `--user`: choose another `--key`",
            ));
        }
        Ok(None)
    }

    async fn run_loop(&mut self, mut settings: Option<ConversationSettings>) -> Result<u8, CommandFailure> {
        let mut signals = OsSignals::listen()?;
        let mut lines = blocking::input_lines();
        let mut updates = self.client.watch(self.seq);
        let mut stopped = None;
        loop {
            if !self.expects_text {
                self.explain_pause(&mut lines).await?;
            }
            let is_ready = self.pending.is_empty() || self.prompted.is_some();
            if is_ready && is_interactive() && !self.console.is_json() && lines.is_empty() {
                self.screen.prompt()?;
            }
            tokio::select! {
                // Do not poll for updates before the first message, because the conversation does not exist
                // yet.
                Some(update) = updates.next(), if self.seq > 0 || !is_ready => match update? {
                    ConversationUpdate::Entry(entry) => self.handle_entry(&entry, true)?,
                    ConversationUpdate::Text(to, change) => {
                        self.expects_text = false;
                        if self.is_streamed(to) {
                            self.screen.apply_change(&change)?;
                        }
                    }
                },
                () = tokio::time::sleep(TEXT_TIMEOUT), if self.expects_text => self.expects_text = false,
                line = lines.recv(), if is_ready => {
                    let Some(line) = line else { break };
                    self.screen.record_enter_echo();
                    self.handle_input(append_pasted_lines(line, &mut lines).await, &mut settings).await?;
                }
                () = signals.next_stop() => {
                    self.screen.record_interrupt_echo();
                    let current = self.pending.first().copied();
                    // Exit if there is no turn to stop. With piped input, also exit if the current turn
                    // belongs to another client.
                    if current.is_none() || current == stopped || !is_interactive() && current != self.last_sent {
                        return Ok(130);
                    }
                    stopped = current;
                    self.prompted = None;
                    self.client.stop().await?;
                    if !is_interactive() {
                        return Ok(130);
                    }
                }
            }
        }
        Ok(u8::from(self.has_failed && !is_interactive()))
    }

    /// Whether the reply to message `to` is streamed to the terminal.
    fn is_streamed(&self, to: u64) -> bool {
        std::io::stdout().is_terminal()
            && !self.console.is_json()
            && (is_interactive() || self.last_sent == Some(to))
    }

    async fn handle_input(
        &mut self,
        text: String,
        settings: &mut Option<ConversationSettings>,
    ) -> Result<(), CommandFailure> {
        if let Some((job_id, Prompted::Answer(task_id))) = self.prompted {
            if let Err(problem) = self.backend.control.answer(job_id, task_id, text).await {
                notices::warning(&problem.message);
            }
            self.prompted = None;
            self.paused = Some((job_id, "the turn is still paused".to_owned()));
        } else if let Some((job_id, Prompted::Approval(approval))) = self.prompted {
            let Some(verdict) = parse_verdict(&text) else {
                return self.screen.print_notice(&format!(
                    "not sent: the call above needs an answer first; {APPROVAL_HINT}"
                ));
            };
            if let Err(problem) = self.backend.control.approve(approval, verdict).await {
                notices::warning(&problem.message);
            }
            self.prompted = None;
            self.paused = Some((job_id, "the turn is still paused".to_owned()));
        } else if let Some(path) = text.strip_prefix("/attach ") {
            return match read_attachment(path) {
                Ok(file) => {
                    self.attached.push(file);
                    self.screen.print_notice("[attached to your next message]")
                }
                Err(problem) => self.report_unsent(problem),
            };
        } else if let Some(objection) = rejection_reason(&text).filter(|_| is_interactive()) {
            self.screen.print_notice(&format!("not sent: {objection}"))?;
        } else if !text.trim().is_empty() {
            let has_files = !self.attached.is_empty();
            match self.send(text, settings.clone()).await {
                Ok(()) => *settings = None,
                Err(problem) if has_files => self.report_unsent(problem)?,
                Err(problem) => return Err(problem.into()),
            }
        }
        Ok(())
    }

    async fn send(
        &mut self,
        mut text: String,
        settings: Option<ConversationSettings>,
    ) -> Result<(), UserError> {
        for (name, bytes) in std::mem::take(&mut self.attached) {
            text.extend([
                "\n",
                &anthill_api::attach_file(&*self.uploads, &name, bytes).await?,
            ]);
        }
        let message = NewMessage {
            text,
            settings,
            ..NewMessage::default()
        };
        self.last_sent = Some(self.client.send(&message).await?.seq);
        self.pending.extend(self.last_sent);
        Ok(())
    }

    /// Reports a problem with an attachment. It ends a script's chat, whose later messages would lack the file.
    fn report_unsent(&mut self, problem: UserError) -> Result<(), CommandFailure> {
        if is_interactive() {
            self.screen
                .print_notice(&format!("not sent: {}", problem.message))
        } else {
            Err(problem.into())
        }
    }

    /// Discards pending input, so that text typed before a question cannot answer it.
    async fn discard_input(&mut self, lines: &mut Receiver<String>) -> Result<(), CommandFailure> {
        let typed = append_pasted_lines(String::new(), lines).await;
        tcflush(std::io::stdin(), QueueSelector::IFlush).map_err(std::io::Error::from)?;
        for line in typed.lines().filter(|line| !line.is_empty()) {
            self.screen
                .print_notice(&format!("not sent, because a question came first: {line}"))?;
        }
        Ok(())
    }

    /// Prompts for the approval that a paused turn is waiting for. If it is paused for another reason, reports that reason.
    async fn explain_pause(&mut self, lines: &mut Receiver<String>) -> Result<(), CommandFailure> {
        let Some((job_id, detail)) = self.paused.take() else {
            return Ok(());
        };
        let job = self.backend.jobs.show(job_id).await?;
        if job.is_led || job.row.status != JobStatus::Paused {
            return Ok(());
        }
        let advice = format!(
            "{}; see `anthill job why {job_id}`",
            display::sanitize_text(&detail)
        );
        if !is_interactive() {
            let fate = if self.last_sent.is_some() {
                "the last message was accepted, so do not send it again; later lines were not sent"
            } else {
                "nothing was sent"
            };
            return Err(UserError::new(&codes::TURN_PAUSED, format!("{fate}: {advice}")).into());
        }
        let filter = CallFilter {
            job_id: Some(job_id),
            state: Some(CallState::Waiting),
            rows_max: 1,
            ..CallFilter::default()
        };
        let call = self.backend.jobs.calls(filter).await?.pop();
        let Some((call, approval)) = call
            .as_ref()
            .and_then(|call| Some((call, call.row.approval.as_ref()?)))
        else {
            return self.prompt_for_answer(job_id, lines, &advice).await;
        };
        self.discard_input(lines).await?;
        self.prompted = Some((job_id, Prompted::Approval(approval.approval_id)));
        self.screen.print_notice(&display::sanitize_line(&format!(
            "{} {}",
            call.row.tool, call.arguments
        )))?;
        if call.row.rule.is_some() && !call.row.detail.is_empty() {
            self.screen
                .print_notice(&display::sanitize_line(&call.row.detail))?;
        }
        self.screen
            .print_notice(&format!("this call needs approval: {APPROVAL_HINT}"))
    }

    /// Shows a paused turn's open question, or `advice` if it has none.
    async fn prompt_for_answer(
        &mut self,
        job_id: JobId,
        lines: &mut Receiver<String>,
        advice: &str,
    ) -> Result<(), CommandFailure> {
        let tasks = self.backend.jobs.tasks(job_id).await?;
        let mut open = tasks.iter().filter(|task| !task.status.is_terminal());
        let Some((task_id, question)) = open.find_map(|task| Some((task.task_id, task.question.as_deref()?)))
        else {
            return self
                .screen
                .print_notice(&format!("{advice}, or stop the turn with Ctrl-C"));
        };
        self.discard_input(lines).await?;
        self.prompted = Some((job_id, Prompted::Answer(task_id)));
        let choices = match question.choices.join(" / ") {
            choices if choices.is_empty() => choices,
            choices => format!(" ({choices})"),
        };
        self.screen.print_notice(&display::sanitize_text(&format!(
            "[question] {}{choices}",
            question.text
        )))
    }

    fn handle_entry(&mut self, entry: &ConversationEntry, is_shown: bool) -> Result<(), CommandFailure> {
        self.seq = entry.seq;
        let mut remark = String::new();
        match &entry.event {
            ConversationEvent::Message { text, from, .. } if self.pending.insert(entry.seq) => {
                remark = match from {
                    MessageSource::User => format!("> {text}"),
                    MessageSource::Reminder(name) => format!("[reminder {name}] {text}"),
                    MessageSource::Peer(key) | MessageSource::Trigger(key) => format!("[from {key}] {text}"),
                };
            }
            ConversationEvent::Waiting {
                job_id: Some(job_id),
                detail,
            } => {
                self.paused = Some((*job_id, detail.clone()));
                self.expects_text = self.pending.first().is_some_and(|to| self.is_streamed(*to));
            }
            ConversationEvent::Waiting { detail, .. } => remark = format!("[waiting: {detail}]"),
            ConversationEvent::Resumed => self.prompted = None,
            ConversationEvent::Reply { to, end } => {
                self.pending.remove(to);
                self.paused = None;
                self.prompted = None;
                self.has_failed |= end.status != JobStatus::Succeeded;
            }
            _ => {}
        }
        match &entry.event {
            _ if !is_shown => Ok(()),
            _ if self.console.is_json() => self.console.object(entry),
            ConversationEvent::Reply { to, end } => self.show_reply(*to, end),
            _ => self.screen.print_notice(&remark),
        }
    }

    fn show_reply(&mut self, to: u64, end: &TurnEnd) -> Result<(), CommandFailure> {
        let is_live = self.is_streamed(to);
        if is_live {
            self.screen.finish(end.shown())?;
        } else {
            self.screen.print_notice(end.preface.trim_end())?;
        }
        for call in &end.calls {
            self.screen.print_notice(&match call.state {
                CallState::Done => format!("[{}: done]", call.tool),
                state => format!("[{} is {}: {}]", call.tool, json!(state), call.result),
            })?;
        }
        if end.status != JobStatus::Succeeded {
            let outcome = if is_live && !end.shown().is_empty() {
                "unfinished"
            } else {
                "no reply"
            };
            return self.screen.print_notice(&format!("[{outcome}: {}]", end.detail));
        }
        if !end.detail.is_empty() {
            self.screen.print_notice(&format!("[warning: {}]", end.detail))?;
        }
        if is_live {
            Ok(())
        } else if is_interactive() || self.last_sent == Some(to) {
            end.text.lines().try_for_each(|line| self.console.line(line))
        } else {
            // Print it as a notice, so that a script's output contains only the replies to its own messages.
            self.screen
                .print_notice(&format!("[reply to another message] {}", end.text))
        }
    }
}
