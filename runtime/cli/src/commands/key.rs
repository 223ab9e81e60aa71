//! `anthill key`: manages the API keys that authorize HTTP requests to a daemon.
//!
//! The commands go through the data directory's daemon. Without one they work on the directory itself, so that keys can
//! be created before the daemon starts.

use anthill_contracts::id::TenantId;
use anthill_contracts::job::budget::Millis;
use anthill_contracts::knowledge::signal::EvidenceClass;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::identity::{CallerRole, KeyControl, KeyRequest, KeyRow};
use anthill_contracts::ports::store::StoreError;
use anthill_scheduling::key::KeyCodec;
use clap::builder::{EnumValueParser, TypedValueParser as _};
use clap::{Args, Subcommand, ValueEnum};
use serde_json::json;

use crate::commands::GlobalOptions;
use crate::console::{CommandFailure, Console};
use crate::services::keys;
use crate::{blocking, boot, connect, display, notices, tables};

/// The subcommands of `anthill key`.
#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Create an API key and print it once
    ///
    /// Only the key is printed to stdout, so `KEY=$(anthill key create ci)` stores it in a variable.
    Create(KeyCreateArguments),
    /// List valid API keys
    List,
    /// Revoke an API key, so that further requests with it are rejected
    Revoke {
        /// Key ID as printed by `anthill key list`, or the key itself
        key: String,
    },
}

/// The arguments of `anthill key create`.
#[derive(Debug, Args)]
pub struct KeyCreateArguments {
    /// Name of the user or service that will use the key, such as `ci`
    pub name: String,
    /// Role that determines the key's permissions
    #[arg(long, value_name = "ROLE", default_value = "viewer")]
    #[arg(value_parser = EnumValueParser::<RoleFlag>::new().try_map(CallerRole::try_from))]
    pub role: CallerRole,
    /// Let the key approve and deny tool calls, and resolve effects in doubt; admin keys always can
    #[arg(long)]
    pub approver: bool,
    /// Make it a checker's key: the outcomes that it reports count as this class of evidence [default: they are
    /// self-reports, which do not count]
    #[arg(long, value_name = "CLASS")]
    pub evidence: Option<EvidenceFlag>,
    /// Tenant whose jobs and knowledge the key can access [default: all tenants for `metrics` and `admin`, otherwise
    /// `default`]
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<TenantId>,
    /// Lifetime of the key, such as `90d` [default: until revoked]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub expires: Option<Millis>,
}

/// A key's role, as a command-line value.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum RoleFlag {
    /// Can only read the daemon's metrics
    Metrics,
    /// Can read jobs, artifacts and knowledge
    Viewer,
    /// Can also submit and cancel jobs, and rate work
    Developer,
    /// Can also revoke knowledge and pause work
    Operator,
    /// Can also create API keys
    Admin,
    /// Not a role; accepted by the parser only so that the error can suggest `--approver`
    #[value(hide = true)]
    Approver,
}

impl TryFrom<RoleFlag> for CallerRole {
    type Error = &'static str;

    fn try_from(flag: RoleFlag) -> Result<Self, Self::Error> {
        match flag {
            RoleFlag::Metrics => Ok(Self::Metrics),
            RoleFlag::Viewer => Ok(Self::Viewer),
            RoleFlag::Developer => Ok(Self::Developer),
            RoleFlag::Operator => Ok(Self::Operator),
            RoleFlag::Admin => Ok(Self::Admin),
            RoleFlag::Approver => Err("`approver` is a permission, not a role: use `--approver`"),
        }
    }
}

/// A class of evidence, as a command-line value.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum EvidenceFlag {
    /// A test with a known answer
    Test,
    /// A program that checks the work
    Verifier,
    /// A person
    Human,
    /// A model
    Judge,
}

impl From<EvidenceFlag> for EvidenceClass {
    fn from(flag: EvidenceFlag) -> Self {
        match flag {
            EvidenceFlag::Test => Self::Test,
            EvidenceFlag::Verifier => Self::Verifier,
            EvidenceFlag::Human => Self::Human,
            EvidenceFlag::Judge => Self::Judge,
        }
    }
}

/// Parses a non-zero duration, such as `90d`.
pub(super) fn parse_duration(text: &str) -> Result<Millis, String> {
    match serde_json::from_value(text.into()) {
        Ok(Millis(0)) => Err("expected a duration greater than zero, such as `1h`".to_owned()),
        read => read.map_err(|error| error.to_string()),
    }
}

pub(super) fn perform(
    common: &GlobalOptions,
    command: KeyCommand,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    blocking::block_on(async {
        let dir = &setting.config.data.dir;
        let keys = match connect::daemon_services(&setting, None).await? {
            Some(services) => services.keys,
            None if dir.is_dir() || matches!(command, KeyCommand::Create(_)) => {
                keys::open_offline(&setting.config).await?
            }
            // Only `key create` may create the data directory.
            None => {
                let path = dir.display().to_string();
                return Err(StoreError::NoData { path }.into());
            }
        };
        match command {
            KeyCommand::Create(asked) => create(&*keys, asked, common.quiet, console).await,
            KeyCommand::List => print_list(&keys.list().await?, console),
            KeyCommand::Revoke { key } => revoke(&*keys, key, console).await,
        }
    })
}

async fn create(
    keys: &dyn KeyControl,
    asked: KeyCreateArguments,
    is_quiet: bool,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let ends = |time: Millis| Timestamp(boot::clock().now().0.saturating_add(time.0));
    let made = keys.create(KeyRequest {
        name: asked.name,
        role: asked.role,
        tenant: asked.tenant,
        expires_at: asked.expires.map(ends),
        approver: asked.approver,
        evidence: asked.evidence.map(Into::into),
    });
    let made = made.await?;
    if console.is_json() {
        console.document(&made)?;
        return Ok(0);
    }
    console.line(&made.key)?;
    if !is_quiet {
        let id = &made.row.id;
        let role = role_label(&made.row);
        let tenant = tenant_label(&made.row);
        let end = expiry_label(&made.row);
        notices::notice(&format!(
            "key {id}: {role}, {tenant}, {end}; the key is shown only once"
        ));
        if made.row.approver {
            notices::notice(&format!(
                "to name this key in a policy rule, use `approvers = [\"key {id}\"]`"
            ));
        }
    }
    Ok(0)
}

fn print_list(rows: &[KeyRow], console: &mut Console) -> Result<u8, CommandFailure> {
    if console.is_json() {
        console.document(&json!({ "keys": rows }))?;
        return Ok(0);
    }
    let mut table = tables::table(["KEY", "NAME", "ROLE", "ACCESS", "CREATED", "LAST USED", "VALID"]);
    for row in rows {
        table.add_row([
            row.id.clone(),
            display::sanitize_line(&row.name).into_owned(),
            role_label(row),
            tenant_label(row),
            display::timestamp(row.created_at),
            row.used_at.map_or_else(|| "never".to_owned(), display::timestamp),
            expiry_label(row),
        ]);
    }
    console.line(tables::render(&table))?;
    Ok(0)
}

async fn revoke(keys: &dyn KeyControl, key: String, console: &mut Console) -> Result<u8, CommandFailure> {
    // Accept the key itself, because someone who finds a leaked key does not have its ID.
    let id = KeyCodec::parse(&key).map_or(key, |parts| parts.id);
    keys.revoke(id.clone()).await?;
    if console.is_json() {
        console.document(&json!({ "id": id, "status": "revoked" }))?;
    } else {
        console.line(format!("{id} is revoked"))?;
    }
    Ok(0)
}

fn role_label(row: &KeyRow) -> String {
    let permission = if row.approver { "+approver" } else { "" };
    match row.evidence {
        EvidenceClass::SelfReport => format!("{}{permission}", row.role.as_str()),
        class => format!("{}{permission}+{}", row.role.as_str(), class.as_str()),
    }
}

fn tenant_label(row: &KeyRow) -> String {
    let tenant = row.tenant.as_ref();
    tenant.map_or_else(|| "all tenants".to_owned(), |tenant| format!("tenant {tenant}"))
}

fn expiry_label(row: &KeyRow) -> String {
    let end = row.expires_at.map(display::timestamp);
    end.map_or_else(|| "until revoked".to_owned(), |end| format!("until {end}"))
}
