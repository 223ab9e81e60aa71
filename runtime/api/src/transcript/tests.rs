//! Tests that a call with an unknown outcome is not reported as failed.

use anthill_contracts::ports::tool::ToolOutput;

use super::*;

#[test]
fn an_unknown_outcome_is_not_shown_as_failed() {
    let good = ToolOutput {
        ok: true,
        ..ToolOutput::failure("done")
    };
    for (output, expected) in [
        (good, ""),
        (ToolOutput::failure("no such file"), ", which failed"),
        (ToolOutput::unknown("tool_timeout"), ", whose outcome is unknown"),
    ] {
        assert_eq!(outcome_suffix(output.ok, &json!(output)), expected);
    }
}
