//! `anthill doctor --model`: tests a model with up to two real requests that have a tool and a schema.

use std::sync::Arc;

use anthill_actors::answer::text_calls;
use anthill_contracts::id::ModelName;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::ports::model::{
    ANSWER_TOKENS_FLOOR, AnswerSchema, ImmediateScheduler, Message, ModelError, ModelProvider, ModelReply,
    ModelRequest, Models as _, RequestHints, StopReason,
};
use anthill_contracts::ports::tool::{EffectClass, ToolSpec};
use serde_json::json;

use super::{DoctorCheck, DoctorVerdict};
use crate::config::Config;
use crate::console::CommandFailure;
use crate::{blocking, boot, display};

const TOOL: &str = "report";

/// Calls the model, and reports which features work and what the test cost.
pub(super) fn probe(config: &Config, model: &ModelName) -> Result<Vec<DoctorCheck>, CommandFailure> {
    // Disable retries: the user is waiting, and each one may be billed.
    let mut config = config.clone();
    config.models.providers = config.models.all_providers();
    for provider in config.models.providers.values_mut() {
        provider.retries_max = 0;
    }
    // Another check has already reported the configuration error.
    let Ok(models) = boot::models(&config, boot::clock()) else {
        return Ok(Vec::new());
    };
    let provider = match models.provider(model) {
        Ok(provider) => provider,
        Err(error) => return Ok(vec![DoctorCheck::failed("model", error.into())]),
    };
    blocking::block_on(async {
        let mut replies = Vec::new();
        let mut checks = match send_test_requests(&*provider, model, &mut replies).await {
            Ok(()) => feature_checks(model, &replies),
            Err(error) => vec![DoctorCheck::failed("model", error.into())],
        };
        if !replies.is_empty() && provider.context_tokens(model).is_none() {
            let advice = format!(
                "unknown, so prompts may not fit; set `context_tokens` under `[models.options.\"{model}\"]`"
            );
            checks.push(DoctorCheck::new("window", DoctorVerdict::Warning, advice));
        }
        checks.extend(cost_check(&replies));
        Ok(checks)
    })
}

/// Sends a test request, and repeats it without the schema if no tool was called, because some servers cannot handle
/// both at once.
async fn send_test_requests(
    provider: &dyn ModelProvider,
    model: &ModelName,
    replies: &mut Vec<ModelReply>,
) -> Result<(), ModelError> {
    for schema_with_tools in [true, false] {
        let request = ModelRequest {
            model: model.clone(),
            messages: vec![Message::user(format!("Call the tool `{TOOL}` with ok = true."))],
            tools: vec![test_tool()],
            answer_schema: Some(AnswerSchema {
                name: "result".to_owned(),
                schema: test_tool().schema,
            }),
            answer_tokens_max: ANSWER_TOKENS_FLOOR,
            hints: RequestHints {
                schema_with_tools,
                ..RequestHints::default()
            },
            ..ModelRequest::default()
        };
        let reply = provider
            .complete(Arc::new(request), Arc::new(|_| {}), Arc::new(ImmediateScheduler))
            .await?;
        let error = reply.error().cloned();
        let is_final = reply.stop != StopReason::End;
        replies.push(reply);
        if is_final {
            return error.map_or(Ok(()), Err);
        }
    }
    Ok(())
}

fn test_tool() -> ToolSpec {
    ToolSpec {
        name: TOOL.to_owned(),
        description: "Reports the result of a test.".to_owned(),
        schema: Arc::new(json!({
            "type": "object",
            "properties": { "ok": { "type": "boolean" } },
            "required": ["ok"],
        })),
        effect: EffectClass::Pure,
    }
}

fn feature_checks(model: &ModelName, replies: &[ModelReply]) -> Vec<DoctorCheck> {
    let Some((first, last)) = replies.first().zip(replies.last()) else {
        return Vec::new();
    };
    let name = display::sanitize_line(&last.model);
    let mut checks = vec![DoctorCheck::new(
        "model",
        DoctorVerdict::Good,
        format!("{model} responded as `{name}`"),
    )];
    checks.push(match last.stop {
        _ if last.tool_calls.iter().any(|call| call.tool == TOOL) => {
            DoctorCheck::new("tools", DoctorVerdict::Good, "it called the tool")
        }
        _ if replies.iter().any(|reply| text_calls::find_called_tool(&reply.text, &[test_tool()]).is_some()) => DoctorCheck::new(
            "tools",
            DoctorVerdict::Warning,
            "its tool call came back as text, so the server does not parse this model's calls and roles with tools will fail; \
             use a chat template that renders tool calls (llama.cpp: --jinja --chat-template-file; vLLM: --enable-auto-tool-choice \
             --tool-call-parser)",
        ),
        StopReason::Refusal | StopReason::Filtered => {
            DoctorCheck::new("tools", DoctorVerdict::Warning, "not tested: it refused the request")
        }
        StopReason::Length => DoctorCheck::new(
            "tools",
            DoctorVerdict::Warning,
            "not tested: it reached the output limit while reasoning",
        ),
        _ => DoctorCheck::new(
            "tools",
            DoctorVerdict::Warning,
            "it did not call the tool; roles with tools need a model and a chat template that support them",
        ),
    });
    let fits =
        serde_json::from_str::<serde_json::Value>(&first.text).is_ok_and(|answer| answer["ok"].is_boolean());
    let is_ignored = first.stop == StopReason::End && !fits;
    let checked = "responses are still validated, but may need more rounds";
    checks.push(if !first.has_schema {
        DoctorCheck::new(
            "schema",
            DoctorVerdict::Warning,
            format!("rejected by the server, or turned off; {checked}"),
        )
    } else if is_ignored {
        DoctorCheck::new(
            "schema",
            DoctorVerdict::Warning,
            format!("the server did not enforce it; {checked}"),
        )
    } else {
        DoctorCheck::new(
            "schema",
            DoctorVerdict::Good,
            "the server accepted it beside the tool",
        )
    });
    checks.extend(
        last.warnings
            .iter()
            .map(|warning| DoctorCheck::new("model", DoctorVerdict::Warning, warning.to_string())),
    );
    checks
}

fn cost_check(replies: &[ModelReply]) -> Option<DoctorCheck> {
    let spent = display::cost(&replies.iter().map(|reply| reply.cost).reduce(Amount::plus)?);
    let (verdict, remark) = if replies.iter().all(|reply| reply.counted.is_whole()) {
        (DoctorVerdict::Good, "")
    } else {
        (
            DoctorVerdict::Warning,
            " at most: the server reported no token counts, so budgets book the upper bound",
        )
    };
    Some(DoctorCheck::new("cost", verdict, format!("{spent}{remark}")))
}
