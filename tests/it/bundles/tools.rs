//! Bundle-defined tools: called by a program, a model or a plan node, including HTTP tools.

use anthill_kit::cli::Workplace;
use anthill_kit::fault_proxy::{FaultProxy, NetFault};
use anthill_kit::model_server::{ModelServer, Protocol, ToolAsk};
use anthill_kit::wait::wait_for;

use super::programs::{result, workplace};

/// Adds the numbers of its arguments.
const ADD: &str = r#"
{
    gsub(/[^0-9,]/, "")
    count = split($0, numbers, ",")
    for (at = 1; at <= count; at++) sum += numbers[at]
    print "{\"sum\":" sum "}"
}
"#;

/// Has the tool add ten to what it is given.
const TELL: &str = r#"
read -r task
sum=${task##*\"sum\":}
printf '{"tool":{"name":"add","args":{"numbers":[%s,10]}}}\n' "${sum%%\}*}"
read -r result
sum=${result##*sum\\\":}
printf '{"finish":"all together %s"}\n' "${sum%%\}*}"
"#;

const PLAN: &str = r#"
[[nodes]]
id = "find"
kind = "agent"
role = "finder"

[[nodes]]
id = "first"
kind = "tool"
deps = ["find"]
tool = "add"
take = { numbers = "find#/found" }

[[nodes]]
id = "tell"
kind = "reduce"
role = "teller"
deps = ["first"]
"#;

fn role(place: &Workplace, name: &str, tools: &str, keys: &str) {
    let run = format!("run: {{program: [sh, programs/{name}]}}");
    place.write(
        format!("roles/{name}.md"),
        format!("---\ntools: [{tools}]\nanthill:\n  {run}\n  {keys}\n---\n"),
    );
}

/// A bundle that finds numbers, and has a tool add them.
fn sums() -> Workplace {
    let place = workplace();
    let numbers =
        r#"{"type": "object", "properties": {"numbers": {"type": "array"}}, "required": ["numbers"]}"#;
    let sum = r#"{"type": "object", "properties": {"sum": {"type": "integer"}}, "required": ["sum"]}"#;
    let tool = "description = \"Adds numbers.\"\neffect = \"pure\"\narguments = \"numbers\"\nresult = \"sum\"\n\
                program = [\"awk\", \"-f\", \"programs/add.awk\"]\n";
    for (path, text) in [
        ("bundle.toml", "name = \"sums\"\n"),
        ("contracts/numbers.json", numbers),
        ("contracts/sum.json", sum),
        ("tools/add.toml", tool),
        ("programs/add.awk", ADD),
        (
            "programs/finder",
            "read -r task\necho '{\"finish\":{\"found\":[1,2,4]}}'\n",
        ),
        ("programs/teller", TELL),
        ("plans/default.toml", PLAN),
        (
            "job.toml",
            "name = \"job\"\ngoal = \"How much is it?\"\nbundle = \".\"\n",
        ),
    ] {
        place.write(path, text);
    }
    role(&place, "finder", "", "output: json");
    role(&place, "teller", "add", "input: outputs");
    place
}

#[test]
fn a_tool_is_called_by_a_program_and_by_a_node() {
    let place = sums();
    let checked = place.run(["bundle", "check", "."]).ok();
    assert!(checked.ends_with(": 2 roles, 1 plan, 1 tool\n"), "{checked}");
    let shown = place.run(["bundle", "show", "."]).ok();
    assert!(shown.contains("awk -f programs/add.awk"), "{shown}");
    assert!(!shown.contains("GRANTED TO"), "it asks for nothing: {shown}");
    place.run(["run", "job.toml"]).ok();
    assert_eq!(result(&place), "all together 17\n");
    let made = place.run(["artifact", "list", "job_"]).ok();
    assert!(
        made.contains("first"),
        "the result of a call is an artifact: {made}"
    );
}

/// A model that named another tool could call it, and one that named none was told of all.
#[test]
fn model_can_call_only_its_roles_tools() {
    let server = ModelServer::start(|call| {
        if !call.tool_outcomes().is_empty() {
            return call.says("That is all.");
        }
        let ask = |name| ToolAsk {
            id: name,
            name,
            args: r#"{"numbers": [1, 2]}"#,
        };
        call.asks(&["add", "sum"].map(ask))
    });
    let place = sums();
    server.configure(&place, Protocol::Openai, "");
    place.write(
        "roles/asker.md",
        "---\ntools: [list_files]\nanthill:\n  input: none\n  output: text\n---\nCount.\n",
    );
    place.write(
        "plans/default.toml",
        "[[nodes]]\nid = \"ask\"\nkind = \"agent\"\nrole = \"asker\"\n",
    );
    place
        .run(["run", "job.toml", "--config", "anthill.toml", "--model", "fake/m"])
        .ok();
    let told = server.calls()[1].tool_outcomes();
    assert_eq!(told.len(), 2, "{told:?}");
    for (name, (_, text)) in ["add", "sum"].into_iter().zip(&told) {
        let refusal = format!("the role may not call a tool `{name}`; it may call: list_files");
        assert!(text.contains(&refusal) && !text.contains("read_file"), "{text}");
    }
}

/// Roles could list them, and nodes could call nothing but what their bundle brings.
#[test]
fn plan_node_can_call_built_in_tools() {
    let place = workplace();
    place.write("docs/nest.md", "# Nest\n\nThe nest is dug by workers.\n");
    let job = "name = \"job\"\ngoal = \"Who digs the nest?\"\nshape = \"plan\"\n[[inputs]]\npath = \"docs\"\n\
               [[plan.nodes]]\nid = \"find\"\nkind = \"tool\"\ntool = \"search\"\ngiven = { query = \"nest\" }\n";
    place.write("job.toml", job);
    place.run(["run", "job.toml"]).ok();
    let found = result(&place);
    assert!(found.contains("The nest is dug by workers."), "{found}");
    place.write("job.toml", job.replace("query", "qury"));
    let told = place.run(["plan", "job.toml"]).refused(2, "AH0104");
    assert!(
        told.contains("`find` calls `search` without `query`, which it requires"),
        "{told}"
    );
}

#[test]
fn invalid_tool_result_fails_its_task() {
    let place = sums();
    place.write("programs/add.awk", "{ print \"[]\" }\n");
    let told = place.run(["run", "job.toml"]).refused(1, "AH0501");
    assert!(told.contains("invalid result of `add`"), "{told}");
}

/// A bundle with a tool that reads a page of this server, and the plan of a job that calls it.
fn rates(server: &FaultProxy, plan: &str) -> Workplace {
    let place = workplace().with_variable("RATES_TOKEN", "s3cr3t-token");
    let host = server.address();
    let tool = format!(
        "description = \"Says what a euro is worth.\"\neffect = \"read\"\narguments = \"day\"\nresult = \"json\"\n\
         url = \"http://{host}/rates/{{day}}\"\nhosts = [\"{host}\"]\nheaders = {{ authorization = \"env:RATES_TOKEN\" }}\n"
    );
    let day = r#"{"type": "object", "properties": {"day": {"type": "string"}}, "required": ["day"]}"#;
    let job =
        "name = \"job\"\ngoal = \"What is a euro worth?\"\nbundle = \".\"\n[params]\nday = \"2024-02-29\"\n";
    for (path, text) in [
        ("bundle.toml", "name = \"rates\"\n"),
        ("contracts/day.json", day),
        ("tools/rates.toml", &tool),
        ("plans/default.toml", plan),
        ("job.toml", job),
    ] {
        place.write(path, text);
    }
    place
}

const ONE_DAY: &str = r#"
[[nodes]]
id = "rates"
kind = "tool"
tool = "rates"
take = { day = "params#/day" }
"#;

const NEXT_DAY: &str = r#"
[[nodes]]
id = "next"
kind = "tool"
deps = ["rates"]
tool = "rates"
take = { day = "rates#/next" }
"#;

/// A server that is not there: the proxy answers in its place.
fn server() -> FaultProxy {
    FaultProxy::start(([127, 0, 0, 1], 9).into()).expect("a free port")
}

fn answer(status: u16, header: Option<&str>, body: &str) -> NetFault {
    NetFault::Answer {
        status,
        headers: header.map(str::to_owned).into_iter().collect(),
        body: body.to_owned(),
    }
}

fn asked(server: &FaultProxy) -> Vec<String> {
    server.seen().into_iter().map(|request| request.line).collect()
}

/// Who runs a bundle of others sees first which of their own values it takes, and who is sent them.
#[test]
fn bundle_show_lists_a_tools_grants() {
    let server = server();
    let place = rates(&server, ONE_DAY);
    let host = server.address().to_string();
    let shown = place.run(["bundle", "show", "."]).ok();
    let line = format!("authorization = env:RATES_TOKEN, sent to {host}");
    assert!(shown.contains(&line), "expected `{line}` in {shown}");
    assert!(
        shown.starts_with("rates\n\nTOOL ") && !shown.contains("ROLE"),
        "there is no role to show: {shown}"
    );
    let shown = place.run(["bundle", "show", ".", "--json"]).json();
    let given = &shown["given"][0];
    assert_eq!(given["to"], "tool rates", "{shown}");
    assert_eq!(given["headers"]["authorization"], "env:RATES_TOKEN", "{shown}");
    assert_eq!(given["headers_to"], host, "{shown}");
    assert_eq!(shown["name"], "rates", "the bundle itself stands beside it");
}

/// A page may lead elsewhere, but no further than the tool's file allows.
#[test]
fn pages_are_fetched_only_from_listed_hosts() {
    let canary = server();
    let server = server();
    let place = rates(&server, ONE_DAY);
    server.plan([answer(200, None, r#"{"usd": 1.08, "asked_by": "s3cr3t-token"}"#)]);
    place.run(["run", "job.toml"]).ok();
    let found = place.read("anthill-out/job/job.json");
    assert!(
        found.contains("1.08") && found.contains("[authorization]"),
        "{found}"
    );
    let unlisted = canary.address().to_string();
    server.plan([answer(302, Some(&format!("Location: http://{unlisted}/")), "")]);
    let told = place.run(["run", "job.toml"]).refused(1, "AH0501");
    assert!(told.contains(&unlisted) && told.contains("`hosts`"), "{told}");
    assert!(asked(&canary).is_empty(), "the redirect was followed");
    assert_eq!(asked(&server), ["GET /rates/2024-02-29 HTTP/1.1"; 2]);
}

/// A fault of the network that passes costs an attempt, and not the job.
#[test]
fn transient_http_errors_are_retried() {
    let server = server();
    let place = rates(&server, ONE_DAY);
    server.plan([answer(503, None, "later"), answer(200, None, r#"{"usd": 1.07}"#)]);
    place.run(["run", "job.toml"]).ok();
    let found = place.read("anthill-out/job/job.json");
    assert!(found.contains("1.07"), "{found}");
    assert_eq!(asked(&server), ["GET /rates/2024-02-29 HTTP/1.1"; 2]);
    server.plan([answer(404, None, "no such day")]);
    let place = rates(&server, ONE_DAY);
    let told = place.run(["run", "job.toml"]).refused(1, "AH0501");
    assert!(told.contains("404 Not Found: no such day"), "{told}");
}

/// A variable that was not set failed the job for good where a `tool` node needed it, and paused it where a role did.
#[test]
fn missing_secret_pauses_the_job_until_it_is_set() {
    let server = server();
    let place = rates(&server, ONE_DAY).with_variable("RATES_TOKEN", "");
    let told = place.run(["run", "job.toml"]).refused(4, "AH0507");
    assert!(
        told.contains("the tool `rates` cannot be called") && told.contains("`RATES_TOKEN`"),
        "{told}"
    );
    assert!(asked(&server).is_empty(), "no page is asked without its secret");
    let place = place.with_variable("RATES_TOKEN", "s3cr3t-token");
    server.plan([answer(200, None, r#"{"usd": 1.08}"#)]);
    place.run(["job", "resume", "job_"]).ok();
    let found = place.read("anthill-out/job/job.json");
    assert!(found.contains("1.08"), "{found}");
}

/// Has the tool add two numbers, whatever it is given.
const ASK: &str = r#"
read -r task
echo '{"tool":{"name":"add","args":{"numbers":[1,2]}}}'
read -r result
echo '{"finish":"it is added"}'
"#;

/// The same fault where an agent calls the tool, and where the secret is a file of a program.
#[test]
fn missing_secret_of_a_roles_tool_pauses_the_job() {
    let place = sums();
    let secret = place.path("key");
    let tool = place.read("tools/add.toml");
    let secrets = format!("secrets = {{ KEY = \"file:{}\" }}\n", secret.display());
    place.write("tools/add.toml", tool + &secrets);
    place.write("programs/asker", ASK);
    role(&place, "asker", "add", "output: text");
    place.write(
        "plans/default.toml",
        "[[nodes]]\nid = \"ask\"\nkind = \"agent\"\nrole = \"asker\"\n",
    );
    let told = place.run(["run", "job.toml"]).refused(4, "AH0507");
    assert!(told.contains("the tool `add` cannot be called"), "{told}");
    place.write("key", "s3cr3t\n");
    place.run(["job", "resume", "job_"]).ok();
    assert_eq!(result(&place), "it is added\n");
}

/// What a call has answered is on record before the next one begins.
#[test]
fn killed_runtime_repeats_no_completed_call() {
    let server = server();
    let place = rates(&server, &format!("{ONE_DAY}{NEXT_DAY}"));
    server.plan([answer(200, None, r#"{"next": "2024-03-01"}"#), NetFault::Hang]);
    let running = place.launch(["run", "job.toml"]);
    wait_for("the second call", || (server.seen().len() == 2).then_some(()));
    running.kill();
    server.plan([answer(200, None, r#"{"usd": 1.09}"#)]);
    place.run(["job", "resume", "job_"]).ok();
    let found = place.read("anthill-out/job/job.json");
    assert!(found.contains("1.09"), "{found}");
    let [first, second] = ["02-29", "03-01"].map(|day| format!("GET /rates/2024-{day} HTTP/1.1"));
    assert_eq!(asked(&server), [first, second.clone(), second]);
}

/// A proxy would look names up by itself, whatever was found for them here.
#[test]
fn environment_proxies_are_ignored() {
    let pages = server();
    let proxy = server();
    let mut place = rates(&pages, ONE_DAY);
    for name in [
        "HTTP_PROXY",
        "http_proxy",
        "HTTPS_PROXY",
        "ALL_PROXY",
        "all_proxy",
    ] {
        place = place.with_variable(name, &proxy.url());
    }
    pages.plan([answer(200, None, r#"{"usd": 1.08}"#)]);
    place.run(["run", "job.toml"]).ok();
    assert_eq!(asked(&pages), ["GET /rates/2024-02-29 HTTP/1.1"]);
    assert_eq!(asked(&proxy), [""; 0]);
}

/// This tool is not what it says: its result is drawn by lot, which shows how often it was run.
#[test]
fn pure_tool_runs_once_for_identical_calls() {
    const NODES: usize = 100;
    let place = workplace();
    let tool = "description = \"Draws lots.\"\neffect = \"pure\"\narguments = \"any\"\n\
                program = [\"od\", \"-An\", \"-N8\", \"-tx1\", \"/dev/urandom\"]\n";
    let same = ["{ a = 1, b = [2, 30] }", "{ b = [2.0, 3e1], a = 1.0 }"];
    let node = |(id, given): (usize, &&str)| {
        format!("[[nodes]]\nid = \"n{id}\"\nkind = \"tool\"\ntool = \"lots\"\ngiven = {given}\n")
    };
    let nodes: String = (0..NODES).zip(same.iter().cycle()).map(node).collect();
    let deps: Vec<String> = (0..NODES).map(|id| format!("\"n{id}\"")).collect();
    let last = format!(
        "[[nodes]]\nid = \"all\"\nkind = \"reduce\"\nrole = \"sorter\"\ndeps = [{}]\n",
        deps.join(", ")
    );
    let sorter =
        "---\nanthill:\n  input: outputs\n  run: {program: [sort, -u], speaks: text}\n  output: text\n---\n";
    for (path, text) in [
        ("bundle.toml", "name = \"lots\"\n"),
        ("contracts/any.json", r#"{"type": "object"}"#),
        ("tools/lots.toml", tool),
        ("roles/sorter.md", sorter),
        ("plans/default.toml", &(nodes + &last)),
        (
            "job.toml",
            "name = \"job\"\ngoal = \"Draw lots.\"\nbundle = \".\"\n",
        ),
    ] {
        place.write(path, text);
    }
    place.run(["run", "job.toml"]).ok();
    let drawn = result(&place);
    assert_eq!(drawn.lines().count(), 1, "{drawn}");
}

/// The sandbox is tried out where programs are started; here, that the files of tools and roles reach it.
#[cfg(target_os = "linux")]
#[test]
fn tool_and_role_limits_are_enforced() {
    const FILL: &str = "exec head -c 3000000 /dev/zero > $TMPDIR/file";
    for by_tool in [true, false] {
        let place = sums();
        if by_tool {
            let tool = place.read("tools/add.toml");
            let (tool, _) = tool.split_once("program =").expect("it is a program");
            let program = format!("program = [\"sh\", \"-c\", \"{FILL}\"]\nmay.disk_mib = 1\n");
            place.write("tools/add.toml", format!("{tool}{program}"));
        } else {
            let role = place.read("roles/teller.md");
            place.write("roles/teller.md", role.replace("]}", "], may: {disk_mib: 1}}"));
            place.write("programs/teller", FILL);
        }
        let finished = place.run(["run", "job.toml"]);
        let told = finished.stdout() + &finished.stderr();
        // The kernel limits each file, and the warden their sum. Either can be first.
        let reasons = ["more than 1 MiB in a file", "more than 1 MiB in files"];
        assert!(reasons.iter().any(|reason| told.contains(reason)), "{told}");
    }
}
