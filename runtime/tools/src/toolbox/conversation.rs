//! Tools for a conversation's turn. They only acknowledge a call, and the conversation applies the recorded calls
//! later.

use anthill_contracts::job::conversation::{
    DEFERRED, REMEMBER, REMIND, Remember, Remind, SEND_MESSAGE, SendMessage,
};
use anthill_contracts::ports::tool::ToolOutput;

use super::RunBuiltinTool;
use super::input_cache::InputView;

impl RunBuiltinTool for Remember {
    const NAME: &'static str = REMEMBER;
    const DESCRIPTION: &'static str =
        "Saves a note that you will see in all conversations with this user. You can have 32 notes.";

    fn run(self, _: &InputView) -> Result<ToolOutput, String> {
        Ok(ToolOutput::success(DEFERRED.to_owned()))
    }
}

impl RunBuiltinTool for Remind {
    const NAME: &'static str = REMIND;
    const DESCRIPTION: &'static str =
        "Schedules a message to yourself in this conversation. You can have 32 reminders.";

    fn run(self, _: &InputView) -> Result<ToolOutput, String> {
        Ok(ToolOutput::success(DEFERRED.to_owned()))
    }
}

impl RunBuiltinTool for SendMessage {
    const NAME: &'static str = SEND_MESSAGE;
    const DESCRIPTION: &'static str =
        "Sends a message to the agent of a listed peer. Its reply is not returned to you.";

    fn run(self, _: &InputView) -> Result<ToolOutput, String> {
        Ok(ToolOutput::success(DEFERRED.to_owned()))
    }
}
