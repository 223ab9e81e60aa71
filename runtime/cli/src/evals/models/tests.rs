//! Tests of faults injected into model calls.

use std::sync::Mutex;

use anthill_contracts::job::budget::Amount;
use anthill_contracts::ports::model::{AnswerSchema, ImmediateScheduler, TokenCountSource, Usage};
use anthill_contracts::ports::tool::ToolCall;

use super::*;
use crate::evals::faults::tests::striking;

fn request(has_schema: bool) -> ModelRequest {
    ModelRequest {
        model: "far/m".parse().expect("a name"),
        system: String::new(),
        messages: Vec::new(),
        tools: Vec::new(),
        answer_schema: has_schema.then(|| AnswerSchema {
            name: "answer".to_owned(),
            schema: Arc::new(json!({ "type": "object" })),
        }),
        answer_tokens_max: 10,
        data: Value::Null,
        ..ModelRequest::default()
    }
}

fn reply(text: &str, args: Option<Value>) -> ModelReply {
    let call = |args| ToolCall {
        call: "1".to_owned(),
        tool: "search".to_owned(),
        args,
    };
    ModelReply {
        text: text.to_owned(),
        stop: match &args {
            Some(_) => StopReason::ToolCalls,
            None => StopReason::End,
        },
        tool_calls: args.map(call).into_iter().collect(),
        usage: Usage::default(),
        cost: Amount {
            tokens_out: 3,
            ..Amount::ZERO
        },
        model: "m".to_owned(),
        counted: TokenCountSource::Provider,
        thought_bytes: 0,
        state: None,
        ..ModelReply::default()
    }
}

#[test]
fn each_fault_alters_the_reply() {
    let check = |trouble, (answer, has_schema): (&ModelReply, bool), expected: (&str, Value, StopReason)| {
        let strikes = striking(trouble, FaultPort::Models);
        let found = inject_reply_fault(&strikes, &request(has_schema), answer.clone());
        let args = found
            .tool_calls
            .first()
            .map_or(Value::Null, |call| call.args.clone());
        assert_eq!(
            (&*found.text, args, found.stop),
            expected,
            "{trouble:?} {answer:?}"
        );
        assert_eq!(found.cost, answer.cost, "what was said is paid for");
    };
    let words = reply(r#"{"a": 1}"#, None);
    let call = reply("", Some(json!({ "query": "ants" })));
    let lost = "the provider failed once: the connection ended before the answer did";
    for answer in [&words, &call] {
        check(
            TroubleKind::LostAnswer,
            (answer, true),
            (lost, Value::Null, StopReason::Failed),
        );
    }
    let end = StopReason::End;
    let calls = StopReason::ToolCalls;
    check(
        TroubleKind::MalformedAnswer,
        (&words, true),
        ("{\"a\"", Value::Null, end),
    );
    check(
        TroubleKind::MalformedAnswer,
        (&call, true),
        ("", json!("{\"query\""), calls),
    );
    let other = r#"{"result":"{\"a\": 1}"}"#;
    check(
        TroubleKind::WrongSchema,
        (&words, true),
        (other, Value::Null, end),
    );
    // A text has no form that could be wrong, and a call is no answer yet.
    check(
        TroubleKind::WrongSchema,
        (&words, false),
        (&words.text, Value::Null, end),
    );
    check(
        TroubleKind::WrongSchema,
        (&call, true),
        ("", json!({ "query": "ants" }), calls),
    );
}

/// Answers every question, and counts them.
#[derive(Default)]
struct Echo(Mutex<u32>);

impl ModelProvider for Echo {
    fn worst_case(&self, _: &ModelRequest) -> WorstCase {
        WorstCase {
            amount: Amount::ZERO,
            priced: true,
            floor: None,
        }
    }

    fn price(&self, _: &ModelName) -> Option<Price> {
        None
    }

    fn complete(
        &self,
        _: Arc<ModelRequest>,
        _: DeltaSink,
        _: Arc<dyn RequestScheduler>,
    ) -> BoxFuture<'_, Result<ModelReply, ModelError>> {
        *self.0.lock().expect("no test panics in it") += 1;
        Box::pin(async { Ok(reply("yes", None)) })
    }
}

/// Asks twice; answers with what came, how often the model itself was asked, and how long that took.
async fn ask_twice(trouble: TroubleKind) -> (Vec<Result<String, &'static str>>, u32, Duration) {
    let echo = Arc::new(Echo::default());
    let provider = FaultInjectingProvider {
        provider: Arc::<Echo>::clone(&echo),
        injector: Arc::new(striking(trouble, FaultPort::Models)),
    };
    #[expect(clippy::disallowed_methods, reason = "the paused clock of this test")]
    let began = tokio::time::Instant::now();
    let mut heard = Vec::new();
    for _ in 0..2 {
        let reply = provider
            .complete(
                Arc::new(request(false)),
                Arc::new(|_| {}),
                Arc::new(ImmediateScheduler),
            )
            .await;
        heard.push(reply.map(|reply| reply.text).map_err(|error| error.code().id));
    }
    let asked = *echo.0.lock().expect("no test panics in it");
    (heard, asked, began.elapsed())
}

#[tokio::test(start_paused = true)]
async fn timeout_skips_the_call_and_rate_limit_delays_it() {
    let yes = || Ok("yes".to_owned());
    let (heard, asked, took) = ask_twice(TroubleKind::Timeout).await;
    assert_eq!(
        (heard, asked, took),
        (vec![Err("AH0305"), yes()], 1, Duration::ZERO)
    );
    let (heard, asked, took) = ask_twice(TroubleKind::RateLimit).await;
    assert_eq!((heard, asked), (vec![yes(), yes()], 2));
    assert!(took >= RATE_LIMIT_WAIT, "{took:?}");
}
