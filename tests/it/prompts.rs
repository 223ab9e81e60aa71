//! Prompt contents, tested with a mock model that knows only its request.

use anthill_kit::cli::Workplace;
use anthill_kit::finished::Finished;
use anthill_kit::model_server::{ModelServer, Protocol};
use anthill_kit::reading_model::{self, Act, Reading};
use serde_json::Value;

mod answers;
mod chats;
mod cluster;
mod golden;
mod learning;
mod paging;

const MODEL: [&str; 4] = ["--config", "anthill.toml", "--model", "fake/m"];

/// A directory with a configuration for the model `fake/m`.
struct Project {
    model: ModelServer,
    place: Workplace,
}

impl Project {
    fn new(act: impl Fn(&Reading<'_>) -> Act + Send + Sync + 'static) -> Self {
        let project = Self {
            model: reading_model::start(act),
            place: Workplace::default(),
        };
        project.configure("");
        project
    }

    fn configure(&self, tables: &str) {
        let unsampled = "[knowledge]\ncontrol_share = 0.0\naudit_share = 0.0\n";
        self.model
            .configure(&self.place, Protocol::Openai, &format!("{unsampled}{tables}"));
    }

    fn set_window(&self, tokens: usize) {
        self.configure(&format!("[models.options.\"fake/m\"]\ncontext_tokens = {tokens}"));
    }

    /// Writes a role of the bundle `b`.
    fn role(&self, name: &str, front_matter: &str, prompt: &str) {
        self.place.write("b/bundle.toml", "name = 'b'");
        self.place.write(
            format!("b/roles/{name}.md"),
            format!("---\ndescription: The {name}.\n{front_matter}\n---\n{prompt}"),
        );
    }

    /// Writes a tool of that bundle, which returns a text.
    fn tool(&self, name: &str, result: &str) {
        self.place.write(format!("b/programs/{name}.txt"), result);
        let tool = format!(
            "description = 'Looks it up.'\neffect = 'read'\nprogram = ['cat', 'programs/{name}.txt']"
        );
        self.place.write(format!("b/tools/{name}.toml"), tool);
    }

    /// Runs that bundle.
    fn run(&self, flags: &[&str]) -> Finished {
        let command = ["run", "b", "--goal", "Do it.", "--out", "out", "--quiet"];
        self.place.run(command.iter().chain(&MODEL).chain(flags))
    }

    fn chat(&self, agent: &str, message: &str) -> Finished {
        self.place
            .run_with_input(["chat", agent, "--key", "k"].iter().chain(&MODEL), message)
    }

    fn result(&self) -> String {
        let mut files = ["out/b.md", "out/b.txt", "out/b.json", "out/b.csv"].into_iter();
        self.place.read(
            files
                .find(|file| self.place.path(file).exists())
                .expect("the job has a result"),
        )
    }

    /// Returns the warnings of the newest job.
    fn warnings(&self) -> String {
        let jobs = self.place.run(["job", "list", "--json"]).json();
        let warnings = jobs["jobs"][0]["warnings"].as_array().into_iter().flatten();
        warnings.filter_map(Value::as_str).collect::<Vec<_>>().join("\n")
    }

    fn pages(&self) -> Vec<String> {
        self.model.calls().iter().map(reading_model::page).collect()
    }
}

/// Returns a text of about this many bytes that starts and ends with a code word.
fn report(name: impl std::fmt::Display, bytes: usize) -> String {
    format!(
        "KEY-{name}a {}KEY-{name}z",
        "Die Miete wäre höher.\n".repeat(bytes / 24)
    )
}
