//! What the client declares in each revision of the protocol.

use rmcp::model::{ClientJsonRpcMessage, ClientRequest};

/// Declares no questions in the older handshake, because a call of those revisions cannot be paused for an answer.
pub(super) fn for_revision(mut message: ClientJsonRpcMessage) -> ClientJsonRpcMessage {
    if let ClientJsonRpcMessage::Request(sent) = &mut message
        && let ClientRequest::InitializeRequest(request) = &mut sent.request
    {
        request.params.capabilities.elicitation = None;
    }
    message
}
