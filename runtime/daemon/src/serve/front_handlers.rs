//! Builds the handlers that run before the API's authentication: readiness, the console, incoming webhooks and the
//! resource metadata.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use anthill_api::FrontHandler;
use anthill_console::{Console, ConsoleSettings, SignInProvider};

use super::incarnation::DaemonContext;
use super::readiness::ReadinessHandler;
use super::resource_metadata::ResourceMetadata;
use crate::config::ServeConfig;
use crate::services::triggers::IncomingWebhooks;

pub(super) fn build(context: &DaemonContext) -> Vec<Arc<dyn FrontHandler>> {
    let live = context.live.clone();
    let own_url = Arc::clone(&context.local_url);
    let console = Console {
        settings: Box::new(move || console_settings(&live.now(), own_url.get().map(String::as_str))),
        control: Arc::clone(&context.control) as _,
        vault: Arc::clone(&context.vault),
        clock: Arc::clone(&context.clock),
        renewal: tokio::sync::Mutex::default(),
    };
    let incoming = IncomingWebhooks {
        services: Arc::new(context.gate.clone()),
        serve: context.live.clone(),
        vault: Arc::clone(&context.vault),
        clock: Arc::clone(&context.clock),
    };
    let metadata = ResourceMetadata {
        serve: context.live.clone(),
        local_url: Arc::clone(&context.local_url),
    };
    let readiness = ReadinessHandler(context.vitals.clone());
    vec![
        Arc::new(readiness),
        Arc::new(metadata),
        Arc::new(console),
        Arc::new(incoming),
    ]
}

/// Returns the URL at which a listen address is reachable from this machine.
pub(super) fn local_url(mut address: SocketAddr, is_encrypted: bool) -> String {
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    format!("{}://{address}", if is_encrypted { "https" } else { "http" })
}

fn console_settings(serve: &ServeConfig, own_url: Option<&str>) -> Option<ConsoleSettings> {
    let providers = serve.oidc.iter().filter_map(|(name, config)| {
        Some(SignInProvider {
            name: name.clone(),
            issuer: config.issuer.clone(),
            client_id: config.client_id.clone()?,
            client_secret: config.client_secret.clone(),
            scopes: config.sign_in_scopes(),
            parameters: config.sign_in_parameters(),
        })
    });
    Some(ConsoleSettings {
        url: serve.url_or(own_url).filter(|_| serve.console)?,
        is_public: serve.url.is_some(),
        providers: providers.collect(),
    })
}
