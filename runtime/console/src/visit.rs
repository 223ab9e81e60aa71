//! The context of an authenticated request: identity, API client, path, query and CSRF token.

use anthill_api::Identity;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::identity::CallerRole;
use maud::{Html, html};

use crate::api::Api;
use crate::oidc;
use crate::sessions::{AuthTokenKind, Grant, derive_from_secret, secrets_equal};
use crate::site::{FormFields, SiteContext, url_with_query};

/// The name of the session's cookie.
pub(crate) const SESSION: &str = "session";

pub(crate) struct Visit {
    pub(crate) api: Api,
    pub(crate) me: Identity,
    /// The path below the console's root.
    pub(crate) path: String,
    pub(crate) query: FormFields,
    csrf: String,
}

impl Visit {
    /// Authenticates a request for `page`, which is a path with an optional query.
    pub(crate) async fn open(site: &SiteContext, page: &str) -> Result<Self, UserError> {
        let token = site.cookie(SESSION).unwrap_or_default();
        let (mut api, me) = identify(site, token).await?;
        let (path, query) = page.split_once('?').unwrap_or((page, ""));
        let query = FormFields::parse(query.as_bytes());
        query.get("tenant").clone_into(&mut api.tenant);
        Ok(Self {
            api,
            me,
            path: path.to_owned(),
            query,
            csrf: derive_from_secret("csrf", token),
        })
    }

    pub(crate) fn has_role(&self, role: CallerRole) -> bool {
        self.me.role >= role
    }

    /// Fails early for a page or form whose requests the API would reject.
    pub(crate) fn require(&self, role: CallerRole) -> Result<(), UserError> {
        let message = format!(
            "this requires the role {}, and you have the role {}",
            role.as_str(),
            self.me.role.as_str()
        );
        self.has_role(role)
            .then_some(())
            .ok_or_else(|| UserError::new(&codes::CALLER_REFUSED, message))
    }

    /// Returns a link that preserves the selected tenant.
    pub(crate) fn link(&self, path: &str, parameters: &[(&str, &str)]) -> String {
        url_with_query(path, &[parameters, &[("tenant", &self.api.tenant)]].concat())
    }

    /// Returns a link to `path` with this page's query parameters, overridden by `changes`.
    pub(crate) fn link_with_query(&self, path: &str, changes: &[(&str, &str)]) -> String {
        let all = self
            .query
            .0
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        let kept = all.filter(|(name, _)| changes.iter().all(|(changed, _)| changed != name));
        url_with_query(
            if path.is_empty() { "./" } else { path },
            &kept.chain(changes.iter().copied()).collect::<Vec<_>>(),
        )
    }

    /// Renders a form that posts to `action` and then returns to this page.
    pub(crate) fn form(&self, action: &str, content: Html) -> Html {
        html! {
            form method="post" action=(action) {
                (self.csrf_field())
                input type="hidden" name="back" value=(self.link_with_query(&self.path, &[]));
                (content)
            }
        }
    }

    pub(crate) fn csrf_field(&self) -> Html {
        html! { input type="hidden" name="csrf" value=(self.csrf); }
    }

    pub(crate) fn check_csrf(&self, sent: &str) -> Result<(), UserError> {
        let message = "the form has no valid CSRF token: reload the page and send it again";
        secrets_equal(sent, &self.csrf)
            .then_some(())
            .ok_or_else(|| UserError::new(&codes::CALLER_REFUSED, message))
    }
}

async fn identify(site: &SiteContext, token: &str) -> Result<(Api, Identity), UserError> {
    let mut renewing = None;
    let mut is_renewed = false;
    loop {
        let ended = || UserError::new(&codes::CALLER_UNKNOWN, "your session has ended: sign in again");
        let mut stored = site
            .console
            .find_grant(AuthTokenKind::Session, token)
            .await?
            .ok_or_else(ended)?;
        let api = Api::new(&site.api, stored.grant.credential());
        let problem = match api.get("me", &[]).await {
            Ok(me) => return Ok((api, me)),
            Err(problem) => problem,
        };
        let Grant::Token {
            provider,
            refresh: Some(refresh),
            ..
        } = &stored.grant
        else {
            return Err(problem);
        };
        if problem.code != &codes::CALLER_UNKNOWN || is_renewed {
            return Err(problem);
        }
        let Some(renewal) = &mut renewing else {
            // Another request may have renewed the token in the meantime, or left its renewal running.
            let mut renewal = site.console.renewal.lock().await;
            renewal.join_next().await;
            renewing = Some(renewal);
            continue;
        };
        is_renewed = true;
        let site = site.clone();
        let provider = provider.clone();
        let refresh = refresh.clone();
        renewal.spawn(async move {
            // If this fails, another node may have renewed the token.
            match oidc::renew(&site, &provider, &refresh).await {
                Ok(grant) => {
                    stored.grant = grant;
                    site.console.update_grant(&stored).await?;
                }
                Err(problem) => tracing::info!(
                    provider,
                    problem = problem.message,
                    "cannot renew a console session"
                ),
            }
            Ok(())
        });
        if let Some(Ok(saved)) = renewal.join_next().await {
            saved?;
        }
    }
}
