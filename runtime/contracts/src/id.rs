//! Stable ids of sixteen bytes, printed with a prefix that names their kind (`job_01J...`).
//!
//! A job's id is made from a timestamp and a random number when the job is submitted. Every id within the job is a hash of
//! its parent's id, so a resumed or simulated run gets the same ids without storing them or using randomness. An effect's
//! key is a [`ToolCallId`], which depends on the job, task, step and arguments, but never on the attempt or epoch.

use std::fmt;
use std::str::FromStr;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use ulid::Ulid;

/// The error for a string that is not a valid id of the expected kind.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid {kind} id `{text}`: expected `{kind}_` and 26 characters")]
pub struct IdError {
    /// The kind that was expected, such as `job`.
    pub kind: &'static str,
    /// The invalid input.
    pub text: String,
}

macro_rules! id {
    ($(#[$doc:meta])* $name:ident, $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name([u8; 16]);

        impl $name {
            /// The prefix of the printed id, without the underscore.
            pub const PREFIX: &'static str = $prefix;

            /// Wraps sixteen bytes that are known to be this kind of id.
            pub const fn from_bytes(bytes: [u8; 16]) -> Self {
                Self(bytes)
            }

            /// Returns the raw bytes.
            pub const fn as_bytes(&self) -> &[u8; 16] {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "_{}"), Ulid::from_bytes(self.0).to_string())
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        impl FromStr for $name {
            type Err = IdError;

            fn from_str(text: &str) -> Result<Self, IdError> {
                let refused = || IdError { kind: $prefix, text: text.chars().take(64).collect() };
                let body = text.strip_prefix(concat!($prefix, "_")).ok_or_else(refused)?;
                let ulid = Ulid::from_string(body).map_err(|_| refused())?;
                Ok(Self(ulid.to_bytes()))
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                if serializer.is_human_readable() {
                    serializer.collect_str(self)
                } else {
                    serializer.serialize_bytes(&self.0)
                }
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                if deserializer.is_human_readable() {
                    deserializer.deserialize_str(TextVisitor::<$name>::default())
                } else {
                    deserializer.deserialize_bytes(BytesVisitor).map(Self)
                }
            }
        }

        impl JsonSchema for $name {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                schemars::json_schema!({
                    "type": "string",
                    "pattern": concat!("^", $prefix, "_[0-9A-HJKMNP-TV-Z]{26}$"),
                })
            }
        }
    };
}

id!(
    /// One job: a goal, its journal and its lead.
    JobId,
    "job"
);
id!(
    /// One task of a job's plan.
    TaskId,
    "task"
);
id!(
    /// One recorded step (a model answer or a tool outcome) of a task.
    StepId,
    "step"
);
id!(
    /// One tool call; also the idempotency key of its effect.
    ToolCallId,
    "call"
);
id!(
    /// One artifact of a job; its versions form a chain.
    ArtifactId,
    "artifact"
);
id!(
    /// One node process, in one incarnation.
    NodeId,
    "node"
);

id!(
    /// One signal. The id is a hash of its content.
    SignalId,
    "signal"
);
id!(
    /// A receipt, which records the signals that were shown to one agent of a task.
    ReceiptId,
    "receipt"
);

id!(
    /// A request to approve one tool call, with exact arguments, under one rule.
    ApprovalId,
    "approval"
);

impl ApprovalId {
    /// Derives the id from everything that the approval covers. `earlier` is the id of the call's previous
    /// approval request, and `binding` is the hash of the tool's version and the deciding rule.
    pub fn derive(call_id: ToolCallId, earlier: Option<Self>, binding: &[u8], arguments: &[u8]) -> Self {
        let earlier = earlier.map_or([0; 16], |earlier| earlier.0);
        let parts: [&[u8]; 3] = [&earlier, binding, arguments];
        Self(derive("approval", call_id.as_bytes(), &parts))
    }
}

impl JobId {
    /// Creates the id of a new job from a Unix time in milliseconds and a random number.
    pub fn new(now_ms: u64, random: u128) -> Self {
        let mut id = Self(Ulid::from_parts(now_ms, random).to_bytes());
        id.0[6] ^= u8::from(id.is_call());
        id
    }

    /// The bytes after the timestamp that mark a job id as a plain call (a model endpoint call outside any task). The
    /// stores' indexes and SQL functions also test for this marker.
    const CALL_MARKER: [u8; 4] = *b"call";

    /// Returns this id, marked as a plain call to the model endpoint.
    #[must_use]
    pub fn of_call(mut self) -> Self {
        self.0[6..10].copy_from_slice(&Self::CALL_MARKER);
        self
    }

    /// Whether the job is a plain call to the model endpoint, which uses no job slot.
    pub fn is_call(self) -> bool {
        self.0[6..10] == Self::CALL_MARKER
    }

    /// The marker in the id of a child job. The SQL function that counts job slots tests for it too.
    const CHILD_MARKER: [u8; 4] = *b"chld";

    /// Returns the id of the child job that runs a task. `times` is the number of times that the task has been reopened. The
    /// id sorts before the id of any submitted job.
    pub fn child(task_id: TaskId, times: u32) -> Self {
        let mut bytes = derive("child", StepId::derive(task_id, times).as_bytes(), &[]);
        bytes[..2].fill(0);
        bytes[6..10].copy_from_slice(&Self::CHILD_MARKER);
        Self(bytes)
    }

    /// Whether this is a child job, which runs another job's task and uses no job slot.
    pub fn is_child(self) -> bool {
        self.0[..2] == [0; 2] && self.0[6..10] == Self::CHILD_MARKER
    }

    /// The marker that follows the timestamp in a shadow's id. A random id matches it with probability 2^-48.
    const SHADOW_MARKER: [u8; 6] = *b"shadow";

    /// Returns the id of the job that shadows this one.
    #[must_use]
    pub fn shadow(self) -> Self {
        let mut bytes = derive("shadow", &self.0, &[]);
        bytes[..6].copy_from_slice(&self.0[..6]);
        bytes[6..12].copy_from_slice(&Self::SHADOW_MARKER);
        Self(bytes)
    }

    /// Whether the job shadows another one.
    pub fn is_shadow(self) -> bool {
        self.0[6..12] == Self::SHADOW_MARKER
    }

    /// Returns the placeholder job id for an external agent's run. Its timestamp is 0, so no real job has it.
    pub fn external(receipt_id: ReceiptId) -> Self {
        let mut bytes = derive("external", receipt_id.as_bytes(), &[]);
        bytes[..6].fill(0);
        Self(bytes)
    }
}

impl NodeId {
    /// Creates the id of a node from a Unix time in milliseconds and a random number.
    pub fn new(now_ms: u64, random: u128) -> Self {
        Self(Ulid::from_parts(now_ms, random).to_bytes())
    }
}

impl TaskId {
    /// Returns the id of the task in which a model writes the job's plan. That task is not a node of the plan.
    pub fn planning(job_id: JobId) -> Self {
        Self::derive(job_id, "#plan", None)
    }

    /// Returns the id of the task that runs plan node `node`, for item `index` if the node maps over a list.
    pub fn derive(job_id: JobId, node: &str, index: Option<u32>) -> Self {
        let index = index.map_or(u64::MAX, u64::from).to_le_bytes();
        Self(derive("task", job_id.as_bytes(), &[node.as_bytes(), &index]))
    }
}

impl StepId {
    /// Returns the id of a task's step number `seq`. It does not depend on the attempt.
    pub fn derive(task_id: TaskId, seq: u32) -> Self {
        Self(derive("step", task_id.as_bytes(), &[&seq.to_le_bytes()]))
    }

    /// Returns the id of a step that starts while another step of the same task is in flight. `seq` is the task's step
    /// number at the time that the agent started, and `nth` counts the agent's concurrent steps since then.
    pub fn beside(task_id: TaskId, seq: u32, nth: u32) -> Self {
        Self(derive(
            "step beside",
            task_id.as_bytes(),
            &[&seq.to_le_bytes(), &nth.to_le_bytes()],
        ))
    }
}

impl ToolCallId {
    /// Returns the id of a step's call to `tool` with these canonical arguments.
    pub fn derive(step_id: StepId, tool: &str, canonical_args: &str) -> Self {
        Self(derive(
            "call",
            step_id.as_bytes(),
            &[tool.as_bytes(), canonical_args.as_bytes()],
        ))
    }
}

impl ArtifactId {
    /// Returns the id of the artifact that a task owns under `name`.
    pub fn derive(task_id: TaskId, name: &str) -> Self {
        Self(derive("artifact", task_id.as_bytes(), &[name.as_bytes()]))
    }
}

impl SignalId {
    /// Derives a signal's id from `parts`, which are the signal's scope, polarity and canonical body.
    pub fn of_parts(parts: &[&[u8]]) -> Self {
        Self(derive("signal", &[0; 16], parts))
    }

    /// The prefix of the ids that `measure` returns. A real signal id has this prefix with probability 2^-48.
    const MEASURE_PREFIX: [u8; 6] = *b"\0meas\0";

    /// Returns the id under which a measurement of the runs that used this signal is recorded. `what` names the measured
    /// quantity, such as token usage. A prefix distinguishes the result from a real signal id.
    #[must_use]
    pub fn measure(self, what: &str) -> Self {
        let mut bytes = derive("measure", &self.0, &[what.as_bytes()]);
        bytes[..Self::MEASURE_PREFIX.len()].copy_from_slice(&Self::MEASURE_PREFIX);
        Self(bytes)
    }

    /// Whether this id was created by `measure`, as opposed to identifying a signal.
    pub fn is_measure(self) -> bool {
        self.0.starts_with(&Self::MEASURE_PREFIX)
    }
}

impl ReceiptId {
    /// The prefix of the ids of external agents' receipts.
    pub const EXTERNAL: [u8; 6] = *b"\0extn\0";

    /// Derives the id of an external agent's receipt from `parts`.
    pub fn external(parts: &[&[u8]]) -> Self {
        let mut bytes = derive("external receipt", &[0; 16], parts);
        bytes[..Self::EXTERNAL.len()].copy_from_slice(&Self::EXTERNAL);
        Self(bytes)
    }

    /// Returns whether the receipt was issued to an agent outside any job.
    pub fn is_external(self) -> bool {
        self.0.starts_with(&Self::EXTERNAL)
    }

    /// Returns the receipt id for a task's agent of this kind (`worker`, `critic` or `planner`). It does not depend on
    /// the attempt or round.
    pub fn derive(task_id: TaskId, agent: &str) -> Self {
        Self(derive("receipt", task_id.as_bytes(), &[agent.as_bytes()]))
    }
}

/// Hashes a kind, a parent and length-prefixed parts, so that no two lists of parts collide by concatenation.
fn derive(kind: &str, parent: &[u8; 16], parts: &[&[u8]]) -> [u8; 16] {
    let mut hasher = blake3::Hasher::new_derive_key("anthill 2026 id");
    hasher.update(kind.as_bytes()).update(parent);
    for part in parts {
        hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
    }
    let mut out = [0; 16];
    hasher.finalize_xof().fill(&mut out);
    out
}

struct TextVisitor<T>(std::marker::PhantomData<T>);

impl<T> Default for TextVisitor<T> {
    fn default() -> Self {
        Self(std::marker::PhantomData)
    }
}

impl<T: FromStr<Err = IdError>> Visitor<'_> for TextVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a prefixed id")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        text.parse().map_err(E::custom)
    }
}

struct BytesVisitor;

impl<'de> Visitor<'de> for BytesVisitor {
    type Value = [u8; 16];

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("sixteen bytes")
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<[u8; 16], E> {
        bytes
            .try_into()
            .map_err(|_| E::invalid_length(bytes.len(), &self))
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut seq: A) -> Result<[u8; 16], A::Error> {
        let mut out = [0; 16];
        for (position, byte) in out.iter_mut().enumerate() {
            *byte = seq
                .next_element()?
                .ok_or_else(|| de::Error::invalid_length(position, &"sixteen bytes"))?;
        }
        Ok(out)
    }
}

/// The name of a tenant: 1 to 63 characters of `a-z`, `0-9`, `-` and `_`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub struct TenantId(String);

impl TenantId {
    /// The tenant of a job that specifies none.
    pub const DEFAULT: &'static str = "default";

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Default for TenantId {
    fn default() -> Self {
        Self(Self::DEFAULT.to_owned())
    }
}

impl fmt::Display for TenantId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<TenantId> for String {
    fn from(tenant: TenantId) -> Self {
        tenant.0
    }
}

impl TryFrom<String> for TenantId {
    type Error = IdError;

    fn try_from(text: String) -> Result<Self, IdError> {
        if is_name(&text) {
            Ok(Self(text))
        } else {
            Err(IdError { kind: "tenant", text })
        }
    }
}

impl FromStr for TenantId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        Self::try_from(text.to_owned())
    }
}

/// Maximum length of the name of a tenant, a plan node or an artifact.
pub const NAME_CHARS_MAX: usize = 63;

/// Whether `text` is a valid name for a tenant, a plan node or an artifact.
pub fn is_name(text: &str) -> bool {
    (1..=NAME_CHARS_MAX).contains(&text.len())
        && text
            .bytes()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_'))
}

/// Whether `text` is a valid provider name. Uppercase letters and dots are allowed, as in `OpenAI` and `z.ai`.
pub fn is_provider_name(text: &str) -> bool {
    (1..=NAME_CHARS_MAX).contains(&text.len())
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'))
}

/// Provider and model, as `PROVIDER/NAME`; the name may contain further slashes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub struct ModelName {
    provider: String,
    name: String,
}

impl ModelName {
    /// Returns the part before the first slash, which names a configured provider.
    pub fn provider(&self) -> &str {
        &self.provider
    }

    /// Returns the part after the first slash, which is the provider's name for the model.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl Default for ModelName {
    /// The built-in extractive provider, which is free and needs no key or server.
    fn default() -> Self {
        Self {
            provider: "builtin".to_owned(),
            name: "extract".to_owned(),
        }
    }
}

impl fmt::Display for ModelName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.provider, self.name)
    }
}

impl FromStr for ModelName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('/') {
            Some((provider, name)) if !provider.is_empty() && !name.is_empty() => Ok(Self {
                provider: provider.to_owned(),
                name: name.to_owned(),
            }),
            _ => Err(format!(
                "invalid model name `{text}`: expected PROVIDER/NAME, such as `builtin/extract`"
            )),
        }
    }
}

impl TryFrom<String> for ModelName {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<ModelName> for String {
    fn from(name: ModelName) -> Self {
        name.to_string()
    }
}

/// Maximum depth of a scope.
pub const SCOPE_LEVELS_MAX: usize = 4;

/// A task category, from general to specific, such as `read/markdown`: at most four slash-separated names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub struct ScopePath(String);

impl ScopePath {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the enclosing scope, or `None` at the top level.
    pub fn parent(&self) -> Option<Self> {
        self.0.rsplit_once('/').map(|(parent, _)| Self(parent.to_owned()))
    }

    /// Returns this scope and all its ancestors, most specific first.
    pub fn lineage(&self) -> impl Iterator<Item = Self> {
        std::iter::successors(Some(self.clone()), Self::parent)
    }

    /// Returns the depth, from 1 to [`SCOPE_LEVELS_MAX`].
    pub fn level(&self) -> usize {
        self.0.split('/').count()
    }

    /// Returns a child scope, or `None` if `name` is invalid or the path would be too deep.
    pub fn child(&self, name: &str) -> Option<Self> {
        format!("{}/{name}", self.0).parse().ok()
    }
}

impl fmt::Display for ScopePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for ScopePath {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let levels = text.split('/').count();
        if levels <= SCOPE_LEVELS_MAX && text.split('/').all(is_name) {
            return Ok(Self(text.to_owned()));
        }
        let shown: String = text.chars().take(80).collect();
        Err(format!(
            "invalid scope `{shown}`: expected 1 to {SCOPE_LEVELS_MAX} slash-separated names of a-z, 0-9, - and _"
        ))
    }
}

impl TryFrom<String> for ScopePath {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<ScopePath> for String {
    fn from(scope: ScopePath) -> Self {
        scope.0
    }
}

#[cfg(test)]
mod tests;
