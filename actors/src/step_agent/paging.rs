//! Implements `expand`, which renders recorded steps as text, one page at a time.

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::step::{StepKind, StepRecord};
use anthill_contracts::job::wait::EXPAND;
use anthill_contracts::ports::model::ModelReply;
use anthill_contracts::ports::tool::{ToolCall, ToolOutput};

use super::AgentPorts;
use super::transcript::load_blob;
use crate::lead_tools::LeadCall;

/// Maximum size of a page.
const PAGE_BYTES_MAX: usize = 8 * 1024;

/// The number of bytes shown before a search match, if the step's text is longer than a page.
const LEAD_IN_BYTES: usize = 1024;

/// Returns the page that `call` requests.
pub(super) async fn page(
    ports: &AgentPorts,
    steps: &[StepRecord],
    call: &ToolCall,
) -> Result<ToolOutput, AgentFailure> {
    let Ok(LeadCall::Expand {
        step: first, find, ..
    }) = LeadCall::parse(call)
    else {
        return Ok(ToolOutput::failure("invalid arguments"));
    };
    let find = find.unwrap_or_default().to_ascii_lowercase();
    let mut page = String::new();
    for step in steps.iter().filter(|step| step.seq + 1 >= first.unwrap_or(1)) {
        let Some(text) = render_step(ports, step).await? else {
            continue;
        };
        let Some(found) = text.to_ascii_lowercase().find(&find) else {
            continue;
        };
        let number = step.seq + 1;
        if !page.is_empty() && page.len() + text.len() > PAGE_BYTES_MAX {
            page.extend(["More follows from step ", &number.to_string(), "."]);
            break;
        }
        let start = if text.len() > PAGE_BYTES_MAX {
            text.floor_char_boundary(found.saturating_sub(LEAD_IN_BYTES))
        } else {
            0
        };
        let shown = &text[start..text.floor_char_boundary(start + PAGE_BYTES_MAX)];
        let cut = if shown.len() < text.len() {
            " (an excerpt; use `find` for another)"
        } else {
            ""
        };
        page.extend(["Step ", &number.to_string(), cut, ": ", shown, "\n\n"]);
    }
    Ok(ToolOutput::success(match page.trim_end() {
        "" => "no step matches",
        page => page,
    }))
}

/// Renders a step as text. Returns `None` for a reply without text and for an earlier `expand` call.
async fn render_step(ports: &AgentPorts, step: &StepRecord) -> Result<Option<String>, AgentFailure> {
    Ok(match &step.kind {
        StepKind::Tool { tool, .. } if tool == EXPAND => None,
        StepKind::Tool { tool, .. } => {
            let call: ToolCall = load_blob(ports, step.request).await?;
            let output: ToolOutput = load_blob(ports, step.answer).await?;
            let note = output.note.map_or_default(|note| note + "\n");
            Some(format!("{tool} {}\n{note}{}", call.args, output.text))
        }
        StepKind::Model { .. } => Some(load_blob::<ModelReply>(ports, step.answer).await?.text)
            .filter(|text| !text.trim().is_empty()),
    })
}
