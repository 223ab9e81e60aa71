//! Paging of long inputs. Nothing is dropped before the model has read it, and unread input is reported to the user.

use anthill_kit::model_server::{ModelServer, ToolAsk};
use anthill_kit::reading_model::{self, Act, Reading};
use serde_json::json;

use super::{MODEL, Project, report};

/// Returns a team whose lead gets this many reports in one response, from a server with this window.
fn team(reports: usize, bytes: usize, window: usize) -> Project {
    let project = Project::new(move |read| match () {
        () if read.tokens() > window => Act::Reject("context_length_exceeded"),
        () if !read.has("You lead.") => Act::Say(report(read.last_line(), bytes)),
        () if read.has("Conclusion of") || read.has("left out") => read.list_keys(),
        () => Act::Call(
            (0..reports)
                .map(|number| ("delegate", json!({ "task": number.to_string() })))
                .collect(),
        ),
    });
    project.role("lead", "anthill: {delegates: [researcher]}", "You lead.");
    project.role("researcher", "tools: []", "Report.");
    project
}

fn lead_requests(project: &Project) -> Vec<usize> {
    let pages = project.pages().into_iter();
    pages
        .filter(|page| page.contains("You lead."))
        .map(|page| page.len() / 4)
        .collect()
}

#[track_caller]
fn assert_all_read(project: &Project, keys: usize) {
    assert_eq!(
        project.result().matches("KEY-").count(),
        keys,
        "{}",
        project.result()
    );
    assert!(!project.warnings().contains("without reading") && !project.warnings().contains("did not see"));
}

#[test]
fn a_known_large_window_delivers_all_reports_at_once() {
    let project = team(12, 12_000, usize::MAX);
    project.set_window(200_000);
    project.run(&[]).ok();
    assert_all_read(&project, 24);
    assert_eq!(
        (lead_requests(&project).len(), project.warnings()),
        (2, String::new())
    );
}

#[test]
fn oversized_reports_are_paged_and_replayed_by_forks() {
    for (reports, bytes) in [(12, 12_000), (1, 150_000)] {
        let project = team(reports, bytes, usize::MAX);
        project.run(&[]).ok();
        assert_all_read(&project, 2 * reports);
        assert!(
            lead_requests(&project).iter().all(|tokens| *tokens <= 32_500),
            "{:?}",
            lead_requests(&project)
        );
        assert!(
            project
                .warnings()
                .contains("`lead`: earlier results or turns were left out")
        );
        let calls = project.model.calls().len();
        project
            .place
            .run(["job", "fork", "b", "--config", "anthill.toml"])
            .ok();
        assert_eq!(project.model.calls().len(), calls);
    }
}

#[test]
fn small_window_is_respected_or_discovered() {
    for is_known in [true, false] {
        let project = team(3, 12_000, 6000);
        if is_known {
            project.set_window(6000);
        }
        project.run(&[]).ok();
        assert_all_read(&project, 6);
        assert_eq!(
            lead_requests(&project).iter().all(|tokens| *tokens <= 6000),
            is_known
        );
        let calls = project.model.calls().len();
        project
            .place
            .run(["job", "fork", "b", "--config", "anthill.toml"])
            .ok();
        assert_eq!(project.model.calls().len(), calls);
    }
}

fn look_up(read: &Reading<'_>, tool: &'static str) -> Act {
    if read.has("KEY-") {
        read.list_keys()
    } else {
        Act::Call(vec![(tool, json!({}))])
    }
}

#[test]
fn paging_works_despite_policy_or_tool_name_clash() {
    for tool in ["orders", "expand"] {
        let project = Project::new(move |read| look_up(read, tool));
        project.role(
            "clerk",
            &format!("tools: [{tool}]\nanthill: {{input: none}}"),
            "Look.",
        );
        project.tool(tool, &report("order", 70_000));
        project.set_window(1_000_000);
        let rule = format!("[[rules]]\nname = 'only'\nwhen = \"tool != '{tool}'\"\ndecision = 'deny'");
        project.place.write("policy.toml", rule);
        project.run(&["--policy", "policy.toml"]).ok();
        assert_all_read(&project, 2);
        // A large window does not make a page larger.
        assert_eq!(project.model.calls().len(), 4, "{tool}");
    }
}

#[test]
fn unread_pages_are_reported_from_a_child_job() {
    let project = Project {
        model: ModelServer::start(|call| {
            let ask = |name, args| call.asks(&[ToolAsk { id: "1", name, args }]);
            match (
                call.tool_outcomes().is_empty(),
                call.system().contains("You lead."),
            ) {
                (false, _) => call.says("Done."),
                (true, true) => ask("delegate", r#"{"task": "Look."}"#),
                (true, false) => ask("orders", "{}"),
            }
        }),
        ..team(0, 0, 0)
    };
    project.configure("");
    project.role("researcher", "tools: [orders]\nanthill: {spread: true}", "Look.");
    project.tool("orders", &report("order", 70_000));
    let printed = project.run(&[]).ok();
    assert!(
        printed.contains("warning  `lead-sub1`: the model answered without reading"),
        "{printed}"
    );
}

/// Runs a plan that reduces this many reports of 12 KB.
fn reduce(project: &Project, reports: usize) {
    project.role(
        "researcher",
        "tools: []\nanthill: {input: item, checks: [{program: ['true']}]}",
        "Report.",
    );
    project.role(
        "editor",
        "tools: []\nanthill: {input: outputs, checks: [{program: ['true']}]}",
        "You edit.",
    );
    let items: Vec<String> = (0..reports).map(|number| format!("n{number}")).collect();
    let map =
        format!("{{ id = 'each', kind = 'map', role = 'researcher', items = {items:?}, review = true }}");
    project.place.write(
        "b/plans/default.toml",
        format!("nodes = [{map}, {{ id = 'all', kind = 'reduce', role = 'editor', deps = ['each'], review = true }}]"),
    );
    project.run(&[]).ok();
}

#[test]
fn a_reduce_reads_all_outputs() {
    for (window, calls) in [(None, 14), (Some(200_000), 13)] {
        let project = Project::new(
            |read| match (0..12).find(|number| read.has(&format!("\nn{number}\n"))) {
                Some(number) if !read.has("You edit.") => Act::Say(report(number, 12_000)),
                _ => read.list_keys(),
            },
        );
        window.inspect(|tokens| project.set_window(*tokens));
        reduce(&project, 12);
        assert_all_read(&project, 24);
        assert_eq!(project.model.calls().len(), calls);
    }
}

#[test]
fn unseen_input_is_reported_and_prevents_reuse() {
    let project = Project {
        model: ModelServer::start(|call| call.says_counting(report(0, 12_000), serde_json::Value::Null)),
        ..team(0, 0, 0)
    };
    project.configure("");
    for calls in [13, 14] {
        reduce(&project, 12);
        assert!(
            project
                .warnings()
                .contains("`all`: the model did not see all of its input"),
            "{}",
            project.warnings()
        );
        assert_eq!(project.model.calls().len(), calls);
    }
}

#[test]
fn a_small_window_splits_a_document_instead_of_dropping_passages() {
    let project = Project::new(|read| {
        if read.tokens() > 4096 {
            Act::Reject("context_length_exceeded")
        } else {
            read.list_keys()
        }
    });
    project.set_window(4096);
    project.role("reader", "tools: []\nanthill: {input: item}", "Read.");
    project.place.write(
        "in/long.md",
        (0..40)
            .map(|number| report(number, 1000) + "\n\n")
            .collect::<String>(),
    );
    project
        .place
        .run(
            ["run", "b", "--goal", "Read.", "--input", "in", "--out", "out"]
                .iter()
                .chain(&MODEL),
        )
        .ok();
    assert_all_read(&project, 80);
    assert!(
        project
            .pages()
            .iter()
            .any(|page| page.contains("The document \"long.md (2 of "))
    );
}

#[test]
fn role_with_a_composer_reads_further_pages() {
    let project = Project::new(|read| {
        Act::say(if read.has("You are a reader") {
            r#"{"claims": []}"#
        } else {
            r#"{"sections": []}"#
        })
    });
    let job = "name = 'b'\ngoal = 'Read.'\ninputs = [{ path = 'in' }]\nshape = 'map_reduce_verify'\nwork.context_tokens_max = 4000";
    project.place.write("job.toml", job);
    let passages = (0..20).map(|number| report(number, 1000) + "\n\n");
    project.place.write("in/long.md", passages.collect::<String>());
    project.place.run(["run", "job.toml"].iter().chain(&MODEL));
    let pages = project.pages();
    assert!(!pages[0].contains("KEY-19z") && pages.concat().contains("KEY-19z"));
    assert!(
        !project.warnings().contains("did not see"),
        "{}",
        project.warnings()
    );
}

#[test]
fn input_omitted_in_tool_loop_is_rereadable_and_reported() {
    let project = Project::new(|read| match () {
        () if !read.has("KEY-order") && !read.has("left out") => Act::Call(vec![("orders", json!({}))]),
        () if read.has("all of the input again") && !read.has(r#""offset":0"#) => {
            Act::Call(vec![("expand", json!({ "step": 0, "offset": 0 }))])
        }
        () => read.list_keys(),
    });
    let job = "name = 'b'\ngoal = 'Read.'\nbundle = 'b'\ninputs = [{ path = 'in' }]\nwork.context_tokens_max = 8000";
    project.place.write("job.toml", job);
    project.role("reader", "tools: [orders]\nanthill: {input: item}", "Read.");
    project.tool("orders", &report("order", 6000));
    let passages = (0..27).map(|number| report(number, 1000) + "\n\n");
    project.place.write("in/long.md", passages.collect::<String>());
    project
        .place
        .run(["run", "job.toml", "--out", "out"].iter().chain(&MODEL))
        .ok();
    assert!(
        !project.pages()[1].contains("KEY-26z") && project.result().contains("KEY-26z"),
        "{}",
        project.result()
    );
    assert!(
        project.warnings().contains("were left out"),
        "{}",
        project.warnings()
    );
}

#[test]
fn long_input_without_tool_support_only_warns() {
    let project = Project::new(|read| match () {
        () if read.has("\ntool expand") => Act::Reject("this model does not support tools"),
        () => Act::Say(report(0, 12_000)),
    });
    reduce(&project, 12);
    assert!(
        project.warnings().contains("did not see all of its input"),
        "{}",
        project.warnings()
    );
}

#[test]
fn concurrent_long_items_run_without_tool_support() {
    let project = Project::new(|read| match () {
        () if read.has("\ntool expand") => Act::Reject("this model does not support tools"),
        () => {
            // No answer arrives between the rejections.
            std::thread::park_timeout(std::time::Duration::from_millis(500));
            read.list_keys()
        }
    });
    project.role("reader", "tools: []\nanthill: {input: item}", "Read.");
    let job = "name = 'b'\ngoal = 'Read.'\nbundle = 'b'\ninputs = [{ path = 'in' }]\nwork.context_tokens_max = 1000";
    project.place.write("job.toml", job);
    for number in 0..6 {
        project
            .place
            .write(format!("in/{number}.md"), report(number, 8000));
    }
    project
        .place
        .run(["run", "job.toml", "--out", "out"].iter().chain(&MODEL))
        .ok();
    assert_eq!(project.result().matches("Found").count(), 6);
}

#[test]
fn pages_dropped_without_notes_count_as_unread() {
    let project = Project {
        model: ModelServer::start(|call| {
            let page = reading_model::page(call);
            let offers = page.lines().filter(|line| line.contains("To read "));
            let mut offers =
                offers.filter_map(|line| Some(line.rsplit_once(" with ")?.1.trim_end_matches(['.', ']'])));
            let is_new =
                |args: &&str| !page.contains(&args.parse::<serde_json::Value>().expect("JSON").to_string());
            match offers.find(is_new) {
                Some(args) => call.asks(&[ToolAsk {
                    id: "1",
                    name: "expand",
                    args,
                }]),
                None => call.says_counting(report(0, 12_000), serde_json::Value::Null),
            }
        }),
        ..team(0, 0, 0)
    };
    project.configure("");
    reduce(&project, 17);
    assert!(project.model.calls().len() > 20 && project.pages().concat().contains("write down"));
    assert!(
        project.warnings().contains("did not see all of its input"),
        "{}",
        project.warnings()
    );
}
