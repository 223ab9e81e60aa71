//! The claim tool, which prevents agents from doing the same work twice.
//!
//! The lead decides each claim, because it is the only writer of the job's journal, and replies once the decision is
//! durable. Each name therefore has one holder, even across crashes. Claims are not stored in the blackboard actor,
//! because it would need the lead to journal each one, and two actors would track the holders.

use std::sync::Arc;

use anthill_contracts::job::bundle::CLAIM_TOOL;
use anthill_contracts::ports::tool::{EffectClass, ToolCall, ToolOutput, ToolSpec};
use serde_json::json;

/// Maximum length of a claim's name.
const NAME_BYTES_MAX: usize = 512;

/// Returns the tool's specification for a model.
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

/// Returns the name that `call` claims, or an error output for the agent if the arguments are invalid.
pub(crate) fn claimed_name(call: &ToolCall) -> Result<String, ToolOutput> {
    let name = call.args.get("name").and_then(|name| name.as_str());
    let name = name.filter(|name| (1..=NAME_BYTES_MAX).contains(&name.len()));
    name.map(str::to_owned).ok_or_else(|| {
        ToolOutput::failure(format!(
            "invalid `name`: expected a text of 1 to {NAME_BYTES_MAX} bytes"
        ))
    })
}

/// Returns the tool output for a claim. Losing a claim is not a tool failure.
pub(crate) fn output(is_won: bool) -> ToolOutput {
    ToolOutput {
        ok: true,
        ..ToolOutput::failure(if is_won { "yours" } else { "taken" })
    }
}

#[cfg(test)]
mod tests;
