//! Tools and checks that are Python functions. Each becomes a program, which calls the function through a small script.

mod signature;

use anthill_contracts::digest::Blob;
use anthill_contracts::job::bundle::CheckSpec;
use anthill_contracts::ports::program::{Program, ProgramFiles};
use anthill_contracts::text_file;

use super::{BundleDiagnostic, BundleReader, PROGRAMS, TOOLS, ToolFile};
use crate::front_matter::CheckSetting;
use crate::parse_file;

/// The path of the wrapper script among a bundle's programs.
pub(super) const WRAPPER_SCRIPT: &str = "programs/_anthill.py";

/// The prefix of a comment that holds one line of the tool's TOML definition.
const SETTING_PREFIX: &str = "anthill:";

/// Whether a file is `tools/NAME.py` and defines the function `NAME`.
pub fn defines_function(path: &str, bytes: &[u8]) -> bool {
    let name = path
        .strip_prefix("tools/")
        .and_then(|name| name.strip_suffix(".py"));
    name.is_some_and(|name| {
        signature::find_definition(&decode_source(bytes), &name.replace('-', "_")).is_some()
    })
}

fn decode_source(bytes: &[u8]) -> String {
    text_file::decode(bytes.to_vec())
        .unwrap_or_default()
        .replace("\r\n", "\n")
}

/// Extracts the tool's TOML definition from a file's comments, preserving line numbers.
fn extract_settings(source: &str) -> String {
    let setting = |line: &'_ str| {
        Some(
            line.trim_start()
                .strip_prefix('#')?
                .trim_start()
                .strip_prefix(SETTING_PREFIX)?
                .to_owned(),
        )
    };
    source
        .lines()
        .map(|line| setting(line).unwrap_or_default() + "\n")
        .collect()
}

impl BundleReader<'_> {
    /// Returns (path, name, TOML settings, definition) for each `tools/NAME.py` that has no TOML file beside it.
    pub(super) fn python_tools(&mut self) -> Vec<(String, String, String, ToolFile)> {
        let mut tools = Vec::new();
        for (path, name, bytes) in self.files_in(TOOLS, ".py") {
            let source = decode_source(bytes);
            let found = signature::find_definition(&source, &name.replace('-', "_"));
            let Some((line, text)) =
                found.filter(|_| !self.files.contains_key(&format!("{TOOLS}/{name}.toml")))
            else {
                continue;
            };
            let settings = extract_settings(&source);
            match build_tool_file(&name, &settings, line, text) {
                Ok(file) => {
                    self.add_python_files([(path.clone(), Blob::new(bytes.to_vec()))]);
                    tools.push((path, name, settings, file));
                }
                Err((line, message, remedy)) => {
                    let error = BundleDiagnostic {
                        file: path,
                        line,
                        message,
                        remedy: remedy.to_owned(),
                    };
                    self.parsed.warnings.push(error.clone());
                    self.invalid_functions.insert(name, error);
                }
            }
        }
        tools
    }

    /// Turns each check that is named `programs/NAME.py` into a program.
    pub(super) fn resolve_python_checks(&mut self, checks: &mut Vec<CheckSetting>, line: usize) {
        checks.retain_mut(|CheckSetting(check)| {
            let CheckSpec::Native(path) = check else { return true };
            let Some(stem) = path.strip_suffix(".py") else { return true };
            let name = stem.rsplit('/').next().unwrap_or(stem).to_owned();
            let expected = format!("{PROGRAMS}/{name}.py");
            let Some(bytes) = self.files.get(&expected).filter(|_| path.trim_start_matches("./") == expected) else {
                let remedy = format!("save the check as `{expected}` beside the roles, and list it by that path");
                self.error(line, format!("the check `{path}` is not a file in `{PROGRAMS}/`"), remedy);
                return false;
            };
            let function = name.replace('-', "_");
            if signature::find_definition(&decode_source(bytes), &function).is_none() {
                let remedy = format!("define `def {function}(answer):`, or run a script as `{{program: [python3, {expected}]}}`");
                self.error(line, format!("`{expected}` has no function `{function}`"), remedy);
            }
            self.add_python_files([]);
            *check = CheckSpec::Program(Program::new(["python3", WRAPPER_SCRIPT, "check", &name].map(str::to_owned).into()));
            true
        });
    }

    /// Adds the wrapper script and `more` to the files that programs can read.
    fn add_python_files(&mut self, more: impl IntoIterator<Item = (String, Blob)>) {
        let caller = (
            WRAPPER_SCRIPT.to_owned(),
            Blob::new(include_bytes!("python/call.py").to_vec()),
        );
        let mut files = self.parsed.files.files.clone();
        for (path, blob) in more.into_iter().chain([caller]) {
            self.parsed.bundle.files.insert(path.clone(), blob.digest());
            files.insert(path, blob);
        }
        self.parsed.files = ProgramFiles::new(files);
    }
}

/// Builds the `ToolFile` for a Python function. An error is (line, message, remedy).
fn build_tool_file(
    name: &str,
    settings: &str,
    line: usize,
    text: &str,
) -> Result<ToolFile, (usize, String, &'static str)> {
    let signature = signature::parse(text).map_err(|(message, remedy)| (line, message, remedy))?;
    if !settings.contains("effect") {
        let remedy =
            "add the comment `# anthill: effect = \"read\"`, or `\"irreversible\"` if it changes something";
        return Err((line, "the tool does not declare its effect".to_owned(), remedy));
    }
    let text = format!(
        "{settings}description = \"\"\nprogram = [\"python3\", \"{WRAPPER_SCRIPT}\", \"tool\", {name:?}]\n"
    );
    let mut file: ToolFile = parse_file::parse_toml(&text)
        .map_err(|misread| (misread.line, misread.message, misread.code.remedy))?;
    file.description = signature.description;
    file.arguments.get_or_insert(signature.arguments);
    Ok(file)
}

#[cfg(test)]
mod tests;
