//! The proxy checks every request, and closes all its connections when dropped.

use std::net::SocketAddr;

use tokio::io::AsyncReadExt as _;

use super::*;

/// A proxy whose list has the address of the returned server.
async fn proxied() -> (Proxy, SocketAddr, TcpListener) {
    let server = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    let hosts = [server.local_addr().expect("an address").to_string()];
    (
        Proxy::start(listener, &hosts, &NetworkRules::default()).expect("a proxy"),
        address,
        server,
    )
}

async fn sending(proxy: SocketAddr, text: &str) -> TcpStream {
    let mut client = TcpStream::connect(proxy).await.expect("a connection");
    client.write_all(text.as_bytes()).await.expect("it is sent");
    client
}

async fn read_through(stream: &mut TcpStream, end: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(end) {
        let byte = timeout(TIMEOUT, stream.read_u8()).await;
        let byte = byte.ok().and_then(Result::ok);
        text.push(byte.unwrap_or_else(|| panic!("no {end:?} in {text:?}")).into());
    }
    text
}

#[test]
fn targets_are_matched_like_those_of_http_tools() {
    let hosts = [
        "Api.example.org",
        "b.example.org:80",
        "127.0.0.1:8099",
        "[::1]:8099",
    ]
    .map(str::to_owned);
    let table = [
        ("CONNECT", "api.EXAMPLE.org:443", 200, ""),
        ("CONNECT", "127.0.0.1:8099", 200, ""),
        ("POST", "http://[::1]:8099/a?b", 200, ""),
        ("GET", "http://0x7f.1:8099/", 200, ""),
        (
            "CONNECT",
            "api.example.org:22",
            403,
            "add `api.example.org:22` to",
        ),
        (
            "CONNECT",
            "x.api.example.org:443",
            403,
            "add `x.api.example.org` to",
        ),
        ("GET", "http://127.0.0.1/", 403, "add `127.0.0.1:80` to"),
        ("GET", "http://127.0.0.2:8099/", 403, "add `127.0.0.2:8099` to"),
        ("GET", "http://b.example.org/", 403, "use `https`"),
        ("GET", "http://127.0.0.1:8099@127.0.0.2/", 400, "credentials"),
        ("GET", "https://api.example.org/", 400, "CONNECT"),
        ("GET", "127.0.0.1:8099", 400, "absolute"),
        ("GET", "/", 400, "absolute"),
    ];
    for (method, uri, status, part) in table {
        let allowed = target::allowed_origin(
            &method.parse().expect("a method"),
            &uri.parse().expect("a URI"),
            &hosts,
            &NetworkRules::default(),
        );
        let found = allowed.map_or_else(|no| (no.status.as_u16(), no.message), |_| (200, String::new()));
        assert!(
            found.0 == status && found.1.contains(part),
            "{method} {uri}: {found:?}"
        );
    }
}

#[test]
fn only_the_public_addresses_of_a_name_are_used() {
    let found = ["10.0.0.1:443", "93.184.216.34:443", "[::ffff:127.0.0.1]:443"];
    let found: [SocketAddr; 3] = found.map(|address| address.parse().expect("an address"));
    assert_eq!(
        target::allowed_addresses("a", found.into_iter(), &NetworkRules::default()),
        Ok(vec![found[1]])
    );
    let refusal = target::allowed_addresses("a", [found[0], found[2]].into_iter(), &NetworkRules::default())
        .expect_err("none is public");
    assert_eq!(refusal.status, 403);
}

#[tokio::test]
async fn each_request_of_a_connection_is_checked() {
    let (_proxy, address, server) = proxied().await;
    let listed = server.local_addr().expect("an address");
    let other = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let unlisted = other.local_addr().expect("an address");
    let requests = format!(
        "POST http://{listed}/a?b HTTP/1.1\r\nHost: other\r\nProxy-Authorization: x\r\nContent-Length: 4\r\n\r\nbody\
         GET http://{unlisted}/ HTTP/1.1\r\nHost: {listed}\r\n\r\n"
    );
    let mut client = sending(address, &requests).await;
    let (mut upstream, _) = server.accept().await.expect("a connection");
    let request = read_through(&mut upstream, "body").await;
    assert!(
        request.starts_with(&format!("POST /a?b HTTP/1.1\r\nHost: {listed}\r\n")),
        "{request}"
    );
    assert!(!request.contains("Proxy-"), "{request}");
    let response = b"HTTP/1.1 201 Created\r\nContent-Length: 4\r\n\r\ndone";
    upstream.write_all(response).await.expect("it is sent");
    assert!(
        read_through(&mut client, "done")
            .await
            .starts_with("HTTP/1.1 201")
    );
    let expected = format!("HTTP/1.1 403 host not allowed: add `{unlisted}` to `may.network`\r\n");
    assert_eq!(read_through(&mut client, "\r\n").await, expected);
    assert_eq!(
        upstream.read(&mut [0]).await.ok(),
        Some(0),
        "it is closed without a reset"
    );
}

#[tokio::test]
async fn client_disconnect_closes_the_upstream_connection() {
    let (_proxy, address, server) = proxied().await;
    let listed = server.local_addr().expect("an address");
    let client = sending(address, &format!("GET http://{listed}/ HTTP/1.1\r\n\r\n")).await;
    let (mut upstream, _) = server.accept().await.expect("a connection");
    read_through(&mut upstream, "\r\n\r\n").await;
    drop(client);
    assert!(matches!(timeout(TIMEOUT, upstream.read_u8()).await, Ok(Err(_))));
}

#[tokio::test]
async fn dropping_the_proxy_resets_its_tunnels_at_once() {
    let (proxy, address, server) = proxied().await;
    let listed = server.local_addr().expect("an address");
    let _client = sending(address, &format!("CONNECT {listed} HTTP/1.1\r\n\r\nearly")).await;
    let (mut upstream, _) = server.accept().await.expect("a connection");
    assert_eq!(read_through(&mut upstream, "early").await, "early");
    let mut upstream = upstream.into_std().expect("a socket");
    upstream.set_nonblocking(false).expect("it blocks");
    upstream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    // Nothing is awaited from here on, so the proxy's task never runs again.
    drop(proxy);
    let read = io::Read::read(&mut upstream, &mut [0]).map_err(|error| error.kind());
    assert_eq!(read, Err(io::ErrorKind::ConnectionReset));
}

#[tokio::test]
async fn an_oversized_head_is_rejected() {
    let (_proxy, address, _server) = proxied().await;
    let head = format!("GET / HTTP/1.1\r\nA: {}", "a".repeat(HEAD_BYTES_MAX));
    let mut client = sending(address, &head).await;
    assert!(
        read_through(&mut client, "\r\n")
            .await
            .starts_with("HTTP/1.1 431")
    );
}

#[tokio::test]
async fn idle_connections_are_limited_and_time_out() {
    let (_proxy, address, _server) = proxied().await;
    let mut idle = Vec::new();
    for _ in 0..CONNECTIONS_MAX {
        idle.push(sending(address, "GET").await);
    }
    let mut waiting = sending(address, "GET / HTTP/1.1\r\n\r\n").await;
    assert!(timeout(ACCEPT_PAUSE, waiting.read_u8()).await.is_err());
    tokio::time::pause();
    tokio::time::advance(TIMEOUT).await;
    tokio::time::resume();
    assert!(
        read_through(&mut waiting, "\r\n")
            .await
            .starts_with("HTTP/1.1 400")
    );
}

/// Python's standard library opens its tunnels with HTTP/1.0.
#[tokio::test]
async fn a_tunnel_carries_large_transfers_past_a_half_close() {
    let (_proxy, address, server) = proxied().await;
    let listed = server.local_addr().expect("an address");
    let mut client = sending(address, &format!("CONNECT {listed} HTTP/1.0\r\n\r\n")).await;
    assert!(read_through(&mut client, "\r\n\r\n").await.contains(" 200 "));
    let sent = vec![7; 8 << 20];
    let echoing = async {
        let (mut upstream, _) = server.accept().await?;
        let mut received = Vec::new();
        upstream.read_to_end(&mut received).await?;
        upstream.write_all(&received).await
    };
    let mut echo = Vec::new();
    let asking = async {
        client.write_all(&sent).await?;
        client.shutdown().await?;
        client.read_to_end(&mut echo).await
    };
    future::try_join(echoing, asking).await.expect("no error");
    assert!(echo == sent, "{} bytes", echo.len());
}

#[tokio::test]
async fn chunked_bodies_are_forwarded() {
    let (_proxy, address, server) = proxied().await;
    let listed = server.local_addr().expect("an address");
    let chunked = "Transfer-Encoding: chunked\r\n\r\n4\r\nbody\r\n0\r\n\r\n";
    let mut client = sending(address, &format!("PUT http://{listed}/ HTTP/1.1\r\n{chunked}")).await;
    let (mut upstream, _) = server.accept().await.expect("a connection");
    assert!(
        read_through(&mut upstream, "\r\n0\r\n\r\n")
            .await
            .contains("4\r\nbody")
    );
    let response = format!("HTTP/1.1 200 OK\r\n{chunked}");
    upstream.write_all(response.as_bytes()).await.expect("it is sent");
    assert!(
        read_through(&mut client, "\r\n0\r\n\r\n")
            .await
            .contains("4\r\nbody")
    );
}

#[tokio::test]
async fn operator_network_rules_apply_to_listed_hosts() {
    let server = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = server.local_addr().expect("its address").port();
    let url = Url::parse(&format!("https://localhost:{port}")).expect("a URL");
    let mut rules = NetworkRules::default();
    rules.proxy = Some(Ok(format!("http://me:word@127.0.0.1:{port}")
        .parse()
        .expect("a URL")));
    assert!(
        target::connect(&url, &rules)
            .await
            .is_err_and(|refusal| refusal.status == 403)
    );
    for range in ["127.0.0.0/8", "::1"] {
        rules.allow(range).expect("a range");
    }
    let proxying = async {
        let (mut stream, _) = server.accept().await.expect("a connection");
        let mut head = Vec::new();
        stream.read_buf(&mut head).await.expect("a request");
        stream
            .write_all(b"HTTP/1.1 200 OK\r\n\r\n")
            .await
            .expect("a response");
        (head, stream)
    };
    let (connected, (head, _)) = future::join(target::connect(&url, &rules), proxying).await;
    assert!(connected.is_ok() && head.starts_with(b"CONNECT localhost:"));
    rules.allow("localhost").expect("a name");
    assert!(target::connect(&url, &rules).await.is_ok());
}
