//! Adjusts the client's capabilities to the protocol revision.

use rmcp::model::{ClientJsonRpcMessage, ClientRequest};

/// Removes the elicitation capability from the older handshake, because a call in those revisions cannot be paused for
/// an answer.
pub(super) fn adjust_capabilities(mut message: ClientJsonRpcMessage) -> ClientJsonRpcMessage {
    if let ClientJsonRpcMessage::Request(sent) = &mut message
        && let ClientRequest::InitializeRequest(request) = &mut sent.request
    {
        request.params.capabilities.elicitation = None;
    }
    message
}
