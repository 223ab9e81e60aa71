//! The tools that read the web, and the form of a fetched page.

use super::spec::JobSpec;

/// The tool that fetches a page.
pub const WEB_FETCH: &str = "web_fetch";

/// The tool that queries a search service.
pub const WEB_SEARCH: &str = "web_search";

/// The tools that are offered only if the web is on.
pub const WEB_TOOLS: &[&str] = &[WEB_FETCH, WEB_SEARCH];

/// The label that turns the web on for a job, if its value is `true`.
pub const WEB_LABEL: &str = "anthill-web";

/// The timeout of a web tool, in seconds.
pub const SECONDS_MAX: u32 = 60;

const SOURCE_PREFIX: &str = "Source: ";

/// Returns the result of [`WEB_FETCH`] for a page that these URLs lead to.
pub fn format_page(urls: &[&str], text: &str) -> String {
    let sources = urls.iter().flat_map(|url| [SOURCE_PREFIX, url, "\n"]);
    sources.chain(["\n", text]).collect()
}

/// Returns the URLs and the text of a page that [`format_page`] wrote.
pub fn parse_page(result: &str) -> Option<(Vec<&str>, &str)> {
    let (head, text) = result.split_once("\n\n")?;
    Some((
        head.lines()
            .filter_map(|line| line.strip_prefix(SOURCE_PREFIX))
            .collect(),
        text,
    ))
}

impl JobSpec {
    /// Whether the job's agents may use the web tools that their roles list.
    pub fn uses_web(&self) -> bool {
        self.labels.get(WEB_LABEL).is_some_and(|value| value == "true")
    }
}
