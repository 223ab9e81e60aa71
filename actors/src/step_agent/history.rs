//! What a call of the model endpoint refers to, looked up in its tenant's records: earlier responses, their items and their reasoning.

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
    name_of, name_of_call, output_items, previous_response, reference_in, returns_reasoning,
};
use anthill_endpoint::{own_items, refused};
use futures::{FutureExt as _, TryFutureExt as _};
use serde::de::DeserializeOwned;

/// Maximum size of a conversation with its references filled in.
const CONVERSATION_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The number of latest tool calls without recorded reasoning after which a model is taken to have none.
const MISSES_MAX: usize = 8;

/// Reads recorded requests whole, each with the earlier ones that it adds to.
pub(super) struct RequestReader {
    store: Arc<dyn Store>,
    /// The request that was read last, which the next one often adds to.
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

/// The records of one tenant.
pub(super) struct History {
    pub(super) store: Arc<dyn Store>,
    pub(super) tenant: TenantId,
    /// The reasoning of the asking task's own calls, by their names. Calls without reasoning, or with a random ID, need no lookup.
    pub(super) own_states: BTreeMap<Digest, Option<ProviderState>>,
}

/// The reply that tells a client why its request cannot be completed.
pub(super) struct Unresolved(pub(super) Box<ModelReply>);

impl From<UserError> for Unresolved {
    fn from(error: UserError) -> Self {
        let status = if error.code == &codes::REQUEST_INVALID {
            400
        } else {
            503
        };
        Self(Box::new(refused(&error, status, &Object::default())))
    }
}

fn not_found(field: &str, id: &str, code: &str) -> Unresolved {
    let message = format!(
        "`{field}` names `{id:.100}`, which is in none of the tenant's jobs: send the whole conversation"
    );
    let object = Object::default().with("code", code).with("param", field);
    Unresolved(Box::new(refused(
        &UserError::new(&codes::REQUEST_INVALID, message),
        400,
        &object,
    )))
}

/// The reasoning of the responses that a request names by their IDs, which proves that they are its own.
type NamedStates = BTreeMap<Digest, ProviderState>;

fn note_state(named: &mut NamedStates, reply: &ModelReply) {
    if let Some((call, state)) = reply.tool_calls.first().zip(reply.state.clone()) {
        named.insert(name_of_call(&call.call, &call.tool, &call.args), state);
    }
}

fn check_size(bytes: usize) -> Result<(), Unresolved> {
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

impl History {
    /// Fills in all that a request refers to, and measures it.
    pub(super) async fn resolve(mut self, request: &mut RawRequest) -> Result<(), Unresolved> {
        let mut named = NamedStates::new();
        if request.api == ModelApi::Responses {
            let has_references = request.items.iter().any(|item| reference_in(item).is_some());
            if has_references || previous_response(request).is_some() {
                let items = self.conversation(request, &mut named).await?;
                request.resolved.items = Some(self.filled_in(items, &mut named).await?);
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
            let name = name_of_call(&call.call, &call.tool, &call.args);
            // Of equal calls, the newest gets its reasoning back.
            if !seen.insert(name) {
                continue;
            }
            let state = match self.own_states.remove(&name) {
                Some(None) => continue,
                _ if *has_reasoning.get_or_insert_with(|| returns_reasoning(request)) => break,
                _ if named.contains_key(&name) => named.remove(&name),
                // One task may hold several conversations.
                Some(state) if has_random_id(&call) => state,
                _ => self
                    .find(keys.of(&call, position))
                    .await?
                    .and_then(|reply| reply.state),
            };
            states.extend(state.map(|state| (name, state)));
        }
        request.resolved.states = states;
        anthill_endpoint::survey::survey(request);
        Ok(())
    }

    /// Returns a request's items after those of the responses that it continues.
    async fn conversation(
        &self,
        request: &RawRequest,
        named: &mut NamedStates,
    ) -> Result<Vec<String>, Unresolved> {
        let mut reader = RequestReader::new(Arc::clone(&self.store));
        let mut turns = vec![own_items(request)];
        let mut bytes = 0;
        let mut previous = previous_response(request);
        while let Some(id) = previous.take() {
            let missing = || not_found("previous_response_id", &id, "previous_response_not_found");
            let reply = self.find(name_of(&id)).await?.ok_or_else(missing)?;
            note_state(named, &reply);
            let body = reply
                .raw
                .as_ref()
                .and_then(|raw| raw.request)
                .ok_or_else(missing)?;
            let earlier = reader.read(body).await?.raw.as_ref().ok_or_else(missing)?;
            let mut items = own_items(earlier);
            items.extend(output_items(&reply).into_iter().map(|(_, item)| item));
            // This also ends the cycle that a provider makes by giving all responses one id.
            bytes += items.iter().map(String::len).sum::<usize>() + 1024;
            check_size(bytes)?;
            // Only journals up to format 15 have requests without their earlier turns.
            previous = previous_response(earlier);
            turns.push(items);
        }
        Ok(turns.into_iter().rev().flatten().collect())
    }

    /// Replaces each reference by its item.
    async fn filled_in(
        &self,
        items: Vec<String>,
        named: &mut NamedStates,
    ) -> Result<Vec<String>, Unresolved> {
        let mut known = BTreeMap::new();
        let mut filled = Vec::with_capacity(items.len());
        let mut bytes = 0;
        for item in items {
            let Some(reference) = reference_in(&item) else {
                filled.push(item);
                continue;
            };
            if !known.contains_key(&reference.id) {
                known.extend(
                    self.find(name_of(&reference.id))
                        .await?
                        .iter()
                        .inspect(|reply| note_state(named, reply))
                        .flat_map(output_items),
                );
            }
            match known.get(&reference.id) {
                // Reasoning that has only an id would make the provider look for it among stored items.
                Some(item) if reference_in(item).is_some() => {}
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

    async fn find(&self, name: Digest) -> Result<Option<ModelReply>, UserError> {
        // No job is exempt from the wait for the tables, because a task may refer to its own latest response.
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
