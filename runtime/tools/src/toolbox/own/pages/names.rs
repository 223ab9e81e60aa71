//! Name resolution for HTTP tools: a host name may lead to public addresses only.

use std::error::Error;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use anthill_text::page_url;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};

/// A name that stands for no public address.
#[derive(Debug)]
pub(super) struct PrivateName(pub(super) String);

impl fmt::Display for PrivateName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "`{}` resolves to a loopback or private address, which is allowed only if `hosts` and `url` name the \
             address itself",
            self.0
        )
    }
}

impl Error for PrivateName {}

/// Looks names up as every program of this machine does.
pub(super) struct SystemNames;

impl Resolve for SystemNames {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let found: Vec<SocketAddr> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            Ok(Box::new(found.into_iter()) as Addrs)
        })
    }
}

/// Keeps the public ones of the addresses that are found for a name.
pub(super) struct PublicNames(pub(super) Arc<dyn Resolve>);

impl Resolve for PublicNames {
    fn resolve(&self, name: Name) -> Resolving {
        let asked = name.as_str().to_owned();
        let finding = self.0.resolve(name);
        Box::pin(async move {
            let public: Vec<SocketAddr> = finding
                .await?
                .filter(|found| page_url::is_public(found.ip()))
                .collect();
            if public.is_empty() {
                return Err(PrivateName(asked).into());
            }
            Ok(Box::new(public.into_iter()) as Addrs)
        })
    }
}
