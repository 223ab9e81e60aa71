//! Restores the wording of the first version of the prompts, for the jobs that run on it.
//!
//! The code contains only the current text of each note, tool description and error.
//! `prompts/v1/phrases.json` maps each changed phrase to its original wording, so any change to text that
//! models read needs an entry there.

use std::sync::{Arc, LazyLock};

use anthill_contracts::job::prompts::PromptVersion;
use anthill_contracts::ports::tool::ToolSpec;
use serde_json::Value;

static PHRASES: LazyLock<Vec<[String; 2]>> = LazyLock::new(|| {
    serde_json::from_str(include_str!("../prompts/v1/phrases.json"))
        .expect("the compatibility tests read the table")
});

pub(crate) fn restore_text(version: PromptVersion, mut text: String) -> String {
    if version == PromptVersion::V1 {
        for [current, first] in PHRASES.iter() {
            if text.contains(current) {
                text = text.replace(current, first);
            }
        }
    }
    text
}

pub(crate) fn restore_schema(version: PromptVersion, schema: Value) -> Value {
    if version != PromptVersion::V1 {
        return schema;
    }
    serde_json::from_str(&restore_text(version, schema.to_string())).unwrap_or(schema)
}

pub(crate) fn restore_tool(version: PromptVersion, tool: ToolSpec) -> ToolSpec {
    if version != PromptVersion::V1 {
        return tool;
    }
    ToolSpec {
        description: restore_text(version, tool.description),
        schema: Arc::new(restore_schema(version, Value::clone(&tool.schema))),
        ..tool
    }
}
