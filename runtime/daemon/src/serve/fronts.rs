//! Builds the handlers that run before the API's authentication: readiness, the console, incoming webhooks and the
//! resource metadata.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use anthill_api::Front;
use anthill_console::{Console, Provider, Settings};

use super::incarnation::Ground;
use super::readiness::Readiness;
use super::resource::ResourceMetadata;
use crate::config::ServeConfig;
use crate::services::triggers::Incoming;

pub(super) fn all(ground: &Ground) -> Vec<Arc<dyn Front>> {
    let live = ground.live.clone();
    let own_url = Arc::clone(&ground.own_url);
    let console = Console {
        settings: Box::new(move || settings(&live.now(), own_url.get().map(String::as_str))),
        control: Arc::clone(&ground.control) as _,
        vault: Arc::clone(&ground.vault),
        clock: Arc::clone(&ground.clock),
        renewal: tokio::sync::Mutex::default(),
    };
    let incoming = Incoming {
        gate: Arc::new(ground.gate.clone()),
        serve: ground.live.clone(),
        vault: Arc::clone(&ground.vault),
        clock: Arc::clone(&ground.clock),
    };
    let metadata = ResourceMetadata {
        serve: ground.live.clone(),
        own_url: Arc::clone(&ground.own_url),
    };
    let readiness = Readiness(ground.vitals.clone());
    vec![
        Arc::new(readiness),
        Arc::new(metadata),
        Arc::new(console),
        Arc::new(incoming),
    ]
}

/// Returns the URL at which a listen address is reachable from this machine.
pub(super) fn url_of(mut address: SocketAddr, is_encrypted: bool) -> String {
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    format!("{}://{address}", if is_encrypted { "https" } else { "http" })
}

fn settings(serve: &ServeConfig, own_url: Option<&str>) -> Option<Settings> {
    let providers = serve.oidc.iter().filter_map(|(name, config)| {
        Some(Provider {
            name: name.clone(),
            issuer: config.issuer.clone(),
            client_id: config.client_id.clone()?,
            client_secret: config.client_secret.clone(),
            scopes: config.sign_in_scopes(),
            parameters: config.sign_in_parameters(),
        })
    });
    Some(Settings {
        url: serve.url_or(own_url).filter(|_| serve.console)?,
        is_public: serve.url.is_some(),
        providers: providers.collect(),
    })
}
