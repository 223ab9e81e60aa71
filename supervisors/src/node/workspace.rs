//! Workspace setup at submission: copying the input directory, and adding the tool that applies the patch.

use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::digest::Blob;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::bundle::{Bundle, TEXT};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::workspace::APPLY_TOOL;
use anthill_contracts::ports::sources::SourcesRef;
use anthill_contracts::ports::tool::{BundleTool, EffectClass, ToolRun};
use serde_json::json;

/// Snapshots the input of a job with a workspace. Returns the spec to journal and the blobs that it refers to.
pub(super) async fn snapshot_input(
    mut spec: Arc<JobSpec>,
    sources: &SourcesRef,
) -> Result<(Arc<JobSpec>, Vec<Blob>), UserError> {
    let Some(mut workspace) = spec.workspace.clone() else {
        return Ok((spec, Vec::new()));
    };
    let sources = Arc::clone(sources);
    let copying = tokio::task::spawn_blocking(move || {
        let blobs = sources
            .snapshot(&workspace)
            .map_err(|error| UserError::new(&codes::SPEC_VALUE, error))?;
        workspace.base = blobs.iter().map(Blob::digest).collect();
        Arc::make_mut(&mut spec).workspace = Some(workspace);
        Ok((spec, blobs))
    });
    copying
        .await
        .map_err(|error| UserError::new(&codes::DEFECT, error))?
}

/// Returns the bundle with the tool that applies the patch added, if the job sets `workspace.apply`.
pub(super) fn with_apply_tool(spec: &JobSpec, bundle: &Bundle) -> Result<Option<Bundle>, UserError> {
    let is_wanted = spec.workspace.as_ref().is_some_and(|workspace| workspace.apply);
    let Some(input) = spec.inputs.first().filter(|_| is_wanted) else {
        return Ok(None);
    };
    if bundle.tools.contains_key(APPLY_TOOL) {
        let message =
            format!("`workspace.apply` needs the tool name `{APPLY_TOOL}`: rename the bundle's tool");
        return Err(UserError::new(&codes::SPEC_VALUE, message));
    }
    let schema = json!({ "type": "object", "properties": { "directory": { "type": "string" }, "patch": { "type": "array" } } });
    let run = ToolRun::ApplyPatch(input.path.clone());
    let tool = BundleTool::new(
        "Applies the job's patch to its input directory.",
        EffectClass::Irreversible,
        Arc::new(schema),
        run,
    );
    let mut bundle = bundle.clone();
    bundle.add_tool(APPLY_TOOL, tool, TEXT);
    Ok(Some(bundle))
}
