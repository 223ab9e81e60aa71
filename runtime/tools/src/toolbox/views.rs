//! Per-job caches of the input listing and the search index.
//!
//! Each cache belongs to one `Arc<dyn Sources>` and is looked up by its address. It holds a weak reference, so the
//! address cannot be reused while the cache exists, and a finished job's cache is freed at the next call. There is thus
//! one cache per running job that uses the tools. A fixed limit is not used, because jobs that search alternately would
//! evict each other's index on every call.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use anthill_contracts::ports::sources::{Document, Listing, SourceError, Sources, SourcesRef};
use anthill_text::name;

use super::index::Index;

/// The caches of all jobs that have used a tool.
#[derive(Default)]
pub(super) struct Views(Mutex<Vec<Arc<Kept>>>);

/// One job's cached data.
struct Kept {
    owner: Weak<dyn Sources>,
    listing: Mutex<Option<Arc<Listing>>>,
    index: Mutex<Option<Arc<Index>>>,
}

/// A job's inputs and their cache, for the duration of one tool call.
pub(super) struct View {
    kept: Arc<Kept>,
    sources: SourcesRef,
}

impl Views {
    /// Returns the view for `sources`, creating its cache if needed, and frees the caches of finished jobs.
    pub(super) fn of(&self, sources: &SourcesRef) -> View {
        let mut views = lock(&self.0);
        views.retain(|kept| kept.owner.strong_count() > 0);
        let address = Arc::as_ptr(sources).cast::<()>();
        let position = views
            .iter()
            .position(|kept| kept.owner.as_ptr().cast::<()>() == address);
        let kept = match position {
            Some(position) => views.remove(position),
            None => Arc::new(Kept {
                owner: Arc::downgrade(sources),
                listing: Mutex::new(None),
                index: Mutex::new(None),
            }),
        };
        views.push(Arc::clone(&kept));
        View {
            kept,
            sources: Arc::clone(sources),
        }
    }
}

impl View {
    pub(super) fn sources(&self) -> &dyn Sources {
        self.sources.as_ref()
    }

    /// Returns the listing, which is made once per job so that all its calls see the same files.
    pub(super) fn listing(&self) -> Result<Arc<Listing>, SourceError> {
        let mut known = lock(&self.kept.listing);
        if let Some(listing) = known.as_ref() {
            return Ok(Arc::clone(listing));
        }
        let listing = Arc::new(self.sources.list()?);
        *known = Some(Arc::clone(&listing));
        Ok(listing)
    }

    /// Returns the search index, which is built once per job. Concurrent searches wait for it instead of building their
    /// own.
    pub(super) fn index(&self) -> Result<Arc<Index>, SourceError> {
        let listing = self.listing()?;
        let mut known = lock(&self.kept.index);
        if let Some(index) = known.as_ref() {
            return Ok(Arc::clone(index));
        }
        let index = Arc::new(Index::build(self.sources(), listing)?);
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
            Err(_) => meant(&listing, path)
                .cloned()
                .ok_or_else(|| missing(&listing, path)),
        }
    }
}

/// Resolves an inexact path to the document that it refers to, if any.
fn meant<'a>(listing: &'a Listing, path: &str) -> Option<&'a Document> {
    let documents = listing.documents.iter().map(|document| document.path.as_str());
    let skipped = listing.skipped.iter().map(|skipped| skipped.path.as_str());
    let known: Vec<&str> = documents.chain(skipped).collect();
    let meant = name::resolve(&known, path)?;
    listing.documents.iter().find(|document| document.path == meant)
}

/// Maximum number of alternatives that are suggested for an unknown path.
const SUGGESTIONS_MAX: usize = 3;

fn missing(listing: &Listing, path: &str) -> String {
    if let Some(skipped) = listing.skipped.iter().find(|skipped| skipped.path == path) {
        return format!("`{path}` cannot be read: {}", skipped.reason.words());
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
