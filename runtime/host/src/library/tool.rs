//! Tools that are async functions.

use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::id::ToolCallId;
use anthill_contracts::job::budget::Millis;
use anthill_contracts::job::conversation::CONVERSATION_TOOLS;
use anthill_contracts::ports::tool::{
    BundleTool, EffectClass, ToolFunction, ToolFunctions, ToolKey, ToolRun, WriteOutcome, is_tool_name,
};
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::outcome::{self, NoEffect, Result};

/// The default timeout of a call.
const DEFAULT_TIMEOUT_SECONDS: u32 = 60;

/// A tool that is an async function. Its arguments are a struct or a map, and models see their JSON Schema.
#[must_use]
pub struct Tool {
    pub(super) name: String,
    pub(super) definition: BundleTool,
    pub(super) function: ToolFunction,
}

impl Tool {
    /// Creates a tool that changes nothing, and so may run again after a crash.
    pub fn read<A, T, F>(
        name: &str,
        description: &str,
        function: impl Fn(A) -> F + Send + Sync + 'static,
    ) -> Self
    where
        A: DeserializeOwned + JsonSchema + Send,
        T: Serialize,
        F: Future<Output = Result<T>> + Send,
    {
        Self::new(name, description, EffectClass::Read, move |arguments, _| {
            function(arguments)
        })
    }

    /// Creates a tool whose calls never run twice. They need approval unless the policy allows them, and one that is interrupted is
    /// in doubt until a person resolves it.
    pub fn write<A, T, F>(
        name: &str,
        description: &str,
        function: impl Fn(A) -> F + Send + Sync + 'static,
    ) -> Self
    where
        A: DeserializeOwned + JsonSchema + Send,
        T: Serialize,
        F: Future<Output = Result<T>> + Send,
    {
        Self::new(
            name,
            description,
            EffectClass::Irreversible,
            move |arguments, _| function(arguments),
        )
    }

    /// Creates a tool whose receiver deduplicates calls by idempotency key for `lifetime`. The function receives the
    /// key, and an interrupted call is retried with the same key.
    pub fn idempotent<A, T, F>(
        name: &str,
        description: &str,
        lifetime: Duration,
        function: impl Fn(A, String) -> F + Send + Sync + 'static,
    ) -> Self
    where
        A: DeserializeOwned + JsonSchema + Send,
        T: Serialize,
        F: Future<Output = Result<T>> + Send,
    {
        let keyed = move |arguments, call_id: ToolCallId| function(arguments, call_id.to_string());
        let mut tool = Self::new(name, description, EffectClass::IdempotentWrite, keyed);
        tool.definition.key = Some(ToolKey {
            name: "key".to_owned(),
            lifetime: Some(Millis(u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX))),
        });
        tool
    }

    /// Sets the timeout of a call. The default is 60 seconds.
    pub fn seconds_max(mut self, seconds_max: u32) -> Self {
        self.definition.run = ToolRun::Function { seconds_max };
        self
    }

    fn new<A, T, F>(
        name: &str,
        description: &str,
        effect: EffectClass,
        function: impl Fn(A, ToolCallId) -> F + Send + Sync + 'static,
    ) -> Self
    where
        A: DeserializeOwned + JsonSchema + Send,
        T: Serialize,
        F: Future<Output = Result<T>> + Send,
    {
        let mut schema = schemars::schema_for!(A).to_value();
        if let Some(fields) = schema.as_object_mut() {
            fields.remove("$schema");
            fields.entry("type").or_insert(json!("object"));
        }
        let run = ToolRun::Function {
            seconds_max: DEFAULT_TIMEOUT_SECONDS,
        };
        let function = Arc::new(function);
        Self {
            name: name.to_owned(),
            definition: BundleTool::new(description, effect, Arc::new(schema), run),
            function: Arc::new(move |arguments: Value, call_id| {
                let function = Arc::clone(&function);
                Box::pin(async move {
                    let calling = async {
                        let unfit =
                            |error| NoEffect(format!("the arguments do not match the schema: {error}"));
                        let arguments = serde_json::from_value(arguments).map_err(unfit)?;
                        function(arguments, call_id).await
                    };
                    match outcome::run_to_json(calling).await {
                        Ok(text) => WriteOutcome::Done(text),
                        Err(error) if error.is::<NoEffect>() || !effect.writes() => {
                            WriteOutcome::NoEffect(outcome::error_message(&error))
                        }
                        Err(error) => WriteOutcome::Unknown(outcome::error_message(&error)),
                    }
                })
            }),
        }
    }

    /// Validates the tool's definition. `known` contains the tools that are already registered.
    pub(super) fn check(&self, known: &ToolFunctions) -> Result<(), String> {
        let timeout_ms = u64::from(self.definition.seconds_max()) * 1000;
        let lifetime = self.definition.key.as_ref().and_then(|key| key.lifetime);
        let is_built_in = crate::bundles::node_tools()
            .iter()
            .any(|tool| tool.name == self.name);
        let expected = if !is_tool_name(&self.name) || known.contains_key(&self.name) {
            "a unique name of 1 to 64 of A-Z, a-z, 0-9, - and _"
        } else if is_built_in && !CONVERSATION_TOOLS.contains(&&*self.name) {
            "a name that no built-in tool has"
        } else if self.definition.arguments["type"] != "object" {
            "a struct or a map as its arguments"
        } else if timeout_ms == 0 || lifetime.is_some_and(|lifetime| lifetime.0 <= timeout_ms) {
            "a `seconds_max` above 0, and below the lifetime of its keys"
        } else {
            return Ok(());
        };
        Err(format!("invalid tool `{}`: expected {expected}", self.name))
    }
}
