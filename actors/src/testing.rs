//! Test fixtures for this crate: a job about ants, and the roles of the built-in bundle.

use std::sync::{Arc, OnceLock};

use anthill_bundle::roles::Roles;
use anthill_contracts::job::document::{DocumentSlice, Passage};
use anthill_contracts::job::plan::{Plan, PlanNode};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::sources::{DocumentListing, InputSources, LocatedQuote, SourceError};

pub(crate) fn spec() -> JobSpec {
    let json = serde_json::json!({
        "name": "ants",
        "goal": "How do ants find food?",
        "inputs": [{ "path": "docs" }],
    });
    serde_json::from_value(json).expect("the spec is complete")
}

pub(crate) fn roles() -> &'static Arc<Roles> {
    static ROLES: OnceLock<Arc<Roles>> = OnceLock::new();
    ROLES.get_or_init(|| {
        let bundle = Arc::new(anthill_brief::bundle());
        Arc::new(Roles::new(bundle).expect("the bundle has no flaw"))
    })
}

/// A plan of the bundle.
pub(crate) fn plan(name: &str) -> Plan {
    roles().bundle().plans[name].clone()
}

/// A node of the plan that reads, writes and checks.
pub(crate) fn node(position: usize) -> Arc<PlanNode> {
    Arc::clone(&plan("map_reduce_verify").nodes[position])
}

/// Inputs of which every document has these passages.
pub(crate) struct Pages(pub(crate) Vec<Passage>);

impl InputSources for Pages {
    fn list(&self) -> Result<DocumentListing, SourceError> {
        Ok(DocumentListing::default())
    }

    fn read(&self, _: &DocumentSlice) -> Result<Vec<Passage>, SourceError> {
        Ok(self.0.clone())
    }

    fn bytes(&self, path: &str, _: u64, _: u64) -> Result<Vec<u8>, SourceError> {
        Err(SourceError::Missing {
            path: path.to_owned(),
        })
    }

    fn locate(&self, _: &str, _: &str) -> Result<Option<LocatedQuote>, SourceError> {
        Ok(None)
    }
}
