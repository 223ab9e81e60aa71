//! A chat keeps as much history as fits its context, and recovers from messages that the provider rejects.

use anthill_kit::cli::Workplace;
use anthill_kit::model_server::{ModelServer, ToolAsk};
use anthill_kit::reading_model::Act;
use anthill_kit::served::Served;
use serde_json::json;

use super::{Project, report};

fn chat(act: impl Fn(&anthill_kit::reading_model::Reading<'_>) -> Act + Send + Sync + 'static) -> Project {
    let project = Project::new(act);
    project.role("host", "tools: []", "You chat.");
    project
}

#[test]
fn only_the_filtered_message_is_dropped_from_history() {
    let project = chat(|read| {
        if read.has("FLAGGED") {
            Act::Reject("content_filter")
        } else {
            read.list_keys()
        }
    });
    project.chat("b", "I am KEY-ada.").ok();
    for _ in 0..4 {
        assert!(
            project
                .chat("b", "FLAGGED words.")
                .stderr()
                .contains("content filter")
        );
    }
    project.chat("b", "Sorry.").ok();
    assert_eq!(project.chat("b", "Who am I?").ok().trim(), "Found: KEY-ada");
}

#[test]
fn a_chat_recovers_if_the_filter_rejects_an_earlier_reply() {
    let project = chat(|read| match read.last_line().as_str() {
        _ if read.has("FLAGGED") => Act::Reject("content_filter"),
        "Swear." => Act::say("FLAGGED"),
        _ => read.list_keys(),
    });
    project.chat("b", "I am KEY-ada.\nSwear.\nOne.\nTwo.\nThree.");
    assert_recovers(&project);
}

/// The turn that shows the suspected text again is rejected, and no later one.
fn assert_recovers(project: &Project) {
    let first = project.chat("b", "Who am I?");
    assert!(
        first.stderr().contains("earlier turns or notes were left out"),
        "{}",
        first.stderr()
    );
    assert!(project.chat("b", "Again?").stderr().contains("content filter"));
    let later = project.chat("b", "One.\nTwo.");
    assert_eq!(later.ok().matches("Found:").count(), 2);
    assert_eq!(later.stderr().matches("were left out").count(), 2);
}

#[test]
fn a_chat_recovers_if_the_filter_rejects_a_note() {
    let project = chat(|read| match read.last_line().as_str() {
        _ if read.has("FLAGGED") => Act::Reject("content_filter"),
        "Note it." => Act::Call(vec![("remember", json!({ "name": "a", "text": "FLAGGED" }))]),
        _ => read.list_keys(),
    });
    project.role("host", "tools: [remember]", "You chat.");
    project.chat("b", "Hello.\nNote it.\nOne.\nTwo.\nThree.");
    assert_recovers(&project);
}

#[test]
fn chat_recovers_from_a_filtered_reminder_and_keeps_it() {
    let project = chat(|read| match read.last_line().as_str() {
        _ if read.has(r#": "FLAGGED""#) => Act::Reject("content_filter"),
        "Note it." if !read.has("Accepted") => {
            Act::Call(vec![("remember", json!({ "name": "b", "text": "KEY-new" }))])
        }
        "Remind me." if !read.has("Accepted") => Act::Call(vec![(
            "remind",
            json!({ "name": "a", "text": "FLAGGED", "seconds": 9000 }),
        )]),
        _ => read.list_keys(),
    });
    project.role("host", "tools: [remind, remember]", "You chat.");
    project.chat("b", "Remind me.\nOne.\nTwo.\nThree.\nFour.");
    assert_recovers(&project);
    project.chat("b", "Note it.\nAnd now?").ok();
    assert!(project.pages().concat().contains(r#"Note "b": "KEY-new""#));
    let served = Served::start_on_data(project.place, "");
    let shown = served.admin(("GET", "/v1/conversations/k"), None).text();
    assert!(shown.contains("FLAGGED"), "{shown}");
}

#[test]
fn one_oversized_message_does_not_shrink_the_context() {
    let project = chat(|read| match read.tokens() {
        15_000.. => Act::Reject("context_length_exceeded"),
        _ => read.list_keys(),
    });
    project.chat("b", &format!("I am KEY-ada.\n{}", "word ".repeat(12_400)));
    project.chat("b", "Sorry.").ok();
    let before = project.model.calls().len();
    let printed = project.chat("b", &("word ".repeat(200) + "\n").repeat(6)).ok();
    assert_eq!(printed.matches("KEY-ada").count(), 6);
    assert!(project.model.calls().len() - before <= 8);
}

#[test]
fn overlong_history_is_summarized_in_parts() {
    let project = chat(|read| match read.tokens() {
        1900.. => Act::Reject("context_length_exceeded"),
        _ if read.has("You chat.") && read.last_line() != "Who am I?" => Act::say("Noted."),
        _ => read.list_keys(),
    });
    let filler = "word ".repeat(600) + "\n";
    let printed = project
        .chat("b", &format!("I am KEY-ada. {}Who am I?", filler.repeat(6)))
        .ok();
    assert_eq!(printed.lines().last(), Some("Found: KEY-ada"));
}

#[test]
fn turn_too_long_to_summarize_is_split() {
    let project = chat(|read| match read.tokens() {
        8192.. => Act::Reject("context_length_exceeded"),
        _ if read.has("You chat.") && read.last_line() != "Who am I?" => Act::Say(report("reply", 12_000)),
        _ => read.list_keys(),
    });
    project.set_window(8192);
    let printed = project
        .chat(
            "b",
            &format!("KEY-ada {}KEY-delft\nWho am I?", "word ".repeat(3200)),
        )
        .ok();
    assert_eq!(
        printed.lines().last(),
        Some("Found: KEY-ada KEY-delft KEY-replya KEY-replyz")
    );
}

#[test]
fn small_window_chat_replies_and_keeps_the_first_message() {
    for is_known in [false, true] {
        let project = chat(|read| match () {
            () if read.tokens() > 4096 => Act::Reject("context_length_exceeded"),
            () if read.has("You chat.") && read.last_line() == "Go on." => Act::Say("Details. ".repeat(450)),
            () => read.list_keys(),
        });
        if is_known {
            project.set_window(4096);
        }
        let printed = project
            .chat("b", &format!("I am KEY-ada.\n{}Who am I?", "Go on.\n".repeat(10)))
            .ok();
        assert_eq!(
            printed
                .lines()
                .filter(|line| line.starts_with("Details."))
                .count(),
            10
        );
        assert_eq!(printed.lines().last(), Some("Found: KEY-ada"));
        let rejected = project
            .pages()
            .iter()
            .filter(|page| page.len() / 4 > 4096)
            .count();
        assert_eq!(rejected, usize::from(!is_known));
    }
}

#[test]
fn earlier_tool_result_is_complete_or_marked_truncated() {
    for (bytes, expected) in [(10_000, "KEY-orderz"), (20_000, "more bytes omitted]")] {
        let project = chat(|read| match read.last_line().as_str() {
            "List." if !read.has("KEY-") => Act::Call(vec![("orders", json!({}))]),
            _ => Act::say("Done."),
        });
        project.role("host", "tools: [orders]", "You chat.");
        project.tool("orders", &report("order", bytes));
        project.chat("b", "List.\nAnd the last one?").ok();
        assert!(project.pages()[2].contains(expected), "{bytes}");
    }
}

#[test]
fn a_reply_comes_with_its_jobs_warnings() {
    let project = Project {
        model: ModelServer::start(|call| match call.tool_outcomes().len() {
            0 => call.asks(&[ToolAsk {
                id: "1",
                name: "orders",
                args: "{}",
            }]),
            _ => call.says("Done."),
        }),
        place: Workplace::default(),
    };
    project.configure("");
    project.role("host", "tools: [orders]", "You chat.");
    project.tool("orders", &report("order", 40_000));
    let stderr = project.chat("b", "List.").stderr();
    assert!(
        stderr.contains("[warning: ") && stderr.contains("without reading"),
        "{stderr}"
    );
}
