//! `anthill chat`: a conversation in the terminal. Without a daemon it runs one in its own process.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::path::PathBuf;

use anthill_api::ConversationClient;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ApprovalId, JobId, ModelName, TenantId};
use anthill_contracts::job::budget::Limits;
use anthill_contracts::job::call::{CallState, Verdict};
use anthill_contracts::job::status::JobStatus;
use anthill_contracts::ports::calls::CallFilter;
use anthill_contracts::ports::conversations::{
    ConversationEntry, ConversationEvent, ConversationSettings, EntryQuery, MessageSource, NewMessage,
};
use anthill_daemon::signals::Signals;
use clap::Args;
use serde_json::json;

use crate::commands::Common;
use crate::connect::Workplace;
use crate::console::{Console, Failure};
use crate::job_file::{self, JobFlags};
use crate::{blocking, boot, bundles, connect, notices, words};

/// Arguments of `anthill chat`.
#[derive(Debug, Args)]
pub struct ChatArguments {
    /// Agent file, directory of roles, or job file
    #[arg(value_name = "AGENT")]
    agent: PathBuf,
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
}

struct Chat<'a> {
    client: ConversationClient,
    place: Workplace,
    console: &'a mut Console,
    /// The number of the last entry that was shown.
    seq: u64,
    /// The messages without a reply.
    pending: BTreeSet<u64>,
    /// The paused job that the person has not been told about, and why it waits.
    paused: Option<(JobId, String)>,
    /// The approval that the next line answers.
    asked: Option<(JobId, ApprovalId)>,
    has_failed: bool,
}

pub(super) fn chat(common: &Common, arguments: ChatArguments, console: &mut Console) -> Result<u8, Failure> {
    let ChatArguments {
        agent,
        model,
        inputs,
        key,
        user,
    } = arguments;
    let mut setting = common.begin(None)?;
    // As with `anthill run`, nobody but the owner can reach a daemon in this process.
    setting.config.policy.self_approval = true;
    connect::borrow_bundle(&setting, Some(&agent))?;
    let mut spec = job_file::load_or_make(
        Some(&agent),
        JobFlags {
            inputs,
            model,
            goal: Some("Hello".to_owned()),
            ..JobFlags::default()
        },
    )?;
    super::run::warn_about_agents(&spec);
    spec.goal.clear();
    let roles = bundles::of_job(&spec)?;
    let tenant = Some(spec.tenant.clone()).filter(|tenant| *tenant != TenantId::default());
    let key = key.unwrap_or_else(|| {
        let key = format!(
            "{}-{:x}-{}",
            spec.name,
            boot::clock().now().0 / 1000,
            std::process::id()
        );
        notices::notice(&format!("to continue this conversation later, add `--key {key}`"));
        key
    });
    blocking::block_on_all_cores(async {
        let mut hosted = None;
        let outcome = Box::pin(async {
            super::mcp::colony(&setting, None, &mut hosted).await?;
            let daemon = connect::client(&setting)
                .await?
                .zip(Workplace::with_daemon(&setting).await?);
            let (client, place) =
                daemon.ok_or_else(|| UserError::new(&codes::SERVER_AWAY, "the daemon has stopped"))?;
            if hosted.is_none() {
                setting.reject_typed_policy()?;
            }
            let job = Box::new(
                place
                    .addressed(spec, (roles.bundle(), &setting.config.data.dir))
                    .await?,
            );
            let settings = ConversationSettings {
                job,
                user,
                budget: Limits::default(),
                keep: None,
                peers: Vec::new(),
                learns: false,
            };
            let client = client.conversation(tenant, &key)?;
            let mut chat = Chat {
                client,
                place,
                console,
                seq: 0,
                pending: BTreeSet::new(),
                paused: None,
                asked: None,
                has_failed: false,
            };
            chat.catch_up().await?;
            chat.talk(settings).await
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

impl Chat<'_> {
    /// Reads the earlier entries, and shows them to a person.
    async fn catch_up(&mut self) -> Result<(), Failure> {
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
                self.take(&entry, is_interactive())?;
            }
        }
    }

    async fn talk(&mut self, settings: ConversationSettings) -> Result<u8, Failure> {
        let mut settings = Some(settings);
        let mut signals = Signals::listen()?;
        let mut lines = blocking::input_lines();
        let mut stopped = None;
        let mut prompted = None;
        loop {
            self.explain_pause().await?;
            let is_ready = self.pending.is_empty() || self.asked.is_some();
            if is_ready
                && is_interactive()
                && !self.console.is_json()
                && prompted.replace(self.seq) != Some(self.seq)
            {
                crate::console::raw(if self.asked.is_some() {
                    b"Approve? [y/N] "
                } else {
                    b"> "
                })?;
            }
            let query = EntryQuery {
                after: self.seq,
                wait_ms: 20_000,
            };
            tokio::select! {
                entries = self.client.entries(query), if self.seq > 0 || !is_ready => {
                    entries?.iter().try_for_each(|entry| self.take(entry, true))?;
                }
                line = lines.recv(), if is_ready => {
                    let Some(line) = line else { break };
                    prompted = None;
                    self.answer(line, &mut settings).await?;
                }
                () = signals.next_stop() => {
                    let current = self.pending.first().copied();
                    if current.is_none() || current == stopped || !is_interactive() {
                        return Ok(130);
                    }
                    stopped = current;
                    self.client.stop().await?;
                }
            }
        }
        Ok(u8::from(self.has_failed && !is_interactive()))
    }

    async fn answer(
        &mut self,
        text: String,
        settings: &mut Option<ConversationSettings>,
    ) -> Result<(), Failure> {
        if let Some((job_id, approval)) = self.asked.take() {
            let is_yes = matches!(&*text.trim().to_lowercase(), "y" | "yes");
            let verdict = if is_yes {
                Verdict::Approve
            } else {
                Verdict::Deny(format!("the user answered: {text}"))
            };
            if let Err(problem) = self.place.control.approve(approval, verdict).await {
                notices::warning(&problem.message);
            }
            self.paused = Some((job_id, "the turn is still paused".to_owned()));
        } else if !text.trim().is_empty() {
            let message = NewMessage {
                text,
                settings: settings.take(),
                ..NewMessage::default()
            };
            self.pending.insert(self.client.send(&message).await?.seq);
        }
        Ok(())
    }

    /// Asks for an approval that the turn waits for, or says what else it needs.
    async fn explain_pause(&mut self) -> Result<(), Failure> {
        let Some((job_id, detail)) = self.paused.take() else {
            return Ok(());
        };
        let job = self.place.jobs.show(job_id).await?;
        if job.is_led || job.row.status != JobStatus::Paused {
            return Ok(());
        }
        let advice = format!("{}; see `anthill job why {job_id}`", words::harmless(&detail));
        if !is_interactive() {
            return Err(UserError::new(&codes::CONVERSATION_CLOSED, advice).into());
        }
        let filter = CallFilter {
            job_id: Some(job_id),
            state: Some(CallState::Waiting),
            rows_max: 1,
            ..CallFilter::default()
        };
        match self.place.jobs.calls(filter).await?.pop() {
            Some(call) => {
                notices::notice(&words::harmless(&format!("{} {}", call.row.tool, call.arguments)));
                self.asked = call.row.approval.map(|approval| (job_id, approval.approval_id));
            }
            None => notices::notice(&format!("{advice}, or stop the turn with Ctrl-C")),
        }
        Ok(())
    }

    fn take(&mut self, entry: &ConversationEntry, is_shown: bool) -> Result<(), Failure> {
        self.seq = entry.seq;
        let mut remarks = Vec::new();
        let mut reply = None;
        match &entry.event {
            ConversationEvent::Message { text, from, .. } if self.pending.insert(entry.seq) => {
                remarks.push(match from {
                    MessageSource::User => format!("> {text}"),
                    MessageSource::Reminder(name) => format!("[reminder {name}] {text}"),
                    MessageSource::Peer(key) => format!("[from {key}] {text}"),
                });
            }
            ConversationEvent::Waiting {
                job_id: Some(job_id),
                detail,
            } => self.paused = Some((*job_id, detail.clone())),
            ConversationEvent::Waiting { detail, .. } => remarks.push(format!("[waiting: {detail}]")),
            ConversationEvent::Reply { to, end } => {
                self.pending.remove(to);
                self.paused = None;
                self.asked = None;
                remarks.extend(end.calls.iter().map(|call| match call.state {
                    CallState::Done => format!("[{}]", call.tool),
                    state => format!("[{} is {}: {}]", call.tool, json!(state), call.result),
                }));
                reply = (end.status == JobStatus::Succeeded).then_some(&end.text);
                remarks.extend(reply.is_none().then(|| format!("[no reply: {}]", end.detail)));
                self.has_failed |= reply.is_none();
            }
            _ => {}
        }
        if !is_shown {
            return Ok(());
        }
        if self.console.is_json() {
            return self.console.object(entry);
        }
        for remark in remarks {
            notices::notice(&words::harmless(&remark));
        }
        reply
            .into_iter()
            .flat_map(|text| text.lines())
            .try_for_each(|line| self.console.line(words::harmless(line)))
    }
}
