//! Live updates: one stream per open page, on which the page's content is sent whenever it changes.
//!
//! The page is re-rendered at intervals, so every page is live on any node, and each render checks the session.

use std::convert::Infallible;
use std::sync::LazyLock;
use std::time::Duration;

use anthill_api::TenantSemaphores;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse as _, Response};
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::site::SiteContext;
use crate::visit::Visit;
use crate::{pages, widgets};

const PAUSE_MIN: Duration = Duration::from_secs(1);

const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The pause between renders, as a multiple of the last render's duration. This limits the CPU time that one
/// page uses.
const PAUSE_FACTOR: u32 = 20;

/// Maximum number of open streams per tenant.
const STREAMS_MAX: usize = 32;

static STREAMS: LazyLock<TenantSemaphores> = LazyLock::new(|| TenantSemaphores::new(STREAMS_MAX));

/// Streams updates of the page in the `page` query parameter.
pub(crate) fn stream(site: &SiteContext, visit: &Visit) -> Result<Response, UserError> {
    let busy = |_| UserError::new(&codes::SERVER_BUSY, "the tenant has too many live pages open");
    let permit = STREAMS
        .semaphore(visit.me.tenant.as_ref())
        .try_acquire_owned()
        .map_err(busy)?;
    let server = site.api.clone();
    let site = site.clone();
    let page = visit.query.get("page").to_owned();
    // The pause becomes `None` when the session has ended.
    let start = (site, page, String::new(), Some(Duration::ZERO), permit);
    let events = stream::unfold(start, |(site, page, last, mut pause, permit)| async move {
        loop {
            sleep(pause?).await;
            let started = site.console.clock.mono();
            let update = render_update(&site, &page).await;
            let taken = site.console.clock.mono().saturating_sub(started);
            pause =
                (update["signed_out"] != true).then(|| (taken * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX));
            let update = update.to_string();
            if update != last {
                let event = Event::default().data(&update);
                return Some((Ok::<_, Infallible>(event), (site, page, update, pause, permit)));
            }
        }
    });
    let events = events.take_until(async move { server.stopped().await });
    Ok((
        [("x-accel-buffering", "no")],
        Sse::new(events).keep_alive(KeepAlive::default()),
    )
        .into_response())
}

/// Renders the page, and returns either its content or the error that prevented rendering, as JSON.
async fn render_update(site: &SiteContext, page: &str) -> Value {
    let rendering = async { pages::render(&Visit::open(site, page).await?).await };
    match rendering.await {
        Ok(view) => json!({ "title": view.title, "html": view.content.into_string() }),
        Err(problem) => {
            json!({ "problem": widgets::problem(&problem).into_string(), "signed_out": problem.code == &codes::CALLER_UNKNOWN })
        }
    }
}
