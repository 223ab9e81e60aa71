//! Ports for operators: holds and degradation levels, tenant usage, and maintenance.
//!
//! Like the other [ports](super::services), each service is bound to one caller. Names are resolved within the caller's
//! tenant, or across all tenants if the caller has access to all.

use std::fmt;
use std::str::FromStr;

use futures::future::BoxFuture;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::fault::UserError;
use crate::id::{JobId, TenantId, is_name, is_provider_name};
use crate::job::budget::{Amount, BudgetLimits, Usd};
use crate::job::degradation::DegradationLevel;
use crate::ports::clock::Timestamp;
use crate::ports::erasure::{Erasure, ErasureReport, ErasureRequest};
use crate::ports::identity::Caller;

/// A scope of work, written `KIND:NAME`, such as `tenant:acme` or `tool:fetch`; or `all`, `effects`, `draft` or
/// `triggers`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum WorkScope {
    /// All work that the caller can access.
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
    /// Calls of all tools that write.
    Effects,
    /// Draft mode: new jobs only record their writes, and existing jobs wait before they write.
    Draft,
    /// Schedules and incoming webhooks.
    Triggers,
}

impl fmt::Display for WorkScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("all"),
            Self::Effects => f.write_str("effects"),
            Self::Draft => f.write_str("draft"),
            Self::Triggers => f.write_str("triggers"),
            Self::Tenant(tenant) => write!(f, "tenant:{tenant}"),
            Self::Job(job_id) => write!(f, "job:{job_id}"),
            Self::Bundle(name) => write!(f, "bundle:{name}"),
            Self::Role(name) => write!(f, "role:{name}"),
            Self::Tool(name) => write!(f, "tool:{name}"),
            Self::Provider(name) => write!(f, "provider:{name}"),
        }
    }
}

impl FromStr for WorkScope {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let named = |name: &str| is_name(name).then(|| name.to_owned());
        let scope = match text.split_once(':') {
            None if text == "effects" => Some(Self::Effects),
            None if text == "draft" => Some(Self::Draft),
            None if text == "triggers" => Some(Self::Triggers),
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
            if !shown.contains(':') && shown.starts_with("job_") {
                return format!("`{shown}` is no scope: `anthill job resume {shown}` continues a job, and `job:{shown}` names its hold");
            }
            format!(
                "invalid scope `{shown}`: expected `all`, `effects`, `draft`, `triggers`, `tenant:NAME`, `job:ID`, `bundle:NAME`, \
                 `role:NAME`, `tool:NAME` or `provider:NAME`"
            )
        })
    }
}

impl Serialize for WorkScope {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for WorkScope {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(de::Error::custom)
    }
}

impl JsonSchema for WorkScope {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Scope".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        schemars::json_schema!({
            "type": "string",
            "description": "A scope of work: `all`, `effects`, `draft`, `triggers`, `tenant:NAME`, `job:ID`, `bundle:NAME`, `role:NAME`, \
                            `tool:NAME` or `provider:NAME`."
        })
    }
}

/// A hold: no new work starts in its scope, and jobs that need such work pause with the reason `held`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Hold {
    /// The work that the hold covers.
    pub scope: WorkScope,
    /// The tenant that it is limited to; null for all tenants.
    pub tenant: Option<TenantId>,
    /// The caller who placed the hold.
    pub by: String,
    /// Human-readable reason; may be empty.
    pub because: String,
    /// Time at which it was placed.
    pub since: Timestamp,
    /// A warning if the scope matches nothing known. Set only in the response to the request that placed the
    /// hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// A request to place a hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HoldRequest {
    /// The work to pause.
    pub scope: WorkScope,
    /// Human-readable reason; at most 500 characters.
    #[serde(default)]
    pub because: String,
    /// Whether to abort calls and programs in flight as well; otherwise they run to completion.
    #[serde(default)]
    pub cuts_off: bool,
}

impl HoldRequest {
    /// Maximum length of the reason, in characters.
    pub const BECAUSE_CHARS_MAX: usize = 500;
}

/// A degradation level in effect. If several cover the same work, the highest level applies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Degradation {
    /// The work that it covers: `all` or a tenant.
    pub scope: WorkScope,
    /// The tenant that it is limited to; null for all tenants.
    pub tenant: Option<TenantId>,
    /// The degradation level.
    pub level: DegradationLevel,
    /// The caller who set it.
    pub by: String,
    /// Human-readable reason; may be empty.
    pub because: String,
    /// Time at which it was set.
    pub since: Timestamp,
    /// A warning if the scope matches nothing known. Set only in the response to the request that set the
    /// level.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// A request to set or clear a degradation level.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DegradeRequest {
    /// The work to degrade: `all` or a tenant.
    pub scope: WorkScope,
    /// The degradation level; 0 clears the level that the caller set.
    pub level: DegradationLevel,
    /// Human-readable reason; at most 500 characters.
    #[serde(default)]
    pub because: String,
}

/// Places and releases holds, and sets degradation levels.
pub trait HoldControl: Send + Sync {
    /// Lists the holds that apply to the caller's tenant, oldest first.
    fn list(&self) -> BoxFuture<'_, Result<Vec<Hold>, UserError>>;

    /// Places a hold. Returns once it is durable and no work in its scope can start.
    ///
    /// If the hold already exists, it is returned unchanged, but work in flight is still aborted if the request sets
    /// `cuts_off`.
    fn hold(&self, request: HoldRequest) -> BoxFuture<'_, Result<Hold, UserError>>;

    /// Releases a hold and resumes the jobs that it paused. For a provider's scope, also resumes the jobs that paused
    /// because the provider failed.
    ///
    /// Fails with [`codes::HOLD_NOT_FOUND`](crate::codes::HOLD_NOT_FOUND) if the caller has neither such a hold nor
    /// such a job.
    fn lift(&self, scope: WorkScope) -> BoxFuture<'_, Result<(), UserError>>;

    /// Lists the degradation levels that apply to the caller's tenant, oldest first.
    fn degraded(&self) -> BoxFuture<'_, Result<Vec<Degradation>, UserError>>;

    /// Sets or clears a degradation level, and returns once the change is durable. Tasks that have already started keep
    /// their level.
    fn degrade(&self, request: DegradeRequest) -> BoxFuture<'_, Result<Degradation, UserError>>;
}

/// Limits that apply across jobs.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct CostLimits {
    /// Maximum model input tokens.
    tokens_in: Option<u64>,
    /// Maximum model output tokens.
    tokens_out: Option<u64>,
    /// Maximum cost in US dollars.
    usd: Option<Usd>,
}

/// Budgets per UTC hour, day and month. Only model costs can be limited: tokens and dollars.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PeriodLimits {
    /// Limits per hour.
    #[schemars(with = "CostLimits")]
    pub hour: BudgetLimits,
    /// Limits per day.
    #[schemars(with = "CostLimits")]
    pub day: BudgetLimits,
    /// Limits per month.
    #[schemars(with = "CostLimits")]
    pub month: BudgetLimits,
}

/// A budget period.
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
    /// All periods, shortest first.
    pub const ALL: [Self; 3] = [Self::Hour, Self::Day, Self::Month];

    /// Returns the name used in messages.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Hour => "hour",
            Self::Day => "day",
            Self::Month => "month",
        }
    }

    /// Returns the start of the period that contains `at`.
    pub fn start(self, at: Timestamp) -> Timestamp {
        match self {
            Self::Hour => at.start_of_hour(),
            Self::Day => at.start_of_day(),
            Self::Month => at.start_of_month(),
        }
    }

    /// Returns the exclusive end of the period that contains `at`.
    pub fn end(self, at: Timestamp) -> Timestamp {
        const HOUR_MS: u64 = 3_600_000;
        let longest = match self {
            Self::Hour => HOUR_MS,
            Self::Day => 24 * HOUR_MS,
            Self::Month => 31 * 24 * HOUR_MS,
        };
        self.start(Timestamp(self.start(at).0 + longest))
    }

    /// Returns this period's limits from `budget`.
    pub const fn limits(self, budget: &PeriodLimits) -> &BudgetLimits {
        match self {
            Self::Hour => &budget.hour,
            Self::Day => &budget.day,
            Self::Month => &budget.month,
        }
    }
}

/// A tenant's usage and limits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantRow {
    /// Tenant name.
    pub tenant: TenantId,
    /// Number of jobs that currently have a lead.
    pub jobs: u64,
    /// Number of running agents.
    pub agents: u64,
    /// Number of queued agents.
    pub waiting: u64,
    /// Number of jobs that wait for a job slot or a node.
    #[serde(default)]
    pub queued_jobs: u64,
    /// Usage in the current hour.
    #[serde(default)]
    pub hour: Amount,
    /// Usage today.
    pub today: Amount,
    /// Usage in the current month, including today.
    pub month: Amount,
    /// The tenant's budget.
    pub budget: PeriodLimits,
    /// Scheduling weight when the daemon is at capacity; defaults to 1.
    pub weight: u32,
    /// Degradation level at which its tasks currently start.
    #[serde(default)]
    pub level: DegradationLevel,
    /// The part of `today` that was charged at its upper bound, because no provider reported its usage.
    #[serde(default)]
    pub unknown: Amount,
    /// The part of `month` that was charged at its upper bound.
    #[serde(default)]
    pub month_unknown: Amount,
    /// Approximate disk usage of its jobs, in bytes.
    #[serde(default)]
    pub bytes: u64,
    /// Disk quota in bytes; null if there is none.
    #[serde(default)]
    pub bytes_max: Option<u64>,
}

/// Read access to the usage and limits of tenants.
pub trait TenantReads: Send + Sync {
    /// Lists, by name, the tenants visible to the caller that are configured, have spent something this month, or
    /// currently have a job.
    fn tenants(&self) -> BoxFuture<'_, Result<Vec<TenantRow>, UserError>>;
}

/// Health of a daemon.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Health")]
pub struct DaemonHealth {
    /// Problems that prevent it from working; empty if it is healthy.
    pub hindrances: Vec<String>,
    /// Version of anthill.
    pub version: String,
    /// Uptime in milliseconds.
    pub up_ms: u64,
    /// Number of jobs that currently have a lead; a caller limited to one tenant sees only that tenant's count.
    pub jobs: u64,
    /// Problems that the operator should fix before they cause an outage, such as a corrupt key. Hidden from callers
    /// limited to one tenant.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The identity providers whose tokens are accepted. Hidden from callers limited to one tenant.
    #[serde(default)]
    pub identity_providers: Vec<IdentityProvider>,
}

/// Status of an identity provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IdentityProvider {
    /// Name in the configuration.
    pub name: String,
    /// Reason its keys cannot be fetched; null if they can.
    pub trouble: Option<String>,
}

/// The result of reloading the configuration.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Reloaded")]
pub struct ReloadOutcome {
    /// Keys whose new values are now in effect, such as `serve.tenants`.
    pub changed: Vec<String>,
    /// Keys whose new values take effect after a restart.
    pub needs_restart: Vec<String>,
}

/// The result of finalizing an upgrade.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Finalized")]
pub struct FinalizeOutcome {
    /// The cluster's active format.
    pub format: u8,
}

/// A request to garbage-collect finished jobs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct CollectionRequest {
    /// Whether to only report what would be removed.
    pub dry_run: bool,
    /// Set this to poll a collection in progress. It is the `round` (the collection's ID) from an earlier response. If
    /// omitted, a new collection starts.
    pub round: Option<u64>,
}

/// The data that garbage collection removed, or would remove.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Collection {
    /// Jobs, with their journals.
    pub jobs: u64,
    /// The number of these jobs that are removed before their retention period ends, because their tenants
    /// use too much disk space.
    #[serde(default)]
    pub early: u64,
    /// Blobs that no other job references.
    pub bodies: u64,
    /// Uploads that no job has read within the retention period.
    pub uploads: u64,
    /// Directories of bundle files that were unpacked for programs, and that have not been used since the last collection.
    #[serde(default)]
    pub program_folders: u64,
    /// Receipts that have expired or whose jobs no longer exist.
    #[serde(default)]
    pub receipts: u64,
    /// Total size in bytes.
    pub bytes: u64,
    /// Jobs that would be removed but that a user marked to keep.
    pub kept: u64,
    /// The ID of the collection, if it is still in progress. The counts are then empty; repeat the request with this
    /// `round`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub round: Option<u64>,
}

/// An audit log entry: who changed what. It contains no secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditEntry {
    /// Entry number, strictly increasing; 0 before the entry is stored.
    pub number: u64,
    /// Time of the change.
    pub at: Timestamp,
    /// The affected tenant; null if the change is not specific to one tenant.
    pub tenant: Option<TenantId>,
    /// The caller, such as `key k3Jx90aQ`.
    pub by: String,
    /// The equivalent command, such as `key create`.
    pub command: String,
    /// The object that was changed.
    pub object: String,
    /// The result: `done`, the new value, or the error code of a rejection. A change to a job, a node or the knowledge is
    /// instead logged as `asked` before it starts. If such a change is rejected, a second entry records that; otherwise its
    /// result is not logged.
    pub outcome: String,
}

impl AuditEntry {
    /// Maximum length of each text field, in characters. Longer text is truncated.
    pub const TEXT_CHARS_MAX: usize = 300;
    /// The outcome of a change that is committed together with its entry.
    pub const DONE: &'static str = "done";
    /// The outcome of an entry that is logged before its change is attempted. Used if the change is stored elsewhere, and so
    /// cannot be committed together with the entry.
    pub const ASKED: &'static str = "asked";

    /// Creates an entry for a caller's action at the given time, in the caller's tenant.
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

/// Maintenance operations on a daemon.
pub trait MaintenanceControl: Send + Sync {
    /// Returns the daemon's health, based on the results of its actual operations.
    fn health(&self) -> BoxFuture<'_, Result<DaemonHealth, UserError>>;

    /// Reloads the configuration. An invalid file changes nothing.
    fn reload(&self) -> BoxFuture<'_, Result<ReloadOutcome, UserError>>;

    /// Garbage-collects data that no longer needs to be retained. If the result has a `round`, the collection
    /// is still running and the counts are empty; repeat the request with that round.
    fn collect(&self, request: CollectionRequest) -> BoxFuture<'_, Result<Collection, UserError>>;

    /// Erases data, or reports what would be erased. If the result has a `round`, the erasure is still
    /// running; repeat the request with that round.
    fn erase(&self, request: ErasureRequest) -> BoxFuture<'_, Result<Erasure, UserError>>;

    /// Like [`Self::erase`], but also reports the data that the erasure cannot reach.
    fn erase_with_report(&self, request: ErasureRequest) -> BoxFuture<'_, Result<ErasureReport, UserError>> {
        Box::pin(async { self.erase(request).await.map(ErasureReport::from) })
    }

    /// Activates the newest format in a cluster, and returns its number.
    fn finalize(&self) -> BoxFuture<'_, Result<FinalizeOutcome, UserError>>;

    /// Exempts an ended job from garbage collection regardless of its age, or removes the exemption.
    fn keep(&self, job_id: JobId, is_kept: bool) -> BoxFuture<'_, Result<(), UserError>>;

    /// Returns up to `rows_max` audit log entries, newest first. If `before` is given, only entries with lower numbers
    /// are returned. A caller that is limited to one tenant receives only that tenant's entries.
    fn audit(
        &self,
        before: Option<u64>,
        rows_max: usize,
    ) -> BoxFuture<'_, Result<Vec<AuditEntry>, UserError>>;
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{
    DaemonHealth as Health, FinalizeOutcome as Finalized, MaintenanceControl as Upkeep,
    ReloadOutcome as Reloaded, WorkScope as Scope,
};

#[cfg(test)]
mod tests;
