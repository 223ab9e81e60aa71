//! Model providers through the real binary: the guide's snippets, request settings, renegotiation, prices and outages.

mod daemon;
mod doctor;
mod key_command;
mod prices;
mod renegotiation;
mod requests;
mod silent_failures;
mod snippets;
mod static_embeddings;

use anthill_kit::cli::Workplace;
use anthill_kit::finished::Finished;
use anthill_kit::model_server::{Call, ModelServer, Protocol, Response, ToolAsk};
use serde_json::{Value, json};

use crate::cli::workplace;

/// An answer that fits the role's contract.
const WORD: &str = r#"{"word": "ants"}"#;

/// A call of the tool that [`Rig::with_tools`] offers.
const SEARCH: ToolAsk<'static> = ToolAsk {
    id: "call_1",
    name: "search",
    args: r#"{"query": "tide"}"#,
};

/// A job with a limit of one dollar, whose one role asks the model `fake/m` on a mock server for a word.
struct Rig {
    server: ModelServer,
    place: Workplace,
}

impl Rig {
    /// Starts the server, and writes the configuration, the bundle and the job.
    fn new(protocol: Protocol, answer: impl Fn(&Call) -> Response + Send + Sync + 'static) -> Self {
        let server = ModelServer::start(answer);
        let place = word_job();
        server.configure(&place, protocol, "");
        Self { server, place }
    }

    /// Returns a rig whose server always answers with a word.
    fn answering(protocol: Protocol) -> Self {
        Self::new(protocol, |call| call.says(WORD))
    }

    /// Gives the role the tools `search` and `read_file`, and these lines under `anthill:`.
    fn with_tools(self, lines: &str) -> Self {
        write_role(&self.place, "tools: [search, read_file]\n", lines);
        self
    }

    /// Appends to a file. The configuration ends in the provider's table, and the job in `[work]`.
    fn with(self, file: &str, lines: &str) -> Self {
        self.place
            .write(file, format!("{}{lines}\n", self.place.read(file)));
        self
    }

    /// Runs a command with the configuration.
    fn command(&self, arguments: &[&str]) -> Finished {
        self.place
            .run(["--config", "anthill.toml"].iter().chain(arguments))
    }

    fn run(&self) -> Finished {
        self.command(&["run", "job.toml"])
    }

    /// Returns the only job, as `job show --json` prints it.
    fn shown(&self) -> Value {
        self.command(&["job", "show", "job_", "--json"]).json()
    }
}

/// Returns a folder with the bundle `word`, one document and `job.toml`.
fn word_job() -> Workplace {
    let place = workplace();
    place.write("word/bundle.toml", "name = \"word\"\n");
    write_role(&place, "", "");
    let contract = json!({
        "type": "object",
        "required": ["word"],
        "properties": { "word": { "type": "string" } },
        "additionalProperties": false,
    });
    place.write("word/contracts/word.json", contract.to_string());
    place.write("docs/tides.md", "The tide comes in twice a day.\n");
    place.write(
        "job.toml",
        "name = \"word\"\ngoal = \"Say a word.\"\nbundle = \"word\"\nmodel = \"fake/m\"\ninputs = [{ path = \"docs\" }]\n\
         [budget]\nusd = 1.0\n[work]\n",
    );
    place
}

fn write_role(place: &Workplace, top: &str, own: &str) {
    let role =
        format!("---\nname: teller\n{top}anthill:\n  input: none\n  output: word\n{own}\n---\nSay a word.\n");
    place.write("word/roles/teller.md", role);
}

/// Calls one tool, then answers.
fn search_once(call: &Call) -> Response {
    if call.tool_outcomes().is_empty() {
        call.asks(&[SEARCH])
    } else {
        call.says(WORD)
    }
}

/// Returns an error response with this status and message.
fn error(status: u16, message: &str) -> Response {
    Response::json(status, &json!({ "error": { "message": message } }))
}

/// Returns the output limit of a request, under any of its names.
fn limit(call: &Call) -> Option<u64> {
    let names = ["max_tokens", "max_completion_tokens", "max_output_tokens"];
    names.iter().find_map(|name| call.body()[name].as_u64())
}

/// Checks that a command failed, and returns both of its streams.
#[track_caller]
fn failed(finished: &Finished) -> String {
    let output = finished.stdout() + &finished.stderr();
    assert!(finished.exit().is_some_and(|code| code != 0), "{output}");
    output
}

#[track_caller]
fn assert_mentions(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "`{part}` is missing from: {text}");
    }
}
