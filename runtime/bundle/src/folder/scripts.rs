//! Finds the script in a command, to check that the bundle contains it.
//!
//! A program sees only a copy of `programs/`, so a script elsewhere in the project would be missing at run
//! time.

use std::path::{Path, PathBuf};

use super::PROGRAMS;

const SCRIPT_EXTENSIONS: &str =
    "py sh bash zsh js mjs cjs ts mts rb pl php lua R r awk sed jq jar java go ps1";

/// Programs that start another command, or that take a script after a subcommand such as `run`.
const LAUNCHERS: &str = "env nice timeout uv uvx poetry pipenv pdm npx pnpm yarn deno bun go java pwsh";

/// The folders of installed software, which every program may read.
const SYSTEM_FOLDERS: [&str; 6] = ["/usr", "/bin", "/sbin", "/lib", "/opt", "/nix"];

/// Returns the script that a command runs if the sandbox would hide it, that is, if it is outside `programs/`, the
/// system folders and `readable`.
pub(super) fn unreadable_script<'a>(argv: &'a [String], readable: &[PathBuf]) -> Option<&'a str> {
    let words: Vec<&str> = argv.iter().map(String::as_str).collect();
    let script = find_script(&words)?;
    let path = Path::new(script.trim_start_matches("./"));
    let is_readable = path.starts_with(PROGRAMS)
        || SYSTEM_FOLDERS.iter().any(|folder| path.starts_with(folder))
        || readable.iter().any(|folder| path.starts_with(folder));
    (!is_readable).then_some(script)
}

fn find_script<'a>(words: &[&'a str]) -> Option<&'a str> {
    let (program, arguments) = words.split_first()?;
    let name = program.rsplit('/').next().unwrap_or(program);
    match name.trim_end_matches(|letter: char| letter.is_ascii_digit() || letter == '.') {
        "sh" | "bash" | "dash" | "zsh" | "ksh" => match arguments {
            // A command without shell syntax can be checked like any other.
            ["-c", command, ..] if !command.contains(|letter| "$;&|<>()`'\"*\n".contains(letter)) => {
                find_script(&command.split_whitespace().collect::<Vec<_>>())
            }
            _ => script_argument(arguments, "cs"),
        },
        "python" | "pypy" => script_argument(arguments, "cm"),
        "node" | "nodejs" | "tsx" | "ts-node" | "ruby" | "perl" | "lua" | "Rscript" => {
            script_argument(arguments, "eEp")
        }
        "php" => script_argument(arguments, "r"),
        "awk" | "gawk" | "mawk" | "sed" | "jq" => {
            let mut pairs = arguments.windows(2);
            pairs.find_map(|pair| matches!(pair[0], "-f" | "--file" | "--from-file").then_some(pair[1]))
        }
        name if LAUNCHERS.split(' ').any(|launcher| launcher == name) => {
            let mut words = arguments
                .iter()
                .copied()
                .take_while(|word| !matches!(*word, "-c" | "-e" | "-m" | "eval"));
            words.find(|word| has_extension(word) || word.trim_start_matches("./").starts_with("programs/"))
        }
        _ => {
            (program.contains('/') && !program.starts_with('/') && has_extension(program)).then_some(program)
        }
    }
}

/// Returns the script among an interpreter's arguments, or `None` if the code is given inline. `inline` lists
/// the letters of the options that take inline code, such as `c` for `-c`.
fn script_argument<'a>(arguments: &[&'a str], inline: &str) -> Option<&'a str> {
    for (index, word) in arguments.iter().enumerate() {
        let is_inline = match word.strip_prefix('-') {
            Some("" | "-eval" | "-print") => true,
            Some(letters) => !letters.starts_with('-') && letters.ends_with(|letter| inline.contains(letter)),
            // After an option, a plain word may be that option's value.
            None if index == 0 || has_extension(word) || word.contains('/') => return Some(word),
            None => false,
        };
        if is_inline {
            return None;
        }
    }
    None
}

fn has_extension(word: &str) -> bool {
    let extension = word.rsplit_once('.').map(|(_, extension)| extension);
    let is_path = !word.starts_with('-') && !word.contains(['=', ':']);
    is_path && SCRIPT_EXTENSIONS.split(' ').any(|known| Some(known) == extension)
}

#[cfg(test)]
mod tests;
