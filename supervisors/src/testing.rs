//! Test fixture for this crate: the roles of the built-in bundle.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use anthill_bundle::roles::Roles;
use anthill_contracts::codes;
use anthill_contracts::fault::{AgentFailure, UserError};
use anthill_contracts::ports::program::{Process, Program, ProgramEnv, ProgramFiles, Programs};

use crate::node::BundlePorts;

pub(crate) fn roles() -> &'static Arc<Roles> {
    static ROLES: OnceLock<Arc<Roles>> = OnceLock::new();
    ROLES.get_or_init(|| {
        let bundle = Arc::new(anthill_brief::bundle());
        Arc::new(Roles::new(bundle).expect("the bundle has no flaw"))
    })
}

struct NoPrograms;

impl Programs for NoPrograms {
    fn start(
        &self,
        program: &Program,
        _: &ProgramFiles,
        _: &ProgramEnv,
    ) -> Result<Box<dyn Process>, AgentFailure> {
        Err(AgentFailure::defect(format!(
            "no program is started here, and not {program:?}"
        )))
    }
}

/// A node's bundles, where no job brings one.
pub(crate) fn bundles() -> BundlePorts {
    let none = |path: &Path| Err(UserError::new(&codes::BUNDLE_INVALID, path.display()));
    BundlePorts {
        usual: anthill_brief::bundle(),
        open: Arc::new(none),
        natives: anthill_brief::natives(),
        programs: Arc::new(NoPrograms),
    }
}
