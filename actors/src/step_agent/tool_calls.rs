//! A step agent's tool calls. A plain read goes directly to the executor, and all other calls follow the lead's
//! [orders](crate::dispatch).
//!
//! A write runs in one of the agent's own tasks, so it ends when the agent is killed and no queue can send it
//! afterwards.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{StepId, ToolCallId};
use anthill_contracts::job::attachment::IMAGES_LABEL;
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::bundle::CLAIM_TOOL;
use anthill_contracts::job::protocol::StepEffect;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::wait::{DELEGATE, is_lead_tool};
use anthill_contracts::job::web::WEB_TOOLS;
use anthill_contracts::labels;
use anthill_contracts::ports::mcp::{ANSWER_PREFIX, has_answers};
use anthill_contracts::ports::tool::{
    CALLING_ROLE, TaskProperties, ToolCall, ToolContext, ToolOutput, ToolRun, WriteOutcome,
};
use anthill_otp::mailbox::Envelope;
use anthill_text::line::shorten;
use ractor::{ActorProcessingErr, ActorRef};
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};
use tracing::{Span, debug_span};

use super::delegations::QueuedDelegations;
use super::state::{AgentMessage, AgentStage, AgentState, StepEnd, StepOrder};
use super::{AgentAnswer, AgentPorts, POST_ARTIFACT, ReportSink, paging, transcript};
use crate::agent::{AgentEvent, AgentFailure, AgentKey, AgentReport};
use crate::dispatch::{CallIntent, CallOrder, DeclaredStep, edit_note};
use crate::gate::CallOrigin;
use crate::lead_tools::delegation_needs;
use crate::program_loop::PROGRAM_STEP_PREFIX;
use crate::prompts::v1;
use crate::{claims, metrics};

/// Maximum size of a result from the lead, such as a subtask's report.
const LEAD_RESULT_BYTES_MAX: usize = 1024 * 1024;

/// Maximum number of later writes that a replayed result lists.
const LISTED_WRITES_MAX: usize = 10;
const LISTED_CHARS_MAX: usize = 200;

impl AgentState {
    pub(super) fn start_tool_call(
        &mut self,
        step_id: StepId,
        call: Arc<ToolCall>,
        call_id: ToolCallId,
    ) -> Result<(), ActorProcessingErr> {
        let ports = Arc::clone(&self.arguments.ports);
        // A bundle tool takes precedence over a runtime tool of the same name, so a job that started with it
        // continues to use it.
        let own = ports.roles.own_tools().tools.get(&call.tool);
        let is_of_server = own.is_some_and(|tool| matches!(tool.run, ToolRun::Mcp(_)));
        let declared_step = match &self.stage {
            AgentStage::Program(running) => running.steps.declared,
            AgentStage::Preparing | AgentStage::Model(_) => None,
        };
        let rejection = declared_step
            .is_none()
            .then(|| self.reject_if_not_offered(&call.tool))
            .flatten();
        let is_offered = rejection.is_none() && declared_step.is_none();
        let is_for_lead = is_offered && own.is_none() && is_lead_tool(&call.tool);
        let rejection = rejection.or_else(|| forged_answer_error(&call).filter(|_| is_of_server));
        let task_id = self.arguments.key.task_id;
        let span = debug_span!(parent: &self.arguments.span, "execute_tool", %task_id, %step_id, tool_call_id = %call_id, tool = call.tool);
        if let AgentStage::Model(machine) = &self.stage
            && let Some(page) = machine.prompts().read_page(machine.turns(), &call)
        {
            self.spawn(span, async move { tool_ended(step_id, page) });
            return Ok(());
        }
        if is_offered && call.tool == CLAIM_TOOL && own.is_none() {
            match claims::claimed_name(&call) {
                Ok(name) => return self.report(AgentEvent::Claim(step_id, name)),
                Err(invalid) => self.spawn(span, async move { tool_ended(step_id, invalid) }),
            }
            return Ok(());
        }
        if is_offered && call.tool == POST_ARTIFACT {
            let behavior = Arc::clone(&self.arguments.behavior);
            let answer = AgentAnswer::from_tool_call(step_id, &call);
            self.spawn(span, async move {
                let output = transcript::validate_answer(&*behavior, &ports, &answer).await;
                tool_ended(step_id, output)
            });
            return Ok(());
        }
        let writes = own.is_some_and(|tool| tool.effect.writes())
            || declared_step.is_some_and(|step| step.effect != StepEffect::Read);
        if is_for_lead && let Err(blocker) = ports.gate.may_call(&self.arguments.origin, &call.tool) {
            return self.report_final(AgentEvent::Blocked(blocker));
        }
        let caller = ToolCallRunner {
            context: self.tool_context(step_id, call_id),
            origin: Arc::clone(&self.arguments.origin),
            // Drafts and child jobs send no writes, so a hold on effects does not apply to them.
            may_write: writes
                && rejection.is_none()
                && !self.arguments.spec.draft
                && !self.arguments.job_id.is_child(),
            program: declared_step.map(|_| self.myself.clone()),
            step_id,
            ports,
        };
        // MCP calls always go through the lead, because the server may ask a person a question, and the lead
        // holds the answer.
        if !writes
            && !is_of_server
            && !is_for_lead
            && rejection.is_none()
            && !caller.ports.rules.may_apply(&call.tool)
        {
            let reading = async move {
                let output = caller.run_read(&call, None).await;
                output.map_or_else(AgentMessage::blocked, |output| tool_ended(step_id, output))
            };
            self.spawn(span, reading);
            return Ok(());
        }
        let intent = Arc::new(CallIntent {
            following: self.following_delegations(is_for_lead && call.tool == DELEGATE),
            call_id,
            call,
            reason: self.call_reason().to_owned(),
            refusal: rejection.map(|rejection| rejection.text),
            question: None,
            declared_step,
            loaded: None,
            routes: BTreeMap::new(),
        });
        self.spawn_lead_exchange(span, caller, intent);
        Ok(())
    }

    /// If the current call is a delegation, returns the delegations that directly follow it in the same model response.
    fn following_delegations(&self, is_delegation: bool) -> Vec<(ToolCallId, ToolCall)> {
        match &self.stage {
            AgentStage::Model(machine) if is_delegation => machine.upcoming_calls(DELEGATE),
            _ => Vec::new(),
        }
    }

    fn spawn_lead_exchange(&mut self, span: Span, caller: ToolCallRunner, mut intent: Arc<CallIntent>) {
        let delegations = match &self.stage {
            AgentStage::Program(running)
                if intent.call.tool == DELEGATE && intent.declared_step.is_none() =>
            {
                QueuedDelegations::for_program(running)
            }
            _ => None,
        };
        let (sender, orders) = mpsc::channel(1);
        self.call_orders = Some(sender);
        let lead = LeadChannel {
            from: self.arguments.key,
            report: Arc::clone(&self.arguments.report),
            orders,
        };
        let spec = Arc::clone(&self.arguments.spec);
        self.spawn(span, async move {
            if let Some(delegations) = delegations {
                Arc::make_mut(&mut intent).following = delegations.gather(caller.step_id).await;
            }
            Box::pin(caller.find_routes(&spec, &mut intent)).await;
            caller
                .follow_orders(lead, intent)
                .await
                .unwrap_or_else(AgentMessage::blocked)
        });
    }

    fn build_tool_setting(&self) -> Arc<TaskProperties> {
        let arguments = &self.arguments;
        let mut setting = Arc::clone(&arguments.setting);
        if arguments.spec.uses_images()
            && (arguments.behavior.attachments().is_some() || arguments.behavior.is_relay())
        {
            Arc::make_mut(&mut setting)
                .state
                .insert(IMAGES_LABEL.to_owned(), "true".to_owned());
        }
        if let Some(role) = &arguments.origin.role
            && !arguments.ports.roles.own_tools().tools.is_empty()
        {
            let state = &mut Arc::make_mut(&mut setting).state;
            state.insert(CALLING_ROLE.to_owned(), role.clone());
        }
        setting
    }

    fn tool_context(&self, step_id: StepId, call_id: ToolCallId) -> ToolContext {
        let arguments = &self.arguments;
        let setting = Arc::clone(self.tool_setting.get_or_init(|| self.build_tool_setting()));
        ToolContext {
            job_id: arguments.job_id,
            task_id: arguments.key.task_id,
            call_id,
            sources: Arc::clone(&arguments.ports.sources),
            workspace: arguments.behavior.workspace(),
            setting,
            own: Arc::clone(arguments.ports.roles.own_tools()),
            needs_whole: matches!(self.stage, AgentStage::Program(_)) && !arguments.behavior.is_relay(),
            span: Some(self.trace().step(step_id)),
        }
    }

    /// Counts a call, whether the executor, the lead or the agent's own program has answered it.
    pub(super) fn count_tool_call(&self, call: &ToolCall, output: &ToolOutput) {
        // A relayed call is counted by the child job that made it.
        if call.tool == POST_ARTIFACT || self.arguments.behavior.is_relay() {
            return;
        }
        // A model can invent any name, and such a call fails.
        let tool = if output.ok || call.call.starts_with(PROGRAM_STEP_PREFIX) {
            labels::TOOLS.of_tenant(&self.arguments.origin.tenant, &call.tool)
        } else {
            labels::TOOLS.existing(&call.tool)
        };
        let outcome = match output {
            ToolOutput { ok: true, .. } => "ok",
            ToolOutput { is_unknown: true, .. } => "unknown",
            _ => "failed",
        };
        metrics::record_tool_call(tool, outcome);
    }

    /// Returns the agent's reason for its current call.
    fn call_reason(&self) -> &str {
        match &self.stage {
            AgentStage::Preparing => "",
            AgentStage::Model(machine) => machine.last_text(),
            AgentStage::Program(running) => &running.reason,
        }
    }

    /// Returns an error output if the agent was not offered this tool, because its role does not list it or degradation
    /// has removed it.
    pub(super) fn reject_if_not_offered(&self, tool: &str) -> Option<ToolOutput> {
        let offered: Vec<&str> = match &self.stage {
            AgentStage::Preparing => Vec::new(),
            AgentStage::Model(machine) => {
                let tools = machine.prompts().tools().iter();
                tools.map(|tool| tool.name.as_str()).collect()
            }
            AgentStage::Program(running) => running.tools.iter().map(String::as_str).collect(),
        };
        if offered.contains(&tool) {
            return None;
        }
        metrics::record_refused_action(&self.arguments.origin.tenant, "allow_list");
        let name: String = tool.chars().take(64).collect();
        let text = match offered.as_slice() {
            [] => format!("the role may not call a tool `{name}`, nor any other"),
            offered => format!(
                "the role may not call a tool `{name}`; it may call: {}",
                offered.join(", ")
            ),
        };
        Some(ToolOutput::failure(text))
    }
}

/// The agent's end of an exchange with its lead.
struct LeadChannel {
    from: AgentKey,
    report: ReportSink,
    orders: mpsc::Receiver<CallOrder>,
}

impl LeadChannel {
    /// Sends a report and waits for the next order. Returns [`CallOrder::Stop`] if the lead has stopped.
    async fn request(&mut self, event: AgentEvent) -> CallOrder {
        let from = self.from;
        match (self.report)(AgentReport { from, event }) {
            Ok(()) => self.orders.recv().await.unwrap_or(CallOrder::Stop),
            Err(_) => CallOrder::Stop,
        }
    }
}

/// Runs one tool call outside the agent's message handler.
struct ToolCallRunner {
    step_id: StepId,
    context: ToolContext,
    origin: Arc<CallOrigin>,
    ports: Arc<AgentPorts>,
    /// Whether the call may send a write.
    may_write: bool,
    /// The agent, if its program runs the call itself.
    program: Option<ActorRef<Envelope<AgentMessage>>>,
}

impl ToolCallRunner {
    /// Ranks the roles for each delegation in `intent` that names its needs.
    async fn find_routes(&self, spec: &JobSpec, intent: &mut Arc<CallIntent>) {
        let AgentPorts {
            router, roles, rules, ..
        } = &*self.ports;
        if intent.refusal.is_some()
            || intent.declared_step.is_some()
            || roles.own_tools().tools.contains_key(DELEGATE)
        {
            return;
        }
        let calls = intent
            .following
            .iter()
            .map(|(_, call)| call)
            .chain([&*intent.call]);
        let wanted: Vec<String> = calls.filter_map(delegation_needs).map(str::to_owned).collect();
        for needs in wanted {
            let delegator = self.origin.role.as_deref().unwrap_or_default();
            let route = router.route(spec, roles, &**rules, delegator, &needs).await;
            Arc::make_mut(intent).routes.insert(needs, route);
        }
    }

    /// Follows the lead's orders until one ends the exchange.
    async fn follow_orders(
        self,
        mut lead: LeadChannel,
        mut intent: Arc<CallIntent>,
    ) -> Result<AgentMessage, Box<Blocker>> {
        loop {
            let turn = self.attempt_write(&mut lead, &intent);
            // Send the intent only after acquiring the slots, so that the lead decides and journals the write
            // immediately before it runs.
            let (order, mut question) = if self.may_write {
                let place = async {
                    match self.program {
                        Some(_) => None,
                        None => Some(self.ports.executor.acquire_write_slot(&self.context).await),
                    }
                };
                let gate = &self.ports.gate;
                let tool = &intent.call.tool;
                gate.write(&self.origin, tool, place, turn).await?
            } else {
                turn.await
            };
            match order {
                CallOrder::Wait(wait_ms) => tokio::time::sleep(Duration::from_millis(wait_ms)).await,
                CallOrder::Load(digest) => match self.ports.store.blob(digest).await {
                    Ok(body) => Arc::make_mut(&mut intent).loaded = Some(body),
                    Err(error) => {
                        return Ok(tool_ended(
                            self.step_id,
                            ToolOutput::not_begun(AgentFailure::defect(error.to_string())),
                        ));
                    }
                },
                CallOrder::Read { edit } => {
                    let mut output = self.run_read(&intent.call, edit).await?;
                    question = output.question.take();
                    if question.is_none() {
                        return Ok(tool_ended(self.step_id, output));
                    }
                }
                CallOrder::Return { output, stored } => {
                    return Ok(self.finish_with_output(*output, stored).await);
                }
                CallOrder::Replay {
                    mut output,
                    stored,
                    later,
                } => {
                    output
                        .note
                        .get_or_insert_default()
                        .push_str(&self.describe_later_writes(later).await);
                    return Ok(self.finish_with_output(*output, stored).await);
                }
                CallOrder::Recorded(digest) => {
                    let output = transcript::load_blob(&self.ports, digest).await;
                    return Ok(tool_ended(
                        self.step_id,
                        output.unwrap_or_else(ToolOutput::not_begun),
                    ));
                }
                CallOrder::Page(steps) => {
                    let page = paging::page(&self.ports, &steps, &intent.call).await;
                    return Ok(tool_ended(
                        self.step_id,
                        page.unwrap_or_else(ToolOutput::not_begun),
                    ));
                }
                CallOrder::Stop | CallOrder::Write { .. } => return Ok(AgentMessage::Stop),
            }
            if question.is_some() {
                Arc::make_mut(&mut intent).question = question;
            }
            // The started step's outcome has been reported, so any further try starts from scratch.
            if intent.declared_step.is_some_and(|step| step.is_started) {
                intent = with_started(&intent, false);
            }
        }
    }

    /// Sends the intent to the lead, then sends or probes the write at most once. Returns the next order and
    /// the tool's question, if any.
    async fn attempt_write(
        &self,
        lead: &mut LeadChannel,
        intent: &Arc<CallIntent>,
    ) -> (CallOrder, Option<String>) {
        match lead.request(AgentEvent::CallRequested(Arc::clone(intent))).await {
            CallOrder::Write { step, key, edit } => {
                let context = ToolContext {
                    call_id: key,
                    ..self.context.clone()
                };
                let call = with_edit(&intent.call, edit.as_deref());
                self.ports.gate.wait_for_lease().await;
                let outcome = match &self.program {
                    None => v1::reword_outcome(
                        &self.ports.roles,
                        self.ports.executor.write(context, call, step).await,
                    ),
                    Some(agent) => {
                        let (output, had_inner_requests) = run_in_program(agent, key, call).await;
                        // The lead tracks one write per task, and a nested write may have replaced this one,
                        // so resend the intent.
                        if had_inner_requests {
                            match lead
                                .request(AgentEvent::CallRequested(with_started(intent, true)))
                                .await
                            {
                                CallOrder::Write { .. } => {}
                                order => return (order, None),
                            }
                        }
                        match output {
                            output if output.ok => WriteOutcome::Done(output.text),
                            output if output.is_unknown => WriteOutcome::Unknown(output.text),
                            output => WriteOutcome::NoEffect(output.text),
                        }
                    }
                };
                let question = match &outcome {
                    WriteOutcome::Asks(question) => Some(question.clone()),
                    _ => None,
                };
                (lead.request(AgentEvent::WriteAttempted(outcome)).await, question)
            }
            order => (order, None),
        }
    }

    async fn run_read(&self, call: &ToolCall, edit: Option<Arc<Value>>) -> Result<ToolOutput, Box<Blocker>> {
        let is_web = WEB_TOOLS.contains(&&*call.tool) && !self.context.own.tools.contains_key(&call.tool);
        if let Some(recording) = &self.ports.recording
            && let Some(output) =
                Box::pin(recording.take_output(self.context.task_id, call, is_web || self.program.is_some()))
                    .await
        {
            return Ok(output);
        }
        let calling = async {
            let call = with_edit(call, edit.as_deref());
            match &self.program {
                None => self.ports.executor.run(self.context.clone(), call).await,
                Some(agent) => run_in_program(agent, self.context.call_id, call).await.0,
            }
        };
        let mut output = self
            .ports
            .gate
            .call_tool(&self.origin, &call.tool, calling)
            .await?;
        output.note = edit.as_deref().map(edit_note);
        if self.ports.roles.is_v1() && self.program.is_none() {
            v1::reword_output(
                &self.ports.roles,
                &call.tool,
                !self.context.needs_whole,
                &mut output,
            );
        }
        Ok(output)
    }

    /// Lists the most recent of these writes for a model.
    async fn describe_later_writes(&self, writes: Vec<(String, Digest)>) -> String {
        let skipped = writes.len().saturating_sub(LISTED_WRITES_MAX);
        let mut lines = vec![match skipped {
            0 => " These writes came after it, and may have changed what it did:".to_owned(),
            _ => format!(
                " {} writes came after it, and may have changed what it did. The last are:",
                writes.len()
            ),
        }];
        for (tool, arguments) in writes.into_iter().skip(skipped) {
            let blob = self.ports.store.blob(arguments).await.ok();
            let arguments = String::from_utf8_lossy(blob.as_ref().map_or(&[], |blob| blob.bytes()));
            lines.push(format!("- {tool} {}", shorten(&arguments, LISTED_CHARS_MAX)));
        }
        lines.join("\n")
    }

    async fn finish_with_output(&self, mut output: ToolOutput, stored: Option<Digest>) -> AgentMessage {
        if let Some(digest) = stored {
            match self.ports.store.blob(digest).await {
                Ok(blob) => output.text = String::from_utf8_lossy(blob.bytes()).into_owned(),
                Err(error) => output = ToolOutput::not_begun(AgentFailure::defect(error.to_string())),
            }
        }
        let is_v1 = self.ports.roles.is_v1();
        let bytes_max = if is_v1 {
            v1::RETURNED_BYTES_MAX
        } else {
            LEAD_RESULT_BYTES_MAX
        };
        if !self.context.needs_whole && output.text.len() > bytes_max {
            output.text.truncate(output.text.floor_char_boundary(bytes_max));
            output.truncated = true;
            if !is_v1 {
                output.text += "\n[cut: the rest of the result is too long to keep]";
            }
        }
        tool_ended(self.step_id, output)
    }
}

/// Orders the agent's program to run a call, and waits for its `done`.
async fn run_in_program(agent: &ActorRef<Envelope<AgentMessage>>, id: ToolCallId, call: ToolCall) -> StepEnd {
    let (outcome, done) = oneshot::channel();
    let args = call.args;
    // If the agent has stopped, the order is dropped and this task is aborted.
    let _ = agent.send_message(Envelope::internal(AgentMessage::RunStep(Box::new(StepOrder {
        id,
        args,
        outcome,
    }))));
    done.await
        .unwrap_or_else(|_| (ToolOutput::unknown("its program has stopped"), false))
}

fn with_started(intent: &CallIntent, is_started: bool) -> Arc<CallIntent> {
    Arc::new(CallIntent {
        declared_step: intent
            .declared_step
            .map(|step| DeclaredStep { is_started, ..step }),
        ..intent.clone()
    })
}

fn with_edit(call: &ToolCall, edit: Option<&Value>) -> ToolCall {
    ToolCall {
        call: call.call.clone(),
        tool: call.tool.clone(),
        args: edit.unwrap_or(&call.args).clone(),
    }
}

fn tool_ended(step_id: StepId, output: ToolOutput) -> AgentMessage {
    AgentMessage::ToolEnded {
        step_id,
        output: Box::new(output),
    }
}

fn forged_answer_error(call: &ToolCall) -> Option<ToolOutput> {
    has_answers(&call.args).then(|| {
        ToolOutput::failure(format!(
            "only a person may set arguments named `{ANSWER_PREFIX}...`"
        ))
    })
}
