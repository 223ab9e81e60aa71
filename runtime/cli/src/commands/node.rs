//! `anthill node`: manages the membership of a fleet or cluster.
//!
//! The commands work on the data directory's `fleet` folder, and a running daemon picks up their changes.
//! This way no private key is sent over a socket, and a node can be prepared before its daemon starts. The
//! state of links is available only from the daemon. With `--server`, that daemon creates tokens and revokes
//! nodes. In a cluster, every command goes to a daemon.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::{TenantId, is_name};
use anthill_contracts::job::budget::Millis;
use anthill_contracts::ports::fleet::{ClusterNode, FleetNode, JoinTokenRequest, LinkState, RevokedNode};
use anthill_contracts::ports::identity::Caller;
use anthill_contracts::ports::services::CallerServices;
use anthill_fleet::{Credentials, FLEET_DIR, is_cluster_dir, join, save_listen_address};
use anthill_store::ControlDb;
use clap::{Args, Subcommand};
use serde_json::json;
use tokio::net::TcpListener;

use crate::commands::{GlobalOptions, key};
use crate::config::{ClusterConfig, Config, parse_reachable_address};
use crate::console::{CommandFailure, Console};
use crate::context::CommandContext;
use crate::services::fleet;
use crate::services::fleet::members::{FleetMembers, find};
use crate::{blocking, boot, connect, display, notices, offline, tables};

/// The subcommands of `anthill node`.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Manage the fleet's certificate authority
    #[command(subcommand)]
    Ca(AuthorityCommand),
    /// Create a single-use join token and print it once
    ///
    /// Only the token is printed to stdout. Run this command on the node that has the fleet's certificate authority.
    JoinToken(JoinTokenArguments),
    /// Join the fleet of another node, whose daemon must be running
    ///
    /// A node that is already a member gets a new certificate. If the token lists different tenants, they replace the
    /// current ones.
    Join {
        /// Fleet address of the node with the certificate authority, as `HOST:PORT`
        #[arg(value_parser = parse_reachable_address)]
        address: String,
        /// Token printed by `anthill node join-token` on that node
        token: String,
        /// This node's name and address.
        #[command(flatten)]
        place: NodeIdentityArguments,
    },
    /// Revoke a node permanently, so that all other nodes reject it
    ///
    /// Its name becomes available again. The machine can join as a new node with a different `--data-dir`.
    ///
    /// In a cluster, the node also hands its jobs over and accepts no more. Database credentials give full
    /// access: to lock an untrusted machine out, also change the database password and then run
    /// `anthill node ca rotate`.
    Revoke {
        /// Node name or ID prefix
        node: String,
    },
    /// List the fleet's nodes and the daemon's connections to them
    ///
    /// LAG is the number of facts that a node has written and this node has not received yet. TENANTS lists the tenants
    /// that its certificate allows it to serve. In a cluster, the list has the live and the revoked nodes; ROLE marks the
    /// leader and drained nodes, and DIFFERS lists the settings in which a node differs from the leader.
    List,
    /// Hand a cluster node's jobs over to the other nodes
    ///
    /// The node keeps answering requests, and accepts no jobs until it is restarted.
    Drain {
        /// Node name or ID prefix [default: the node that answers]
        node: Option<String>,
    },
    /// Finalize a cluster's upgrade, once all nodes run the new version
    ///
    /// Until then the nodes write the previous version's format, so they can be rolled back, and features that need the
    /// new format are rejected. Afterwards the previous version cannot join.
    Finalize,
}

/// The subcommands of `anthill node ca`.
#[derive(Debug, Subcommand)]
pub enum AuthorityCommand {
    /// Create a fleet and its certificate authority, with this node as the first member
    ///
    /// The authority signs a certificate for each node that joins. Its key is stored in `fleet/authority.key` in the
    /// data directory; keep a backup (`anthill backup`) in a safe place.
    Init {
        /// This node's name and address.
        #[command(flatten)]
        place: NodeIdentityArguments,
    },
    /// Replace a cluster's certificate authority
    ///
    /// Every node that is not revoked issues itself a new certificate, and the old certificates are rejected. Jobs continue
    /// and the knowledge is kept. Change the database password first, because the new key is stored in the database.
    Rotate,
}

/// A node's name and fleet address.
#[derive(Debug, Args)]
pub struct NodeIdentityArguments {
    /// Name of this node [default: its current name, or the first digits of its ID]
    #[arg(long, value_name = "NAME", value_parser = parse_node_name)]
    pub name: Option<String>,
    /// Address at which other nodes reach this one; `fleet.listen` in the configuration takes precedence [default:
    /// 127.0.0.1:7702]
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_reachable_address)]
    pub listen: Option<String>,
}

/// The arguments of `anthill node join-token`.
#[derive(Debug, Args)]
pub struct JoinTokenArguments {
    /// Lifetime of the token
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = key::parse_duration)]
    pub valid: Millis,
    /// Existing node that lost its key and needs to rejoin, by name or ID prefix
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Tenant that the node may serve; it receives no other tenant's knowledge; can be repeated [default: all, or the
    /// node's current tenants]
    #[arg(long = "tenant", value_name = "TENANT")]
    pub tenants: Vec<TenantId>,
    /// Group of these tenants whose shared knowledge the node receives; can be repeated [default: none]
    #[arg(long = "group", value_name = "GROUP", requires = "tenants")]
    pub groups: Vec<u32>,
}

fn parse_node_name(text: &str) -> Result<String, String> {
    if is_name(text) {
        return Ok(text.to_owned());
    }
    Err("expected lower-case letters, digits, `-` and `_`".to_owned())
}

pub(super) fn perform(
    common: &GlobalOptions,
    command: NodeCommand,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    blocking::block_on(async {
        match command {
            NodeCommand::Ca(AuthorityCommand::Init { place }) => init_fleet(&setting, place, console).await,
            NodeCommand::Ca(AuthorityCommand::Rotate) => rotate(&setting, console).await,
            NodeCommand::Drain { node } => drain(&setting, node, console).await,
            NodeCommand::Finalize => finalize(&setting, console).await,
            NodeCommand::JoinToken(asked) => create_join_token(&setting, asked, common.quiet, console).await,
            NodeCommand::Join {
                address,
                token,
                place,
            } => join_fleet(&setting, &address, &token, place, console).await,
            NodeCommand::Revoke { node } => revoke(&setting, node, console).await,
            NodeCommand::List => print_list(&fleet_nodes(&setting).await?, console),
        }
    })
}

async fn init_fleet(
    setting: &CommandContext,
    place: NodeIdentityArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let config = &setting.config;
    check_no_cluster(config)?;
    let node = offline::ensure_node_number(config).await?;
    let name = place.name.unwrap_or_else(|| default_name(node));
    let folder = config.data.dir.join(FLEET_DIR);
    if Credentials::open(&folder, boot::clock())?.is_none() {
        configure_listen(config, place.listen, None).await?;
    }
    let credentials = Credentials::create(&folder, node, &name, boot::clock())?;
    print_membership(
        &credentials,
        "is the certificate authority of a new fleet",
        setting,
        console,
    )?;
    if !console.is_json() {
        let next = setting.call.command("node join-token");
        console.line(format!("run `{next}` to create a token for another node"))?;
    }
    Ok(0)
}

async fn join_fleet(
    setting: &CommandContext,
    address: &str,
    token: &str,
    place: NodeIdentityArguments,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let config = &setting.config;
    check_no_cluster(config)?;
    let folder = config.data.dir.join(FLEET_DIR);
    let node = offline::ensure_node_number(config).await?;
    // Ignore unreadable credentials, because rejoining is the way to repair them.
    let known = Credentials::open(&folder, boot::clock()).ok().flatten();
    let name = place.name.or_else(|| known.as_ref().map(Credentials::name));
    let name = name.unwrap_or_else(|| default_name(node));
    configure_listen(config, place.listen, known.as_ref()).await?;
    let joined = join(&folder, address, token, node, &name, boot::clock()).await?;
    print_membership(&joined, "has joined the fleet", setting, console)
}

/// Whether the data directory belongs to a cluster node.
fn is_cluster_node(config: &Config) -> bool {
    is_cluster_dir(&config.data.dir.join(FLEET_DIR))
}

/// Fails if the node belongs to a cluster, or will join one when it starts.
fn check_no_cluster(config: &Config) -> Result<(), UserError> {
    if is_cluster_node(config) || ClusterConfig::store_of(None)?.is_some() {
        return Err(fleet::unneeded_in_cluster_error());
    }
    Ok(())
}

async fn rotate(setting: &CommandContext, console: &mut Console) -> Result<u8, CommandFailure> {
    let rotated = cluster_daemon(setting).await?.fleet.rotate_authority().await?;
    if console.is_json() {
        console.document(&rotated)?;
    } else {
        let fingerprint = display::sanitize_line(&rotated.fingerprint);
        console.line(format!(
            "the cluster has a new certificate authority ({fingerprint})"
        ))?;
    }
    Ok(0)
}

async fn finalize(setting: &CommandContext, console: &mut Console) -> Result<u8, CommandFailure> {
    let finalized = cluster_daemon(setting).await?.upkeep.finalize().await?;
    if console.is_json() {
        console.document(&finalized)?;
    } else {
        let format = finalized.format;
        console.line(format!(
            "the cluster writes format {format}, and versions that do not read it cannot join"
        ))?;
    }
    Ok(0)
}

async fn drain(
    setting: &CommandContext,
    node: Option<String>,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let drained = cluster_daemon(setting).await?.fleet.drain(node).await?;
    if console.is_json() {
        console.document(&drained)?;
    } else {
        let name = display::sanitize_line(&drained.name);
        let jobs = display::count_with_noun(drained.jobs, "job");
        console.line(format!(
            "node {name} handed over {jobs}, and accepts none until it is restarted"
        ))?;
    }
    Ok(0)
}

/// Connects to the daemon, for a command that requires a cluster.
async fn cluster_daemon(setting: &CommandContext) -> Result<CallerServices, CommandFailure> {
    if setting.server.is_none() && !is_cluster_node(&setting.config) {
        return Err(fleet::no_cluster_error().into());
    }
    connect::require_daemon(setting, None).await
}

/// Checks that the node's fleet address can be bound, and stores `listen` if it is given. Without this check, peers
/// could connect to another program on that address, and the conflict would be reported only once the daemon starts.
/// `known` holds the node's credentials if it already belongs to a fleet.
async fn configure_listen(
    config: &Config,
    listen: Option<String>,
    known: Option<&Credentials>,
) -> Result<(), UserError> {
    let folder = config.data.dir.join(FLEET_DIR);
    let before = fleet::listen_address(&config.fleet, &folder)?;
    let (place, key) = match (&config.fleet.listen, &listen) {
        (Some(configured), _) => (configured, "fleet.listen"),
        (None, told) => (told.as_ref().unwrap_or(&before), "--listen"),
    };
    // Skip the check for a fleet member whose address is unchanged, because its own daemon may have bound it.
    if known.is_none() || *place != before {
        // Ignore a permission error, because the daemon may have more privileges than this command.
        let is_final = |error: &io::Error| error.kind() != io::ErrorKind::PermissionDenied;
        if let Some(error) = TcpListener::bind(place).await.err().filter(is_final) {
            return Err(fleet::bind_error(place, &error, key));
        }
    }
    match listen {
        Some(listen) => save_listen_address(&folder, &listen),
        None => Ok(()),
    }
}

/// Returns a node's default name: the first eight hex digits of its ID.
fn default_name(node: u64) -> String {
    format!("{:08x}", node >> 32)
}

/// Prints this node's identity and new status, and suggests starting the daemon if none is running.
fn print_membership(
    credentials: &Credentials,
    what: &str,
    setting: &CommandContext,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let node = format!("{:016x}", credentials.node());
    let name = credentials.name();
    if console.is_json() {
        console.document(&json!({ "node": node, "name": name }))?;
        return Ok(0);
    }
    console.line(format!("node {name} ({node}) {what}"))?;
    if !boot::is_locked(&setting.config.data.dir) {
        let next = setting.call.command("serve");
        console.line(format!("run `{next}` to connect this node to the others"))?;
    }
    Ok(0)
}

async fn create_join_token(
    setting: &CommandContext,
    asked: JoinTokenArguments,
    is_quiet: bool,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let request = JoinTokenRequest {
        valid: asked.valid,
        node: asked.node,
        tenants: asked.tenants.into_iter().collect(),
        groups: asked.groups.into_iter().collect(),
    };
    let made = if setting.server.is_some() {
        connect::require_daemon(setting, None)
            .await?
            .fleet
            .create_token(request)
            .await?
    } else if is_cluster_node(&setting.config) {
        return Err(fleet::unneeded_in_cluster_error().into());
    } else {
        let owner = Caller::owner();
        let (members, trail) = open_local_members(&setting.config, &owner).await?;
        members.create_token(request, &trail).await?
    };
    if console.is_json() {
        console.document(&made)?;
        return Ok(0);
    }
    console.line(&made.token)?;
    if !is_quiet {
        let ends = display::timestamp(made.expires_at);
        notices::notice(&format!(
            "valid for one node until {ends}: `anthill node join ADDRESS TOKEN`"
        ));
    }
    Ok(0)
}

async fn revoke(setting: &CommandContext, node: String, console: &mut Console) -> Result<u8, CommandFailure> {
    let RevokedNode {
        node: number,
        name,
        notice,
    } = if setting.server.is_some() || is_cluster_node(&setting.config) {
        connect::require_daemon(setting, None)
            .await?
            .fleet
            .revoke(node)
            .await?
    } else {
        let owner = Caller::owner();
        let (members, trail) = open_local_members(&setting.config, &owner).await?;
        members.revoke(&node, &trail).await?
    };
    if console.is_json() {
        let mut document = json!({ "node": number, "name": name, "status": "revoked" });
        if let Some(notice) = notice {
            document["notice"] = notice.into();
        }
        console.document(&document)?;
    } else {
        console.line(format!("node {name} ({number}) is revoked"))?;
        if let Some(notice) = notice {
            console.line(display::sanitize_line(&notice))?;
        }
    }
    if setting.server.is_none() && !boot::is_locked(&setting.config.data.dir) {
        notices::notice(
            "no daemon is running here: the other nodes stay connected to it until `anthill serve` notifies them",
        );
    }
    Ok(0)
}

/// Opens the data directory's fleet membership, and the control database that holds the audit log.
async fn open_local_members<'a>(
    config: &Config,
    owner: &'a Caller,
) -> Result<(FleetMembers<'a>, ControlDb), UserError> {
    let members = FleetMembers::open(config.data.dir.join(FLEET_DIR), owner, boot::clock()).await?;
    Ok((members, ControlDb::open(&config.data.dir)?))
}

/// Loads this node's fleet credentials.
fn load_credentials(config: &Config) -> Result<Credentials, UserError> {
    let credentials = Credentials::open(&config.data.dir.join(FLEET_DIR), boot::clock())?;
    credentials.ok_or_else(fleet::no_fleet_error)
}

/// Resolves a node's name or ID prefix to the full hex ID that requests use.
pub(super) async fn resolve_id(setting: &CommandContext, wanted: &str) -> Result<String, CommandFailure> {
    let rows = fleet_nodes(setting).await?;
    // Accept a full ID even if it is not listed: a cluster omits nodes that have left, but their knowledge
    // remains.
    let is_number = wanted.len() == 16 && wanted.bytes().all(|digit| digit.is_ascii_hexdigit());
    match find(&rows, wanted) {
        Ok((number, _)) => Ok(format!("{number:016x}")),
        Err(_) if is_number => Ok(wanted.to_owned()),
        Err(problem) => Err(problem.into()),
    }
}

/// Returns the fleet's nodes, from the daemon if there is one and otherwise from the data directory.
async fn fleet_nodes(setting: &CommandContext) -> Result<Vec<FleetNode>, CommandFailure> {
    if is_cluster_node(&setting.config) {
        return Ok(connect::require_daemon(setting, None)
            .await?
            .fleet
            .nodes()
            .await?);
    }
    match connect::daemon_services(setting, None).await? {
        Some(services) => Ok(services.fleet.nodes().await?),
        None => Ok(fleet::nodes_without_links(
            &load_credentials(&setting.config)?,
            "no daemon is running here",
        )),
    }
}

/// Returns the names of the fleet's nodes by ID. Empty if there is no fleet or it cannot be read.
pub(super) async fn node_names(setting: &CommandContext) -> BTreeMap<u64, String> {
    let rows = fleet_nodes(setting).await;
    fleet::node_names(&rows.unwrap_or_default())
}

fn join_tenant_names(tenants: &BTreeSet<TenantId>) -> String {
    let names: Vec<&str> = tenants.iter().map(TenantId::as_str).collect();
    names.join(", ")
}

fn print_list(rows: &[FleetNode], console: &mut Console) -> Result<u8, CommandFailure> {
    if console.is_json() {
        console.document(&json!({ "nodes": rows }))?;
        return Ok(0);
    }
    if rows.iter().any(|row| row.cluster.is_some()) {
        return print_cluster_list(rows, console);
    }
    let mut table = tables::table([
        "NODE",
        "NAME",
        "ADDRESS",
        "STATE",
        "SINCE",
        "ROUND TRIP",
        "LAG",
        "CERTIFICATE EXPIRES",
        "VERSION",
        "COMMIT",
        "TENANTS",
    ]);
    for row in rows {
        table.add_row([
            row.node.clone(),
            display::sanitize_line(&row.name).into_owned(),
            display::sanitize_line(&row.address).into_owned(),
            state_cell(row),
            row.since.map_or_default(display::timestamp),
            format_round_trip(row),
            row.lag.map_or_default(display::count),
            display::timestamp(row.certificate_ends),
            display::sanitize_line(&row.version).into_owned(),
            display::sanitize_line(row.commit.as_deref().unwrap_or_default()).into_owned(),
            row.tenants
                .as_ref()
                .map_or_else(|| "all".to_owned(), join_tenant_names),
        ]);
    }
    console.line(tables::render(&table))?;
    Ok(0)
}

fn print_cluster_list(rows: &[FleetNode], console: &mut Console) -> Result<u8, CommandFailure> {
    let mut table = tables::table([
        "NODE", "NAME", "ADDRESS", "STATE", "ROLE", "JOBS", "LAG", "VERSION", "COMMIT", "DIFFERS",
    ]);
    for row in rows {
        let cell = |text: fn(&ClusterNode) -> String| row.cluster.as_ref().map_or_default(text);
        table.add_row([
            row.node.clone(),
            display::sanitize_line(&row.name).into_owned(),
            display::sanitize_line(&row.address).into_owned(),
            state_cell(row),
            cell(|node| {
                let roles = [
                    node.is_leader.then_some("leader"),
                    node.is_draining.then_some("draining"),
                ];
                roles.into_iter().flatten().collect::<Vec<_>>().join(", ")
            }),
            cell(|node| format!("{}/{}", node.jobs, node.jobs_max)),
            row.lag.map_or_default(display::count),
            display::sanitize_line(&row.version).into_owned(),
            display::sanitize_line(row.commit.as_deref().unwrap_or_default()).into_owned(),
            cell(|node| display::sanitize_line(&node.differing_settings.join(", ")).into_owned()),
        ]);
    }
    console.line(tables::render(&table))?;
    Ok(0)
}

fn state_cell(row: &FleetNode) -> String {
    let state = link_state_label(row.state);
    let problem = row.problem.as_ref();
    problem.map_or_else(|| state.to_owned(), |problem| format!("{state}: {problem}"))
}

pub(super) const fn link_state_label(state: LinkState) -> &'static str {
    match state {
        LinkState::Here => "here",
        LinkState::Up => "up",
        LinkState::Down => "down",
        LinkState::Revoked => "revoked",
        LinkState::Unknown => "unknown",
    }
}

/// Formats a node's last round-trip time, or returns an empty string if it is unknown.
pub(super) fn format_round_trip(node: &FleetNode) -> String {
    let time = node.round_trip_us;
    time.map_or_else(String::new, |us| format!("{:.1} ms", us as f64 / 1000.0))
}
