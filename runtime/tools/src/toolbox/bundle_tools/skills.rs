//! The tools for Agent Skills. A path only selects one of the bundle's stored files, and is never used directly on
//! disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::ports::program::{Program, ProgramEnv, Programs};
use anthill_contracts::ports::tool::{ToolContext, ToolOutput};
use serde_json::Value;

use super::programs;
use crate::toolbox::output::OUTPUT_BYTES_MAX;

/// The file with a skill's instructions.
const INSTRUCTIONS: &str = "SKILL.md";

/// A shell script that runs a command in the directory given as its first argument, because skills refer to
/// files and modules relative to that directory. It merges stderr into stdout, because a skill's validation
/// scripts may report on either.
const IN_DIRECTORY: &str = r#"cd "$0" && export PYTHONPATH="$PWD" && exec "$@" 2>&1"#;

/// Maximum size of a script's arguments. A command that cannot be started would pause the whole job.
const ARGUMENTS_BYTES_MAX: usize = 16 * 1024;

/// Returns one page of a skill's file, or the whole remainder if `needs_whole` is set.
pub(super) fn read(
    texts: &BTreeMap<String, String>,
    args: &Value,
    needs_whole: bool,
) -> Result<String, ToolOutput> {
    const MARKER_BYTES: usize = 128;
    let text = skill_file(texts, args)?;
    let start = text.floor_char_boundary(
        args["offset"]
            .to_string()
            .trim_end_matches(".0")
            .parse()
            .unwrap_or(0),
    );
    if needs_whole || text.len() - start <= OUTPUT_BYTES_MAX {
        return Ok(text[start..].to_owned());
    }
    let end = text.floor_char_boundary(start + OUTPUT_BYTES_MAX - MARKER_BYTES);
    Ok(format!(
        "{}\n[cut at byte {end} of {}; read the rest with `offset` {end}]",
        &text[start..end],
        text.len()
    ))
}

/// Returns a skill's file. The instructions are followed by a list of the other files.
fn skill_file(texts: &BTreeMap<String, String>, args: &Value) -> Result<String, ToolOutput> {
    let (name, path) = skill_and_path(args);
    let prefix = format!("{name}/");
    let files = texts.keys().filter_map(|file| file.strip_prefix(&prefix));
    let others = files
        .filter(|file| *file != INSTRUCTIONS)
        .collect::<Vec<_>>()
        .join(", ");
    let wanted = format!("{prefix}{path}");
    // Many skills are written on file systems that ignore case.
    let similar = || {
        texts
            .iter()
            .find_map(|(file, text)| file.eq_ignore_ascii_case(&wanted).then_some(text))
    };
    match texts.get(&wanted).or_else(similar) {
        Some(text) if path == INSTRUCTIONS && !others.is_empty() => {
            Ok(format!("{text}\n\nOther files: {others}"))
        }
        Some(text) => Ok(text.clone()),
        None => Err(ToolOutput::failure(format!(
            "the skill `{name}` has no such text file; it has: {INSTRUCTIONS}, {others}"
        ))),
    }
}

/// Runs a script of a skill in the sandbox.
pub(super) async fn run(
    host: &Arc<dyn Programs>,
    shell: &Program,
    context: &ToolContext,
    args: &Value,
) -> Result<String, ToolOutput> {
    let (name, path) = skill_and_path(args);
    let folder = format!("skills/{name}");
    let script = context.own.files.files.get(&format!("{folder}/{path}"));
    let Some(script) = script.filter(|_| path.starts_with("scripts/")) else {
        return Err(ToolOutput::failure(format!(
            "the skill `{name}` has no such file in `scripts/`; `read_skill` lists its files"
        )));
    };
    let interpreter = match path.rsplit_once('.').map(|(_, ending)| ending) {
        // Prefer the extension, because a shebang line that ends in CRLF does not work.
        Some("py") => Some("python3"),
        Some("js" | "mjs" | "cjs") => Some("node"),
        _ if script.bytes().starts_with(b"#!") => None,
        _ => Some("sh"),
    };
    let given = args["args"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str);
    if given.clone().any(|word| word.contains('\0')) {
        return Err(ToolOutput::failure(
            "invalid `args`: expected text without NUL characters",
        ));
    }
    if given.clone().map(|word| word.len() + 1).sum::<usize>() > ARGUMENTS_BYTES_MAX {
        return Err(ToolOutput::failure(
            "`args` is too long: pass long texts as `input`",
        ));
    }
    let words = ["-c", IN_DIRECTORY, &folder]
        .into_iter()
        .chain(interpreter)
        .chain([path])
        .chain(given);
    let mut program = shell.clone();
    program.argv.extend(words.map(str::to_owned));
    let process = programs::start(host, &program, context, ProgramEnv::new()).await;
    let input = args["input"].as_str().unwrap_or_default().to_owned();
    programs::read(process.map_err(ToolOutput::not_begun)?, input).await
}

fn skill_and_path(args: &Value) -> (&str, &str) {
    let path = args["path"].as_str().filter(|path| !path.is_empty());
    let path = path.unwrap_or(INSTRUCTIONS).trim_start_matches("./");
    (args["name"].as_str().unwrap_or_default(), path)
}
