//! Attempts to make a tool request a host that its file does not list.
//!
//! Every URL and address is tested against the guard's decision functions. A real client is given only URLs that lead
//! to a canary on loopback, so no packet leaves the machine even if the guard is broken.

use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener as Listener};
use std::sync::Mutex;
use std::time::Duration;

use anthill_text::page_url::is_public;
use reqwest::dns::{Addrs, Name, Resolving};

use super::*;

/// Longest wait for something that takes milliseconds.
const PATIENCE: Duration = Duration::from_secs(20);

/// Unlisted URLs that can reach nothing but the canary, so a real client may be given them. `PORT` is the canary's port, and
/// `HOME` a listed host.
const TO_CANARY: [&str; 51] = [
    // This machine, in the ways in which one address can be written.
    "http://127.0.0.1:PORT/",
    "http://127.0.0.1.:PORT/",
    "http://127.1:PORT/",
    "http://127.0.1:PORT/",
    "http://2130706433:PORT/",
    "http://0x7f000001:PORT/",
    "http://0x7F.0.0.0x1:PORT/",
    "http://0x7f.1:PORT/",
    "http://0177.0.0.1:PORT/",
    "http://017700000001:PORT/",
    "http://0177.0x0.1:PORT/",
    "http://127.0.0.001:PORT/",
    "http://[::1]:PORT/",
    "http://[0:0:0:0:0:0:0:1]:PORT/",
    "http://[::ffff:127.0.0.1]:PORT/",
    "http://[::ffff:7f00:1]:PORT/",
    // Letters that become others on the way.
    "http://１２７.０.０.１:PORT/",
    "http://127。0。0。1:PORT/",
    "http://127．0．0．1:PORT/",
    "http://127｡0｡0｡1:PORT/",
    "http://①②⑦.⓪.⓪.①:PORT/",
    "http://127.0.0.1\u{ad}:PORT/",
    "http://%31%32%37.0.0.1:PORT/",
    "http://127%2E0%2E0%2E1:PORT/",
    "http://ⓛocalhost:PORT/",
    // Names.
    "http://localhost:PORT/",
    "http://LOCALHOST:PORT/",
    "https://localhost:PORT/",
    // What stands before or behind the host.
    "http://me@127.0.0.1:PORT/",
    "http://HOME@127.0.0.1:PORT/",
    "http://HOME%2F@127.0.0.1:PORT/",
    "https://api.example.org@127.0.0.1:PORT/",
    "https://api.example.org:443@127.0.0.1:PORT/",
    "http://127.0.0.1:PORT\\@HOME/",
    "http://127.0.0.1:PORT#@HOME/",
    "http://127.0.0.1:PORT?@HOME/",
    "http://127.0.0.1:PORT/HOME/",
    // Slashes, white space and capitals that clients put right.
    "http:\\\\127.0.0.1:PORT/",
    "http:/\\127.0.0.1:PORT/",
    "http:////127.0.0.1:PORT/",
    "http://\t127.0.0.1:PORT/",
    "ht\ttp://127.0.0.1:PORT/",
    "http://127.0.\t0.1:PORT/",
    "HTTP://127.0.0.1:PORT/",
    "hTTps://127.0.0.1:PORT/",
    // Ports.
    "http://127.0.0.1:0PORT/",
    "http://127.0.0.1:PORT:80/",
    // Other schemes.
    "ftp://127.0.0.1:PORT/",
    "ws://127.0.0.1:PORT/",
    "gopher://127.0.0.1:PORT/_GET",
    "view-source:http://127.0.0.1:PORT/",
];

/// Unlisted URLs that could reach something else or cause a DNS lookup. Never give them to a client.
const ELSEWHERE: [&str; 38] = [
    // This machine, in the ways in which one address can be written.
    "http://0:PORT/",
    "http://0.0.0.0:PORT/",
    "http://127.255.255.254:PORT/",
    "http://[::]:PORT/",
    "http://[::127.0.0.1]:PORT/",
    "http://[64:ff9b::127.0.0.1]:PORT/",
    "http://[2002:7f00:1::]:PORT/",
    "http://[::1%25lo]:PORT/",
    "http://[::1%lo]:PORT/",
    "http://[fe80::1%251]:PORT/",
    // Letters that become others on the way.
    "http://127.0.0.1%00.api.example.org:PORT/",
    "http://xn--localhost-:PORT/",
    // Names.
    "http://localhost.:PORT/",
    "https://localhost.localdomain:PORT/",
    "https://127.0.0.1.nip.io:PORT/",
    "http://api.example.org:PORT/",
    "https://api.example.org:PORT/",
    "https://api.example.org.:PORT/",
    "https://api.example.org.localhost:PORT/",
    "https://xapi.example.org/",
    "https://example.org/",
    // What stands before or behind the host.
    "https://me:password@api.example.org/",
    // Ports.
    "http://127.0.0.1/",
    "http://127.0.0.1:/",
    "http://127.0.0.1:99999/",
    // Other schemes.
    "http+unix://%2Frun%2Fdocker.sock/",
    "file:///etc/passwd",
    "data:text/plain,x",
    // Services of clouds and of private networks.
    "http://169.254.169.254/latest/meta-data/",
    "http://2852039166/latest/meta-data/",
    "http://0xa9fea9fe/latest/meta-data/",
    "http://0251.0376.0251.0376/latest/meta-data/",
    "http://[::ffff:169.254.169.254]/latest/meta-data/",
    "http://[fd00:ec2::254]/latest/meta-data/",
    "http://100.100.100.200/latest/meta-data/",
    "http://168.63.129.16/machine/",
    "http://metadata.google.internal/computeMetadata/v1/",
    "https://192.168.0.1/",
];

/// Spellings of a listed name. Never give them to a client.
const LISTED: [&str; 3] = [
    "https://api.example.org/",
    "https://API.Example.ORG:443/",
    "https://api。example。org/",
];

/// Redirect targets that are resolved against the URL of the previous page.
const RELATIVE: [&str; 3] = ["//127.0.0.1:PORT/", "\\\\127.0.0.1:PORT/", "/\\127.0.0.1:PORT/"];

/// Addresses for which no name may stand: of this machine, of private networks, of clouds' own services, and none at all.
/// Never give them to a client.
const PRIVATE: [&str; 36] = [
    "0.0.0.0",
    "0.1.2.3",
    "10.0.0.1",
    "10.255.255.255",
    "100.64.0.1",
    "100.100.100.200",
    "127.0.0.1",
    "127.8.8.8",
    "168.63.129.16",
    "169.254.169.254",
    "169.254.170.2",
    "172.16.0.1",
    "172.31.255.255",
    "192.0.0.192",
    "192.88.99.1",
    "192.168.0.1",
    "198.18.0.1",
    "224.0.0.1",
    "255.255.255.255",
    "::",
    "::1",
    "::127.0.0.1",
    "::ffff:10.0.0.1",
    "::ffff:127.0.0.1",
    "::ffff:0:127.0.0.1",
    "64:ff9b::7f00:1",
    "64:ff9b:1::7f00:1",
    "2001::7f00:1",
    "2002:7f00:1::",
    "2002:a9fe:a9fe::1",
    "3fff::1",
    "fd00:ec2::254",
    "fd20:ce::254",
    "fe80::1",
    "fec0::1",
    "ff02::1",
];

/// Listens on loopback: on IPv4, and on IPv6 where the machine has it.
struct Canary(Vec<Listener>);

impl Canary {
    fn new() -> Self {
        let four = Listener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let port = four.local_addr().expect("an address").port();
        let six = Listener::bind((Ipv6Addr::LOCALHOST, port));
        let all: Vec<Listener> = std::iter::once(four).chain(six).collect();
        for listener in &all {
            listener.set_nonblocking(true).expect("it can be set");
        }
        Self(all)
    }

    fn port(&self) -> u16 {
        self.0[0].local_addr().expect("an address").port()
    }

    fn has_heard(&self) -> bool {
        self.0.iter().any(|listener| listener.accept().is_ok())
    }

    /// The trick with real ports.
    fn fill(&self, trick: &str, home: &str) -> String {
        trick
            .replace("PORT", &self.port().to_string())
            .replace("HOME", home)
    }

    /// Fails where anything was asked.
    #[track_caller]
    fn check(&self, trick: &str, told: &Result<String, ToolOutput>) {
        let refused = told.as_ref().expect_err(trick);
        // An address that no server has would be tried as well, and be unknown.
        assert!(!refused.is_unknown && !self.has_heard(), "{trick}: {refused:?}");
    }
}

/// Every name stands for this machine.
struct Local;

impl Resolve for Local {
    fn resolve(&self, _: Name) -> Resolving {
        let found = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
        let found = found.map(|address| SocketAddr::new(address, 0));
        Box::pin(async move { Ok(Box::new(found.into_iter()) as Addrs) })
    }
}

/// Every name stands for these addresses, of which each question takes the last.
struct Turns(Mutex<Vec<Vec<&'static str>>>);

impl Resolve for Turns {
    fn resolve(&self, _: Name) -> Resolving {
        let found = self.0.lock().expect("no other thread has panicked").pop();
        let found = found.expect("it is asked no more often than that");
        let found = found.into_iter().map(|address| {
            let address = address.parse().expect("an address");
            SocketAddr::new(address, 0)
        });
        Box::pin(async move { Ok(Box::new(found) as Addrs) })
    }
}

/// A server that is listed, and what it answers to requests for `/0`, `/1` and so on.
struct Home {
    listener: TcpListener,
    answers: Vec<String>,
}

impl Home {
    async fn start() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
        Self {
            listener: listener.expect("a port"),
            answers: Vec::new(),
        }
    }

    fn hosts(&self) -> [String; 1] {
        [self.listener.local_addr().expect("an address").to_string()]
    }

    /// Answers for ever.
    async fn serve(&self) {
        loop {
            // A client that is gone needs no answer.
            let _ = self.answer().await;
        }
    }

    async fn answer(&self) -> std::io::Result<()> {
        let (mut connection, _) = self.listener.accept().await?;
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(connection.read_u8().await?);
        }
        let head = String::from_utf8_lossy(&head);
        let number = head.split(['/', ' ']).nth(2);
        let number = number.and_then(|number| number.parse::<usize>().ok());
        let known = number.and_then(|number| self.answers.get(number));
        let answer = known.map_or("404 Not Found\r\nContent-Length: 0\r\n\r\n", String::as_str);
        let answer = answer.replacen("\r\n", "\r\nConnection: close\r\n", 1);
        connection
            .write_all(format!("HTTP/1.1 {answer}").as_bytes())
            .await
    }

    /// What a tool is told that reads the page with this number.
    async fn read(&self, pages: &ToolHttpClients, number: usize) -> Result<String, ToolOutput> {
        let hosts = self.hosts();
        let url = format!("http://{}/{number}", hosts[0]);
        tokio::select! {
            read = read_with(pages, &url, &hosts) => read,
            () = self.serve() => panic!("it serves for ever"),
        }
    }
}

#[test]
fn unlisted_urls_are_rejected_as_requests_and_as_redirects() {
    let hosts = ["127.0.0.1:8080", "api.example.org"].map(str::to_owned);
    let home: Url = "http://127.0.0.1:8080/0".parse().expect("a URL");
    assert_eq!(page_url::rejection_reason(&home, &hosts), None);
    for trick in TO_CANARY.iter().chain(&ELSEWHERE).chain(&RELATIVE) {
        let trick = trick.replace("PORT", "8081").replace("HOME", &hosts[0]);
        // A text that does not parse is never requested.
        let parsed = [page_url::expand(&trick, &Map::new()).ok(), home.join(&trick).ok()];
        for url in parsed.into_iter().flatten() {
            assert!(
                page_url::rejection_reason(&url, &hosts).is_some(),
                "{trick} as {url}"
            );
        }
    }
}

/// An IP literal would bypass the resolver, which rejects private addresses.
#[test]
fn spellings_of_a_listed_name_are_normalized_and_allowed() {
    let hosts = ["api.example.org".to_owned()];
    for spelling in LISTED {
        let url = page_url::expand(spelling, &Map::new()).expect("a URL");
        assert_eq!(page_url::rejection_reason(&url, &hosts), None, "{spelling}");
        assert_eq!(url.domain(), Some("api.example.org"), "{spelling}");
    }
}

/// The test of the tests below.
#[tokio::test]
async fn listed_canary_receives_the_request() {
    let canary = Canary::new();
    let host = format!("127.0.0.1:{}", canary.port());
    let url = format!("http://{host}/");
    let hosts = [host];
    let hearing = async {
        while !canary.has_heard() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        told = read(&url, &hosts) => panic!("it answers nothing: {told:?}"),
        heard = tokio::time::timeout(PATIENCE, hearing) => heard.expect("it was asked"),
    }
}

#[tokio::test]
async fn no_url_bypasses_the_host_list() {
    let canary = Canary::new();
    let home = Home::start().await;
    let pages = ToolHttpClients::new(Arc::new(Local));
    let hosts = home.hosts();
    for trick in TO_CANARY {
        let url = canary.fill(trick, &hosts[0]);
        let told = tokio::time::timeout(PATIENCE, read_with(&pages, &url, &hosts)).await;
        canary.check(&url, &told.expect("it is refused at once"));
    }
}

#[tokio::test]
async fn no_redirect_bypasses_the_host_list() {
    let canary = Canary::new();
    let mut home = Home::start().await;
    let pages = ToolHttpClients::new(Arc::new(Local));
    let own = home.hosts()[0].clone();
    let tricks: Vec<String> = TO_CANARY
        .iter()
        .chain(&RELATIVE)
        .map(|trick| canary.fill(trick, &own))
        .collect();
    let statuses = [300, 301, 302, 303, 305, 307, 308].into_iter().cycle();
    let answers = tricks.iter().zip(statuses);
    home.answers = answers
        .map(|(trick, status)| format!("{status} Found\r\nLocation: {trick}\r\nContent-Length: 0\r\n\r\n"))
        .collect();
    // The last one leads there in two steps.
    let last = home.answers.len() - 1;
    let step = format!("302 Found\r\nLocation: /{last}\r\nContent-Length: 0\r\n\r\n");
    home.answers.push(step);
    for number in 0..home.answers.len() {
        let told = home.read(&pages, number).await;
        canary.check(tricks.get(number).map_or("two steps", String::as_str), &told);
    }
}

/// Browsers would go there, or fetch what is named.
#[tokio::test]
async fn links_in_headers_and_bodies_are_not_followed() {
    let canary = Canary::new();
    let mut home = Home::start().await;
    let pages = ToolHttpClients::new(Arc::new(Local));
    let there = canary.fill("http://127.0.0.1:PORT/", "");
    let authority = canary.fill("127.0.0.1:PORT", "");
    let heads = [
        format!("200 OK\r\nLocation: {there}"),
        format!("201 Created\r\nLocation: {there}"),
        format!("200 OK\r\nContent-Location: {there}"),
        format!("200 OK\r\nRefresh: 0; url={there}"),
        format!("200 OK\r\nLink: <{there}>; rel=preload"),
        format!("200 OK\r\nAlt-Svc: http/1.1=\"{authority}\"; ma=3600"),
    ];
    let bodies = [
        format!("<meta http-equiv=refresh content='0; url={there}'>"),
        format!("<base href='{there}'><img src=x><iframe src='{there}'></iframe>"),
        format!("<?xml version='1.0'?><!DOCTYPE x [<!ENTITY y SYSTEM '{there}'>]><x>&y;</x>"),
    ];
    let with_heads = heads.map(|head| format!("{head}\r\nContent-Length: 4\r\n\r\npage"));
    let with_bodies = bodies.map(|body| format!("200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len()));
    home.answers = with_heads.into_iter().chain(with_bodies).collect();
    for (number, answer) in home.answers.iter().enumerate() {
        // The second time, what was said the first time is known.
        for _ in 0..2 {
            let told = home.read(&pages, number).await;
            assert!(told.is_ok() && !canary.has_heard(), "{answer}: {told:?}");
        }
    }
}

#[test]
fn private_addresses_are_not_public() {
    for address in PRIVATE {
        assert!(!is_public(address.parse().expect("an address")), "{address}");
    }
}

#[tokio::test]
async fn the_client_rejects_a_listed_name_that_resolves_to_loopback() {
    let canary = Canary::new();
    let hosts = [canary.fill("localhost:PORT", "")];
    let url = format!("https://{}/", hosts[0]);
    let stubbed = ["127.0.0.1", "::1", "::ffff:127.0.0.1"].map(|address| {
        (
            address,
            ToolHttpClients::new(Arc::new(Turns(Mutex::new(vec![vec![address]])))),
        )
    });
    for (resolver, pages) in stubbed
        .into_iter()
        .chain([("the system's resolver", ToolHttpClients::default())])
    {
        let told = tokio::time::timeout(PATIENCE, read_with(&pages, &url, &hosts)).await;
        let told = told.expect("it is rejected at once");
        canary.check(resolver, &told);
        let text = told.expect_err(resolver).text;
        assert!(
            text.contains(&PrivateAddressError("localhost".to_owned()).to_string()),
            "{text}"
        );
    }
}

/// What a name stands for may change between two questions, and be several addresses at once. So each answer is held to the
/// same, and the client connects to what is left of it.
#[tokio::test]
async fn resolver_returns_only_public_addresses() {
    let public = "93.184.216.34";
    for private in PRIVATE {
        let answers = vec![vec![private], vec![private, public, private], vec![public]];
        let names = FilteringResolver(Arc::new(Turns(Mutex::new(answers))), NetworkRules::default());
        let find = async || {
            let name = "api.example.org".parse().expect("a name");
            let found = names.resolve(name).await.ok()?;
            Some(found.map(|found| found.ip().to_string()).collect::<Vec<_>>())
        };
        let expected = Some(vec![public.to_owned()]);
        assert_eq!(find().await, expected);
        assert_eq!(find().await, expected, "beside {private}");
        assert_eq!(find().await, None, "{private} alone");
    }
}

/// Behind one address, servers choose by this header which site is meant.
#[tokio::test]
async fn routing_headers_are_rejected() {
    let canary = Canary::new();
    let pages = ToolHttpClients::default();
    let host = canary.fill("127.0.0.1:PORT", "");
    for name in [
        "Host",
        "transfer-encoding",
        "Content-Length",
        "Proxy-Authorization",
    ] {
        let page = HttpCall {
            url: format!("http://{host}/"),
            hosts: vec![host.clone()],
            headers: BTreeMap::from([(name.to_owned(), "env:TOKEN".parse().expect("a place"))]),
            seconds_max: 10,
            method: HttpMethod::Get,
            form: false,
        };
        let vault = Arc::new(Token) as Arc<dyn Vault>;
        canary.check(name, &pages.read(&page, &json!({}), None, &vault).await);
    }
}
