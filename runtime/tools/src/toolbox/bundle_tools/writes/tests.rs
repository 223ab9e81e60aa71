//! The outcome of each way in which a send or a probe can end, against loopback servers and scripted programs.

use std::collections::{BTreeMap, VecDeque};
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};

use anthill_contracts::job::budget::Millis;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::program::{
    ProcessEvent, ProgramEnv, ProgramExit, ProgramFiles, ProgramInput, Programs,
};
use anthill_contracts::ports::tool::{
    BundleTools, EffectClass, HttpMethod, Repeats, ToolKey, Toolbox as _, WriteProbe,
};
use anthill_contracts::secret::{SecretRef, Vault};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::*;
use crate::toolbox::tests::{Bench, call, context};
use crate::toolbox::{BundleToolPorts, RESULT_BYTES_MAX, StandardToolbox};

const TOKEN: &str = "s3cr3t-token-0123";

/// Has one secret, and runs scripts: `[ENDING, LINE..]`, where the line `$` prints the script's variables.
struct Machine;

impl Vault for Machine {
    fn value(&self, of: &SecretRef) -> Result<String, String> {
        let is_set = of.to_string() == "env:TOKEN";
        is_set
            .then(|| TOKEN.to_owned())
            .ok_or_else(|| "not set".to_owned())
    }
}

impl Programs for Machine {
    fn start(
        &self,
        program: &Program,
        _: &ProgramFiles,
        variables: &ProgramEnv,
    ) -> Result<Box<dyn Process>, AgentFailure> {
        let line = |line: &String| match line.as_str() {
            "$" => json!(variables).to_string(),
            line => line.to_owned(),
        };
        let mut script: VecDeque<ProcessEvent> = program.argv[1..]
            .iter()
            .map(|text| ProcessEvent::Line(line(text).into()))
            .collect();
        match program.argv[0].as_str() {
            "missing" => return Err(AgentFailure::defect("not installed")),
            "hang" => {}
            "flood" => script.push_back(ProcessEvent::TooMuch(1)),
            ending => script.push_back(ProcessEvent::Ended(ProgramExit {
                code: ending.trim_end_matches(" cut").parse().ok(),
                is_cut: ending.ends_with(" cut"),
                ..ProgramExit::default()
            })),
        }
        Ok(Box::new(Script(script)))
    }
}

struct Script(VecDeque<ProcessEvent>);

impl Process for Script {
    fn exchange(&mut self, _: ProgramInput) -> BoxFuture<'_, ProcessEvent> {
        match self.0.pop_front() {
            Some(heard) => Box::pin(std::future::ready(heard)),
            None => Box::pin(std::future::pending()),
        }
    }

    fn complaint(&mut self) -> String {
        String::new()
    }
}

fn script(words: &[&str]) -> ToolRun {
    ToolRun::Program(Program::new(
        words.iter().map(|word| (*word).to_owned()).collect(),
    ))
}

fn http(host: &str, method: HttpMethod) -> HttpCall {
    HttpCall {
        url: format!("http://{host}/orders/{{order}}?key={{idempotency_key}}"),
        hosts: vec![host.to_owned()],
        headers: BTreeMap::from([("authorization".to_owned(), "env:TOKEN".parse().expect("a source"))]),
        seconds_max: 60,
        method,
        form: false,
    }
}

/// A toolbox with one write tool, whose result must be an object.
struct Rig {
    toolbox: StandardToolbox,
    context: ToolContext,
}

impl Rig {
    fn new(run: ToolRun, probe: ToolRun) -> Self {
        let tool = BundleTool {
            description: String::new(),
            version: String::new(),
            effect: EffectClass::ProbeableWrite,
            arguments: Arc::new(json!({ "type": "object", "required": ["order"] })),
            result: Some(Arc::new(json!({ "type": "object" }))),
            run,
            key: Some(ToolKey {
                name: "Key".to_owned(),
                lifetime: None,
            }),
            probe: Some(WriteProbe {
                run: probe,
                at: "/0".to_owned(),
                settle: Millis(0),
            }),
            undo: None,
            repeats: Repeats::Equal,
            success: None,
        };
        let own = BundleTools {
            tools: BTreeMap::from([("tool".to_owned(), Arc::new(tool))]),
            files: Arc::default(),
        };
        let ports = BundleToolPorts {
            network: anthill_text::network::NetworkRules::default(),
            mcp: None,
            functions: BTreeMap::new(),
            programs: Arc::new(Machine),
            vault: Arc::new(Machine),
        };
        Self {
            toolbox: StandardToolbox::new().with_bundle_tools(ports),
            context: ToolContext {
                own: Arc::new(own),
                ..context(&Bench::new(&[]).sources)
            },
        }
    }

    fn over(http: HttpCall) -> Self {
        let probe = HttpCall {
            method: HttpMethod::Get,
            ..http.clone()
        };
        Self::new(ToolRun::Http(http), ToolRun::Http(probe))
    }

    async fn with(&self, step: WriteStep, args: &Value) -> String {
        let outcome = self.toolbox.write(self.context.clone(), call("tool", args), step);
        match outcome.await {
            WriteOutcome::Done(text) => format!("done: {text}"),
            WriteOutcome::NoEffect(text) => format!("no effect: {text}"),
            WriteOutcome::NotSent(text) => format!("not sent: {text}"),
            WriteOutcome::Later { detail, wait } => format!("later, {wait:?}: {detail}"),
            WriteOutcome::Unknown(text) => format!("unknown: {text}"),
            WriteOutcome::Asks(question) => format!("asks: {question}"),
            WriteOutcome::Blocked(failure) => format!("blocked: {:?}", failure.reason),
        }
    }

    async fn send(&self) -> String {
        self.with(WriteStep::Send, &json!({ "order": 7, "amount": 5 }))
            .await
    }

    async fn probe(&self) -> String {
        self.with(WriteStep::Probe, &json!({ "order": 7, "amount": 5 }))
            .await
    }
}

/// A loopback server that answers one request per connection.
struct Server {
    listener: TcpListener,
    /// Raw responses, in order. The connection stays open unless one ends with `<close>`.
    responses: Mutex<VecDeque<Vec<u8>>>,
    requests: Mutex<Vec<String>>,
    /// Gets a permit for each connection that the client has closed without reusing it.
    closed: tokio::sync::Semaphore,
}

impl Server {
    async fn new(responses: impl IntoIterator<Item = impl Into<Vec<u8>>>) -> Self {
        Self {
            listener: TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port"),
            responses: Mutex::new(responses.into_iter().map(Into::into).collect()),
            requests: Mutex::default(),
            closed: tokio::sync::Semaphore::new(0),
        }
    }

    fn http(&self, method: HttpMethod) -> HttpCall {
        http(
            &self.listener.local_addr().expect("an address").to_string(),
            method,
        )
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().expect("no panic").clone()
    }

    async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        let mut open = FuturesUnordered::new();
        loop {
            tokio::select! {
                output = &mut work => return output,
                accepted = self.listener.accept() => open.push(self.answer(accepted.expect("a connection").0)),
                Some(_) = open.next() => {}
            }
        }
    }

    async fn answer(&self, mut connection: TcpStream) -> std::io::Result<()> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(connection.read_u8().await?.into());
        }
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        connection.read_exact(&mut body).await?;
        self.requests
            .lock()
            .expect("no panic")
            .push(head + &String::from_utf8_lossy(&body));
        let response = self.responses.lock().expect("no panic").pop_front();
        let response = response.expect("no more requests than expected");
        if let Some(response) = response.strip_suffix(b"<close>") {
            return connection.write_all(response).await;
        }
        connection.write_all(&response).await?;
        if connection.read_u8().await.is_err() {
            self.closed.add_permits(1);
        }
        Ok(())
    }
}

fn response(status: u16, body: &str) -> String {
    let length = body.len();
    format!("HTTP/1.1 {status} X\r\nLocation: /elsewhere\r\nContent-Length: {length}\r\n\r\n{body}")
}

/// The outcome of a send that gets this response. It must make exactly one request.
async fn sent(response: impl Into<Vec<u8>>) -> String {
    let server = Server::new([response]).await;
    let outcome = server
        .during(Rig::over(server.http(HttpMethod::Post)).send())
        .await;
    assert_eq!(server.requests().len(), 1, "{outcome}");
    outcome
}

#[tokio::test]
async fn the_status_decides_the_outcome_of_a_send() {
    for (expected, statuses) in [
        ("done: ", &[200, 201, 202, 303][..]),
        ("no effect: ", &[307, 308, 400, 404, 409, 422]),
        ("later, None: ", &[425, 429]),
        ("unknown: ", &[301, 302, 408, 500, 503]),
    ] {
        for status in statuses {
            let outcome = sent(response(*status, TOKEN)).await;
            let is_expected = outcome.starts_with(expected) && outcome.ends_with("[authorization]");
            assert!(is_expected, "{status}: {outcome}");
        }
    }
    assert!(
        sent("<close>")
            .await
            .starts_with("unknown: the connection to the server was lost")
    );
}

#[tokio::test]
async fn successful_write_is_done_regardless_of_response_body() {
    assert_eq!(sent(response(204, "")).await, "done: null");
    assert_eq!(sent(response(200, "[1")).await, "done: [1");
    let binary = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\na\xff";
    assert_eq!(sent(&binary[..]).await, "done: a\u{fffd}");
    let long = sent(response(200, &"x".repeat(2 * RESULT_BYTES_MAX))).await;
    assert!(
        long.starts_with("done: xxx") && long.ends_with("too long to keep]") && long.len() < RESULT_BYTES_MAX
    );
    let start = "x".repeat(5000);
    let half = &TOKEN[..10];
    let broken = sent(format!(
        "HTTP/1.1 200 OK\r\nContent-Length: 9999\r\n\r\n{start}{half}<close>"
    ))
    .await;
    assert!(
        broken.starts_with("done: xxx")
            && broken.ends_with("x\n[cut: the rest of the result did not arrive]")
    );
}

#[tokio::test]
async fn a_timeout_closes_the_connection_and_keeps_a_received_status() {
    let stalled = async |response: &str| {
        let server = Server::new([response]).await;
        let rig = Rig::over(HttpCall {
            seconds_max: 2,
            ..server.http(HttpMethod::Post)
        });
        let sending = async { tokio::join!(rig.send(), server.closed.acquire()).0 };
        let limited = tokio::time::timeout(Duration::from_secs(30), server.during(sending));
        limited.await.expect("the connection is closed")
    };
    let (silent, slow) = tokio::join!(
        stalled(""),
        stalled("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n")
    );
    assert!(silent.starts_with("unknown: tool_timeout"), "{silent}");
    assert!(slow.starts_with("done: "), "{slow}");
}

#[tokio::test]
async fn each_send_has_key_unused_arguments_and_new_connection() {
    let server = Server::new(vec![response(200, "{}"); 2]).await;
    let rig = Rig::over(server.http(HttpMethod::Delete));
    let sending = async {
        let args = json!({ "order": "a?b", "idempotency_key": "forged" });
        [rig.send().await, rig.with(WriteStep::Send, &args).await]
    };
    assert_eq!(server.during(sending).await, ["done: {}", "done: {}"]);
    let requests = server.requests();
    let key = rig.context.call_id;
    assert!(
        requests[0].starts_with(&format!("DELETE /orders/7?key={key} ")),
        "{requests:?}"
    );
    for header in [
        format!("key: {key}"),
        format!("authorization: {TOKEN}"),
        "content-type: application/json".to_owned(),
    ] {
        assert!(requests[0].lines().any(|line| line == header), "{requests:?}");
    }
    assert!(requests[0].ends_with("\r\n\r\n{\"amount\":5}"), "{requests:?}");
    assert!(
        requests[1].starts_with(&format!("DELETE /orders/a%3Fb?key={key} "))
            && requests[1].ends_with("\r\n\r\n")
    );
}

#[tokio::test]
async fn failures_before_the_send_reach_no_server() {
    let server = Server::new([""; 0]).await;
    let good = server.http(HttpMethod::Post);
    let name = good.hosts[0].replace("127.0.0.1", "localhost");
    let private = HttpCall {
        url: format!("https://{name}/"),
        hosts: vec![name],
        ..good.clone()
    };
    let unlisted = HttpCall {
        hosts: Vec::new(),
        ..good.clone()
    };
    for (http, args) in [
        (&good, json!({})),
        (&good, json!({ "order": ".." })),
        (&good, json!({ "order": "7/cancel" })),
        (&good, json!({ "order": "" })),
        (&private, json!({ "order": 7 })),
        (&unlisted, json!({ "order": 7 })),
    ] {
        let rig = Rig::over(http.clone());
        for (step, expected) in [(WriteStep::Send, "no effect: "), (WriteStep::Probe, "unknown: ")] {
            let outcome = server.during(rig.with(step, &args)).await;
            assert!(outcome.starts_with(expected), "{args}: {outcome}");
        }
    }
    let rig = Rig::over(good.clone());
    let running = rig
        .toolbox
        .run(rig.context.clone(), call("tool", &json!({ "order": 7 })));
    assert!(!server.during(running).await.ok);
    let rig = Rig::over(HttpCall {
        headers: BTreeMap::from([("authorization".to_owned(), "env:UNSET".parse().expect("a source"))]),
        ..good
    });
    let blocked = format!("blocked: {:?}", ReasonCode::SecretMissing);
    assert_eq!([rig.send().await, rig.probe().await], [blocked.as_str(); 2]);
    assert!(server.requests().is_empty());
}

#[tokio::test]
async fn a_refused_connection_is_not_sent() {
    // A bound socket that does not listen keeps other servers off its port.
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).expect("a port");
    let rig = Rig::over(http(
        &socket.local_addr().expect("an address").to_string(),
        HttpMethod::Put,
    ));
    assert!(rig.send().await.starts_with("not sent: "));
    assert!(rig.probe().await.starts_with("unknown: "));
}

#[tokio::test]
async fn probe_returns_yes_no_or_unknown() {
    for (responses, expected) in [
        (&[(200, "[true, 1]")][..], "done: [true, 1]"),
        (&[(200, "[0]")], "done: "),
        (&[(302, ""), (200, "[[1]]")], "done: "),
        (&[(200, "[false]")], "no effect: "),
        (&[(200, "[null]")], "no effect: "),
        (&[(200, "[[]]")], "no effect: "),
        (&[(404, "")], "no effect: "),
        (&[(302, ""), (404, "")], "unknown: "),
        (&[(200, "{}")], "unknown: "),
        (&[(200, "")], "unknown: "),
        (&[(403, "[false]")], "unknown: "),
        (&[(500, "[false]")], "unknown: "),
    ] {
        let raw = responses.iter().map(|(status, body)| response(*status, body));
        let server = Server::new(raw.map(|text| text.replacen("\r\n", "\r\nConnection: close\r\n", 1))).await;
        let rig = Rig::over(server.http(HttpMethod::Post));
        let outcome = server.during(rig.probe()).await;
        assert!(outcome.starts_with(expected), "{responses:?}: {outcome}");
        assert!(server.requests()[0].starts_with(&format!("GET /orders/7?key={} ", rig.context.call_id)));
    }
}

#[tokio::test(start_paused = true)]
async fn the_exit_code_decides_the_outcome_of_a_program() {
    let long = "x".repeat(RESULT_BYTES_MAX);
    for (words, send, probe) in [
        (&["0", "[true]"][..], "done: [true]", "done: [true]"),
        (&["0", "[false]"], "done: [false]", "no effect: "),
        (&["0"], "done: null", "unknown: "),
        (&["0", &long, "more"], "done: xxx", "unknown: "),
        (
            &["65", "closed"],
            "no effect: it ended with exit code 65: closed",
            "unknown: ",
        ),
        (&["65", &long, "more"], "no effect: ", "unknown: "),
        (&["1", "[false]"], "unknown: ", "unknown: "),
        (&["0 cut"], "unknown: ", "unknown: "),
        (&["65 cut"], "unknown: ", "unknown: "),
        (&["killed"], "unknown: ", "unknown: "),
        (&["flood"], "unknown: ", "unknown: "),
        (&["hang"], "unknown: tool_timeout", "unknown: "),
        (&["missing"], "blocked: ", "blocked: "),
    ] {
        let rig = Rig::new(script(words), script(words));
        let outcomes = (rig.send().await, rig.probe().await);
        let is_expected = outcomes.0.starts_with(send) && outcomes.1.starts_with(probe);
        assert!(
            is_expected && outcomes.0.len() < RESULT_BYTES_MAX,
            "{}: {outcomes:.200?}",
            words[0]
        );
    }
}

#[tokio::test]
async fn programs_get_the_key_in_a_variable() {
    let rig = Rig::new(script(&["0", "$"]), script(&["0", "$"]));
    let expected = |name: &str| format!("done: {}", json!([[name, rig.context.call_id.to_string()]]));
    assert_eq!(
        [rig.send().await, rig.probe().await],
        [expected("Key"), expected("Key")]
    );
    let mixed = Rig::new(
        ToolRun::Http(http("unused.invalid", HttpMethod::Post)),
        script(&["0", "$"]),
    );
    assert_eq!(mixed.probe().await, expected("IDEMPOTENCY_KEY"));
}
