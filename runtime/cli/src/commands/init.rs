//! `anthill init`: writes one of the examples as a starting point.

use std::fs;
use std::path::Path;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use clap::ValueEnum;
use serde_json::json;

use crate::commands::GlobalOptions;
use crate::console::{CommandFailure, Console};
use crate::write_file::write_whole;
use crate::{blocking, invocation};

/// The projects that `anthill init` writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Template {
    /// A bundle with programs, a check and an eval
    Todo,
    /// One role that labels each row of a table
    Rows,
    /// A lead that delegates to other agents
    Team,
    /// An agent to talk to, with notes and reminders
    Chat,
    /// Your own Python code as a durable agent
    Worker,
}

/// Embeds files from a directory under `examples`, as (name, content) pairs.
macro_rules! example {
    ($dir:literal: $($file:literal),+) => {
        &[$(($file, include_str!(concat!("../../../../examples/", $dir, "/", $file)))),+]
    };
}
pub(super) use example;

impl Template {
    const fn files(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Todo => example!("todo":
                "bundle.toml", "job.toml", "plans/default.toml", "roles/finder.md", "roles/collector.md",
                "programs/find.awk", "programs/collect.sh", "programs/check.sh", "evals/notes.toml",
                "notes/garden.md", "notes/meeting.txt"),
            Self::Rows => example!("templates/rows": "classify.md", "tickets.csv", "script.toml"),
            Self::Team => {
                example!("team": "lead.md", "market.md", "operations.md", "researcher.md", "script.toml")
            }
            Self::Chat => example!("templates/chat": "assistant.md", "script.toml"),
            Self::Worker => example!("templates/worker": "worker.py", "job.toml"),
        }
    }

    /// Returns the arguments of the command that runs this template.
    fn command(self, dir: &Path) -> String {
        let file = |name: &str| invocation::quote_path(&dir.join(name));
        let model = format!("--model scripted/{}", file("script.toml"));
        match self {
            Self::Todo | Self::Worker => format!("run {}", file("job.toml")),
            Self::Rows => format!(
                "run {} --rows {} {model}",
                file("classify.md"),
                file("tickets.csv")
            ),
            Self::Team => format!(
                "run {} --goal 'Should we open a bakery at the station?' {model}",
                invocation::quote_path(dir)
            ),
            Self::Chat => format!("chat {} {model}", file("assistant.md")),
        }
    }
}

/// Returns the default directory of each non-default template, in the form of clap's `default_value_ifs`.
pub(super) fn default_directories() -> [(&'static str, &'static str, &'static str); 4] {
    ["rows", "team", "chat", "worker"].map(|name| ("template", name, name))
}

/// Writes a template, unless one of its files exists.
pub(super) fn init(
    common: &GlobalOptions,
    dir: &Path,
    template: Template,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let refused = |path: &Path, error: &dyn std::fmt::Display| {
        let message = format!("cannot write `{}`: {error}", path.display());
        CommandFailure::from(UserError::new(&codes::OUTPUT_NOT_WRITABLE, message))
    };
    let paths: Vec<_> = template.files().iter().map(|(path, _)| dir.join(path)).collect();
    if let Some(path) = paths.iter().find(|path| path.symlink_metadata().is_ok()) {
        return Err(refused(path, &"it already exists; choose another directory"));
    }
    for (path, (_, text)) in paths.iter().zip(template.files()) {
        let parent = path.parent().unwrap_or(dir);
        fs::create_dir_all(parent).map_err(|error| refused(parent, &error))?;
        blocking::block_on(write_whole(path, text.as_bytes()))?;
    }
    let next = common.invocation().command(&template.command(dir));
    if console.is_json() {
        console.document(&json!({ "files": paths, "next": next }))?;
        return Ok(0);
    }
    for path in &paths {
        console.line(path.display())?;
    }
    match template {
        Template::Todo
            if Template::from_str(&dir.to_string_lossy(), true).is_ok_and(|named| named != template) =>
        {
            console.line("\nThis is the template `todo`; `--template NAME` selects another.")?;
        }
        Template::Todo => {}
        Template::Worker => console.line(format!(
            "\nInstall the `anthill_sdk` wheel of a release, or in a clone run `pip install ./runtime/sdk/python`.\n\
             Then start these here, each in its own terminal:\n  {}\n  python3 {}",
            common.invocation().command("serve"),
            invocation::quote_path(&dir.join("worker.py"))
        ))?,
        _ => {
            console.line("\nThe script has canned responses. For real ones, use `--model PROVIDER/NAME`.")?;
        }
    }
    console.line(format!("\nnext: {next}"))?;
    Ok(0)
}
