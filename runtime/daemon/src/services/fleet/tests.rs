//! Tests of the fleet service without links, and of the addresses that nodes dial and advertise.

use std::fs;

use anthill_knowledge::KnowledgeArguments;
use anthill_store::{ControlDb, MemoryKnowledge};

use super::*;
use crate::boot;
use crate::config::Config;

/// The fleet of a node that has not learned anything, in this folder.
fn service(folder: PathBuf, fleet: FleetConfig) -> FleetService {
    let config = Config::default();
    let clock = boot::clock();
    let arguments = KnowledgeArguments::new(Arc::new(MemoryKnowledge::default()), Arc::clone(&clock), 1);
    let (_, tenants) = watch::channel(BTreeSet::new());
    let trail = ControlDb::open(folder.parent().expect("a data directory"));
    FleetService::new(FleetParts {
        audit_log: Arc::new(trail.expect("it opens")),
        folder,
        cluster_fleet: None,
        config: fleet,
        knowledge: KnowledgeHandle::unbound(&arguments),
        models: boot::models(&config, Arc::clone(&clock)).expect("the defaults are valid"),
        tenants,
        vitals: Vitals::new(Arc::clone(&clock)),
        clock,
    })
}

#[tokio::test]
async fn only_operators_see_node_addresses() {
    let place = tempfile::tempdir().expect("a folder");
    let folder = place.path().join("fleet");
    let fleet = service(folder.clone(), FleetConfig::default());
    let owner = fleet.for_caller(&Caller::owner());
    let problem = owner.nodes().await.expect_err("there is no fleet");
    assert_eq!(problem.code, &codes::FLEET_NONE);

    Credentials::create(&folder, 1, "one", boot::clock()).expect("the folder is new");
    let viewer = Caller {
        role: CallerRole::Viewer,
        ..Caller::owner()
    };
    let tenants_own = Caller {
        tenant: Some(TenantId::default()),
        ..Caller::owner()
    };
    for (caller, is_told) in [(Caller::owner(), true), (viewer, false), (tenants_own, false)] {
        let nodes = fleet.for_caller(&caller).nodes().await.expect("there is a fleet");
        let [node] = nodes.as_slice() else {
            panic!("one node: {nodes:?}");
        };
        assert_eq!((&*node.name, node.state), ("one", LinkState::Here));
        assert_eq!(node.problem.is_some(), is_told, "{caller:?}");
    }
}

/// The links were not told of a revocation that had come with an unreadable address: the revoked node kept its own.
#[tokio::test]
async fn a_change_survives_another_files_read_error() {
    let place = tempfile::tempdir().expect("a folder");
    let folder = place.path().join("fleet");
    let fleet = service(folder.clone(), FleetConfig::default());
    let known = Credentials::create(&folder, 1, "one", boot::clock()).expect("the folder is new");
    let read = || fleet.0.parts.read_folder(Some(known.clone()));
    let command = Credentials::open(&folder, boot::clock()).expect("it can be read");
    let revoked = command.expect("there is a fleet").revoke_node(2);
    revoked.expect("it keeps the authority");
    let listen = folder.join("listen");
    fs::create_dir(&listen).expect("there is none");
    assert!(read().is_err());
    fs::remove_dir(&listen).expect("it is empty");
    let found = read().expect("it can be read").expect("there is a fleet");
    assert!(found.is_changed && found.credentials.is_revoked(2));
}

#[tokio::test]
async fn a_node_dials_its_configured_seeds() {
    let place = tempfile::tempdir().expect("a folder");
    let folder = place.path().join("fleet");
    let other = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = other.local_addr().expect("it is bound").to_string();
    // Before the exchange begins, the knowledge takes its node for the one with this number.
    Credentials::create(&folder, 0, "one", boot::clock()).expect("the folder is new");
    let config = FleetConfig {
        listen: Some("127.0.0.1:0".to_owned()),
        seeds: vec![address],
        ..FleetConfig::default()
    };
    let fleet = service(folder, config);
    let found = fleet.0.parts.read_folder(None).expect("it can be read");
    let linked = fleet.start_links(found.expect("there is a fleet")).await;
    linked.expect("a port is free");
    let dialled = time::timeout(Duration::from_secs(30), other.accept()).await;
    assert!(dialled.is_ok_and(|accepted| accepted.is_ok()));
}

#[tokio::test]
async fn a_node_that_cannot_listen_is_outside_its_fleet() {
    let place = tempfile::tempdir().expect("a folder");
    let folder = place.path().join("fleet");
    let other = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    Credentials::create(&folder, 0, "one", boot::clock()).expect("the folder is new");
    let config = FleetConfig {
        listen: Some(other.local_addr().expect("it is bound").to_string()),
        ..FleetConfig::default()
    };
    let fleet = service(folder, config);
    let found = fleet.0.parts.read_folder(None).expect("it can be read");
    let linked = fleet.start_links(found.expect("there is a fleet")).await;
    fleet.0.state().problem = linked.err();
    assert!(
        fleet
            .exclusion_reason()
            .is_some_and(|why| why.contains("cannot listen") && !why.contains("127.0.0.1"))
    );
}

#[test]
fn a_node_advertises_its_bound_port() {
    let bound = SocketAddr::from(([127, 0, 0, 1], 4711));
    for (listen, expected) in [
        ("127.0.0.1:0", "127.0.0.1:4711"),
        ("one.example.com:4711", "one.example.com:4711"),
        ("[::1]:0", "[::1]:4711"),
    ] {
        assert_eq!(advertised_address(listen, bound), expected);
    }
}
