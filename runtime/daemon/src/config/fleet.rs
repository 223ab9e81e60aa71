//! `[fleet]`: where a node takes links of its fleet, and where it finds the other nodes.
//!
//! All of it may be missing: `anthill node ca init` and `join` keep an address in the data directory, so that several nodes
//! of one machine need no configuration. What stands here goes above that.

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
    /// Where links are taken if nothing else was said.
    pub const LISTEN: &'static str = "127.0.0.1:7702";

    /// Refuses addresses at which no node could be reached.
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

/// Reads where a node is reached by others, `HOST:PORT`.
pub fn reachable(text: &str) -> Result<String, String> {
    if is_host_and_port(text) && !is_unspecified_address(text) {
        return Ok(text.to_owned());
    }
    let expected = "expected a `HOST:PORT` that other nodes can reach, such as `127.0.0.1:7702`";
    Err(expected.to_owned())
}

/// Whether a text is a host, by its name or its address, and a port.
fn is_host_and_port(text: &str) -> bool {
    let is_of_name = |letter: char| letter.is_ascii_alphanumeric() || ".-_".contains(letter);
    let is_named = text.split_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && host.chars().all(is_of_name) && port.parse::<u16>().is_ok()
    });
    is_named || text.parse::<SocketAddr>().is_ok()
}

/// Whether it stands for every address of a machine, as `0.0.0.0` does.
fn is_unspecified_address(text: &str) -> bool {
    let address = text.parse::<SocketAddr>();
    address.is_ok_and(|address| address.ip().is_unspecified())
}

#[cfg(test)]
mod tests;
