//! The sources that the `quotes` check sees: the job's documents, and the web pages that its agents have fetched.

use std::sync::OnceLock;

use anthill_contracts::digest::Digest;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::attachment::attached_uploads;
use anthill_contracts::job::document::{DocumentSlice, Encoding, Passage, SourceRange};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::web::parse_page;
use anthill_contracts::ports::sources::{DocumentListing, InputSources, LocatedQuote, SourceError};
use anthill_contracts::ports::tool::ToolOutput;
use anthill_text::fold::FoldedText;
use anthill_text::quotation::{Haystack, Quotation};

use crate::attachments::ATTACHED_SUFFIX;
use crate::step_agent::AgentPorts;
use crate::worker::load_json;

/// Loads the recorded pages whose URLs occur in `work`.
pub(super) async fn cited_pages(
    ports: &AgentPorts,
    fetched: &[Digest],
    work: &[u8],
) -> Result<Vec<String>, AgentFailure> {
    let work = String::from_utf8_lossy(work);
    let mut pages = Vec::new();
    for digest in fetched.iter().filter(|_| work.contains("http")) {
        let ToolOutput { text, .. } = load_json(ports, *digest).await?;
        if parse_page(&text).is_some_and(|(urls, _)| urls.iter().any(|url| work.contains(page_key(url)))) {
            pages.push(text);
        }
    }
    Ok(pages)
}

/// Returns the part of a URL that identifies a page.
fn page_key(url: &str) -> &str {
    let url = url.split_once("://").map_or(url, |(_, rest)| rest);
    url.split('#').next().unwrap_or(url).trim_end_matches('/')
}

pub(super) struct CitedSources<'a> {
    pub(super) documents: &'a dyn InputSources,
    pub(super) spec: &'a JobSpec,
    pub(super) pages: &'a [String],
    /// The first image or scan that was quoted. Such a quotation is accepted unread.
    pub(super) unverified: OnceLock<String>,
}

impl CitedSources<'_> {
    fn locate_in_pages(&self, url: &str, quote: &str) -> Result<bool, SourceError> {
        let pages = self.pages.iter().filter_map(|page| parse_page(page));
        let mut versions = pages
            .filter(|(urls, _)| urls.iter().any(|own| page_key(own) == page_key(url)))
            .peekable();
        if versions.peek().is_none() {
            return Err(SourceError::Unreadable {
                path: url.to_owned(),
                detail: "it was not fetched for this work: fetch it, or quote another page".to_owned(),
            });
        }
        let Some(quotation) = Quotation::new(quote) else {
            return Ok(false);
        };
        let mut is_scan = false;
        for (_, text) in versions {
            if Haystack::new(&FoldedText::new(text)).find(&quotation).is_some() {
                return Ok(true);
            }
            is_scan |= self.spec.uses_images() && text.ends_with(ATTACHED_SUFFIX);
        }
        if is_scan {
            self.unverified.get_or_init(|| url.to_owned());
        }
        Ok(is_scan)
    }

    fn is_image(&self, path: &str) -> bool {
        let is_attached = attached_uploads(&self.spec.goal).any(|upload| upload == path);
        let name = path.rsplit('/').next().filter(|_| is_attached).unwrap_or(path);
        self.documents
            .resolve(name)
            .is_ok_and(|path| self.documents.is_visual(&path))
    }
}

impl InputSources for CitedSources<'_> {
    fn list(&self) -> Result<DocumentListing, SourceError> {
        self.documents.list()
    }

    fn read(&self, slice: &DocumentSlice) -> Result<Vec<Passage>, SourceError> {
        self.documents.read(slice)
    }

    fn bytes(&self, path: &str, start: u64, bytes_max: u64) -> Result<Vec<u8>, SourceError> {
        self.documents.bytes(path, start, bytes_max)
    }

    /// The range of a quotation from a page or an image is empty.
    fn locate(&self, path: &str, quote: &str) -> Result<Option<LocatedQuote>, SourceError> {
        let accepted = || LocatedQuote {
            place: SourceRange { start: 0, end: 0 },
            quote: quote.to_owned(),
            encoding: Encoding::Utf8,
        };
        if self.spec.uses_web()
            && ["http://", "https://"]
                .iter()
                .any(|scheme| path.starts_with(scheme))
        {
            return Ok(self.locate_in_pages(path, quote)?.then(accepted));
        }
        let found = self.documents.locate(path, quote);
        if self.spec.uses_images()
            && !matches!(found, Ok(Some(_)))
            && Quotation::new(quote).is_some()
            && self.is_image(path)
        {
            self.unverified.get_or_init(|| path.to_owned());
            return Ok(Some(accepted()));
        }
        found
    }
}
