//! `anthill bundle`: checks, shows, lists and deploys bundles.

use std::path::Path;
use std::sync::Arc;

use anthill_bundle::folder::{BundleDiagnostic, MANIFEST, POLICY, ParsedBundle};
use anthill_bundle::roles::Roles;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::is_name;
use anthill_contracts::job::bundle::{Bundle, BundleRef, CheckSpec, RoleRunner, RoleSpec, tool_role_name};
use anthill_contracts::ports::program::Program;
use anthill_contracts::ports::services::BundleRow;
use anthill_contracts::ports::store::{JobFilter, Store, StoreError};
use anthill_contracts::ports::tool::ToolRun;
use anthill_host::policy::{self, Author, PolicyFile};
use anthill_store::NodeDirectory;
use comfy_table::Table;
use serde::Serialize;
use serde_json::json;

use self::grants::BundleGrant;
use crate::commands::{BundleCommand, GlobalOptions, VersionCommand};
use crate::console::{CommandFailure, Console};
use crate::invocation::CliInvocation;
use crate::{blocking, boot, bundles, connect, display, evals, tables};

mod grants;
#[cfg(feature = "mcp")]
mod servers;

/// The number of most recent jobs whose bundles are listed.
const JOBS_MAX: usize = 1000;

pub(super) fn perform(
    common: &GlobalOptions,
    command: BundleCommand,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    match command {
        BundleCommand::Check { dir } => check(&dir, &common.invocation(), console),
        BundleCommand::Show { bundle } => show(&resolve_bundle(common, bundle.as_deref())?, console),
        #[cfg(not(feature = "mcp"))]
        BundleCommand::Install { .. } | BundleCommand::Lock { .. } => {
            Err(anthill_host::features::missing("preparing MCP servers", "mcp").into())
        }
        #[cfg(feature = "mcp")]
        BundleCommand::Install { dir } => servers::install(common, &dir, console),
        #[cfg(feature = "mcp")]
        BundleCommand::Lock { dir, tenant } => servers::lock(common, &dir, &tenant, console),
        BundleCommand::List => list(common, console),
        BundleCommand::Version(command) => change_version(common, command, console),
        BundleCommand::Rollout(command) => super::rollout::perform(common, command, console),
        BundleCommand::Remove { name } => remove(common, &name, console),
    }
}

/// Validates the bundle in `dir`, and prints all errors and warnings.
fn check(dir: &Path, call: &CliInvocation, console: &mut Console) -> Result<u8, CommandFailure> {
    let ParsedBundle {
        bundle,
        mut flaws,
        check_errors,
        mut warnings,
        ..
    } = bundles::read(dir)?;
    flaws.extend(check_errors);
    let checked = policy::check_bundle(&bundle);
    flaws.extend(checked.err().map(|problem| file_diagnostic(POLICY, problem)));
    warnings.extend(policy_warnings(&bundle));
    // Evals are jobs, so they can be loaded only if the roles are valid.
    if flaws.is_empty() && dir.join(MANIFEST).is_file() && dir.join(evals::FOLDER).is_dir() {
        let problem = evals::load_evals(dir, dir, None).err();
        flaws.extend(problem.map(|problem| file_diagnostic(evals::FOLDER, problem)));
    }
    if console.is_json() {
        console.document(&json!({ "bundle": bundle.name, "flaws": flaws, "warnings": warnings }))?;
    } else {
        for error in &flaws {
            console.line(call.text(&error.to_string()))?;
        }
        for warning in &warnings {
            console.line(call.text(&format!("warning: {warning}")))?;
        }
    }
    if !flaws.is_empty() {
        let count = display::count_with_noun(flaws.len() as u64, "error");
        let message = format!("the bundle `{}` has {count}", dir.display());
        return Err(UserError::new(&codes::BUNDLE_INVALID, message).into());
    }
    if !console.is_json() {
        let roles = bundle
            .roles
            .values()
            .filter(|role| !role.is_tool_wrapper())
            .count();
        let roles = display::count_with_noun(roles as u64, "role");
        let plans = display::count_with_noun(bundle.plans.len() as u64, "plan");
        let tools = match bundle.tools.len() {
            0 => String::new(),
            tools => format!(", {}", display::count_with_noun(tools as u64, "tool")),
        };
        console.line(format!("`{}` is valid: {roles}, {plans}{tools}", bundle.name))?;
        let has_default = bundle.plans.contains_key(&bundle.usual_plan.one);
        if let Some(plan) = bundle.plans.keys().next().filter(|_| !has_default) {
            console.line(format!(
                "a job chooses its role with `shape`, such as `shape = \"{plan}\"`"
            ))?;
        }
    }
    Ok(0)
}

/// Converts an error to a diagnostic for a whole file.
fn file_diagnostic(file: &str, problem: UserError) -> BundleDiagnostic {
    BundleDiagnostic {
        file: file.to_owned(),
        line: 0,
        message: problem.message,
        remedy: problem.code.remedy.to_owned(),
    }
}

/// Returns the warnings about a bundle's rules.
fn policy_warnings(bundle: &Bundle) -> Vec<BundleDiagnostic> {
    let file = bundle
        .policy
        .as_ref()
        .and_then(|text| PolicyFile::parse(text, Author::Bundle).ok());
    let warnings = file.and_then(|file| {
        let roles = Roles::new(Arc::new(bundle.clone())).ok()?;
        Some(policy::unknown_tool_warnings(&file, &roles))
    });
    warnings.unwrap_or_default()
}

/// Loads a bundle from a directory, or by name from the daemon. If both exist, the directory wins unless
/// `--server` is on the command line.
fn resolve_bundle(common: &GlobalOptions, named: Option<&Path>) -> Result<Bundle, CommandFailure> {
    let Some(named) = named else {
        if common.asks_server {
            let message = "expected the name of a bundle on the daemon; see `anthill bundle list`";
            return Err(UserError::new(&codes::USAGE, message).into());
        }
        return Ok(Bundle::clone(bundles::default_bundle().bundle()));
    };
    let name = named.to_string_lossy();
    if common.asks_server || (!named.exists() && is_name(&name)) {
        let setting = common.load_settings(None)?;
        let of_daemon = blocking::block_on(async {
            let services = if common.asks_server {
                Some(connect::require_daemon(&setting, None).await?)
            } else {
                connect::daemon_services(&setting, None).await?
            };
            let Some(services) = services else { return Ok(None) };
            Ok(Some(services.bundles.show(name.into_owned()).await?))
        })?;
        if let Some(bundle) = of_daemon {
            return Ok(bundle);
        }
    }
    Ok(Bundle::clone(bundles::open(named)?.bundle()))
}

/// The JSON output of `bundle show`.
#[derive(Serialize)]
struct BundleWithGrants<'a> {
    #[serde(flatten)]
    bundle: &'a Bundle,
    /// The grants of the bundle's roles, checks and tools.
    given: Vec<BundleGrant>,
}

/// Prints a bundle's roles, tools, grants and plans.
fn show(bundle: &Bundle, console: &mut Console) -> Result<u8, CommandFailure> {
    let given = grants::collect_grants(bundle);
    if console.is_json() {
        console.document(&BundleWithGrants { bundle, given })?;
        return Ok(0);
    }
    let version = match bundle.version.as_str() {
        "" => String::new(),
        version => format!(" {version}"),
    };
    let description = match bundle.description.as_str() {
        "" => String::new(),
        description => format!(": {description}"),
    };
    console.line(format!("{}{version}{description}", bundle.name))?;
    // A bundle may have only tools or only roles.
    for table in [
        roles_table(bundle),
        tools_table(bundle),
        write_tools_table(bundle),
        grants::table(&given),
    ] {
        if !table.is_empty() {
            console.line(format!("\n{}", tables::render(&table)))?;
        }
    }
    let usual = &bundle.usual_plan;
    for (name, plan) in &bundle.plans {
        let nodes = crate::view::progress::in_dependency_order(plan);
        let is_usual = *name == usual.one || *name == usual.many;
        let usual = if is_usual { " (default)" } else { "" };
        console.line(format!("\nplan `{name}`{usual}: {}", nodes.join(" -> ")))?;
    }
    if bundle.policy.is_some() {
        console.line(format!("\nits `{POLICY}` adds rules to the operator's policy"))?;
    }
    Ok(0)
}

/// Lists a bundle's roles, except the generated roles that only wrap a tool call.
fn roles_table(bundle: &Bundle) -> Table {
    let mut table = tables::table(["ROLE", "RUN BY", "INPUT", "OUTPUT", "CHECKS", "DESCRIPTION"]);
    for (name, role) in bundle.roles.iter().filter(|(_, role)| !role.is_tool_wrapper()) {
        table.add_row([
            name.clone(),
            describe_runner(role),
            role.input.description().to_owned(),
            if role.proposes {
                format!("a change to {}", role.output)
            } else {
                role.output.clone()
            },
            describe_checks(role),
            role.description.clone(),
        ]);
    }
    table
}

fn tools_table(bundle: &Bundle) -> Table {
    let mut table = tables::table(["TOOL", "IMPLEMENTATION", "OUTPUT", "DESCRIPTION"]);
    for (name, tool) in &bundle.tools {
        let makes = bundle.role(&tool_role_name(name)).map(|role| role.output.clone());
        let makes = makes.unwrap_or_default();
        let named = format!("{name} {}", tool.version).trim_end().to_owned();
        let first_line = tool.description.trim_start().lines().next().unwrap_or_default();
        table.add_row([
            named,
            describe_implementation(&tool.run),
            makes,
            display::sanitize_line(first_line).into_owned(),
        ]);
    }
    table
}

/// Lists the write tools, with the way in which each is recovered after a crash.
fn write_tools_table(bundle: &Bundle) -> Table {
    let mut table = tables::table(["WRITE TOOL", "EFFECT", "KEY", "PROBE", "UNDO"]);
    for (name, tool) in bundle.tools.iter().filter(|(_, tool)| tool.effect.writes()) {
        let key = tool.key.as_ref().map(|key| match key.lifetime {
            Some(lifetime) => format!("{} for {lifetime}", key.name),
            None => key.name.clone(),
        });
        let probe = tool
            .probe
            .as_ref()
            .map(|probe| describe_implementation(&probe.run));
        let undo = tool.undo.as_ref().map(|undo| undo.tool.clone());
        let row = [
            Some(name.clone()),
            Some(tool.effect.as_str().to_owned()),
            key,
            probe,
            undo,
        ];
        table.add_row(row.map(|cell| display::sanitize_line(&cell.unwrap_or_default()).into_owned()));
    }
    table
}

fn describe_implementation(run: &ToolRun) -> String {
    match run {
        ToolRun::Program(program) => command_line(program),
        ToolRun::Http(http) if http.method.is_get() => http.url.clone(),
        ToolRun::Http(http) => format!("{} {}", format!("{:?}", http.method).to_uppercase(), http.url),
        ToolRun::Mcp(call) => format!("MCP server `{}`", call.server.name),
        ToolRun::SkillText(_) | ToolRun::SkillScript(_) => "skills".to_owned(),
        ToolRun::Function { .. } => "a Rust function".to_owned(),
        ToolRun::ApplyPatch(_) => "the workspace".to_owned(),
    }
}

fn describe_runner(role: &RoleSpec) -> String {
    match &role.run {
        RoleRunner::Model if role.models.is_empty() => "a model".to_owned(),
        RoleRunner::Model => display::join_with_or(&role.models),
        RoleRunner::Native(name) => format!("`{name}` (built-in)"),
        RoleRunner::Program(program) => command_line(program),
        RoleRunner::Worker(worker) => match &worker.version {
            Some(version) => format!("a worker of version `{version}`"),
            None => "a worker".to_owned(),
        },
        RoleRunner::Tool(name) => format!("the tool `{name}`"),
    }
}

fn describe_checks(role: &RoleSpec) -> String {
    let names = role.checks.iter().map(|check| match check {
        CheckSpec::Native(name) => name.clone(),
        CheckSpec::Opinion(role) => format!("opinion of {role}"),
        CheckSpec::Program(program) => command_line(program),
    });
    names.collect::<Vec<_>>().join(", ")
}

fn command_line(program: &Program) -> String {
    program.argv.join(" ")
}

/// Returns the bundles of the newest jobs as (name, address, job count), most recently used first.
async fn recently_used_bundles(store: &dyn Store) -> Result<Vec<(String, String, u64)>, StoreError> {
    let filter = JobFilter {
        rows_max: JOBS_MAX,
        ..JobFilter::default()
    };
    let mut found: Vec<(String, String, u64)> = Vec::new();
    for job in store.jobs(filter).await? {
        let spec = store.spec(job.job_id).await?;
        let Some(BundleRef::Kept { name, address }) = spec.as_ref().and_then(|spec| spec.bundle.as_ref())
        else {
            continue;
        };
        let address = address.to_string();
        match found.iter_mut().find(|(_, known, _)| *known == address) {
            Some((_, _, jobs)) => *jobs += 1,
            None => found.push((name.clone(), address, 1)),
        }
    }
    Ok(found)
}

/// A row of `bundle list`.
#[derive(Serialize)]
struct BundleListRow {
    name: String,
    /// The version number, if the bundle was pushed.
    version: Option<u64>,
    /// Whether new jobs that name the bundle use this version.
    is_in_use: bool,
    /// The number of recent local jobs that used this version, or `None` if the jobs were not read.
    jobs: Option<u64>,
    /// `None` for a bundle that is loaded from a directory in `serve.bundles`.
    address: Option<String>,
}

/// Lists the bundles that jobs can refer to by name, followed by any others that jobs have used.
fn list_rows(named: Vec<BundleRow>, ran: Option<Vec<(String, String, u64)>>) -> Vec<BundleListRow> {
    let is_read = ran.is_some();
    let mut ran = ran.unwrap_or_default();
    let mut lines = Vec::new();
    for row in named {
        let address = row.version.map(|version| version.address.to_string());
        let place = ran
            .iter()
            .position(|(_, known, _)| Some(known) == address.as_ref());
        lines.push(BundleListRow {
            name: row.name,
            version: row.version.map(|version| version.number),
            is_in_use: row.is_in_use,
            jobs: is_read.then(|| place.map_or(0, |place| ran.remove(place).2)),
            address,
        });
    }
    let others = ran.into_iter().map(|(name, address, jobs)| BundleListRow {
        name,
        version: None,
        is_in_use: false,
        jobs: Some(jobs),
        address: Some(address),
    });
    lines.extend(others);
    lines
}

/// Prints the bundles that local jobs have used, and those available on the daemon.
fn list(common: &GlobalOptions, console: &mut Console) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    let lines = blocking::block_on(async {
        let named = match connect::daemon_services(&setting, None).await? {
            Some(services) => Some(services.bundles.list().await?),
            None => None,
        };
        // A daemon given by `--server` may store its jobs elsewhere.
        let ran = match setting.server {
            Some(_) => None,
            None if NodeDirectory::is_marked(&setting.config.data.dir) && named.is_some() => None,
            None => Some(recently_used_bundles(&*boot::open_read_only(&setting.config)?).await?),
        };
        Ok(list_rows(named.unwrap_or_default(), ran))
    })?;
    if console.is_json() {
        console.document(&lines)?;
        return Ok(0);
    }
    let mut table = tables::table(["BUNDLE", "VERSION", "JOBS", "ADDRESS"]);
    for line in lines {
        let version = match line.version {
            Some(number) if line.is_in_use => format!("{number}, in use"),
            Some(number) => number.to_string(),
            None if line.is_in_use => "listed".to_owned(),
            None => String::new(),
        };
        table.add_row([
            line.name,
            version,
            line.jobs.map_or_else(String::new, |jobs| jobs.to_string()),
            line.address.unwrap_or_default(),
        ]);
    }
    console.line(tables::render(&table))?;
    Ok(0)
}

/// Pushes, promotes or rolls back a bundle version on the daemon.
fn change_version(
    common: &GlobalOptions,
    command: VersionCommand,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    let row = blocking::block_on(async {
        let services = connect::require_daemon(&setting, None).await?;
        let changing = match command {
            VersionCommand::Push { dir } => services.bundles.push(bundles::pack(&dir)?),
            VersionCommand::Promote { name, address } => services.bundles.promote(name, address),
            VersionCommand::Rollback { name } => services.bundles.rollback(name),
        };
        Ok(changing.await?)
    })?;
    if console.is_json() {
        console.document(&row)?;
        return Ok(0);
    }
    let Some(version) = row.version else {
        return console
            .line(format!("aborted the rollout of `{}`", row.name))
            .map(|()| 0);
    };
    let name = &row.name;
    let address = version.address;
    console.line(format!("{name} {}  {address}", version.number))?;
    if !row.is_in_use {
        let promote = common
            .invocation()
            .command(&format!("bundle promote {name} {address}"));
        console.line(format!("to use it for new jobs: {promote}"))?;
        let rollout = common
            .invocation()
            .command(&format!("bundle rollout start {name} {}", version.number));
        console.line(format!("or in stages: {rollout}"))?;
    }
    Ok(0)
}

/// Removes a bundle from the daemon.
fn remove(common: &GlobalOptions, name: &str, console: &mut Console) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    blocking::block_on(async {
        let services = connect::require_daemon(&setting, None).await?;
        Ok(services.bundles.remove(name.to_owned()).await?)
    })?;
    if console.is_json() {
        console.document(&json!({ "removed": name }))?;
    } else {
        console.line(format!("removed bundle `{name}`"))?;
    }
    Ok(0)
}

#[cfg(test)]
mod tests;
