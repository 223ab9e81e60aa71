//! Tool faults: a [`Toolbox`] port that wraps the real one and injects faults into its calls.

use std::sync::Arc;

use anthill_contracts::digest::Blob;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::ports::tool::{BundleTool, ToolCall, ToolContext, ToolOutput, ToolSpec, Toolbox};
use anthill_contracts::ports::workspace::{Workspace, WorkspaceCommandConfig};
use futures::future::BoxFuture;

use super::faults::{EvalFaultInjector, FaultPort, TroubleKind, first_half};

/// Wraps the tools so that one call suffers the injected fault. Writes are not forwarded, because an eval must never
/// execute one.
pub(super) struct FaultInjectingToolbox {
    pub(super) toolbox: Arc<dyn Toolbox>,
    pub(super) injector: Arc<EvalFaultInjector>,
}

impl Toolbox for FaultInjectingToolbox {
    fn specs(&self) -> Vec<ToolSpec> {
        self.toolbox.specs()
    }

    fn workspace(
        &self,
        packs: &[Blob],
        commands: WorkspaceCommandConfig,
    ) -> Result<Arc<dyn Workspace>, AgentFailure> {
        self.toolbox.workspace(packs, commands)
    }

    fn run(&self, context: ToolContext, call: ToolCall) -> BoxFuture<'_, ToolOutput> {
        Box::pin(async move {
            let tool = call.tool.clone();
            if self
                .injector
                .should_inject(TroubleKind::Timeout, FaultPort::Tools, &tool)
            {
                return ToolOutput::unknown(format!("tool_timeout: `{tool}` did not end in time"));
            }
            let own = context.own.tools.get(&tool).cloned();
            let output = self.toolbox.run(context, call).await;
            inject_output_fault(&self.injector, &tool, own.as_deref(), output)
        })
    }
}

/// Returns a tool's output, with the fault injected if this is the chosen call. The tool has already run
/// either way. `own` is set for a tool that the bundle defines.
fn inject_output_fault(
    strikes: &EvalFaultInjector,
    tool: &str,
    own: Option<&BundleTool>,
    mut output: ToolOutput,
) -> ToolOutput {
    if !output.ok {
        return output;
    }
    if strikes.should_inject(TroubleKind::LostAnswer, FaultPort::Tools, tool) {
        let lost = ToolOutput::unknown(format!("the answer of `{tool}` was lost on its way"));
        return ToolOutput {
            edit: output.edit,
            has_edited: output.has_edited,
            is_repeat: false,
            ..lost
        };
    }
    // Do not truncate a result that has a contract: real truncation would have been rejected before reaching
    // this point.
    let has_contract = own.is_some_and(|own| own.result.is_some());
    let can_break = !output.text.is_empty() && !has_contract;
    if can_break && strikes.should_inject(TroubleKind::MalformedAnswer, FaultPort::Tools, tool) {
        output.text.truncate(first_half(&output.text).len());
        output.passages.truncate(output.passages.len() / 2);
    }
    output
}

#[cfg(test)]
mod tests;
