//! Only pages of listed hosts are fetched, and secrets sent in a request are redacted from the response.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use anthill_contracts::ports::tool::HttpMethod;
use anthill_contracts::secret::SecretRef;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::super::FAILURE_CHARS_MAX;
use super::*;

mod egress;

/// Every secret is this one.
struct Token;

impl Vault for Token {
    fn value(&self, _: &SecretRef) -> Result<String, String> {
        Ok("Bearer s3cr3t-token".to_owned())
    }
}

/// The span of every call.
const SPAN: TraceParent = TraceParent {
    trace_id: 7,
    span_id: 8,
};

/// Answers requests for ever. `/echo` says which token has come, `/span` which span, `/hop/N` leads on N times, `/to/PORT`
/// to another server. `/refuse/STATUS/N` has the token stand behind N other letters, and `/escape/STATUS` in escapes of JSON.
async fn serve(listener: &TcpListener) {
    loop {
        let (connection, _) = listener.accept().await.expect("a connection");
        // A client that is gone needs no answer.
        let _ = answer(connection).await;
    }
}

async fn answer(mut connection: TcpStream) -> std::io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(connection.read_u8().await?);
    }
    let head = String::from_utf8_lossy(&head).into_owned();
    let path = head.split(' ').nth(1).unwrap_or_default();
    let sent = |name: &str| head.lines().find_map(|line| line.strip_prefix(name));
    let token = sent("authorization: ");
    let found = |place: String| ("302 Found", format!("Location: {place}\r\n"), String::new());
    let words: Vec<&str> = path.split('/').skip(1).collect();
    let (status, header, body) = match words.as_slice() {
        ["echo"] => ("200 OK", String::new(), token.unwrap_or("no token").to_owned()),
        ["span"] => (
            "200 OK",
            String::new(),
            sent("traceparent: ").unwrap_or("no span").to_owned(),
        ),
        ["hop", "0"] => ("200 OK", String::new(), "arrived".to_owned()),
        ["hop", hops] => found(format!("/hop/{}", hops.parse::<usize>().unwrap_or(1) - 1)),
        ["to", port] => found(format!("http://127.0.0.1:{port}/echo")),
        ["long", bytes] => ("200 OK", String::new(), "x".repeat(bytes.parse().unwrap_or(0))),
        ["refuse", status, before] => {
            let before = "x".repeat(before.parse().unwrap_or(0));
            (*status, String::new(), before + token.unwrap_or("no token"))
        }
        ["escape", status] => {
            let token = token.unwrap_or("no token").bytes();
            let escapes: Vec<String> = token.map(|byte| format!("\\u{byte:04x}")).collect();
            let escapes = escapes.concat();
            (*status, String::new(), format!("{{\"said\": \"{escapes}\"}}"))
        }
        ["latin"] => {
            let answer = b"HTTP/1.1 200 OK\r\nContent-Type: text/plain; charset=iso-8859-1\r\nContent-Length: 1\r\n\r\n\xe9";
            return connection.write_all(answer).await;
        }
        _ => ("404 Not Found", String::new(), "no such page".to_owned()),
    };
    let length = body.len();
    let answer =
        format!("HTTP/1.1 {status}\r\n{header}Content-Length: {length}\r\nConnection: close\r\n\r\n{body}");
    connection.write_all(answer.as_bytes()).await
}

/// What a tool is told that may ask these hosts, and sends the token.
async fn read(url: &str, hosts: &[String]) -> Result<String, ToolOutput> {
    read_with(&ToolHttpClients::default(), url, hosts).await
}

async fn read_with(pages: &ToolHttpClients, url: &str, hosts: &[String]) -> Result<String, ToolOutput> {
    let page = HttpCall {
        url: url.to_owned(),
        hosts: hosts.to_vec(),
        headers: BTreeMap::from([("authorization".to_owned(), "env:TOKEN".parse().expect("a place"))]),
        seconds_max: 10,
        method: HttpMethod::Get,
        form: false,
    };
    let vault = Arc::new(Token) as Arc<dyn Vault>;
    pages.read(&page, &json!({}), Some(SPAN), &vault).await
}

/// Two servers of this machine, of which a tool may ask the first, or both.
struct Servers(TcpListener, TcpListener);

impl Servers {
    async fn start() -> Self {
        let listen = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
        Self(listen().await.expect("a port"), listen().await.expect("a port"))
    }

    fn hosts(&self) -> [String; 2] {
        [&self.0, &self.1].map(|server| server.local_addr().expect("an address").to_string())
    }

    /// What the first one answers to a tool that may ask these hosts.
    async fn read(&self, path: &str, hosts: &[String]) -> Result<String, ToolOutput> {
        let url = format!("http://{}/{path}", self.hosts()[0]);
        tokio::select! {
            read = read(&url, hosts) => read,
            () = serve(&self.0) => panic!("it serves for ever"),
            () = serve(&self.1) => panic!("it serves for ever"),
        }
    }
}

#[tokio::test]
async fn sent_secrets_are_redacted_from_the_page() {
    let servers = Servers::start().await;
    let hosts = servers.hosts();
    assert_eq!(
        servers.read("echo", &hosts).await,
        Ok("[authorization]".to_owned())
    );
    assert_eq!(servers.read("latin", &hosts).await, Ok("é".to_owned()));
    assert_eq!(servers.read("span", &hosts).await, Ok(SPAN.to_string()));
    let refused = servers
        .read("nowhere", &hosts)
        .await
        .expect_err("there is no page");
    assert_eq!(
        refused.text,
        "the server responded with status 404 Not Found: no such page"
    );
}

/// The page of an error was cut first, and half a token at its end was not known for one.
#[tokio::test]
async fn no_part_of_a_secret_leaks() {
    let servers = Servers::start().await;
    let hosts = servers.hosts();
    let said = r#"{"said":"[authorization]"}"#;
    assert_eq!(servers.read("escape/200", &hosts).await, Ok(said.to_owned()));
    let begin = "the server responded with status 404 Not Found: ";
    let refused = servers.read("escape/404", &hosts).await;
    assert_eq!(
        refused.expect_err("there is no page").text,
        format!("{begin}{said}")
    );
    let room = FAILURE_CHARS_MAX - begin.len();
    for before in [
        0,
        room - "Bearer s3cr3t-token".len() + 1,
        room - "Bearer s3cr3t".len(),
        room - 1,
        room,
        // Of a page that is too long, the end of what was read may be half a token.
        RESULT_BYTES_MAX - "Bearer s3cr3t".len(),
        RESULT_BYTES_MAX,
    ] {
        let refused = servers.read(&format!("refuse/404/{before}"), &hosts).await;
        let told = refused.expect_err("there is no page").text;
        assert!(told.starts_with(begin) && !told.contains("s3cr3t"), "{told}");
        assert!(told.len() <= FAILURE_CHARS_MAX, "{before}: {} bytes", told.len());
    }
}

/// One passing fault of the network once failed a whole job.
#[tokio::test]
async fn transient_failures_are_retryable() {
    let servers = Servers::start().await;
    let hosts = servers.hosts();
    for (status, may_pass) in [
        (408, true),
        (429, true),
        (500, true),
        (503, true),
        (400, false),
        (401, false),
        (404, false),
    ] {
        let refused = servers.read(&format!("refuse/{status}/0"), &hosts).await;
        let refused = refused.expect_err("there is no page");
        assert_eq!(refused.is_unknown, may_pass, "{refused:?}");
    }
    let gone = read("http://127.0.0.1:9/", &["127.0.0.1:9".to_owned()]).await;
    let gone = gone.expect_err("no server listens there");
    assert!(
        gone.is_unknown && gone.text.starts_with("cannot connect to the server: "),
        "{gone:?}"
    );
}

#[tokio::test]
async fn redirects_need_a_listed_host_and_drop_secrets() {
    let servers = Servers::start().await;
    let hosts = servers.hosts();
    let other = hosts[1].rsplit(':').next().expect("a port");
    let path = format!("to/{other}");
    assert_eq!(servers.read(&path, &hosts).await, Ok("no token".to_owned()));
    let refused = servers
        .read(&path, &hosts[..1])
        .await
        .expect_err("it is not listed");
    assert_eq!(refused.text, format!("`{}` is missing in `hosts`", hosts[1]));
}

#[tokio::test]
async fn redirects_and_response_size_are_limited() {
    let servers = Servers::start().await;
    let hosts = servers.hosts();
    for (path, ok) in [
        (format!("hop/{REDIRECTS_MAX}"), true),
        (format!("hop/{}", REDIRECTS_MAX + 1), false),
        (format!("long/{RESULT_BYTES_MAX}"), true),
        (format!("long/{}", RESULT_BYTES_MAX + 1), false),
    ] {
        assert_eq!(servers.read(&path, &hosts).await.is_ok(), ok, "{path}");
    }
}
