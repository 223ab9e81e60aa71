//! Validates a `tool` node's arguments against the tool's schema, to the extent possible before the job starts.

use std::sync::Arc;

use anthill_bundle::Contract;
use anthill_contracts::job::plan::PlanNode;
use anthill_contracts::ports::tool::ToolSpec;
use serde_json::Value;

use super::quote_name;

/// Returns the problems with a call's arguments, each as a phrase for the caller to embed in a sentence.
pub(super) fn violations(node: &PlanNode, tool: &ToolSpec) -> Vec<String> {
    let is_taken = |name: &str| node.take.contains_key(name);
    let is_there = |name: &str| is_taken(name) || node.given.contains_key(name);
    let twice = node.given.keys().filter(|name| is_taken(name));
    let twice = twice.map(|name| format!("with {} in both `given` and `take`", quote_name(name)));
    let missing = tool.required().filter(|name| !is_there(name));
    let missing = missing.map(|name| format!("without {}, which it requires", quote_name(name)));
    let unknown = node.take.keys().filter(|name| !accepts_argument(tool, name));
    let unknown = unknown.map(|name| format!("with {}, which it does not accept", quote_name(name)));
    twice
        .chain(missing)
        .chain(unknown)
        .chain(constant_violations(node, tool))
        .collect()
}

/// Returns an argument's type according to the tool's schema, or an empty string if it is unspecified.
pub(super) fn argument_type<'a>(tool: &'a ToolSpec, argument: &str) -> &'a str {
    let properties = tool.schema.get("properties");
    let schema = properties.and_then(|properties| properties.get(argument));
    let kind = schema.and_then(|schema| schema.get("type"));
    kind.and_then(Value::as_str).unwrap_or_default()
}

/// Whether the tool's schema allows an argument with this name.
fn accepts_argument(tool: &ToolSpec, argument: &str) -> bool {
    let schema = &tool.schema;
    let is_closed = schema.get("additionalProperties") == Some(&Value::Bool(false));
    let properties = schema.get("properties");
    !is_closed || properties.is_some_and(|properties| properties.get(argument).is_some())
}

/// Returns the schema violations of the arguments in `given`. Missing arguments are ignored, because `take` may supply them.
fn constant_violations(node: &PlanNode, tool: &ToolSpec) -> Vec<String> {
    let mut schema = Value::clone(&tool.schema);
    if let Some(schema) = schema.as_object_mut() {
        schema.remove("required");
    }
    let Ok(contract) = Contract::new("arguments", Arc::new(schema)) else {
        return Vec::new();
    };
    let errors = contract.violations(&Value::Object(node.given.clone()));
    let told = errors.iter().map(|error| {
        let detail = error.detail.trim_start_matches("the answer: ");
        format!("with invalid arguments: {detail}")
    });
    told.collect()
}

#[cfg(test)]
mod tests;
