//! The `web_fetch` and `web_search` tools. They use the HTTP client and the address rules of bundle-defined tools.

use std::collections::BTreeMap;
use std::sync::Arc;

use anthill_contracts::job::document::{Encoding, SkipReason};
use anthill_contracts::job::web::{SECONDS_MAX, WEB_FETCH, WEB_SEARCH, format_page};
use anthill_contracts::ports::extractor::Extractor;
use anthill_contracts::ports::tool::{
    EffectClass, HttpCall, HttpMethod, ToolCall, ToolContext, ToolOutput, ToolSpec,
};
use anthill_contracts::secret::SecretRef;
use anthill_documents::{is_image, is_pdf, readable_text};
use anthill_text::encoding;
use anthill_text::line::shorten;
use anthill_text::page_url::has_dot_segment;
use reqwest::Url;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use super::http::Download;
use super::{BundleToolRunner, RESULT_BYTES_MAX};
use crate::toolbox::arguments::ArgumentSchema;
use crate::toolbox::files::data_url;

mod html;

const RESULTS_MAX: usize = 10;

/// The operator's settings for the web tools.
#[derive(Debug, Clone, Default)]
pub struct WebSettings {
    /// Whether the web is on for jobs that do not say otherwise.
    pub is_on: bool,
    /// The URL of the search service, in which `{query}` is replaced.
    pub search_url: Option<String>,
    /// The headers that carry the service's key.
    pub search_headers: BTreeMap<String, SecretRef>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct WebFetch {
    /// The page's full URL.
    #[schemars(length(min = 1, max = 2000))]
    url: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct WebSearch {
    /// The words to search for.
    #[schemars(length(min = 1, max = 400))]
    query: String,
}

pub(crate) fn specs() -> [ToolSpec; 2] {
    let spec = |name: &str, description: &str, arguments: ArgumentSchema| ToolSpec {
        name: name.to_owned(),
        description: description.to_owned(),
        schema: Arc::new(arguments.schema().clone()),
        effect: EffectClass::Read,
    };
    [
        spec(
            WEB_FETCH,
            "Returns the text and links of a web page or PDF. To cite it, copy its words exactly and give its URL as the path.",
            ArgumentSchema::for_type::<WebFetch>(),
        ),
        spec(
            WEB_SEARCH,
            "Searches the web, and returns titles, URLs and excerpts. Fetch a page before you quote it.",
            ArgumentSchema::for_type::<WebSearch>(),
        ),
    ]
}

impl BundleToolRunner {
    pub(crate) async fn fetch_page(
        &self,
        context: &ToolContext,
        call: &ToolCall,
        extractor: Option<Arc<dyn Extractor>>,
    ) -> Result<String, ToolOutput> {
        let WebFetch { url } = ArgumentSchema::for_type::<WebFetch>()
            .parse(&call.args)
            .map_err(ToolOutput::failure)?;
        let requested = Url::parse(&url).map_err(|error| {
            ToolOutput::failure(format!(
                "invalid URL ({error}): expected one that starts with `https://`"
            ))
        })?;
        // A rule about the host must see the host that is contacted.
        let origin = format!(
            "{}://{}",
            requested.scheme(),
            requested.host_str().unwrap_or_default()
        );
        if !url.starts_with(&origin) || origin.ends_with('.') {
            return Err(ToolOutput::failure(format!(
                "invalid URL: expected one that starts with `{}`",
                origin.trim_end_matches('.')
            )));
        }
        // A rule about the path must see the path that is requested.
        if has_dot_segment(url.split(['?', '#']).next().unwrap_or_default())
            || url.contains(|letter: char| letter == '\\' || letter.is_control())
        {
            return Err(ToolOutput::failure(
                "invalid URL: expected one without `.` or `..` segments, backslashes or control characters",
            ));
        }
        let download = self.http.download(requested.clone()).await?;
        let accepts_images = context.accepts_images();
        let reading = tokio::task::spawn_blocking(move || {
            let text = match page_text(&download, extractor.as_deref(), accepts_images) {
                Ok(text)
                    if accepts_images
                        && is_pdf(&download.bytes)
                        && text.contains(SkipReason::Scanned.description()) =>
                {
                    format!("{text}\n{}", data_url(&download.bytes))
                }
                Err(_) if accepts_images && (is_image(&download.bytes) || is_pdf(&download.bytes)) => {
                    data_url(&download.bytes)
                }
                Err(SkipReason::Empty) => {
                    return Err(
                        "the page has no text; it may need a browser to run its scripts or to redirect"
                            .to_owned(),
                    );
                }
                text => {
                    text.map_err(|reason| format!("the page cannot be read: {}", reason.description()))?
                }
            };
            let mut urls = vec![download.url.as_str(), requested.as_str()];
            urls.dedup();
            Ok(format_page(&urls, &text))
        });
        let page = reading
            .await
            .unwrap_or_else(|_| Err("the page cannot be read".to_owned()));
        page.map_err(ToolOutput::failure)
    }

    pub(crate) async fn search_web(
        &self,
        settings: &WebSettings,
        call: &ToolCall,
    ) -> Result<String, ToolOutput> {
        let WebSearch { query } = ArgumentSchema::for_type::<WebSearch>()
            .parse(&call.args)
            .map_err(ToolOutput::failure)?;
        let template = settings.search_url.as_ref().ok_or_else(|| {
            ToolOutput::failure(
                "there is no search service, because the operator has not set ANTHILL_SEARCH_URL",
            )
        })?;
        let url = Url::parse(template).ok().filter(|_| template.contains("{query}"));
        let url = url.ok_or_else(|| {
            ToolOutput::failure("invalid ANTHILL_SEARCH_URL: expected a URL that contains `{query}`")
        })?;
        let service = HttpCall {
            url: template.clone(),
            hosts: vec![format!(
                "{}:{}",
                url.host_str().unwrap_or_default(),
                url.port_or_known_default().unwrap_or_default()
            )],
            headers: settings.search_headers.clone(),
            seconds_max: SECONDS_MAX,
            method: HttpMethod::Get,
            form: false,
        };
        let body = self
            .http
            .read(&service, &json!({ "query": query }), None, &self.ports.vault)
            .await?;
        format_results(&serde_json::from_str(&body).unwrap_or_default()).map_err(ToolOutput::failure)
    }
}

fn page_text(
    download: &Download,
    extractor: Option<&dyn Extractor>,
    has_images: bool,
) -> Result<String, SkipReason> {
    let is_html = download.media_type.contains("html") && !is_pdf(&download.bytes);
    let declared =
        (download.encoding != Encoding::Utf8).then(|| encoding::decode(&download.bytes, download.encoding));
    let declared = declared
        .flatten()
        .filter(|_| is_html || download.media_type.starts_with("text/"));
    let bytes = declared.as_ref().map_or(&*download.bytes, String::as_bytes);
    let mut text = if is_html {
        readable_text("page.html", &html::annotate(bytes), extractor)?
            + &html::format_links(bytes, &download.url, has_images)
    } else {
        readable_text("page", bytes, extractor)?
    };
    if text.len() > RESULT_BYTES_MAX {
        text.truncate(text.floor_char_boundary(RESULT_BYTES_MAX));
        text += "\n[cut: the rest of the result is too long to keep]";
    }
    Ok(text)
}

/// Formats the response of `SearXNG` or Brave.
fn format_results(response: &Value) -> Result<String, String> {
    let results = [&response["results"], &response["web"]["results"]]
        .into_iter()
        .find_map(Value::as_array);
    // Brave omits `web` if it has found nothing.
    if results.is_none() && response["type"] != "search" {
        return Err(
            "invalid response of the search service: expected JSON with `results` or `web.results`"
                .to_owned(),
        );
    }
    let entries = results.into_iter().flatten().filter_map(|result| {
        let text = |key: &str| result[key].as_str().map(|text| shorten(text, 500));
        let excerpt = text("content")
            .or_else(|| text("description"))
            .unwrap_or_default();
        Some(format!(
            "{}\n{}\n{excerpt}",
            text("title").unwrap_or_default(),
            result["url"].as_str()?
        ))
    });
    let entries: Vec<String> = entries.take(RESULTS_MAX).collect();
    match response["unresponsive_engines"].as_array() {
        _ if !entries.is_empty() => Ok(entries.join("\n\n")),
        Some(engines) if !engines.is_empty() => Err(format!(
            "the search service's engines did not respond: {}",
            json!(engines)
        )),
        _ => Ok("no results".to_owned()),
    }
}
