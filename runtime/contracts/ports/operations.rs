//! What operators do with a colony that runs for months: hold work back, see what tenants spend, keep house.
//!
//! As with the other [ports](super::colony), every value is made for one caller: what it names lies within the caller's
//! tenant, or in all of them where the caller has none.

use std::fmt;
use std::str::FromStr;

use futures::future::BoxFuture;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::fault::UserError;
use crate::id::{JobId, TenantId, is_name, is_provider_name};
use crate::job::budget::{Amount, Limits, Usd};
use crate::job::level::Level;
use crate::ports::clock::Timestamp;
use crate::ports::identity::Caller;

/// A part of the work, written `KIND:NAME`, such as `tenant:acme` or `tool:fetch`; or `all`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// All work there is for the caller.
    All,
    /// The jobs of a tenant.
    Tenant(TenantId),
    /// One job.
    Job(JobId),
    /// The jobs of a bundle.
    Bundle(String),
    /// Agents in this role.
    Role(String),
    /// Calls of this tool.
    Tool(String),
    /// Calls of this provider's models.
    Provider(String),
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("all"),
            Self::Tenant(tenant) => write!(f, "tenant:{tenant}"),
            Self::Job(job_id) => write!(f, "job:{job_id}"),
            Self::Bundle(name) => write!(f, "bundle:{name}"),
            Self::Role(name) => write!(f, "role:{name}"),
            Self::Tool(name) => write!(f, "tool:{name}"),
            Self::Provider(name) => write!(f, "provider:{name}"),
        }
    }
}

impl FromStr for Scope {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let named = |name: &str| is_name(name).then(|| name.to_owned());
        let scope = match text.split_once(':') {
            None => (text == "all").then_some(Self::All),
            Some(("tenant", name)) => name.parse().ok().map(Self::Tenant),
            Some(("job", name)) => name.parse().ok().map(Self::Job),
            Some(("bundle", name)) => named(name).map(Self::Bundle),
            Some(("role", name)) => named(name).map(Self::Role),
            Some(("tool", name)) => named(name).map(Self::Tool),
            Some(("provider", name)) => is_provider_name(name).then(|| Self::Provider(name.to_owned())),
            Some(_) => None,
        };
        scope.ok_or_else(|| {
            let shown: String = text.chars().take(80).collect();
            format!(
                "invalid scope `{shown}`: expected `all`, or one such as `tenant:NAME`, `job:ID`, `bundle:NAME`, \
                 `role:NAME`, `tool:NAME` or `provider:NAME`"
            )
        })
    }
}

impl Serialize for Scope {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Scope {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(de::Error::custom)
    }
}

impl JsonSchema for Scope {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Scope".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        schemars::json_schema!({
            "type": "string",
            "description": "a part of the work, such as `all`, `tenant:NAME`, `job:ID`, `bundle:NAME`, `role:NAME`, \
                            `tool:NAME` or `provider:NAME`"
        })
    }
}

/// Work that is held back: nothing of it begins any more, and jobs that come to it pause with the reason `held`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Hold {
    /// What is held back.
    pub scope: Scope,
    /// The tenant whose work alone is meant; `None` for that of all.
    pub tenant: Option<TenantId>,
    /// Who holds it back.
    pub by: String,
    /// Why, for people; may be empty.
    pub because: String,
    /// Since when.
    pub since: Timestamp,
}

/// Work to hold back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HoldRequest {
    /// What.
    pub scope: Scope,
    /// Why, for people; at most [`Self::BECAUSE_CHARS_MAX`] characters.
    #[serde(default)]
    pub because: String,
    /// Whether calls and programs that are under way are cut off as well. Else they may end.
    #[serde(default)]
    pub cuts_off: bool,
}

impl HoldRequest {
    /// Longest reason.
    pub const BECAUSE_CHARS_MAX: usize = 500;
}

/// Work that goes on with less than usual. Of several that mean the same work, the highest level counts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Degradation {
    /// What is meant: `all` or a tenant.
    pub scope: Scope,
    /// The tenant whose work alone is meant; `None` for that of all.
    pub tenant: Option<TenantId>,
    /// With how much less it goes on.
    pub level: Level,
    /// Who says so.
    pub by: String,
    /// Why, for people; may be empty.
    pub because: String,
    /// Since when.
    pub since: Timestamp,
}

/// Work that is to go on with less, or with all again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DegradeRequest {
    /// What: `all` or a tenant.
    pub scope: Scope,
    /// With how much less; 0 takes back what the caller has set.
    pub level: Level,
    /// Why, for people; at most [`HoldRequest::BECAUSE_CHARS_MAX`] characters.
    #[serde(default)]
    pub because: String,
}

/// Holds work back or slows it down, and lets it go on.
pub trait HoldControl: Send + Sync {
    /// Everything that is held back for the caller's tenant, the oldest first.
    fn list(&self) -> BoxFuture<'_, Result<Vec<Hold>, UserError>>;

    /// Holds work back. Answers when that is durable and nothing of it can begin any more; what is held back already is
    /// answered as it stands, and is cut off now if the request says so.
    fn hold(&self, request: HoldRequest) -> BoxFuture<'_, Result<Hold, UserError>>;

    /// Lets work go on, and with it the jobs that have paused over it; those too that have paused over a provider that fails.
    /// [`codes::HOLD_NOT_FOUND`](crate::codes::HOLD_NOT_FOUND) where there is neither such a hold of the caller nor such a job.
    fn lift(&self, scope: Scope) -> BoxFuture<'_, Result<(), UserError>>;

    /// Everything that goes on with less for the caller's tenant, the oldest first.
    fn degraded(&self) -> BoxFuture<'_, Result<Vec<Degradation>, UserError>>;

    /// Lets work go on with less, or with all again. Answers when that is durable; tasks that have begun go on as they began.
    fn degrade(&self, request: DegradeRequest) -> BoxFuture<'_, Result<Degradation, UserError>>;
}

/// The limits that can be set over several jobs, as schemas describe them.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct CostLimits {
    /// Most tokens sent to models.
    tokens_in: Option<u64>,
    /// Most tokens written by models.
    tokens_out: Option<u64>,
    /// Most money, in US dollars.
    usd: Option<Usd>,
}

/// What may be spent within each hour, day and month of UTC. Only what models cost can be limited: tokens and dollars.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PeriodLimits {
    /// Within an hour.
    #[schemars(with = "CostLimits")]
    pub hour: Limits,
    /// Within a day.
    #[schemars(with = "CostLimits")]
    pub day: Limits,
    /// Within a month.
    #[schemars(with = "CostLimits")]
    pub month: Limits,
}

/// A stretch of time for which there may be a budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Period {
    /// An hour.
    Hour,
    /// A day.
    Day,
    /// A month.
    Month,
}

impl Period {
    /// Every period, the shortest first.
    pub const ALL: [Self; 3] = [Self::Hour, Self::Day, Self::Month];

    /// The word used in messages.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Hour => "hour",
            Self::Day => "day",
            Self::Month => "month",
        }
    }

    /// When the one began in which a moment lies.
    pub fn start(self, at: Timestamp) -> Timestamp {
        match self {
            Self::Hour => at.start_of_hour(),
            Self::Day => at.start_of_day(),
            Self::Month => at.start_of_month(),
        }
    }

    /// When the one is over in which a moment lies.
    pub fn end(self, at: Timestamp) -> Timestamp {
        const HOUR_MS: u64 = 3_600_000;
        let longest = match self {
            Self::Hour => HOUR_MS,
            Self::Day => 24 * HOUR_MS,
            Self::Month => 31 * 24 * HOUR_MS,
        };
        self.start(Timestamp(self.start(at).0 + longest))
    }

    /// What may be spent within it.
    pub const fn limits(self, budget: &PeriodLimits) -> &Limits {
        match self {
            Self::Hour => &budget.hour,
            Self::Day => &budget.day,
            Self::Month => &budget.month,
        }
    }
}

/// A tenant as operators see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantRow {
    /// Its name.
    pub tenant: TenantId,
    /// Its jobs that have a lead now.
    pub jobs: u64,
    /// Its agents that are at work now.
    pub agents: u64,
    /// Its agents that wait for their turn.
    pub waiting: u64,
    /// What it has spent this hour.
    #[serde(default)]
    pub hour: Amount,
    /// What it has spent today.
    pub today: Amount,
    /// What it has spent this month, today included.
    pub month: Amount,
    /// What it may spend.
    pub budget: PeriodLimits,
    /// Its share of the work where there is more than can be done at once; the usual one is 1.
    pub weight: u32,
    /// With how much less than usual its tasks begin now.
    #[serde(default)]
    pub level: Level,
    /// What of `today` calls may have cost whose end was never recorded, because a daemon was killed meanwhile.
    #[serde(default)]
    pub unknown: Amount,
    /// About how many bytes its jobs take on the disk.
    #[serde(default)]
    pub bytes: u64,
    /// How many they may take; `None` where only the disk limits them.
    #[serde(default)]
    pub bytes_max: Option<u64>,
}

/// Looks at tenants.
pub trait TenantReads: Send + Sync {
    /// The tenants that the caller sees and that are configured, have spent something this month or have a job now, by
    /// their names.
    fn tenants(&self) -> BoxFuture<'_, Result<Vec<TenantRow>, UserError>>;
}

/// How a daemon is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Health {
    /// Everything that keeps it from its work; nothing where it is well.
    pub hindrances: Vec<String>,
    /// Version of the program.
    pub version: String,
    /// How long it has run, in milliseconds.
    pub up_ms: u64,
    /// Jobs that have a lead now; for a caller of one tenant, those of this tenant.
    pub jobs: u64,
    /// What its operator has to see to before it keeps the daemon from its work, such as a damaged key; callers of one tenant are told
    /// nothing of it.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The identity providers whose tokens are accepted; none for a caller of one tenant.
    #[serde(default)]
    pub identity_providers: Vec<IdentityProvider>,
}

/// An identity provider, as a daemon reaches it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IdentityProvider {
    /// Its name in the configuration.
    pub name: String,
    /// Why its keys cannot be read; nothing where they can.
    pub trouble: Option<String>,
}

/// What has come of reading the configuration anew.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Reloaded {
    /// Keys whose new values count from now on, such as `serve.tenants`.
    pub changed: Vec<String>,
    /// Keys whose new values count with the next start.
    pub needs_restart: Vec<String>,
}

/// Which ended jobs are removed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct CollectionRequest {
    /// Whether it is only told what would be removed.
    pub dry_run: bool,
    /// The round whose outcome is wanted, where an earlier answer has named one; else another round begins.
    pub round: Option<u64>,
}

/// What was removed, or would be.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Collection {
    /// Ended jobs, with their journals.
    pub jobs: u64,
    /// Of these, jobs that go before their time: their tenants take too much room on the disk.
    #[serde(default)]
    pub early: u64,
    /// Bodies that no other job names.
    pub bodies: u64,
    /// Uploads that no job has read for so long.
    pub uploads: u64,
    /// Folders in which files of bundles were laid out for programs, and that none has used since the last removal.
    #[serde(default)]
    pub program_folders: u64,
    /// Receipts of what runs were shown, whose jobs are gone.
    #[serde(default)]
    pub receipts: u64,
    /// Bytes of all that.
    pub bytes: u64,
    /// Jobs that would go as well and stay, because a person keeps them.
    pub kept: u64,
    /// The round that is still under way, where one is: nothing is counted yet, and its outcome has to be asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub round: Option<u64>,
}

/// Who has changed something, and what. It holds no secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditEntry {
    /// Its number, which is higher than that of every earlier one; 0 before it is kept.
    pub number: u64,
    /// When.
    pub at: Timestamp,
    /// The tenant that it concerns; `None` where that is not one alone.
    pub tenant: Option<TenantId>,
    /// The caller, such as `key k3Jx90aQ`.
    pub by: String,
    /// The command that does the same, such as `key create`.
    pub command: String,
    /// What was changed.
    pub object: String,
    /// What has come of it: `done`, what it is now, or the code of a refusal. `asked` where jobs, nodes or the knowledge are to change:
    /// that is on record before it begins, and they tell what has come of it; a refusal is another entry.
    pub outcome: String,
}

impl AuditEntry {
    /// Most characters of each text; the rest is cut off.
    pub const TEXT_CHARS_MAX: usize = 300;
    /// The outcome of a change that is made together with its entry.
    pub const DONE: &'static str = "done";
    /// The outcome of a change that is about to begin elsewhere.
    pub const ASKED: &'static str = "asked";

    /// What a caller does at this moment, within its tenant.
    pub fn new((caller, at): (&Caller, Timestamp), command: &str, object: &str, outcome: &str) -> Self {
        let cut = |text: &str| text.chars().take(Self::TEXT_CHARS_MAX).collect();
        Self {
            number: 0,
            at,
            tenant: caller.tenant.clone(),
            by: cut(&caller.name),
            command: cut(command),
            object: cut(object),
            outcome: cut(outcome),
        }
    }
}

/// Keeps a daemon in order.
pub trait Upkeep: Send + Sync {
    /// How it is, by what was really done.
    fn health(&self) -> BoxFuture<'_, Result<Health, UserError>>;

    /// Reads the configuration anew. A file that is wrong changes nothing.
    fn reload(&self) -> BoxFuture<'_, Result<Reloaded, UserError>>;

    /// Removes what need not be kept any longer. An answer that names a round tells nothing else: ask for that round again.
    fn collect(&self, request: CollectionRequest) -> BoxFuture<'_, Result<Collection, UserError>>;

    /// Keeps an ended job whatever its age, or lets go of it again.
    fn keep(&self, job_id: JobId, is_kept: bool) -> BoxFuture<'_, Result<(), UserError>>;

    /// Who has changed what, the newest first: at most `rows_max` entries, with numbers below `before` where that is given. Callers
    /// of one tenant are told what concerns it alone.
    fn audit(
        &self,
        before: Option<u64>,
        rows_max: usize,
    ) -> BoxFuture<'_, Result<Vec<AuditEntry>, UserError>>;
}

#[cfg(test)]
mod tests;
