//! Tests of `anthill chat`, in a terminal and over a pipe.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anthill_kit::cli::Workplace;
use anthill_kit::model_server::{Call, ModelServer, Protocol, Response, chunk, events};
use anthill_kit::terminal::Terminal;
use anthill_kit::wait::wait_for;
use serde_json::{Value, json};

use crate::manual;

/// Returns a response that has started with this text.
fn started(text: &str) -> Response {
    let first = events(&[chunk(&json!({ "content": text }), &Value::Null, &Value::Null)]);
    Response::stream(first.replace("data: [DONE]\n\n", ""))
}

/// `hang` never ends, `break` fails once, and `refund` calls that tool after a second. Any other message is repeated.
fn play(call: &Call, has_broken: &AtomicBool) -> Response {
    if call.target() == "/refund" {
        return Response::status(200, "text/plain", "paid");
    }
    let user = call.user();
    match user.trim_end().lines().last().unwrap_or_default() {
        "hang" => started("Well \u{1b}[2J")
            .then_pause(Duration::from_mins(10))
            .then("\n"),
        "break" if !has_broken.swap(true, Ordering::Relaxed) => {
            started("Wrong").then_pause(Duration::from_secs(1)).then("\n")
        }
        "refund" if call.tool_outcomes().is_empty() => {
            let function = json!({ "name": "refund", "arguments": "{}" });
            let delta = json!({ "content": "One moment.", "tool_calls": [{ "index": 0, "id": "c", "function": function }] });
            started("")
                .then_pause(Duration::from_secs(1))
                .then(events(&[chunk(&delta, &json!("tool_calls"), &Value::Null)]))
        }
        text => call.says(format!("re: {text}")),
    }
}

struct Rig {
    model: ModelServer,
    place: Workplace,
}

impl Rig {
    fn new() -> Self {
        let has_broken = AtomicBool::new(false);
        let model = ModelServer::start(move |call| play(call, &has_broken));
        let place = Workplace::default();
        model.configure(&place, Protocol::Openai, "");
        let host = model.url().replace("http://", "");
        place.write("bot/bundle.toml", "name = 'bot'");
        place.write("bot/roles/bot.md", "---\ntools: [refund]\n---\nHelp.");
        place.write(
            "bot/tools/refund.toml",
            format!("description = 'Pays.'\neffect = 'irreversible'\nurl = 'http://{host}/refund'\nhosts = ['{host}']"),
        );
        Self { model, place }
    }

    /// Opens a chat. Its screen is one long row, which has the line breaks as characters.
    fn terminal(&self, arguments: &str) -> Terminal {
        let arguments = format!("chat --config anthill.toml --key a {arguments}");
        self.place.in_terminal(arguments.split_whitespace(), (4000, 1))
    }

    fn piped(&self, arguments: &str) -> String {
        manual::follow(
            &self.place,
            &format!("echo /hi | anthill chat --config anthill.toml {arguments}"),
        )
    }

    fn refunds(&self) -> usize {
        self.model
            .calls()
            .iter()
            .filter(|call| call.target() == "/refund")
            .count()
    }
}

/// Waits for a prompt, and types a line.
#[track_caller]
fn enter(terminal: &mut Terminal, line: &str) {
    wait_for("a prompt", || {
        terminal.screen().trim_end().ends_with('>').then_some(())
    });
    terminal.press(&format!("{line}\n"));
    terminal.wait_for(&format!("> {line}\r\n"));
}

#[test]
fn a_terminal_shows_live_text_and_keeps_it_after_a_stop() {
    let rig = Rig::new();
    let mut terminal = rig.terminal("bot --model fake/m");
    enter(&mut terminal, "break");
    terminal.wait_for("Wrong\r\n[the text above was withdrawn]\r\nre: break\r\n> ");
    enter(&mut terminal, "hang");
    terminal.wait_for("> hang\r\nWell \u{fffd}[2J");
    terminal.press("\u{3}");
    terminal.wait_for("[2J^C\r\n[unfinished: stopped on request]\r\n> ");
    drop(terminal);
    rig.terminal("")
        .wait_for("> hang\r\nWell \u{fffd}[2J\r\n[unfinished: stopped on request]");
}

#[test]
fn approval_needs_an_explicit_answer_after_the_prompt() {
    let question = "One moment.\r\nrefund {}\r\nthis call needs approval";
    let rig = Rig::new();
    let mut terminal = rig.terminal("bot --model fake/m");
    enter(&mut terminal, "/help");
    terminal.wait_for("not sent: unknown command");
    enter(&mut terminal, "refund");
    wait_for("the request", || rig.model.calls().first().map(drop));
    terminal.press("yes\nyes");
    terminal.wait_for("One moment.\r\nnot sent, because a question came first: yes\r\nrefund {}");
    terminal.wait_for("optional reason\r\n> ");
    for line in ["", "/quit", "yes, but only half"] {
        enter(&mut terminal, line);
        terminal.wait_for(&format!("> {line}\r\nnot sent: the call above needs an answer"));
    }
    assert!(
        !terminal.screen().contains("> >"),
        "{}",
        terminal.screen().trim_end()
    );
    assert_eq!(rig.model.calls().len(), 1);
    drop(terminal);

    let mut terminal = rig.terminal("");
    terminal.wait_for(question);
    enter(&mut terminal, "Yes");
    terminal.wait_for("> Yes\r\nre: refund\r\n[refund: done]\r\n> ");
    assert_eq!(rig.refunds(), 1);
}

#[test]
fn a_denial_gives_its_reason_to_the_agent() {
    let rig = Rig::new();
    let mut terminal = rig.terminal("bot --model fake/m");
    enter(&mut terminal, "refund");
    enter(&mut terminal, "no, too late");
    terminal.wait_for("re: refund");
    assert!(format!("{:?}", rig.model.calls()[1].tool_outcomes()).contains("too late"));
    assert_eq!(rig.refunds(), 0);
}

#[test]
fn key_resumes_a_chat_without_its_original_arguments() {
    let rig = Rig::new();
    rig.place
        .write("plain.md", "---\ndescription: Helps.\n---\nHelp.");
    rig.place.write(
        "job.toml",
        "name = 'bot'\ngoal = 'Hi'\nbundle = 'bot'\ntenant = 'web'",
    );
    for arguments in [
        "bot --key a --model fake/m",
        "bot --key a",
        "plain.md --key a",
        "--key a",
        "job.toml --key b --model fake/m",
        "job.toml --key b",
    ] {
        assert_eq!(
            rig.piped(&format!("{arguments} 2>/dev/null")),
            "re: /hi\n",
            "{arguments}"
        );
    }
    assert_eq!(rig.model.calls()[3].user().matches("/hi").count(), 4);
    for (flags, is_ignored) in [
        ("", false),
        ("bot", true),
        ("--model fake/x", true),
        ("--budget steps=9", true),
    ] {
        let shown = rig.piped(&format!("--key a {flags} 2>&1"));
        assert_eq!(shown.contains("keeps the agent"), is_ignored, "{shown}");
    }
    for (arguments, remedy) in [
        ("--key b", "name an AGENT"),
        ("plain.md --key c", "needs `--model"),
    ] {
        let output = rig.piped(&format!("{arguments} 2>&1 || true"));
        assert!(output.contains(remedy), "{output}");
    }
}
