//! Compares the bill of a chat, a tool loop, a table and a team with that of a hand-written client that caches
//! perfectly.
//!
//! That client sends only the role's prompt, the tools, the messages and the results. It sends one request at a time,
//! and sets a cache marker wherever a later request can read it. `--nocapture` prints the ratios.

use std::time::Duration;

use anthill_kit::cli::Workplace;
use anthill_kit::vendor::{Api, Prompt, Rates, Reply, Vendor};
use serde_json::{Value, json};

use super::prose;

const RATIO_MAX: f64 = 1.15;

/// A request of the hand-written client: its system prompt, its tools, and its turns by role.
struct Request<'a> {
    system: &'a str,
    tools: &'a [Value],
    turns: &'a [(&'a str, String)],
    /// Whether the next request repeats these turns.
    continues: bool,
}

impl Request<'_> {
    /// Tool calls and results are written as text, which the vendor counts alike.
    fn body(&self, api: Api) -> Value {
        let block = |text: &str, is_marked: bool| match (api, is_marked) {
            (Api::Messages, true) => json!([{ "type": "text", "text": text, "cache_control": {} }]),
            (_, true) => json!([{ "type": "text", "text": text, "prompt_cache_breakpoint": {} }]),
            (_, false) => text.into(),
        };
        // One marker reads what the previous request wrote, and one writes for the next.
        let is_marked =
            |at: usize| at + 3 == self.turns.len() || self.continues && at + 1 == self.turns.len();
        let turns = self.turns.iter().enumerate();
        let turns = turns.map(|(at, (role, text))| (*role, block(text, is_marked(at))));
        let turns = [("system", block(self.system, true))].into_iter().chain(turns);
        let turns: Vec<Value> = turns
            .map(|(role, content)| json!({ "role": role, "content": content }))
            .collect();
        let mut body = json!({ "model": api.model(), "prompt_cache_options": { "mode": "explicit" }, "messages": turns, "input": turns });
        if !self.tools.is_empty() {
            body["tools"] = self.tools.into();
        }
        body
    }
}

/// Runs a workload in each protocol, and compares its bill with that of these requests and the same output.
fn compare(
    name: &str,
    ideal: &[Request<'_>],
    model: fn(&Prompt) -> Reply,
    run: impl Fn(&Workplace, &[&str]),
) {
    for api in Api::ALL {
        let vendor = Vendor::start(model).with_prefill(Duration::from_millis(20));
        let place = Workplace::default();
        place.write("anthill.toml", vendor.config(""));
        run(&place, &["--config", "anthill.toml", "--model", api.model()]);
        assert_eq!(
            vendor.try_count(),
            ideal.len(),
            "{name}, {api:?}: {:?}",
            vendor.refusals()
        );
        let output: u64 = vendor
            .tries()
            .iter()
            .map(|paid| paid.usage.output * Rates::SHORT.output)
            .sum();
        let target = match api {
            Api::Chat => "/v1/chat/completions",
            Api::Responses => "/v1/responses",
            Api::Messages => "/v1/messages",
        };
        let bodies: Vec<Value> = ideal.iter().map(|request| request.body(api)).collect();
        let prompts = Vendor::price_of_prompts(target, &bodies);
        let ratio = vendor.bill() as f64 / (prompts + output) as f64;
        let of_prompts = (vendor.bill() - output) as f64 / prompts as f64;
        eprintln!(
            "{name}, {api:?}: {ratio:.2} times the hand-written client's bill; prompts alone {of_prompts:.2}"
        );
        // A ratio well below 1 would mean that the hand-written client misses the cache.
        assert!((0.98..=RATIO_MAX).contains(&ratio), "{name}, {api:?}: {ratio}");
    }
}

/// A role's prompt of 2 000 tokens.
fn handbook() -> String {
    prose(0, 8000).trim_end().to_owned()
}

fn conversation<'a>(system: &'a str, tools: &'a [Value], turns: &'a [(&'a str, String)]) -> Vec<Request<'a>> {
    let lengths = (1..=turns.len()).step_by(2);
    let requests = lengths.map(|length| Request {
        system,
        tools,
        turns: &turns[..length],
        continues: length + 2 <= turns.len(),
    });
    requests.collect()
}

#[test]
fn a_chat_of_eight_turns() {
    let questions = || (1..=8).map(|number| prose(number, 150));
    let turns: Vec<_> = questions()
        .flat_map(|question| [("user", question), ("assistant", prose(9, 600))])
        .collect();
    let system = handbook();
    compare(
        "chat",
        &conversation(&system, &[], &turns),
        |_| Reply::text(prose(9, 600)),
        |place, flags| {
            place.write(
                "agent.md",
                format!("---\ndescription: Chats.\ntools: []\n---\n{system}"),
            );
            let typed: String = questions().map(|question| question + "\n").collect();
            place
                .run_with_input(["chat", "agent.md", "--key", "k"].iter().chain(flags), &typed)
                .ok();
        },
    );
}

#[test]
fn a_tool_loop_of_twenty_steps() {
    let arguments = json!({ "type": "object", "properties": { "day": { "type": "integer" } } });
    let tools = [json!({ "name": "log", "description": "Returns a day's log.", "input_schema": arguments })];
    let steps = (0..19).flat_map(|day| {
        [
            ("assistant", json!({ "day": day }).to_string()),
            ("user", prose(1, 2000)),
        ]
    });
    let turns: Vec<_> = [("user", "How was the sea?".to_owned())]
        .into_iter()
        .chain(steps)
        .collect();
    let system = handbook();
    let model = |prompt: &Prompt| match prompt.result_count() {
        19 => Reply::text("Calm."),
        day => Reply::calls([("log", json!({ "day": day }))]),
    };
    compare(
        "tool loop",
        &conversation(&system, &tools, &turns),
        model,
        |place, flags| {
            place.write(
                "b/roles/agent.md",
                format!("---\ntools: [log]\nanthill: {{input: none}}\n---\n{system}"),
            );
            let program = json!(["printf", prose(1, 2000)]);
            let tool = "description = \"Returns a day's log.\"\neffect = 'pure'\narguments = { type = 'object', properties.day.type = 'integer' }";
            place.write("b/tools/log.toml", format!("{tool}\nprogram = {program}"));
            place.write(
                "job.toml",
                "name = 'sea'\ngoal = 'How was the sea?'\nbundle = 'b'\nwork.steps_per_task_max = 50",
            );
            place.run(["run", "job.toml"].iter().chain(flags)).ok();
        },
    );
}

#[test]
fn a_table_of_two_hundred_rows() {
    let rows: Vec<_> = (0..200).map(|number| [("user", prose(number, 200))]).collect();
    let system = handbook() + "\nAnswer in JSON with the field `sea`: calm or rough.";
    let schema =
        json!({ "type": "object", "properties": { "sea": { "type": "string", "enum": ["calm", "rough"] } } });
    let system = format!("{system}{schema}");
    let ideal: Vec<_> = rows
        .iter()
        .flat_map(|row| conversation(&system, &[], row))
        .collect();
    compare(
        "table",
        &ideal,
        |_| Reply::text(r#"{"sea": "calm"}"#),
        |place, flags| {
            place.write(
                "agent.md",
                format!(
                    "---\nanthill: {{fields: {{sea: [calm, rough]}}}}\n---\n{} {{{{ log }}}}",
                    handbook()
                ),
            );
            place.write(
                "logs.csv",
                rows.iter()
                    .fold("log".to_owned(), |csv, [(_, row)]| csv + "\n" + row),
            );
            place
                .run(["run", "agent.md", "--rows", "logs.csv"].iter().chain(flags))
                .ok();
        },
    );
}

#[test]
fn siblings_share_a_cached_prompt_and_the_lead_keeps_its_own() {
    for api in [Api::Messages, Api::Responses] {
        let vendor = Vendor::start(|prompt| match prompt.result_count() {
            0 if prompt.mentions("You lead.") => {
                Reply::calls((0..12).map(|day| ("delegate", json!({ "task": format!("Day {day}.") }))))
            }
            _ => Reply::text("Calm."),
        })
        .with_prefill(Duration::from_millis(100));
        let place = Workplace::default();
        place.write("anthill.toml", vendor.config(""));
        place.write(
            "team/lead.md",
            "---\nanthill: {delegates: [reader]}\n---\nYou lead.",
        );
        place.write(
            "team/reader.md",
            format!("---\ndescription: Reads.\ntools: []\n---\n{}", handbook()),
        );
        let goal = prose(1, 6000);
        place
            .run([
                "run",
                "team",
                "--goal",
                &goal,
                "--config",
                "anthill.toml",
                "--model",
                api.model(),
            ])
            .ok();
        let tries = vendor.tries();
        let [first, siblings @ .., last] = &tries[..] else {
            panic!("{api:?}")
        };
        let shared = siblings[0].usage.written;
        assert!(
            shared > 3400,
            "{api:?}: the role's prompt and the goal are {shared} tokens"
        );
        let later: Vec<_> = siblings[1..]
            .iter()
            .map(|paid| (paid.usage.read, paid.usage.written))
            .collect();
        assert_eq!(later, [(shared, 0); 11], "{api:?}");
        assert_eq!(last.usage.read, first.usage.prompt(), "{api:?}");
    }
}
