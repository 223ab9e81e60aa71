//! The `undo` setting of a write tool: the tool that reverses a call, and the sources of its arguments.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::ports::tool::{BundleTool, Undo};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::{BundleReader, TOOLS, is_json_pointer, property_names};
use crate::parse_file::hint;

/// The call that undoes a write.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct UndoFile {
    /// Another write tool of the bundle.
    tool: String,
    /// The undo tool's arguments, each taken from the original call as `args#/POINTER` or `result#/POINTER`.
    /// If omitted, arguments with the same names are passed.
    #[serde(default)]
    take: Option<BTreeMap<String, String>>,
}

/// An error message and its remedy.
type UndoError = (String, &'static str);

impl BundleReader<'_> {
    /// Checks the `undo` of a tool and stores it. All tools must have been read.
    pub(super) fn resolve_undo(&mut self, name: &str, line: usize, file: UndoFile) {
        let tools = &self.parsed.bundle.tools;
        // Errors in either tool's file are already reported.
        let is_broken = !tools.contains_key(&file.tool) && self.tool_file_path(&file.tool).is_some();
        let Some(tool) = tools.get(name).filter(|_| !is_broken) else {
            return;
        };
        match resolve(tools, name, file) {
            Ok(undo) => {
                let tool = BundleTool {
                    undo: Some(undo),
                    ..BundleTool::clone(tool)
                };
                self.parsed.bundle.tools.insert(name.to_owned(), Arc::new(tool));
            }
            Err((message, remedy)) => {
                self.file = self.tool_file_path(name).unwrap_or_default();
                self.error(line, message, remedy);
            }
        }
    }

    /// Returns the file that defines a tool.
    fn tool_file_path(&self, tool: &str) -> Option<String> {
        let paths = ["toml", "py"].map(|ending| format!("{TOOLS}/{tool}.{ending}"));
        paths.into_iter().find(|path| self.files.contains_key(path))
    }
}

fn resolve(tools: &BTreeMap<String, Arc<BundleTool>>, name: &str, file: UndoFile) -> Result<Undo, UndoError> {
    let undone = &tools[name];
    if !undone.effect.writes() {
        let message = "`undo` applies only to a tool that writes".to_owned();
        return Err((message, "remove it, or change `effect`"));
    }
    let fits = |other: &str, tool: &BundleTool| other != name && tool.effect.writes();
    let Some(target) = tools.get(&file.tool).filter(|tool| fits(&file.tool, tool)) else {
        let others = tools.iter().filter(|(other, tool)| fits(other, tool));
        let others: Vec<&str> = others.map(|(other, _)| other.as_str()).collect();
        let message = format!(
            "`undo` names `{}`, which is not another write tool of the bundle{}",
            file.tool,
            hint(&file.tool, &others)
        );
        return Err((
            message,
            "name a different tool in `tools/` that has a write effect",
        ));
    };
    let take = file.take.unwrap_or_else(|| default_take(undone, target));
    for (argument, source) in &take {
        if let Some(hint) = unknown_property_hint(&target.arguments, argument) {
            let message = format!(
                "`take` sets `{argument}`, which is not an argument of `{}`{hint}",
                file.tool
            );
            return Err((message, "use a property of that tool's `arguments` contract"));
        }
        check_source(undone, source)?;
    }
    let required = target.arguments["required"].as_array().into_iter().flatten();
    if let Some(missing) = required
        .filter_map(Value::as_str)
        .find(|name| !take.contains_key(*name))
    {
        let message = format!(
            "`undo` has no value for `{missing}`, which `{}` requires",
            file.tool
        );
        return Err((
            message,
            "list every argument in `take`, such as `take = { id = \"result#/id\" }`",
        ));
    }
    Ok(Undo {
        tool: file.tool,
        take,
    })
}

/// Returns the default argument mapping for an undo tool, which passes on each argument that both tools have.
fn default_take(undone: &BundleTool, target: &BundleTool) -> BTreeMap<String, String> {
    let given = property_names(&undone.arguments);
    let shared = property_names(&target.arguments)
        .into_iter()
        .filter(|name| given.contains(name));
    let source = |name: &str| format!("args#/{}", name.replace('~', "~0").replace('/', "~1"));
    shared.map(|name| (name.to_owned(), source(name))).collect()
}

fn check_source(undone: &BundleTool, source: &str) -> Result<(), UndoError> {
    let (schema, pointer) = match source
        .split_once('#')
        .filter(|(_, pointer)| is_json_pointer(pointer))
    {
        Some(("args", pointer)) => (Some(&undone.arguments), pointer),
        Some(("result", pointer)) => (undone.result.as_ref(), pointer),
        _ => {
            let message = format!("invalid source `{source}` in `take`");
            return Err((message, "write `args#/NAME` or `result#/NAME`"));
        }
    };
    let Some(schema) = schema else {
        let message = format!("`take` uses `{source}`, but the tool's result is text");
        return Err((message, "set `result` to `json` or a contract"));
    };
    let first = pointer.split('/').nth(1);
    match first.and_then(|name| unknown_property_hint(schema, &name.replace("~1", "/").replace("~0", "~"))) {
        Some(hint) => Err((
            format!("`take` uses `{source}`, which the tool's contract does not have{hint}"),
            "correct the pointer, or add the property to the contract",
        )),
        None => Ok(()),
    }
}

/// Returns a hint if the schema lists its properties and `name` is not one of them.
fn unknown_property_hint(schema: &Value, name: &str) -> Option<String> {
    let known = property_names(schema);
    let is_listed = !known.is_empty() || schema["additionalProperties"] == false;
    (is_listed && !known.contains(&name)).then(|| hint(name, &known))
}
