//! Resolves the references in a model endpoint call from its tenant's records: earlier responses, their items and their
//! reasoning.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::request::read_request;
use anthill_contracts::ports::model::{ModelApi, ModelReply, ModelRequest, ProviderState, RawRequest};
use anthill_contracts::ports::store::Store;
use anthill_endpoint::json::Object;
use anthill_endpoint::reasoning::{ReasoningKeys, has_random_id, turns_with_calls};
use anthill_endpoint::references::{
    id_key, output_items, parse_reference, previous_response, returns_reasoning, tool_call_key,
};
use anthill_endpoint::{client_items, rejection_reply};
use futures::{FutureExt as _, TryFutureExt as _};
use serde::de::DeserializeOwned;

/// Maximum size of a conversation after its references are resolved.
const CONVERSATION_BYTES_MAX: usize = 16 * 1024 * 1024;

/// If this many of the latest tool calls have no recorded reasoning, the model is assumed to produce none.
const MISSES_MAX: usize = 8;

/// Reconstructs recorded requests by applying each delta to its base.
pub(super) struct RequestReader {
    store: Arc<dyn Store>,
    /// The last request read, which is often the base of the next.
    last: Option<(Digest, ModelRequest)>,
}

impl RequestReader {
    pub(super) fn new(store: Arc<dyn Store>) -> Self {
        Self { store, last: None }
    }

    pub(super) async fn read(&mut self, body: Digest) -> Result<&ModelRequest, UserError> {
        let store = &*self.store;
        let load = |digest| store.blob(digest).err_into().boxed();
        let known = |at| Some(self.last.take_if(|(digest, _)| *digest == at)?.1);
        let request = read_request(body, &load, known).await?;
        Ok(&self.last.insert((body, request)).1)
    }
}

async fn load<T: DeserializeOwned>(store: &dyn Store, digest: Digest) -> Result<T, UserError> {
    let blob = store.blob(digest).await?;
    serde_json::from_slice(blob.bytes())
        .map_err(|error| UserError::new(&codes::DEFECT, format!("cannot decode {digest}: {error}")))
}

/// Resolves references against one tenant's records.
pub(super) struct ReferenceResolver {
    pub(super) store: Arc<dyn Store>,
    pub(super) tenant: TenantId,
    /// The reasoning state of the requesting task's own tool calls, by `tool_call_key`. Avoids a store lookup if the call is
    /// known to have no reasoning state, or if its ID is random and therefore unambiguous.
    pub(super) task_states: BTreeMap<Digest, Option<ProviderState>>,
}

/// The error reply for a request whose references cannot be resolved.
pub(super) struct UnresolvedReferenceReply(pub(super) Box<ModelReply>);

impl From<UserError> for UnresolvedReferenceReply {
    fn from(error: UserError) -> Self {
        let status = if error.code == &codes::REQUEST_INVALID {
            400
        } else {
            503
        };
        Self(Box::new(rejection_reply(&error, status, &Object::default())))
    }
}

fn not_found(field: &str, id: &str, code: &str) -> UnresolvedReferenceReply {
    let message = format!(
        "`{field}` names `{id:.100}`, which is in none of the tenant's jobs: send the whole conversation"
    );
    let object = Object::default().with("code", code).with("param", field);
    UnresolvedReferenceReply(Box::new(rejection_reply(
        &UserError::new(&codes::REQUEST_INVALID, message),
        400,
        &object,
    )))
}

/// The reasoning state of the earlier responses that a request references by ID, keyed by `tool_call_key`. Knowing a
/// response's ID is accepted as proof that the caller may use its state.
type ReferencedStates = BTreeMap<Digest, ProviderState>;

fn remember_state(named: &mut ReferencedStates, reply: &ModelReply) {
    if let Some((call, state)) = reply.tool_calls.first().zip(reply.state.clone()) {
        named.insert(tool_call_key(&call.call, &call.tool, &call.args), state);
    }
}

fn check_size(bytes: usize) -> Result<(), UnresolvedReferenceReply> {
    let message = || {
        format!(
            "the conversation with the items that it refers to exceeds {CONVERSATION_BYTES_MAX} bytes: shorten it"
        )
    };
    if bytes > CONVERSATION_BYTES_MAX {
        return Err(UserError::new(&codes::REQUEST_INVALID, message()).into());
    }
    Ok(())
}

impl ReferenceResolver {
    /// Resolves all of a request's references, and measures its size.
    pub(super) async fn resolve(mut self, request: &mut RawRequest) -> Result<(), UnresolvedReferenceReply> {
        let mut named = ReferencedStates::new();
        if request.api == ModelApi::Responses {
            let has_references = request.items.iter().any(|item| parse_reference(item).is_some());
            if has_references || previous_response(request).is_some() {
                let items = self.load_conversation(request, &mut named).await?;
                request.resolved.items = Some(self.resolve_items(items, &mut named).await?);
            }
        }
        let mut states = BTreeMap::new();
        let mut has_reasoning = None;
        let mut keys = ReasoningKeys::new(request);
        let mut seen = BTreeSet::new();
        for (count, (position, call)) in turns_with_calls(request).enumerate() {
            if count >= MISSES_MAX && states.is_empty() {
                break;
            }
            let name = tool_call_key(&call.call, &call.tool, &call.args);
            // Among identical calls, only the newest gets its reasoning restored.
            if !seen.insert(name) {
                continue;
            }
            let state = match self.task_states.remove(&name) {
                Some(None) => continue,
                _ if *has_reasoning.get_or_insert_with(|| returns_reasoning(request)) => break,
                _ if named.contains_key(&name) => named.remove(&name),
                // A task may have several conversations that reuse call IDs, so use its own state only if the
                // ID is random.
                Some(state) if has_random_id(&call) => state,
                _ => self
                    .find_reply(keys.key(&call, position))
                    .await?
                    .and_then(|reply| reply.state),
            };
            states.extend(state.map(|state| (name, state)));
        }
        request.resolved.states = states;
        anthill_endpoint::survey::survey(request);
        Ok(())
    }

    /// Returns the items of the earlier responses that a request continues, followed by the request's own items.
    async fn load_conversation(
        &self,
        request: &RawRequest,
        named: &mut ReferencedStates,
    ) -> Result<Vec<String>, UnresolvedReferenceReply> {
        let mut reader = RequestReader::new(Arc::clone(&self.store));
        let mut turns = vec![client_items(request)];
        let mut bytes = 0;
        let mut previous = previous_response(request);
        while let Some(id) = previous.take() {
            let missing = || not_found("previous_response_id", &id, "previous_response_not_found");
            let reply = self.find_reply(id_key(&id)).await?.ok_or_else(missing)?;
            remember_state(named, &reply);
            let body = reply
                .raw
                .as_ref()
                .and_then(|raw| raw.request)
                .ok_or_else(missing)?;
            let earlier = reader.read(body).await?.raw.as_ref().ok_or_else(missing)?;
            let mut items = client_items(earlier);
            items.extend(output_items(&reply).into_iter().map(|(_, item)| item));
            // The size limit also ends the cycle that results if a provider gives all responses the same ID.
            bytes += items.iter().map(String::len).sum::<usize>() + 1024;
            check_size(bytes)?;
            // Only requests from journals up to format 15 continue the chain, because later formats store the
            // earlier turns inline.
            previous = previous_response(earlier);
            turns.push(items);
        }
        Ok(turns.into_iter().rev().flatten().collect())
    }

    /// Replaces each reference with its item.
    async fn resolve_items(
        &self,
        items: Vec<String>,
        named: &mut ReferencedStates,
    ) -> Result<Vec<String>, UnresolvedReferenceReply> {
        let mut known = BTreeMap::new();
        let mut filled = Vec::with_capacity(items.len());
        let mut bytes = 0;
        for item in items {
            let Some(reference) = parse_reference(&item) else {
                filled.push(item);
                continue;
            };
            if !known.contains_key(&reference.id) {
                known.extend(
                    self.find_reply(id_key(&reference.id))
                        .await?
                        .iter()
                        .inspect(|reply| remember_state(named, reply))
                        .flat_map(output_items),
                );
            }
            match known.get(&reference.id) {
                // Skip reasoning that has only an ID, because the provider would look for it among its stored items.
                Some(item) if parse_reference(item).is_some() => {}
                Some(item) => {
                    bytes += item.len();
                    check_size(bytes)?;
                    filled.push(item.clone());
                }
                None if reference.is_optional => {}
                None => return Err(not_found("item_reference", &reference.id, "item_not_found")),
            }
        }
        Ok(filled)
    }

    async fn find_reply(&self, name: Digest) -> Result<Option<ModelReply>, UserError> {
        // A task may reference its own latest response. Pass a dummy job ID, so that the lookup waits until
        // the tables of every job, including this one, are up to date.
        match self
            .store
            .memo(JobId::new(0, 0), self.tenant.clone(), name)
            .await?
        {
            Some(entry) => load(&*self.store, entry.output).await.map(Some),
            None => Ok(None),
        }
    }
}
