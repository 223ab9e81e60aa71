//! Lists a job's inputs, loads their extracted texts and builds the workspace patch, using the blocking pool.

use std::sync::Arc;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::document::DocumentSlice;
use anthill_contracts::job::plan::{Plan, PlanNode};
use anthill_contracts::job::spec::Shape;
use anthill_contracts::job::state::TaskCopy;
use anthill_contracts::ports::sources::{DocumentListing, InputSources, SourcesRef};

use super::{LeadShell, input_message};
use crate::lead::machine::{InputListing, LeadInput, ListedText};

impl LeadShell {
    pub(super) fn list_inputs(&mut self) {
        let job = self.machine.job();
        if job.spec.as_ref().is_some_and(|spec| spec.inputs.is_empty()) {
            let listed = InputListing::from_listing(&DocumentListing::default());
            return self.spawn(async move { input_message(LeadInput::InputsListed { listed }) });
        }
        if let Some(workspace) = self.ports.workspace.clone().filter(|_| !self.may_map_documents()) {
            return self.spawn(async move {
                let listing = async { run_blocking(workspace.base().await?.sources(), read_listing).await };
                input_message(LeadInput::InputsListed {
                    listed: listing.await,
                })
            });
        }
        // `waiting` is dropped with the lead's tasks, which stops the listing at the next document.
        let waiting = Arc::new(());
        let lead = Arc::downgrade(&waiting);
        let listing = run_blocking(Arc::clone(&self.ports.sources), move |sources| {
            let listing = sources.list_until(&|_| lead.strong_count() == 0);
            InputListing::from_listing(&listing.map_err(|error| AgentFailure::from(&error))?)
        });
        self.spawn(async move {
            let listed = listing.await;
            drop(waiting);
            input_message(LeadInput::InputsListed { listed })
        });
    }

    pub(super) fn load_texts(&mut self, texts: Vec<ListedText>) {
        let loading = run_blocking(Arc::clone(&self.ports.sources), |sources| {
            let loaded = texts.into_iter().map(|text| text.load(sources));
            loaded.filter_map(Result::transpose).collect()
        });
        self.spawn(async move { input_message(LeadInput::TextsLoaded { texts: loading.await }) });
    }

    pub(super) fn make_patch(&mut self, merges: u32, unfinished: Vec<TaskCopy>) {
        if let Some(workspace) = self.ports.workspace.clone() {
            self.spawn(async move {
                let patch = workspace.patch(&unfinished).await;
                input_message(LeadInput::PatchMade { merges, patch })
            });
        }
    }

    /// Whether any of the job's plans may have a task per document. Only then do a workspace's files need to be parsed.
    fn may_map_documents(&self) -> bool {
        let Some(spec) = &self.machine.job().spec else {
            return true;
        };
        let plans = spec.plan.iter().chain(self.ports.roles.bundle().plans.values());
        spec.shape == Shape::Model || plans.flat_map(Plan::iter).any(PlanNode::lists_inputs)
    }
}

fn read_listing(sources: &dyn InputSources) -> Result<InputListing, AgentFailure> {
    InputListing::from_listing(&sources.list().map_err(|error| AgentFailure::from(&error))?)
}

fn run_blocking<T, F>(sources: SourcesRef, work: F) -> impl Future<Output = Result<T, AgentFailure>>
where
    T: Send + 'static,
    F: FnOnce(&dyn InputSources) -> Result<T, AgentFailure> + Send + 'static,
{
    let working = tokio::task::spawn_blocking(move || work(&*sources));
    async move {
        let failed = |error| AgentFailure::defect(format!("failed to read the inputs: {error}"));
        working.await.map_err(failed)?
    }
}

/// Returns a document's text, or an empty string if it cannot be read. The document's agent reports that error.
pub(super) async fn document_text(sources: SourcesRef, document: DocumentSlice) -> String {
    let Ok(Ok(passages)) = tokio::task::spawn_blocking(move || sources.read(&document)).await else {
        return String::new();
    };
    let heading = passages.first().and_then(|first| first.heading.as_ref());
    let texts = heading
        .into_iter()
        .chain(passages.iter().map(|passage| &passage.text));
    texts.flat_map(|text| [text.as_str(), "\n"]).collect()
}
