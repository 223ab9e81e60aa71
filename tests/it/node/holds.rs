//! Operators' holds and degradation levels. They are scoped to a tenant, limited in number, and in effect only if
//! persisted.

use std::sync::Arc;

use anthill_actors::gate::holds::HoldRegistry;
use anthill_actors::metrics::DEGRADED_LEVELS;
use anthill_contracts::codes::{self, Code};
use anthill_contracts::id::{JobId, NodeId};
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::ports::clock::SystemClock;
use anthill_contracts::ports::control::{ControlChange, ControlRow, ControlSpace, ControlStore};
use anthill_contracts::ports::identity::{Caller, CallerRole};
use anthill_contracts::ports::operations::{
    AuditEntry, Degradation, DegradeRequest, Hold, HoldRequest, WorkScope,
};
use anthill_contracts::ports::store::{AuditLogReport, StoreError};
use anthill_daemon::services::holds::{HoldService, HoldServiceArguments};
use anthill_host::services::cluster::Cluster;
use futures::future::{BoxFuture, ready};
use metrics_exporter_prometheus::PrometheusBuilder;

use super::rig::{Colony, colony};
use super::service::{Facts, caller_of, service};

/// An operator with the key of a tenant.
fn operator_of(tenant: &str) -> Caller {
    Caller {
        role: CallerRole::Operator,
        ..caller_of(tenant)
    }
}

/// The holds of a daemon over this colony, and what its agents would ask.
async fn opened(colony: &Colony, control: Arc<dyn ControlStore>) -> (HoldService, Arc<HoldRegistry>) {
    let holds = Arc::<HoldRegistry>::default();
    let opened = HoldService::open(HoldServiceArguments {
        control,
        holds: Arc::clone(&holds),
        levels: Arc::default(),
        jobs: service(colony, &Arc::default(), 8),
        cluster: Cluster::standalone(NodeId::new(1, 1), Arc::new(SystemClock::new())),
        clock: Arc::new(SystemClock::new()),
    });
    (opened.await.expect("they are read"), holds)
}

async fn hold(service: &HoldService, caller: &Caller, scope: &str) -> Result<Hold, &'static Code> {
    let request = HoldRequest {
        scope: scope.parse().expect("it is a scope"),
        because: String::new(),
        cuts_off: false,
    };
    let held = service.control(caller).hold(request).await;
    held.map_err(|problem| problem.code)
}

async fn lift(service: &HoldService, caller: &Caller, scope: &str) -> Result<(), &'static Code> {
    let scope = scope.parse().expect("it is a scope");
    let lifted = service.control(caller).lift(scope).await;
    lifted.map_err(|problem| problem.code)
}

/// The scopes of which a caller is told.
async fn listed(service: &HoldService, caller: &Caller) -> Vec<String> {
    let holds = service.control(caller).list().await;
    let holds = holds.expect("they lie in memory");
    let mut scopes: Vec<String> = holds.iter().map(|hold| hold.scope.to_string()).collect();
    scopes.sort();
    scopes
}

/// What agents would ask, in the order of the scopes.
fn standing(holds: &HoldRegistry) -> Vec<Hold> {
    let mut standing = holds.list();
    standing.sort_by(|one, other| one.scope.cmp(&other.scope));
    standing
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operator_can_hold_only_its_own_tenant() {
    let colony = colony().await;
    let facts = Arc::new(Facts::default());
    let (service, holds) = opened(&colony, Arc::clone(&facts) as _).await;
    let owner = Caller::owner();
    let web = operator_of("web");
    let shop = operator_of("shop");
    let all = hold(&service, &web, "all").await.expect("it may");
    assert_eq!(all.tenant, web.tenant, "all means all of its own");
    assert_eq!(hold(&service, &web, "all").await, Ok(all), "it stands as it is");
    // Another tenant and one that is not there are answered alike.
    for other in ["tenant:shop", "tenant:nowhere"] {
        assert_eq!(hold(&service, &web, other).await, Err(&codes::REQUEST_INVALID));
    }
    let unknown = format!("job:{}", JobId::new(1, 99));
    for caller in [&web, &owner] {
        assert_eq!(hold(&service, caller, &unknown).await, Err(&codes::JOB_NOT_FOUND));
    }
    for scope in ["tenant:web", "bundle:secret", "provider:openai"] {
        hold(&service, &owner, scope).await.expect("it may");
    }
    assert_eq!(listed(&service, &owner).await.len(), 4);
    assert_eq!(
        listed(&service, &web).await,
        ["all", "provider:openai", "tenant:web"]
    );
    assert_eq!(listed(&service, &shop).await, ["provider:openai"]);
    for caller in [&owner, &shop] {
        assert_eq!(lift(&service, caller, "all").await, Err(&codes::HOLD_NOT_FOUND));
    }

    let (_, next) = opened(&colony, Arc::clone(&facts) as _).await;
    assert_eq!(standing(&next), standing(&holds), "the next daemon knows them");
    assert_eq!(lift(&service, &web, "all").await, Ok(()));
    let (_, next) = opened(&colony, Arc::clone(&facts) as _).await;
    assert_eq!(next.list().len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_count_and_reason_length_are_limited() {
    let colony = colony().await;
    let (service, _) = opened(&colony, Arc::new(Facts::default())).await;
    let web = operator_of("web");
    let shop = operator_of("shop");
    for number in 0..HoldService::HOLDS_MAX {
        let held = hold(&service, &web, &format!("role:r{number}")).await;
        held.expect("there is room");
    }
    assert_eq!(hold(&service, &web, "all").await, Err(&codes::REQUEST_INVALID));
    assert!(hold(&service, &web, "role:r0").await.is_ok(), "it stands already");
    assert!(
        hold(&service, &shop, "all").await.is_ok(),
        "another has its own room"
    );
    for (more, is_taken) in [(0, true), (1, false)] {
        let request = HoldRequest {
            scope: "role:r0".parse().expect("it is a scope"),
            because: "ä".repeat(HoldRequest::BECAUSE_CHARS_MAX + more),
            cuts_off: false,
        };
        let held = service.control(&shop).hold(request).await;
        assert_eq!(held.is_ok(), is_taken, "{more}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_with_a_corrupt_record_stays_in_effect() {
    let colony = colony().await;
    let facts = Arc::new(Facts::default());
    for name in ["/provider:openai", "web/all", "what?"] {
        let row = ControlRow {
            name: name.to_owned(),
            version: 0,
            value: Vec::new(),
        };
        assert_eq!(facts.swap(ControlSpace::Holds, row).await, Ok(true));
    }
    let (service, _) = opened(&colony, Arc::clone(&facts) as _).await;
    assert_eq!(
        listed(&service, &Caller::owner()).await,
        ["all", "provider:openai"]
    );
    assert_eq!(lift(&service, &operator_of("web"), "all").await, Ok(()));
    assert_eq!(facts.rows().len(), 2);
}

/// Over the months an operator stops job after job.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holds_on_deleted_jobs_are_pruned() {
    let colony = colony().await;
    let facts = Arc::new(Facts::default());
    let owner = Caller::owner();
    let (service, _) = opened(&colony, Arc::clone(&facts) as _).await;
    for number in 1..HoldService::HOLDS_MAX {
        let row = ControlRow {
            name: format!("/{}", WorkScope::Job(JobId::new(1, number as u128))),
            version: 0,
            value: Vec::new(),
        };
        assert_eq!(facts.swap(ControlSpace::Holds, row).await, Ok(true));
    }
    hold(&service, &owner, "all").await.expect("it may");
    hold(&service, &owner, "role:reader")
        .await
        .expect("there is room");
    assert_eq!(listed(&service, &owner).await, ["all", "role:reader"]);
}

async fn degrade(
    service: &HoldService,
    caller: &Caller,
    scope: &str,
    level: DegradationLevel,
) -> Result<Degradation, &'static Code> {
    let request = DegradeRequest {
        scope: scope.parse().expect("it is a scope"),
        level,
        because: String::new(),
    };
    let degraded = service.control(caller).degrade(request).await;
    degraded.map_err(|problem| problem.code)
}

/// The levels of which a caller is told, the lowest first.
async fn levels(service: &HoldService, caller: &Caller) -> Vec<DegradationLevel> {
    let degraded = service.control(caller).degraded().await;
    let degraded = degraded.expect("they lie in memory");
    let mut levels: Vec<DegradationLevel> = degraded.iter().map(|known| known.level).collect();
    levels.sort_unstable();
    levels
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operator_can_degrade_only_its_own_tenant() {
    let colony = colony().await;
    let facts = Arc::new(Facts::default());
    let (service, _) = opened(&colony, Arc::clone(&facts) as _).await;
    let owner = Caller::owner();
    let web = operator_of("web");
    let shop = operator_of("shop");
    for scope in ["role:reader", "tenant:shop", "tenant:nowhere"] {
        let refused = degrade(&service, &web, scope, DegradationLevel::FewerAgents).await;
        assert_eq!(refused, Err(&codes::REQUEST_INVALID), "{scope}");
    }
    for (caller, scope, level) in [
        (&web, "all", DegradationLevel::OwnSources),
        (&web, "all", DegradationLevel::ShortPrompts),
        (&owner, "all", DegradationLevel::FewerAgents),
        (&owner, "tenant:web", DegradationLevel::SmallModels),
    ] {
        let degraded = degrade(&service, caller, scope, level).await;
        assert_eq!(degraded.map(|known| known.tenant), Ok(caller.tenant.clone()));
    }
    let all = [
        DegradationLevel::FewerAgents,
        DegradationLevel::SmallModels,
        DegradationLevel::ShortPrompts,
    ];
    assert_eq!(levels(&service, &web).await, all);
    assert_eq!(levels(&service, &shop).await, [DegradationLevel::FewerAgents]);
    let (next, _) = opened(&colony, Arc::clone(&facts) as _).await;
    assert_eq!(levels(&next, &owner).await, all, "the next daemon knows them");
    let usual = degrade(&next, &web, "all", DegradationLevel::Usual).await;
    usual.expect("it takes its own level back");
    assert_eq!(levels(&next, &web).await, all[..2]);
    assert_eq!(facts.rows().len(), 2);
}

/// No operator could set a level any more where the record of the one before was damaged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_degradation_level_can_be_replaced_or_reset() {
    let colony = colony().await;
    let facts = Arc::new(Facts::default());
    for (name, version) in [("/all", 0), ("/all", 1), ("/tenant:web", 0), ("/tenant:web", 1)] {
        let row = ControlRow {
            name: name.to_owned(),
            version,
            value: Vec::new(),
        };
        assert_eq!(facts.swap(ControlSpace::Levels, row).await, Ok(true));
    }
    let (service, _) = opened(&colony, Arc::clone(&facts) as _).await;
    let owner = Caller::owner();
    for (scope, level) in [
        ("all", DegradationLevel::FewerAgents),
        ("tenant:web", DegradationLevel::Usual),
    ] {
        let degraded = degrade(&service, &owner, scope, level).await;
        assert_eq!(degraded.map(|known| known.level), Ok(level), "{scope}");
    }
    let (next, _) = opened(&colony, Arc::clone(&facts) as _).await;
    assert_eq!(levels(&next, &owner).await, [DegradationLevel::FewerAgents]);
    assert_eq!(facts.rows().len(), 1);
}

/// After a recovery the gauge showed the level of before, which no longer stood.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn degradation_gauge_is_set_on_load() {
    let colony = colony().await;
    let recorder = PrometheusBuilder::new().build_recorder();
    let _local = metrics::set_default_local_recorder(&recorder);
    metrics::gauge!(DEGRADED_LEVELS, "of" => "all").set(3.0);
    opened(&colony, Arc::new(Facts::default())).await;
    let told = recorder.handle().render();
    let gauge = format!("{DEGRADED_LEVELS}{{of=\"all\"}} 0\n");
    assert!(told.contains(&gauge), "{told}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn degradation_levels_are_limited_and_must_be_persisted() {
    let colony = colony().await;
    let (service, _) = opened(&colony, Arc::new(Facts::default())).await;
    let owner = Caller::owner();
    for number in 0..=HoldService::HOLDS_MAX {
        let scope = format!("tenant:t{number}");
        let degraded = degrade(&service, &owner, &scope, DegradationLevel::FewerAgents).await;
        assert_eq!(degraded.is_ok(), number < HoldService::HOLDS_MAX, "{number}");
    }
    let (service, _) = opened(&colony, Arc::new(Full)).await;
    let refused = degrade(&service, &owner, "all", DegradationLevel::FewerAgents).await;
    assert_eq!(refused, Err(&codes::DISK_FULL));
    assert!(levels(&service, &owner).await.is_empty());
}

/// Facts on a disk that is full.
struct Full;

impl ControlStore for Full {
    fn verify_trail(&self) -> BoxFuture<'_, Result<AuditLogReport, StoreError>> {
        unreachable!("this store has no audit log")
    }

    fn get(&self, _: ControlSpace, _: String) -> BoxFuture<'_, Result<Option<ControlRow>, StoreError>> {
        Box::pin(ready(Ok(None)))
    }

    fn list(
        &self,
        _: ControlSpace,
        _: String,
        _: usize,
    ) -> BoxFuture<'_, Result<Vec<ControlRow>, StoreError>> {
        Box::pin(ready(Ok(Vec::new())))
    }

    fn swap(&self, _: ControlSpace, _: ControlRow) -> BoxFuture<'_, Result<bool, StoreError>> {
        let detail = "no space left".to_owned();
        Box::pin(ready(Err(StoreError::DiskFull { detail })))
    }

    fn remove(&self, _: ControlSpace, _: String, _: u64) -> BoxFuture<'_, Result<bool, StoreError>> {
        Box::pin(ready(Ok(false)))
    }

    fn record(&self, _: AuditEntry, _: Option<ControlChange>) -> BoxFuture<'_, Result<bool, StoreError>> {
        let detail = "no space left".to_owned();
        Box::pin(ready(Err(StoreError::DiskFull { detail })))
    }
}

/// Else the work would go on again with the next start, and no operator would know why.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_is_rolled_back_if_persisting_fails() {
    let colony = colony().await;
    let (service, holds) = opened(&colony, Arc::new(Full)).await;
    assert_eq!(
        hold(&service, &Caller::owner(), "all").await,
        Err(&codes::DISK_FULL)
    );
    assert!(holds.list().is_empty());
}
