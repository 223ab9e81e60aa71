//! `[fleet]`: the addresses at which a node accepts fleet connections and finds its peers.
//!
//! All settings are optional: `anthill node ca init` and `join` store an address in the data directory, so that several
//! nodes on one machine need no configuration. These settings override the stored address.

use std::net::SocketAddr;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Addresses for connections between the nodes of a fleet. Applies once the node belongs to a fleet.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FleetConfig {
    /// Address to listen on for links from other nodes, as `HOST:PORT`. Since 0.1.
    pub listen: Option<String>,
    /// Address at which other nodes reach this one. Defaults to `listen`. Since 0.1.
    pub address: Option<String>,
    /// Node addresses that are always tried, regardless of the known membership. Since 0.1.
    pub seeds: Vec<String>,
}

impl FleetConfig {
    /// The default listen address for fleet connections.
    pub const LISTEN: &'static str = "127.0.0.1:7702";

    /// Rejects malformed or unreachable addresses.
    pub(super) fn check(&self) -> Result<(), UserError> {
        let refused = |key: &str, address: &str, expected: &str| {
            let message = format!("invalid `fleet.{key}` `{address}`: {expected}");
            Err(UserError::new(&codes::SPEC_VALUE, message))
        };
        let listen = self.listen.iter().map(|address| ("listen", address));
        let address = self.address.iter().map(|address| ("address", address));
        let seeds = self.seeds.iter().map(|address| ("seeds", address));
        for (key, address) in listen.chain(address).chain(seeds) {
            let is_own_listen = key == "listen" && self.address.is_some();
            if !is_host_and_port(address) {
                return refused(key, address, "expected an address such as `one.example.com:7702`");
            }
            if is_unspecified_address(address) && !is_own_listen {
                let expected = "other nodes cannot connect to this address; set `fleet.address` to one that they can reach";
                return refused(key, address, expected);
            }
        }
        Ok(())
    }
}

/// Parses a `HOST:PORT` address that other nodes can connect to.
pub fn parse_reachable_address(text: &str) -> Result<String, String> {
    if is_host_and_port(text) && !is_unspecified_address(text) {
        return Ok(text.to_owned());
    }
    let expected = "expected a `HOST:PORT` that other nodes can reach, such as `127.0.0.1:7702`";
    Err(expected.to_owned())
}

/// Whether `text` has the form `HOST:PORT`, with a host name or an IP address.
fn is_host_and_port(text: &str) -> bool {
    let is_of_name = |letter: char| letter.is_ascii_alphanumeric() || ".-_".contains(letter);
    let is_named = text.split_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && host.chars().all(is_of_name) && port.parse::<u16>().is_ok()
    });
    is_named || text.parse::<SocketAddr>().is_ok()
}

/// Whether `text` is a wildcard address such as `0.0.0.0`.
fn is_unspecified_address(text: &str) -> bool {
    let address = text.parse::<SocketAddr>();
    address.is_ok_and(|address| address.ip().is_unspecified())
}

#[cfg(test)]
mod tests;
