//! Lists a job's inputs and loads their extracted texts, on the blocking pool.

use std::sync::Arc;

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::ports::sources::{Listing, Sources};

use super::{LeadShell, happened};
use crate::lead::machine::{LeadInput, Listed, ListedText};

impl LeadShell {
    pub(super) fn list_inputs(&mut self) {
        let job = self.machine.job();
        if job.spec.as_ref().is_some_and(|spec| spec.inputs.is_empty()) {
            let listed = Listed::of(&Listing::default());
            return self.spawn(async move { happened(LeadInput::Listed { listed }) });
        }
        // The lead's tasks are dropped with it, and the listing then stops at the next document.
        let waiting = Arc::new(());
        let lead = Arc::downgrade(&waiting);
        let listing = self.on_sources(move |sources| {
            let listing = sources.list_until(&|_| lead.strong_count() == 0);
            Listed::of(&listing.map_err(|error| AgentFailure::from(&error))?)
        });
        self.spawn(async move {
            let listed = listing.await;
            drop(waiting);
            happened(LeadInput::Listed { listed })
        });
    }

    pub(super) fn load_texts(&mut self, texts: Vec<ListedText>) {
        let loading = self.on_sources(|sources| {
            let loaded = texts.into_iter().map(|text| text.load(sources));
            loaded.filter_map(Result::transpose).collect()
        });
        self.spawn(async move { happened(LeadInput::TextsLoaded { texts: loading.await }) });
    }

    fn on_sources<T, F>(&self, work: F) -> impl Future<Output = Result<T, AgentFailure>> + use<T, F>
    where
        T: Send + 'static,
        F: FnOnce(&dyn Sources) -> Result<T, AgentFailure> + Send + 'static,
    {
        let sources = Arc::clone(&self.ports.sources);
        let working = tokio::task::spawn_blocking(move || work(&*sources));
        async move {
            let failed = |error| AgentFailure::defect(format!("failed to list the inputs: {error}"));
            working.await.map_err(failed)?
        }
    }
}
