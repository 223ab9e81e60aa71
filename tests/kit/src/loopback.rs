//! Defaults that keep a program under test on loopback, even if it sends a request that it should have rejected.

use std::hash::{BuildHasher as _, RandomState};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// A configuration that gives the providers `anthropic`, `gemini` and `openai` a loopback `base_url`.
pub const PROVIDERS: &str = include_str!("../loopback.toml");

/// The path of the file that holds [`PROVIDERS`].
pub const PROVIDERS_FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/loopback.toml");

/// Sends HTTPS requests to a closed loopback port. It covers configurations that leave a provider at its public default.
pub const PROXY: (&str, &str) = ("HTTPS_PROXY", "http://127.0.0.1:9");

/// Returns the environment variables for a program that runs in `folder`. `--config` and variables set later take precedence.
///
/// A folder with its own `anthill.toml` gets the proxy only, because the test decides whether a configuration is loaded there.
pub fn variables(folder: &Path) -> Vec<(&'static str, &'static str)> {
    let mut variables = vec![PROXY];
    if !folder.join("anthill.toml").exists() {
        variables.push(("ANTHILL_CONFIG", PROVIDERS_FILE));
    }
    variables
}

/// Returns a free loopback address for a server that is restarted on it.
///
/// The port is below the ephemeral range, so no outgoing connection or `:0` listener takes it while the server is down.
pub fn free_address() -> SocketAddr {
    static NEXT: LazyLock<AtomicU64> = LazyLock::new(|| RandomState::new().hash_one(()).into());
    loop {
        let port = 10_000 + NEXT.fetch_add(1, Ordering::Relaxed) % 22_000;
        let address = SocketAddr::from((
            Ipv4Addr::LOCALHOST,
            u16::try_from(port).expect("it is below 32000"),
        ));
        // A probe that listened could be inherited by a child that another thread is starting, and block the port.
        if TcpStream::connect(address).is_err() {
            return address;
        }
    }
}
