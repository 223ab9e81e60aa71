//! Python functions as tools and checks, and the bundle files that are loaded from next to the roles in every layout.

use anthill_kit::cli::Workplace;
use anthill_kit::finished::Finished;
use anthill_kit::model_server::{ModelServer, Protocol, ToolAsk};

const TOOL: &str = r#"# anthill: effect = "read"
async def stock(part: str, extra: int = 0) -> dict[str, int]:
    """Returns the units in stock.

    Args:
        part: A singular name.
    """
    print("noise")
    return {"available": {"bolt": 120}[part] + extra}
"#;

const CHECK: &str = "def polite(answer, task):\n    assert task['role']\n    if 'Thanks' not in str(answer):\n        return 'Say Thanks.'\n";

const ROLE: &str = "---\ntools: [stock]\nanthill:\n  checks: [programs/polite.py]\n---\nAnswer.";

/// Calls `stock` if it is offered, repeats the result, and thanks only when told to.
fn model() -> ModelServer {
    ModelServer::start(|call| match call.tool_outcomes().pop() {
        None if call.body()["tools"].to_string().contains("A singular name.") => call.asks(&[ToolAsk {
            id: "c",
            name: "stock",
            args: r#"{"part": "bolt"}"#,
        }]),
        None => call.says("No tool."),
        Some((_, result)) if call.body().to_string().contains("Say Thanks.") => {
            call.says(format!("{result} Thanks"))
        }
        Some((_, result)) => call.says(result),
    })
}

fn place(server: &ModelServer, files: &[(&str, &str)]) -> Workplace {
    let place = Workplace::default();
    place.write("a.toml", server.config(Protocol::Openai, ""));
    for (path, text) in [("p/tools/stock.py", TOOL), ("p/programs/polite.py", CHECK)]
        .iter()
        .chain(files)
    {
        place.write(path, text);
    }
    place
}

fn run(place: &Workplace, path: &str) -> Finished {
    place.run([
        "run", path, "--goal", "Bolts?", "--model", "fake/m", "--config", "a.toml",
    ])
}

#[test]
fn functions_beside_the_roles_work_in_every_layout() {
    let manifest = ("p/bundle.toml", "name = 'p'");
    let unrelated = [
        ("p/tools/ruff.toml", "[lint"),
        ("p/plans/trip.toml", "[days"),
        ("p/tools/build.py", "print(1)"),
    ];
    for (path, files) in [
        ("p", &[("p/clerk.md", ROLE)][..]),
        ("p", &[("p/clerk.md", ROLE), manifest]),
        ("p", &[("p/roles/clerk.md", ROLE)]),
        ("p", &[("p/roles/clerk.md", ROLE), manifest]),
        ("p", &[&[("p/clerk.md", ROLE)][..], &unrelated].concat()),
        (
            "p",
            &[&[("p/.claude/agents/clerk.md", ROLE)][..], &unrelated].concat(),
        ),
        ("p/clerk.MD", &[&[("p/clerk.MD", ROLE)][..], &unrelated].concat()),
        ("p/roles/clerk.md", &[("p/roles/clerk.md", ROLE)]),
        ("p/.claude/agents", &[("p/.claude/agents/clerk.md", ROLE)]),
        (
            "p/agents/clerk.md",
            &[
                ("p/agents/clerk.md", ROLE),
                ("p/policy.toml", "default = 'allow'"),
            ],
        ),
    ] {
        let server = model();
        let finished = run(&place(&server, files), path);
        finished.ok();
        let last = server.calls().pop().expect("a call").body().to_string();
        assert!(
            last.contains("120") && last.contains("Say Thanks.") && !last.contains("noise"),
            "{files:?}: {last}"
        );
    }
}

#[test]
fn invalid_local_tool_prevents_the_run() {
    let agent = (
        "p/clerk.md",
        "---\ndescription: Answers.\ntools: [stock, WebFetch]\n---\nAnswer.",
    );
    for (from, to, part) in [
        ("# anthill: effect = \"read\"", "", "does not declare its effect"),
        ("\"read\"", "\"raed\"", "stock.py:1: "),
        (
            "\"read\"",
            "'irreversible'\n# anthill: undo = { tool = 'absent' }",
            "stock.py:2: ",
        ),
        ("def stock", "def other", "has no function `stock`"),
        ("part: str", "part: Part", "`Part` of `part`"),
    ] {
        let server = model();
        let place = place(&server, &[agent, ("p/tools/stock.py", &TOOL.replace(from, to))]);
        let error = run(&place, "p").refused(2, "AH0115");
        assert!(
            error.contains(part) && error.matches("remedy").count() == 1,
            "{error}"
        );
        assert!(server.calls().is_empty());
    }
}

#[test]
fn exception_in_a_check_fails_with_its_line() {
    let server = model();
    let place = place(
        &server,
        &[
            ("p/clerk.md", ROLE),
            (
                "p/programs/polite.py",
                "def polite(answer):\n    return {}['key']",
            ),
        ],
    );
    let finished = run(&place, "p");
    assert_ne!(finished.exit(), Some(0));
    assert!(
        finished.stderr().contains("KeyError: 'key' (polite.py, line 2)"),
        "{finished:?}"
    );
}

#[test]
fn plan_that_omits_review_gets_a_warning() {
    let server = model();
    for (review, warns) in [("", true), ("review = false", false), ("review = true", false)] {
        let plan = format!("[[nodes]]\nid = 'work'\nkind = 'agent'\nrole = 'clerk'\n{review}");
        let finished = run(
            &place(&server, &[("p/clerk.md", ROLE), ("p/plans/default.toml", &plan)]),
            "p",
        );
        finished.ok();
        assert_eq!(
            finished
                .stderr()
                .contains("checks of the role `clerk` will not run"),
            warns,
            "{finished:?}"
        );
    }
}

#[test]
fn a_check_that_exits_before_it_runs_accepts_nothing() {
    let server = model();
    let check = format!("{CHECK}import sys\nsys.exit()");
    let place = place(&server, &[("p/clerk.md", ROLE), ("p/programs/polite.py", &check)]);
    assert!(run(&place, "p").stderr().contains("could not be evaluated"));
}

#[test]
fn a_result_is_json_whatever_its_type() {
    let tool = "# anthill: effect = 'read'\nimport dataclasses, datetime\n@dataclasses.dataclass\nclass Part:\n    sizes: set\n\
        def stock(count: int):\n    'Lists.'\n    yield from [Part({1}), float('nan'), datetime.date(2027, 1, 2), *range(count)]\n";
    let place = place(&model(), &[("p/clerk.md", ROLE), ("p/tools/stock.py", tool)]);
    let result = place.run(["tool", "try", "p", "stock", r#"{"count": 1.0}"#]).ok();
    assert!(
        result.contains(r#"[{"sizes":[1]},null,"2027-01-02",0]"#),
        "{result}"
    );
}

#[test]
fn agent_name_and_prompt_load_no_bundle_files() {
    let server = model();
    let files = [
        (
            "p/.claude/agents/deploy.md",
            "---\nname: deploy\ndescription: Deploys.\n---\nReview programs/ and deploy.",
        ),
        ("p/tools/deploy.toml", "region = 'eu'"),
        ("p/contracts/deploy.json", "[1]"),
        ("p/programs/large.bin", &"x".repeat(2 << 20)),
    ];
    place(&server, &files).run(["bundle", "check", "p"]).ok();
}

#[test]
fn a_pushed_bundle_keeps_the_tools_beside_its_roles() {
    let node = anthill_kit::served::Served::start("");
    node.place
        .write("p/clerk.md", "---\ntools: [rates]\nanthill: {}\n---\nAnswer.");
    let tool = "description = 'Rates.'\neffect = 'read'\nurl = 'https://api.example.org/rates'\nhosts = ['api.example.org']";
    node.place.write("p/tools/rates.toml", tool);
    node.place.run(["bundle", "push", "p"]).ok();
    assert!(
        node.admin(("GET", "/v1/bundles/p"), None)
            .text()
            .contains("api.example.org")
    );
}

#[test]
fn a_check_that_returns_a_failed_search_accepts_nothing() {
    for (result, is_error) in [
        ("re.search('Never', answer)", true),
        ("re.search('Never', answer) if answer else None", true),
        ("re.search('Never', answer) and True", true),
        ("'Empty.' if not answer else None", false),
        ("answer[:0] and len(answer) > 3", true),
        ("re.search('Never', answer) and 'Do not say Never.'", false),
        ("[] or None", false),
    ] {
        let server = model();
        let check = format!("import re\ndef polite(answer):\n    return {result}");
        let place = place(&server, &[("p/clerk.md", ROLE), ("p/programs/polite.py", &check)]);
        let finished = run(&place, "p");
        assert_eq!(finished.exit() != Some(0), is_error, "{result}: {finished:?}");
        assert_eq!(
            finished.stderr().contains("(polite.py, line 3)"),
            is_error,
            "{finished:?}"
        );
    }
}

#[test]
fn an_unnamed_contract_is_loaded_or_reported() {
    let role = "---\ndescription: Notes.\ntools: [append_artifact]\n---\nAnswer.";
    for path in ["p/clerk.md", "p/.claude/agents/clerk.md"] {
        let check = |contract: &str| {
            let place = place(&model(), &[(path, role), ("p/contracts/findings.json", contract)]);
            place.run(["bundle", "check", "p", "--json"])
        };
        check("\u{feff}{\"type\": \"object\"}").ok();
        check(r#"{"type": "lease", "items": [{"invoice_number": 1}], "rent": 1}"#).ok();
        for invalid in [
            r#"{"type": "object",}"#,
            r#"{"properties": 1}"#,
            r#"{"type": "objct"}"#,
            "",
        ] {
            let finished = check(invalid);
            assert_eq!(finished.exit(), Some(2), "{path}: {finished:?}");
            assert!(format!("{finished:?}").contains("findings.json"), "{finished:?}");
        }
    }
}

#[test]
fn a_function_gets_the_secrets_and_permissions_of_its_comments() {
    let place = place(&model(), &[("p/clerk.md", ROLE)]);
    let secret = place.write("secret", "a-secret-of-22-letters");
    let rates = place.write("data/rates", "1.25");
    let tool = format!(
        "# anthill: effect = 'read'\n# anthill: secrets = {{ KEY = 'file:{}' }}\n# anthill: may = {{ read = ['{}'] }}\nimport os\n\
         def stock():\n    'Reads.'\n    return [len(os.environ['KEY']), open('{1}').read()]\n",
        secret.display(),
        rates.display()
    );
    place.write("p/tools/stock.py", tool);
    let result = place.run(["tool", "try", "p", "stock", "{}"]).ok();
    assert!(result.contains(r#"[22,"1.25"]"#), "{result}");
}

#[test]
fn a_write_that_exits_with_65_or_cannot_be_imported_is_not_in_doubt() {
    for (body, message) in [
        ("    print('Sold out.')\n    sys.exit(65)", "Sold out."),
        ("import absent_module", "absent_module"),
    ] {
        let server = model();
        let tool = format!(
            "# anthill: effect = 'irreversible'\nimport sys\ndef stock(part: str):\n    'A singular name.'\n{body}"
        );
        let place = place(
            &server,
            &[
                ("p/clerk.md", ROLE),
                ("p/tools/stock.py", &tool),
                ("policy.toml", "default = 'allow'"),
            ],
        );
        place.write(
            "a.toml",
            server.config(Protocol::Openai, "[policy]\nfile = 'policy.toml'"),
        );
        run(&place, "p").ok();
        let last = server.calls().pop().expect("a call").body().to_string();
        assert!(last.contains(message), "{last}");
    }
}

/// A tool that reports how many calls its process has taken, and misbehaves as its argument says.
const COUNTING_TOOL: &str = r#"# anthill: effect = "read"
# anthill: seconds_max = 5
# anthill: secrets = { KEY = "file:SECRET" }
import asyncio, os, sys, time
CALLS = []
async def stock(part: str) -> str:
    """A singular name."""
    CALLS.append(asyncio.get_running_loop())
    print("printed for", part)
    if part == "crash":
        os._exit(3)
    if part == "hang":
        time.sleep(600)
    if part == "raise":
        raise KeyError(part)
    if part == "secret":
        return os.environ["KEY"]
    assert CALLS[0] is CALLS[-1] and not sys.stdin.read()
    return f"call {len(CALLS)}\nof its process"
"#;

/// Runs a job whose agent calls `stock` with one part after the other. Returns the results of all calls.
fn call_in_turn(tool: &str, parts: &'static [&'static str]) -> Vec<String> {
    call_in_turn_with(tool, parts, |_| ())
}

/// Like [`call_in_turn`], but runs `between` with the number of calls so far before the next one.
fn call_in_turn_with(
    tool: &str,
    parts: &'static [&'static str],
    between: impl Fn(usize) + Send + Sync + 'static,
) -> Vec<String> {
    let server = ModelServer::start(move |call| {
        let done = call.tool_outcomes().len();
        between(done);
        match parts.get(done) {
            Some(part) => call.asks(&[ToolAsk {
                id: &format!("c{done}"),
                name: "stock",
                args: &format!(r#"{{"part": "{part}"}}"#),
            }]),
            None => call.says("Thanks"),
        }
    });
    let place = place(
        &server,
        &[
            ("p/clerk.md", ROLE),
            ("p/programs/data.py", "ROWS = iter(['a', 'b'])"),
        ],
    );
    let secret = place.write("secret", "a-secret-of-22-letters\nab\n\"quoted\"");
    place.write(
        "p/tools/stock.py",
        tool.replace("SECRET", &secret.to_string_lossy()),
    );
    run(&place, "p").ok();
    let outcomes = server.calls().pop().expect("a call").tool_outcomes();
    outcomes.into_iter().map(|(_, result)| result).collect()
}

#[test]
fn a_reading_function_keeps_its_process_until_a_call_fails() {
    let results = call_in_turn(
        COUNTING_TOOL,
        &["a", "b", "secret", "crash", "c", "d", "raise", "e", "hang", "f"],
    );
    let expected = [
        "call 1\nof",
        "call 2\nof",
        "",
        "exit code 3",
        "call 1\n",
        "call 2\n",
        "KeyError",
        "call 1\n",
        "tool_timeout",
        "call 1\n",
    ];
    assert_eq!(results.len(), expected.len());
    for (result, expected) in results.iter().zip(expected) {
        assert!(result.contains(expected), "{results:#?}");
    }
    assert!(
        ["a-secret", "\nab", "quoted"]
            .iter()
            .all(|part| !results[2].contains(part)),
        "{}",
        results[2]
    );
    assert!(!results[6].contains("printed for d"), "{}", results[6]);
}

#[test]
fn a_call_finds_no_iterator_file_or_task_of_an_earlier_one() {
    for (module, body) in [
        ("ROWS = iter(['a', 'b'])", "return {'found': part in ROWS}"),
        ("import data", "return {'found': part in data.ROWS}"),
        (
            "import os",
            "return {'found': not os.mkdir(os.environ['TMPDIR'] + '/new')}",
        ),
        (
            "import asyncio",
            "asyncio.ensure_future(asyncio.sleep(99)); return {'found': len(asyncio.all_tasks()) == 2}",
        ),
    ] {
        let tool = format!(
            "# anthill: effect = 'read'\n{module}\nasync def stock(part: str):\n    'A singular name.'\n    {body}\n"
        );
        let results = call_in_turn(&tool, &["b", "a"]);
        assert_eq!(results.len(), 2);
        assert!(
            results.iter().all(|result| result.contains(r#"{"found": true}"#)),
            "{results:?}"
        );
    }
}

#[test]
fn a_function_is_loaded_again_when_what_it_has_read_may_have_changed() {
    let shop = ModelServer::start(|call| call.says("Open."));
    let data = Workplace::default();
    let file = data.write("stock.txt", "old");
    let header = format!(
        "# anthill: effect = 'read'\n# anthill: may = {{ network = true, read = [\"{}\"] }}\nimport concurrent.futures, functools, os, socket, subprocess\nFILE = \"{}\"\n",
        data.path("").display(),
        file.display()
    );
    let address = shop.url().replace("http://", "");
    let read = "open(FILE).read()";
    for (module, result, expected) in [
        (format!("STOCK = {read}"), "STOCK", ["old 1", "old 2", "new 1"]),
        (
            format!("load = functools.cache(lambda: {read})"),
            "load()",
            ["old 1", "old 2", "new 1"],
        ),
        (
            format!("STOCK = concurrent.futures.ThreadPoolExecutor().submit(lambda: {read}).result()"),
            "STOCK",
            ["old 1", "old 2", "new 1"],
        ),
        (
            "STOCK = {3: 'old', 4: 'new'}[os.stat(FILE).st_size]".to_owned(),
            "STOCK",
            ["old 1", "old 2", "new 1"],
        ),
        (
            "STOCK = subprocess.check_output(['cat', FILE], text=True)".to_owned(),
            "STOCK",
            ["old 1", "old 1", "new 1"],
        ),
        (
            format!("socket.create_connection('{address}'.split(':')).close()"),
            "'any'",
            ["any 1", "any 1", "any 1"],
        ),
    ] {
        data.write("stock.txt", "old");
        let tool = format!(
            "{header}{module}\nCALLS = []\ndef stock(part: str):\n    'A singular name.'\n    CALLS.append(part)\n    return {result}.strip() + ' ' + str(len(CALLS))\n"
        );
        let file = file.clone();
        let results = call_in_turn_with(&tool, &["a", "b", "c"], move |done| {
            if done == 2 {
                std::fs::write(&file, "new\n").expect("written");
            }
        });
        assert_eq!(results.len(), expected.len());
        for (result, expected) in results.iter().zip(expected) {
            assert!(result.contains(expected), "{module}: {results:?}");
        }
    }
}
