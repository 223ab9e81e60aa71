//! Claude on Vertex AI, which takes the model in the URL and the protocol's version in the body.

use anthill_contracts::ports::model::ModelApi;
use anthill_endpoint::json::Object;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::target::PreparedRequest;
use crate::config::ProviderKind;

/// The URL path segment that identifies a Vertex AI endpoint.
const PUBLISHER: &str = "/publishers/anthropic/";

/// Vertex's name for the Messages API version that anthill uses.
const VERSION: &str = "vertex-2023-10-16";

/// The characters that are escaped in a model name, so that it cannot select another resource.
const ESCAPED_CHARS: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'@');

/// Rewrites a Vertex request's URL and returns its adapted body. Other providers' requests are unchanged.
pub(super) fn adapt(request: &mut PreparedRequest, model: &str, text: String) -> String {
    let location = request.url.path().split_once(PUBLISHER);
    let Some((location, _)) = location.filter(|_| request.kind == ProviderKind::Anthropic) else {
        return text;
    };
    let mut body = Object::parse(&text);
    if !body.has("anthropic_version") {
        body.set("anthropic_version", VERSION);
    }
    let resource = if request.api == ModelApi::TokenCount {
        "count-tokens".to_owned()
    } else {
        body.remove("model");
        utf8_percent_encode(model, ESCAPED_CHARS).to_string()
    };
    let method = if body.read::<bool>("stream") {
        "streamRawPredict"
    } else {
        "rawPredict"
    };
    let path = format!("{location}{PUBLISHER}models/{resource}:{method}");
    request.url.set_path(&path);
    body.to_string()
}
