//! A simulated agent: the real step loop with a model that never repeats an answer.
//!
//! The model's answer is random on every call, because identical answers to a repeated call would hide every bug caused
//! by two leads of one job. Tool results differ each time too, except for the part that the step loop uses to detect
//! stalls.

use anthill_actors::agent::{AgentKey, AgentKind, Reservation};
use anthill_actors::review::ReviewSubject;
use anthill_actors::step_agent::AgentHistory;
use anthill_actors::step_loop::{
    self, ConversationTurn, POST_ARTIFACT, RecordedEvent, RequestBuilder, StepAction, StepExchange, StepLoop,
    StepReplay,
};
use anthill_contracts::digest::{Blob, Digest};
use anthill_contracts::id::{ModelName, ReceiptId, StepId};
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::document::{Passage, Structure};
use anthill_contracts::job::step::{StepKind, StepPhase, StepRecord};
use anthill_contracts::ports::model::{ModelReply, ModelRequest, StopReason, TokenCountSource, Usage};
use anthill_contracts::ports::tool::{ToolCall, ToolOutput};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::oracle::Breach;
use crate::rng::Dice;
use crate::scenario::{ASK_WORST, Manners, TOOL_COST};
use crate::schedule::LeadNo;
use crate::store::SimStore;
use crate::tool_nodes::Caller;

/// The tool that changes the outside.
const EFFECT: &str = "effect";

/// The tool that only reads: a call of it is a search.
const LOOK: &str = "look";

/// The tool that an agent calls again and again that gets nowhere.
const WAIT: &str = "wait";

/// Pages on which searches find something. They are few, so that some searches find nothing new.
const PAGES: u64 = 2;

/// What a model says: nothing that it has ever said before.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Said {
    nonce: u64,
    /// Whether it fits its contract.
    fits: bool,
    /// What a critic's opinion is.
    accepts: bool,
}

impl Said {
    fn text(self) -> String {
        serde_json::to_string(&self).expect("what a model says has an encoding")
    }

    fn of(text: &str) -> Self {
        serde_json::from_str(text).expect("a model says nothing else")
    }
}

/// Draws a reply.
pub(crate) fn draw_reply(kind: AgentKind, manners: &Manners, dice: &mut Dice) -> ModelReply {
    let calls_max = if kind == AgentKind::Worker && dice.one_in(2) {
        manners.calls_max
    } else {
        0
    };
    let count = dice.between(calls_max.min(1), calls_max);
    let call = |dice: &mut Dice| {
        let said = Said {
            nonce: dice.any(),
            fits: !dice.one_in(manners.misfit),
            accepts: true,
        };
        let (tool, args) = if dice.one_in(6) {
            (POST_ARTIFACT, json!({ "body": said.text() }))
        } else {
            (EFFECT, json!({ "n": said.nonce }))
        };
        ToolCall {
            call: String::new(),
            tool: tool.to_owned(),
            args,
        }
    };
    let tool_calls = (0..count).map(|_| call(dice)).collect();
    let said = Said {
        nonce: dice.any(),
        fits: !dice.one_in(manners.misfit),
        accepts: !dice.one_in(manners.rejection),
    };
    ModelReply {
        text: said.text(),
        tool_calls,
        stop: StopReason::End,
        usage: Usage::default(),
        cost: Amount::ZERO,
        model: "sim/chance".to_owned(),
        counted: TokenCountSource::Provider,
        thought_bytes: 0,
        state: None,
        ..ModelReply::default()
    }
}

/// What a call brings.
pub(crate) fn draw_output(call: &ToolCall, ok: bool, nonce: u64, dice: &mut Dice) -> ToolOutput {
    let output = ToolOutput {
        ok,
        ..ToolOutput::failure(nonce.to_string())
    };
    let found = |place: u64| Passage {
        path: "page".to_owned(),
        start: place,
        end: place,
        text: String::new(),
        heading: None,
        structure: Structure::default(),
    };
    match call.tool.as_str() {
        LOOK => ToolOutput {
            passages: vec![found(dice.between(1, PAGES))],
            ..output
        },
        WAIT => ToolOutput {
            text: "nothing has changed".to_owned(),
            passages: vec![found(nonce)],
            ..output
        },
        _ => output,
    }
}

/// What a call costs.
fn cost_of(call: &ToolCall) -> Amount {
    Amount {
        search_steps: u64::from(call.tool == LOOK),
        ..TOOL_COST
    }
}

/// Whether a call that posts an answer is taken: only where that fits its contract.
pub(crate) fn is_taken(call: &ToolCall) -> bool {
    Answer::of(&step_loop::AgentAnswer::from_tool_call(
        StepId::from_bytes([0; 16]),
        call,
    ))
    .fits
}

/// An answer.
#[derive(Debug, Clone)]
pub(crate) struct Answer {
    /// The step in which it was given.
    pub(crate) step_id: StepId,
    /// What it says.
    pub(crate) body: Blob,
    /// Whether it fits its contract.
    pub(crate) fits: bool,
    /// What a critic's opinion is.
    pub(crate) accepts: bool,
}

impl Answer {
    /// The answer that the loop concludes with.
    pub(crate) fn of(answer: &step_loop::AgentAnswer) -> Self {
        let step_id = answer.step_id;
        let said = Said::of(&answer.text);
        Self {
            step_id,
            body: Blob::new(format!("answer {} of {step_id}", said.nonce).into_bytes()),
            fits: said.fits,
            accepts: said.accepts,
        }
    }
}

/// Asks a model with nothing but what its agent is shown of what others have learned.
#[derive(Debug)]
pub(crate) struct Asking {
    /// The model.
    pub(crate) model: ModelName,
    /// What is shown.
    pub(crate) shown: String,
}

impl RequestBuilder for Asking {
    fn build_request(&self, turns: &[ConversationTurn]) -> ModelRequest {
        ModelRequest {
            model: self.model.clone(),
            system: request_of(&self.shown),
            messages: Vec::new(),
            tools: Vec::new(),
            answer_schema: None,
            answer_tokens_max: 1,
            data: Value::Bool(!matches!(turns.last(), Some(ConversationTurn::AnswerNow))),
            ..ModelRequest::default()
        }
    }

    fn is_read_only(&self, tool: &str) -> bool {
        tool == LOOK
    }
}

/// Whether a model may call tools, or is to answer.
pub(crate) fn offers_tools(request: &ModelRequest) -> bool {
    request.data == Value::Bool(true)
}

/// A prompt, as far as it matters here.
pub(crate) fn request_of(shown: &str) -> String {
    format!("a request that shows {shown}")
}

/// Reads the past of an agent back. `rounds` says how many rounds a critic has rejected.
pub(crate) fn replay(
    past: &AgentHistory,
    asking: Asking,
    rounds: u32,
    store: &SimStore,
) -> Result<StepReplay<Asking>, Breach> {
    let mut replay = StepReplay::new(past.task_id, asking);
    for (position, step) in past.steps.iter().enumerate() {
        replay.apply(recorded(step, store)?);
        let following = past.steps.get(position + 1);
        if following.map_or(rounds, |next| next.round) > step.round {
            replay.apply(RecordedEvent::Rejected(Vec::new()));
        } else if replay.answer().is_some() && following.is_some() {
            replay.apply(RecordedEvent::InvalidAnswer(Vec::new()));
        }
    }
    Ok(replay)
}

fn recorded(step: &StepRecord, store: &SimStore) -> Result<RecordedEvent, Breach> {
    Ok(match step.kind {
        StepKind::Model { .. } => RecordedEvent::Reply(step.step_id, read(store, step.answer)?),
        StepKind::Tool { .. } => {
            let call = read(store, step.request)?;
            RecordedEvent::Tool(step.step_id, step.seq, call, read(store, step.answer)?)
        }
    })
}

/// Reads a kept body back.
pub(crate) fn read<T: DeserializeOwned>(store: &SimStore, digest: Digest) -> Result<T, Breach> {
    let gone = || {
        Breach::new(
            "I2 durable ack",
            format!("the body {digest} of a recorded step is gone"),
        )
    };
    let blob = store.blob(digest).ok_or_else(gone)?;
    serde_json::from_slice(blob.bytes()).map_err(|error| Breach::new("I9 artifacts", error.to_string()))
}

/// The bytes of something that is kept.
pub(crate) fn blob_of(value: &impl Serialize) -> Blob {
    Blob::new(serde_json::to_vec(value).expect("what agents keep has an encoding"))
}

/// What an agent works with.
#[derive(Debug)]
pub(crate) enum Mind {
    /// A model, in the step loop.
    Model(Box<StepLoop<Asking>>),
    /// The program that makes the call of a `tool` node.
    Call(Box<Caller>),
}

/// A running agent.
#[derive(Debug)]
pub(crate) struct Agent {
    /// Which.
    pub(crate) key: AgentKey,
    /// Whose.
    pub(crate) lead: LeadNo,
    /// How often its task had begun anew when it was started. A successor of its lead may have begun it anew since.
    pub(crate) opening: u32,
    /// Where it runs.
    pub(crate) node: usize,
    /// What it works with.
    pub(crate) mind: Mind,
    /// What it does now, or has done last.
    pub(crate) under_way: Option<StepAction>,
    /// Whether it goes round in circles as long as faults are allowed.
    pub(crate) circles: bool,
    /// The round of work and review.
    pub(crate) round: u32,
    /// The answer that it looks at.
    pub(crate) answer: Option<Answer>,
    /// The reservation that was asked for.
    pub(crate) wish: Amount,
    /// The step that waits to be durable, with its answer.
    pub(crate) taken: Option<(StepId, Digest)>,
    /// The receipt of what it is shown.
    pub(crate) receipt_id: ReceiptId,
    /// What it is shown of what others have learned; nothing where that was let go of with its earlier work.
    pub(crate) seen: Option<String>,
    /// What it reviews.
    pub(crate) subject: Option<ReviewSubject>,
}

impl Agent {
    /// Whose steps an agent's are.
    const fn phase(kind: AgentKind) -> StepPhase {
        match kind {
            AgentKind::Worker | AgentKind::Planner => StepPhase::Work,
            AgentKind::Critic => StepPhase::Review,
        }
    }

    /// What a step may cost at most; what a question to the model may is kept until it has cost something.
    pub(crate) fn worst_case(
        &mut self,
        step_id: StepId,
        action: &StepAction,
        dice: &mut Dice,
    ) -> Reservation {
        let amount = match action {
            StepAction::CallModel(_) => {
                self.wish = Self::draw_wish(dice);
                self.wish
            }
            StepAction::CallTool(call, _) => cost_of(call),
        };
        let floor = Amount {
            tokens_out: amount.tokens_out.div_ceil(2),
            usd_micro: amount.usd_micro.div_ceil(2),
            ..amount
        };
        Reservation {
            step_id,
            amount,
            floor: Some(floor),
        }
    }

    /// Whether it makes the call of a `tool` node.
    pub(crate) const fn makes_call(&self) -> bool {
        matches!(self.mind, Mind::Call(_))
    }

    /// How often its answer did not fit its contract.
    pub(crate) fn misfits(&self) -> u32 {
        match &self.mind {
            Mind::Model(machine) => machine.invalid_answers(),
            Mind::Call(_) => 0,
        }
    }

    /// The reply as the model gives it that was asked: some of its calls are searches, one that is offered no tools calls
    /// none, and one that goes round in circles makes the same call each time.
    pub(crate) fn reply_of(
        &self,
        mut reply: ModelReply,
        manners: &Manners,
        may_circle: bool,
        dice: &mut Dice,
    ) -> ModelReply {
        let Some(StepAction::CallModel(request)) = &self.under_way else {
            return reply;
        };
        reply.model = request.model.to_string();
        if !offers_tools(request) {
            reply.tool_calls.clear();
        } else if self.circles && may_circle {
            reply.tool_calls = vec![ToolCall {
                call: String::new(),
                tool: WAIT.to_owned(),
                args: json!({}),
            }];
        }
        for call in &mut reply.tool_calls {
            if call.tool == EFFECT && dice.one_in(manners.looks) {
                LOOK.clone_into(&mut call.tool);
            }
        }
        reply
    }

    /// A step as it is recorded, with its bodies.
    pub(crate) fn record_of(
        &mut self,
        (step_id, seq): (StepId, u32),
        outcome: &StepExchange,
        dice: &mut Dice,
    ) -> (StepRecord, Vec<Blob>) {
        let (kind, request, answer, cost) = match outcome {
            StepExchange::Model(request, reply) => {
                let kind = StepKind::Model {
                    model: reply.model.clone(),
                    counted: reply.counted,
                    alias: None,
                };
                let cost = self.draw_cost(dice);
                (kind, blob_of(&request.system), blob_of(&**reply), cost)
            }
            StepExchange::Tool(call, call_id, output) => {
                let kind = StepKind::Tool {
                    call_id: *call_id,
                    tool: call.tool.clone(),
                    ok: output.ok,
                };
                (kind, blob_of(&**call), blob_of(&**output), cost_of(call))
            }
        };
        self.taken = Some((step_id, answer.digest()));
        let step = StepRecord {
            step_id,
            seq,
            phase: Self::phase(self.key.kind),
            round: self.round,
            kind,
            request: request.digest(),
            answer: answer.digest(),
            cost,
            details: None,
        };
        (step, vec![request, answer])
    }

    /// Draws the worst case of a model call. Prompts differ, so it does as well.
    fn draw_wish(dice: &mut Dice) -> Amount {
        Amount {
            tokens_in: dice.between(ASK_WORST.tokens_in / 2, ASK_WORST.tokens_in),
            tokens_out: dice.between(ASK_WORST.tokens_out / 2, ASK_WORST.tokens_out),
            usd_micro: dice.between(ASK_WORST.usd_micro / 2, ASK_WORST.usd_micro),
            ..ASK_WORST
        }
    }

    /// Draws what a call did cost, within its worst case.
    fn draw_cost(&self, dice: &mut Dice) -> Amount {
        Amount {
            tokens_in: dice.between(1, self.wish.tokens_in),
            tokens_out: dice.between(1, self.wish.tokens_out),
            usd_micro: dice.between(1, self.wish.usd_micro),
            ..self.wish
        }
    }
}
