//! Tool faults: a [`Toolbox`] port that wraps the real one and injects faults into its calls.

use std::sync::Arc;

use anthill_contracts::digest::Blob;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::ports::tool::{OwnTool, ToolCall, ToolContext, ToolOutput, ToolSpec, Toolbox};
use anthill_contracts::ports::workspace::{Commands, Workspace};
use futures::future::BoxFuture;

use super::trouble::{Port, Strikes, TroubleKind, first_half};

/// Wraps the tools so that one call suffers the injected fault. Writes are not forwarded, because an eval must never
/// execute one.
pub(super) struct TroubledToolbox {
    pub(super) toolbox: Arc<dyn Toolbox>,
    pub(super) strikes: Arc<Strikes>,
}

impl Toolbox for TroubledToolbox {
    fn specs(&self) -> Vec<ToolSpec> {
        self.toolbox.specs()
    }

    fn workspace(&self, packs: &[Blob], commands: Commands) -> Result<Arc<dyn Workspace>, AgentFailure> {
        self.toolbox.workspace(packs, commands)
    }

    fn run(&self, context: ToolContext, call: ToolCall) -> BoxFuture<'_, ToolOutput> {
        Box::pin(async move {
            let tool = call.tool.clone();
            if self.strikes.hits(TroubleKind::Timeout, Port::Tools, &tool) {
                return ToolOutput::unknown(format!("tool_timeout: `{tool}` did not end in time"));
            }
            let own = context.own.tools.get(&tool).cloned();
            let output = self.toolbox.run(context, call).await;
            arrived(&self.strikes, &tool, own.as_deref(), output)
        })
    }
}

/// Returns a tool's output, altered if a fault is due on it. The tool has already run either way. `own` is set for a
/// tool that the bundle defines.
fn arrived(strikes: &Strikes, tool: &str, own: Option<&OwnTool>, mut output: ToolOutput) -> ToolOutput {
    if !output.ok {
        return output;
    }
    if strikes.hits(TroubleKind::LostAnswer, Port::Tools, tool) {
        let lost = ToolOutput::unknown(format!("the answer of `{tool}` was lost on its way"));
        return ToolOutput {
            edit: output.edit,
            has_edited: output.has_edited,
            is_repeat: false,
            ..lost
        };
    }
    // A truncated result would have been rejected by its contract before reaching this point.
    let has_contract = own.is_some_and(|own| own.result.is_some());
    let can_break = !output.text.is_empty() && !has_contract;
    if can_break && strikes.hits(TroubleKind::MalformedAnswer, Port::Tools, tool) {
        output.text.truncate(first_half(&output.text).len());
        output.passages.truncate(output.passages.len() / 2);
    }
    output
}

#[cfg(test)]
mod tests;
