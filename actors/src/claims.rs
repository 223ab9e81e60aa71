//! Claims: the tool with which agents that may come upon the same work agree on who does it.
//!
//! The lead decides, since it is the single writer of the job's journal, and an agent hears the answer once that is durable. So each
//! name has one holder, whatever crashes. The choice rejected was to keep claims in the blackboard actor: it would have to ask the
//! lead to record each one, and two actors would know who holds what.

use std::sync::Arc;

use anthill_contracts::job::bundle::CLAIM_TOOL;
use anthill_contracts::ports::tool::{EffectClass, ToolCall, ToolOutput, ToolSpec};
use serde_json::json;

/// Most bytes of a name.
const NAME_BYTES_MAX: usize = 512;

/// How the tool is described to a model.
pub fn spec() -> ToolSpec {
    let name = json!({
        "type": "string",
        "description": "A name that every agent would give this work, such as a path or a URL.",
    });
    let schema = json!({
        "type": "object",
        "properties": { "name": name },
        "required": ["name"],
        "additionalProperties": false,
    });
    ToolSpec {
        name: CLAIM_TOOL.to_owned(),
        description: "Claims a piece of work before you start it. Returns `yours`, or `taken` if another agent has it: then skip it."
            .to_owned(),
        schema: Arc::new(schema),
        effect: EffectClass::IdempotentWrite,
    }
}

/// The name that a call claims, or what its agent is told of its arguments.
pub(crate) fn name_of(call: &ToolCall) -> Result<String, ToolOutput> {
    let name = call.args.get("name").and_then(|name| name.as_str());
    let name = name.filter(|name| (1..=NAME_BYTES_MAX).contains(&name.len()));
    name.map(str::to_owned).ok_or_else(|| {
        ToolOutput::failure(format!(
            "invalid `name`: expected a text of 1 to {NAME_BYTES_MAX} bytes"
        ))
    })
}

/// What an agent is told of its claim. To lose one is no failure of the tool.
pub(crate) fn output(is_won: bool) -> ToolOutput {
    ToolOutput {
        ok: true,
        ..ToolOutput::failure(if is_won { "yours" } else { "taken" })
    }
}

#[cfg(test)]
mod tests;
