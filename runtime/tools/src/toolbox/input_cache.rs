//! Per-job caches of the input listing and the search index.
//!
//! Each cache belongs to one `Arc<dyn InputSources>` and is looked up by its address. It holds a weak
//! reference, so the address cannot be reused while the cache exists, and a finished job's cache is freed at
//! the next call. There is thus one cache per running job that uses the tools. A fixed limit is not used,
//! because jobs that search alternately would evict each other's index on every call.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use anthill_contracts::ports::sources::{Document, DocumentListing, InputSources, SourceError, SourcesRef};
use anthill_text::name;

use super::index::InputSearchIndex;

/// The caches of all jobs that have used a tool.
#[derive(Default)]
pub(super) struct InputCaches(Mutex<Vec<Arc<InputCache>>>);

/// One job's cached data.
struct InputCache {
    owner: Weak<dyn InputSources>,
    listing: Mutex<Option<Arc<DocumentListing>>>,
    index: Mutex<Option<Arc<InputSearchIndex>>>,
}

/// A job's inputs and their cache, for the duration of one tool call.
pub(super) struct InputView {
    cache: Arc<InputCache>,
    sources: SourcesRef,
}

impl InputCaches {
    /// Returns the `InputView` for `sources`, creating its cache if needed, and frees the caches of finished jobs.
    pub(super) fn view_for(&self, sources: &SourcesRef) -> InputView {
        let mut views = lock(&self.0);
        views.retain(|kept| kept.owner.strong_count() > 0);
        let address = Arc::as_ptr(sources).cast::<()>();
        let position = views
            .iter()
            .position(|kept| kept.owner.as_ptr().cast::<()>() == address);
        let cache = match position {
            Some(position) => views.remove(position),
            None => Arc::new(InputCache {
                owner: Arc::downgrade(sources),
                listing: Mutex::new(None),
                index: Mutex::new(None),
            }),
        };
        views.push(Arc::clone(&cache));
        InputView {
            cache,
            sources: Arc::clone(sources),
        }
    }
}

impl InputView {
    pub(super) fn sources(&self) -> &dyn InputSources {
        self.sources.as_ref()
    }

    /// Returns the listing, which is made once per job so that all its calls see the same files.
    pub(super) fn listing(&self) -> Result<Arc<DocumentListing>, SourceError> {
        let mut known = lock(&self.cache.listing);
        if let Some(listing) = known.as_ref() {
            return Ok(Arc::clone(listing));
        }
        let listing = Arc::new(self.sources.list()?);
        *known = Some(Arc::clone(&listing));
        Ok(listing)
    }

    /// Returns the search index, which is built once per job. Concurrent searches wait for it instead of building their
    /// own.
    pub(super) fn index(&self) -> Result<Arc<InputSearchIndex>, SourceError> {
        let listing = self.listing()?;
        let mut known = lock(&self.cache.index);
        if let Some(index) = known.as_ref() {
            return Ok(Arc::clone(index));
        }
        let index = Arc::new(InputSearchIndex::build(self.sources(), listing)?);
        *known = Some(Arc::clone(&index));
        Ok(index)
    }

    /// Returns the document at `path`, or an error message for the model.
    pub(super) fn document(&self, path: &str) -> Result<Document, String> {
        let listing = self.listing().map_err(|error| error.to_string())?;
        let found = listing
            .documents
            .binary_search_by(|document| document.path.as_str().cmp(path));
        match found {
            Ok(position) => Ok(listing.documents[position].clone()),
            Err(_) => resolve_inexact(&listing, path)
                .cloned()
                .ok_or_else(|| not_found_message(&listing, path)),
        }
    }
}

/// Resolves an inexact path to the document that it refers to, if any.
fn resolve_inexact<'a>(listing: &'a DocumentListing, path: &str) -> Option<&'a Document> {
    let documents = listing.documents.iter().map(|document| document.path.as_str());
    let skipped = listing.skipped.iter().map(|skipped| skipped.path.as_str());
    let known: Vec<&str> = documents.chain(skipped).collect();
    let meant = name::resolve(&known, path)?;
    listing.documents.iter().find(|document| document.path == meant)
}

/// Maximum number of alternatives that are suggested for an unknown path.
const SUGGESTIONS_MAX: usize = 3;

fn not_found_message(listing: &DocumentListing, path: &str) -> String {
    if let Some(skipped) = listing.skipped.iter().find(|skipped| skipped.path == path) {
        return format!("`{path}` cannot be read: {}", skipped.reason.description());
    }
    let name = path.rsplit('/').next().unwrap_or(path);
    let alike: Vec<&str> = listing
        .documents
        .iter()
        .map(|document| document.path.as_str())
        .filter(|other| other.rsplit('/').next() == Some(name))
        .take(SUGGESTIONS_MAX)
        .collect();
    let path: String = path.chars().take(200).collect();
    if alike.is_empty() {
        format!("`{path}` is not among the job's documents; `list_files` lists the valid paths")
    } else {
        format!(
            "`{path}` is not among the job's documents; did you mean `{}`?",
            alike.join("` or `")
        )
    }
}

/// Ignores poisoning: cached values are replaced whole, so a panic cannot leave them inconsistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
