//! Tests against third-party servers: llama.cpp with a scripted model, and the `LiteLLM` proxy in front of it.
//!
//! Both come from `PyPI` and are pinned in `tests/counterparts/requirements.txt`. `.ci/run` installs them and sets
//! `ANTHILL_COUNTERPARTS` to make them mandatory. Otherwise, if they are missing, the tests print a notice and pass, so
//! that a compiler is enough to run the suite. To install them:
//!
//! ```sh
//! python3 -m venv target/counterparts/venv
//! target/counterparts/venv/bin/pip install -r tests/counterparts/requirements.txt
//! ```
//!
//! The providers' mocks cover what the protocols specify; these tests cover what real servers do. The scripted model
//! (`tests/counterparts/scripted_model.py`) needs no weights and always returns the same sentence, which it also claims
//! and quotes for every document. Such quotes are fabricated, which gives the critic something to reject.

mod budgets;
mod consistency;
mod faults;
mod jobs;
mod providers;
mod rejections;
mod servers;

use anthill_kit::cli::Workplace;
use anthill_kit::finished::Finished;
use servers::Server;
pub(crate) use servers::{identity_provider, tool, trace_collector};

use crate::cli::workplace;

/// What the scripted model says, claims and quotes, and the name that it gives every document.
const SENTENCE: &str = "Hello from the scripted llama.";

/// A way to the scripted model, or to an answer of the proxy itself.
#[derive(Clone, Copy)]
struct Way<'a> {
    /// The protocol, as the configuration names it.
    kind: &'static str,
    /// Where it begins, without a path.
    url: &'a str,
    key: &'a str,
    model: &'static str,
}

impl<'a> Way<'a> {
    /// To llama.cpp.
    fn llama(server: &'a Server, kind: &'static str) -> Self {
        Self {
            kind,
            url: &server.url,
            key: &server.key,
            model: "scripted",
        }
    }

    /// Through `LiteLLM`.
    fn litellm(server: &'a Server, kind: &'static str, model: &'static str) -> Self {
        Self {
            kind,
            url: &server.url,
            key: &server.key,
            model,
        }
    }

    /// A folder with a configuration that knows the way as the provider `peer`; `more` are further lines of it.
    fn place(&self, more: &str) -> Workplace {
        let place = workplace().with_variable("PEER_KEY", self.key);
        let kind = self.kind;
        let url = self.url;
        let provider = "[models.providers.peer]\nkey_env = \"PEER_KEY\"\nretry_wait_first = \"10ms\"\n";
        place.write(
            "anthill.toml",
            format!("{provider}kind = \"{kind}\"\nbase_url = \"{url}\"\n{more}"),
        );
        place
    }

    /// Runs a job on it.
    fn run(&self, place: &Workplace, job: &str, options: &[&str]) -> Finished {
        let model = format!("peer/{}", self.model);
        let run = ["--config", "anthill.toml", "run", job, "--model", &model];
        place.run(run.iter().chain(options))
    }
}

/// Goes on with the only job.
fn resume(place: &Workplace, options: &[&str]) -> Finished {
    let resume = ["--config", "anthill.toml", "job", "resume", "job_"];
    place.run(resume.iter().chain(options))
}

/// A job over two documents, one at a time: the first says what the model says of every document, the second does not.
fn write_greeting(place: &Workplace) {
    let job = "name = \"greeting\"\ngoal = \"What does the llama say?\"\n[[inputs]]\npath = \"docs\"\n";
    place.write(
        "job.toml",
        format!("{job}[work]\nworkers_max = 1\nanswer_tokens_max = 2000\n"),
    );
    place.write(
        format!("docs/{SENTENCE}"),
        format!("A note about greetings. {SENTENCE} That is all.\n"),
    );
    place.write("docs/tides.md", "# Tides\n\nThe tide comes twice a day.\n");
}
