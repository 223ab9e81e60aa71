//! Routes requests to pages and actions, and adds security headers.

use std::sync::Arc;
use std::time::Duration;

use anthill_api::{FrontHandler, InProcessApi, http_status, problem_response};
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::attachment::stored_url;
use axum::extract::Request;
use axum::http::header::{ACCEPT, AUTHORIZATION, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::http::{HeaderValue, Method};
use axum::response::{IntoResponse as _, Response};
use axum::{Json, body::Body};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures::future::BoxFuture;
use maud::html;
use serde_json::json;

use crate::layout::{self, PageContent};
use crate::site::{
    Console, ConsoleSettings, FormFields, SiteContext, base_path, invalid_request, url_with_query,
};
use crate::visit::Visit;
use crate::{actions, assets, corrections, live, oidc, pages, sign_in, upload, widgets};

const HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; \
         base-uri 'self'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
];

const TIMEOUT: Duration = Duration::from_mins(1);

/// The timeout of an upload or a bulk action.
const LONG_TIMEOUT: Duration = Duration::from_mins(10);

/// Returns `Some(Some(page))` for a console page, `Some(None)` if the request should be redirected to the home page,
/// and `None` if it is not for the console. The base path is optional, because a proxy may have stripped it.
#[expect(clippy::option_option, reason = "one private use")]
fn requested_page<'a>(settings: &ConsoleSettings, request: &'a Request) -> Option<Option<&'a str>> {
    let whole = request.uri().path_and_query()?.as_str();
    let is_browser = || {
        request
            .headers()
            .get(ACCEPT)
            .is_some_and(|accept| accept.as_bytes().starts_with(b"text/html"))
            && !request.headers().contains_key(AUTHORIZATION)
    };
    [whole.strip_prefix(base_path(&settings.url)), Some(whole)]
        .into_iter()
        .flatten()
        .find_map(|path| match path {
            "/console" => Some(None),
            "" | "/" => is_browser().then_some(None),
            _ => path.strip_prefix("/console/").map(Some),
        })
}

impl FrontHandler for Console {
    fn handles(&self, request: &Request) -> bool {
        let path = request.uri().path();
        let is_api = path.starts_with("/v1/") && !path.contains("/console");
        path == "/console/links"
            || !is_api
                && (self.settings)().is_some_and(|settings| requested_page(&settings, request).is_some())
    }

    fn respond(self: Arc<Self>, request: Request, api: InProcessApi) -> BoxFuture<'static, Response> {
        Box::pin(async move {
            let Some(settings) = (self.settings)() else {
                let message =
                    "the console is off: set `serve.console = true`, and `serve.listen` to an address";
                return problem_response(UserError::new(&codes::CONFIG_INVALID, message));
            };
            let page = requested_page(&settings, &request).flatten().map(str::to_owned);
            let site = SiteContext {
                console: self,
                settings,
                api,
                headers: request.headers().clone(),
            };
            let mut response = match page {
                Some(page) => respond(&site, &page, request).await,
                None => site.redirect("", ""),
            };
            let headers = response.headers_mut();
            headers
                .entry(CACHE_CONTROL)
                .or_insert(HeaderValue::from_static("no-store"));
            for (name, value) in HEADERS {
                headers.insert(name, HeaderValue::from_static(value));
            }
            response
        })
    }
}

/// Returns an attachment's content. Only the two image formats that attachments are stored in are shown inline.
fn attachment_response(blob: &[u8]) -> Option<Response> {
    let url = stored_url(blob)?;
    let (head, data) = url.split_once(";base64,")?;
    let (media_type, disposition) = match head {
        "data:image/png" => ("image/png", "inline"),
        "data:image/jpeg" => ("image/jpeg", "inline"),
        _ => ("application/octet-stream", "attachment"),
    };
    let headers = [(CONTENT_TYPE, media_type), (CONTENT_DISPOSITION, disposition)];
    Some((headers, BASE64_STANDARD.decode(data).ok()?).into_response())
}

async fn respond(site: &SiteContext, page: &str, request: Request) -> Response {
    let (path, query) = page.split_once('?').unwrap_or((page, ""));
    let query = FormFields::parse(query.as_bytes());
    let is_post = request.method() == Method::POST;
    let mut visit = None;
    let routing = async {
        match (is_post, path.split('/').collect::<Vec<_>>().as_slice()) {
            (false, ["assets", version, name]) => assets::serve(version, name).ok_or_else(pages::not_found),
            (false, ["sign-in"]) if query.get("provider").is_empty() => {
                Ok(sign_in::page(site, query.get("next"), None))
            }
            (false, ["sign-in"]) => oidc::start(site, query.get("provider"), query.get("next")).await,
            (false, ["callback"]) => {
                let (grant, next) = oidc::finish(site, &query).await?;
                sign_in::start_session(site, grant, &next).await
            }
            (true, ["sign-in"]) => sign_in::submit(site, request.into_body()).await,
            (true, ["links"]) => Ok(sign_in::create_link(site).await.unwrap_or_else(problem_response)),
            _ => respond_signed_in(site, visit.insert(Visit::open(site, page).await?), request).await,
        }
    };
    let limit = if is_post && path.starts_with("jobs") {
        LONG_TIMEOUT
    } else {
        TIMEOUT
    };
    let timed_out = |_| {
        Err(UserError::new(
            &codes::SERVER_AWAY,
            "the request timed out; work that it started may continue",
        ))
    };
    let problem = match tokio::time::timeout(limit, Box::pin(routing))
        .await
        .unwrap_or_else(timed_out)
    {
        Ok(response) => return response,
        Err(problem) => problem.for_callers(),
    };
    let status = http_status(problem.code);
    let shown = widgets::problem(&problem);
    let is_unknown = problem.code == &codes::CALLER_UNKNOWN;
    match (visit, path) {
        _ if site.is_from_script() => (
            status,
            Json(json!({ "problem": shown.into_string(), "signed_out": is_unknown && path != "sign-in" })),
        )
            .into_response(),
        (_, "live") => status.into_response(),
        (_, "sign-in" | "callback") => (status, sign_in::page(site, "", Some(&problem))).into_response(),
        _ if is_unknown => site.redirect(
            &url_with_query("sign-in", &[("next", if is_post { "" } else { page })]),
            "",
        ),
        (Some(visit), _) => {
            let content = html! { h1 { (widgets::sentence(problem.code.title)) } (shown) a.button href={ "./" (["jobs", "conversations", "knowledge", "tree", "fleet"].into_iter().find(|section| path.starts_with(section)).unwrap_or_default()) } { "Back" } };
            (
                status,
                layout::page(site, &visit, &PageContent::non_live("Error", content)),
            )
                .into_response()
        }
        (None, _) => (
            status,
            layout::signed_out_page(
                site,
                "Error",
                &html! { h1 { "Not available" } (shown) p { "Reload the page to retry." } },
            ),
        )
            .into_response(),
    }
}

async fn respond_signed_in(
    site: &SiteContext,
    visit: &Visit,
    request: Request,
) -> Result<Response, UserError> {
    match (
        request.method().clone(),
        visit.path.split('/').collect::<Vec<_>>().as_slice(),
    ) {
        (Method::GET, ["live"]) => live::stream(site, visit),
        (Method::GET, ["jobs", job_id, "attachments", digest]) => {
            let blob = visit
                .api
                .bytes(&format!("jobs/{job_id}/bodies/{digest}"), &[])
                .await?;
            attachment_response(&blob).ok_or_else(pages::not_found)
        }
        (Method::GET, ["jobs", job_id, file @ ..]) if matches!(file, ["bodies", _] | ["table" | "eval"]) => {
            let bytes = visit
                .api
                .bytes(&format!("jobs/{job_id}/{}", file.join("/")), &[])
                .await?;
            Ok((
                [
                    (CONTENT_TYPE, "application/octet-stream"),
                    (CONTENT_DISPOSITION, "attachment"),
                ],
                Body::from(bytes),
            )
                .into_response())
        }
        (Method::GET | Method::HEAD, _) => {
            Ok(layout::page(site, visit, &pages::render(visit).await?).into_response())
        }
        (Method::POST, ["jobs", "new"]) => {
            Ok(site.redirect(&upload::submit(visit, request).await?, "The job was submitted."))
        }
        (Method::POST, path) => {
            let form = FormFields::read(request.into_body(), None).await?;
            visit.check_csrf(form.get("csrf"))?;
            if path == ["sign-out"] {
                return sign_in::sign_out(site).await;
            }
            if let ["jobs", job_id, "fork"] = path {
                return Ok(site.redirect(
                    &actions::fork(&visit.api, job_id, &form).await?,
                    "The fork was started.",
                ));
            }
            if let ["jobs", job_id, "correct"] = path {
                let (page, notice) = corrections::record(&visit.api, job_id, &form).await?;
                return Ok(site.redirect(&page, &notice));
            }
            let notice = actions::perform(&visit.api, path, &form)
                .await?
                .ok_or_else(pages::not_found)?;
            Ok(site.redirect(
                form.0.get("then").map_or(form.get("back"), String::as_str),
                &notice,
            ))
        }
        _ => Err(invalid_request("the console accepts only GET and POST")),
    }
}
