//! Tests of jobs against a mock vendor that rejects and bills requests as real vendors do.

use anthill_kit::cli::Workplace;
use anthill_kit::finished::Finished;
use anthill_kit::vendor::{Prompt, Reply, Vendor};
use serde_json::{Value, json};

mod cache_benchmark;
mod caching;
mod history;
mod limits;
mod protocols;
mod seeded;

const RUN: [&str; 5] = ["run", "job.toml", "--quiet", "--config", "anthill.toml"];
const RESUME: [&str; 6] = ["job", "resume", "job", "--quiet", "--config", "anthill.toml"];

/// The exit code of a job that paused at its budget.
const PAUSED: Option<i32> = Some(3);

/// A final answer that fits the default contract.
const ANSWER: &str = r#"{"verdict":"calm"}"#;

/// A job with a bundle whose only role is `worker`, and the vendor that serves it.
struct Job {
    vendor: Vendor,
    place: Workplace,
}

impl Job {
    /// One agent that may read files and answers by a contract. `more` holds further tables of the job file.
    fn agent(vendor: Vendor, model: &str, more: &str) -> Self {
        let job = Self::new(vendor, model, &format!("kind = \"agent\"\n{more}"));
        job.role(
            "tools: [read_file]\nanthill: {input: none, output: answer}",
            "Read the logs.",
        );
        job.contract(&json!({ "type": "object", "properties": { "verdict": { "type": "string" } }, "required": ["verdict"] }));
        job
    }

    /// A map of agents without tools over this many items.
    fn map(vendor: Vendor, model: &str, items: usize, more: &str) -> Self {
        let items: Vec<String> = (0..items).map(|item| format!("harbor {item}")).collect();
        let join = "[[plan.nodes]]\nid = \"all\"\nkind = \"reduce\"\nrole = \"join\"\ndeps = [\"work\"]";
        let job = Self::new(
            vendor,
            model,
            &format!("kind = \"map\"\nitems = {items:?}\n{join}\n{more}"),
        );
        job.role("anthill: {input: item, output: text}", "Describe the harbor.");
        job
    }

    fn new(vendor: Vendor, model: &str, rest: &str) -> Self {
        let place = crate::cli::workplace();
        place.write("anthill.toml", vendor.config(""));
        place.write("bundle/bundle.toml", "name = \"sea\"\n");
        place.write("logs/index.md", "The sea was calm.\n");
        place.write(
            "job.toml",
            format!(
                "name = \"job\"\ngoal = \"How was the sea?\"\nmodel = \"{model}\"\nshape = \"plan\"\nbundle = \"bundle\"\n\
                 inputs = [{{path = \"logs\"}}]\nknowledge = {{use = false}}\n\
                 [[plan.nodes]]\nid = \"work\"\nrole = \"worker\"\n{rest}\n"
            ),
        );
        Self { vendor, place }
    }

    fn role(&self, front_matter: &str, system: &str) {
        self.place.write(
            "bundle/roles/worker.md",
            format!("---\n{front_matter}\n---\n{system}\n"),
        );
    }

    fn contract(&self, schema: &Value) {
        self.place
            .write("bundle/contracts/answer.json", schema.to_string());
    }

    /// Writes the files that [`read`] asks for.
    fn with_logs(self, count: usize, bytes: usize) -> Self {
        for number in 0..count {
            self.place
                .write(format!("logs/day{number}.md"), prose(number, bytes));
        }
        self
    }

    /// Adds keys to the configuration of each provider.
    fn with_provider_keys(self, keys: &str) -> Self {
        self.place.write("anthill.toml", self.vendor.config(keys));
        self
    }

    fn run(&self) -> Finished {
        self.place.run(RUN)
    }

    fn resume(&self, budget: &str) -> Finished {
        self.place.run(RESUME.iter().chain(&["--budget", budget]))
    }

    /// Returns the `job` object of `job show --json`.
    fn shown(&self) -> Value {
        self.place.run(["job", "show", "job", "--json"]).json()["job"].take()
    }

    fn result(&self) -> String {
        self.place.read("anthill-out/job/job.json")
    }

    /// Asserts that the job succeeded and booked exactly the vendor's bill, and returns [`Job::shown`].
    #[track_caller]
    fn check_bill(&self) -> Value {
        let shown = self.shown();
        assert_eq!(shown["status"], "succeeded", "{shown}");
        assert_eq!(shown["spent"]["usd_micro"], self.vendor.bill(), "{shown}");
        assert_eq!(shown["billing"]["at_bound"]["usd_micro"], 0, "{shown}");
        shown
    }

    /// Asserts that the vendor rejected nothing but `max_tokens`, which a client cannot know to avoid.
    #[track_caller]
    fn check_accepted(&self) {
        let mut refusals = self.vendor.refusals();
        refusals.retain(|refusal| !refusal.contains("'max_tokens'"));
        assert_eq!(refusals, [""; 0]);
    }
}

/// Returns this many bytes of text that differs by `number`.
fn prose(number: usize, bytes: usize) -> String {
    let words =
        (0..).map(|hour| format!("At hour {hour} of day {number} the wind was light and the sea was calm. "));
    words
        .flat_map(String::into_bytes)
        .take(bytes)
        .map(char::from)
        .collect()
}

fn read(number: usize) -> (&'static str, Value) {
    ("read_file", json!({ "path": format!("day{number}.md") }))
}

/// A model that reads `count` logs, `per_reply` at a time, and then answers.
fn reader(prompt: &Prompt, count: usize, per_reply: usize) -> Reply {
    let mut unread = (0..count)
        .filter(|number| !prompt.mentions(&format!("day{number}.md")))
        .peekable();
    match unread.peek() {
        Some(_) => Reply::calls(unread.take(per_reply).map(read)),
        None => Reply::text(ANSWER),
    }
}
