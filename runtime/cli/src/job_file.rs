//! Builds a job spec from a job file and command-line flags.
//!
//! Relative inputs in the file are resolved against its directory. `--input` is resolved against the current directory
//! and replaces them. An invalid job is rejected here, before a data directory is opened, so it leaves no trace.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anthill_actors::planner::{validate, validate_spec, with_rows_plan};
use anthill_bundle::parse_file::nearest;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::ModelName;
use anthill_contracts::id::is_name;
use anthill_contracts::job::budget::{BudgetLimits, Dimension, Millis, Usd};
use anthill_contracts::job::bundle::BundleRef;
use anthill_contracts::job::rows::RowsSpec;
use anthill_contracts::job::spec::{InputSpec, JobSpec};
use anthill_contracts::job::table::TableFormat;
use anthill_contracts::job::workspace::WorkspaceSpec;
use anthill_contracts::text_file::strip_bom;
use serde_json::json;

use crate::{bundles, document};

/// Command-line overrides for a job file.
#[derive(Debug, Clone, Default)]
pub struct JobFlags {
    /// Replaces the file's inputs unless empty.
    pub inputs: Vec<PathBuf>,
    pub goal: Option<String>,
    pub model: Option<ModelName>,
    /// Each flag replaces the file's limit in one dimension.
    pub budget: Vec<BudgetFlag>,
    /// Enables a workspace, even if the file has none.
    pub workspace: Option<WorkspaceSpec>,
    pub rows: RowFlags,
}

/// The flags of a job over a table.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub struct RowFlags {
    /// Run the role on each row of a CSV, TSV, XLSX, JSON Lines or JSON file
    #[arg(long, value_name = "FILE", help_heading = "Rows")]
    pub rows: Option<PathBuf>,
    /// Column that identifies a row; required if rows write
    #[arg(long, value_name = "COLUMN", help_heading = "Rows")]
    pub key: Option<String>,
    /// Column of expected values, which is hidden from the agent and scores the run
    #[arg(long, value_name = "[FIELD=]COLUMN", help_heading = "Rows")]
    pub expected: Option<String>,
    /// Sheet of a workbook
    #[arg(long, value_name = "NAME", help_heading = "Rows")]
    pub sheet: Option<String>,
    /// Row of the header, or its two rows, not counting empty ones; or `none` [default: detected]
    #[arg(long, value_name = "N[-M]", help_heading = "Rows")]
    pub header: Option<String>,
    /// Encoding of the file, such as `windows-1250` [default: detected]
    #[arg(long, value_name = "NAME", help_heading = "Rows")]
    pub encoding: Option<String>,
    /// Run only N rows, and project the cost of all
    #[arg(long, value_name = "N", help_heading = "Rows")]
    pub sample: Option<u64>,
    /// Format of the output: csv, tsv, xlsx or jsonl [default: the input's]
    #[arg(long, help_heading = "Rows")]
    pub format: Option<TableFormat>,
    /// Run all rows, even if an earlier job has their result
    #[arg(long, help_heading = "Rows")]
    pub fresh: bool,
}

impl RowFlags {
    /// Applies the flags to the spec of a file in `folder`.
    fn apply(self, spec: &mut JobSpec, folder: &Path) -> Result<(), UserError> {
        let Some(path) = self
            .rows
            .clone()
            .or_else(|| Some(folder.join(&spec.rows.as_ref()?.path)))
        else {
            return (self == Self::default()).then_some(()).ok_or_else(|| {
                UserError::new(&codes::USAGE, "these options need a table: add `--rows FILE`")
            });
        };
        let own = spec.rows.take().unwrap_or_default();
        spec.rows = Some(Box::new(RowsSpec {
            path: canonical_input(&path)?,
            role: own.role,
            key: self.key.or(own.key),
            expected: self.expected.or(own.expected),
            sheet: self.sheet.or(own.sheet),
            header: self.header.or(own.header),
            encoding: self.encoding.or(own.encoding),
            sample: self.sample.or(own.sample),
            format: self.format.or(own.format),
            fresh: self.fresh || own.fresh,
            table: None,
        }));
        Ok(())
    }
}

impl JobFlags {
    /// Returns the goal for a job that has no job file. For a job over table rows, the goal defaults to an empty string.
    fn goal(&self) -> Option<&str> {
        self.goal
            .as_deref()
            .or_else(|| self.rows.rows.as_ref().map(|_| ""))
    }
}

/// The step limits for an agent file that runs in a workspace, as (job budget, limit per task). Reaching the first
/// pauses the job, and reaching the second fails the task.
const WORKSPACE_STEPS: (u64, u32) = (200, 1000);

/// The step budget of a team without a job file. The job pauses when it is used up.
const TEAM_STEPS: u64 = 2000;

/// The step limit per task for a team without a job file. A delegating agent uses one step per delegation.
const TEAM_STEPS_PER_TASK: u32 = 200;

/// The number of documents assumed when a plan is validated, before the real ones are counted.
const ASSUMED_DOCUMENTS: usize = 2;

/// Maximum length of a job name.
const NAME_CHARS_MAX: usize = 63;

/// The `--budget` value that removes a limit.
const NO_LIMIT: &str = "none";

/// One `--budget DIMENSION=LIMIT`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BudgetFlag {
    dimension: Dimension,
    /// `None` removes the file's limit.
    limit: Option<u64>,
}

impl std::str::FromStr for BudgetFlag {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, value) = text
            .split_once('=')
            .ok_or("expected DIMENSION=LIMIT, such as `usd=0.50` or `wall=10m`")?;
        let dimension = name.parse::<Dimension>().map_err(|error| {
            let names = Dimension::ALL.map(Dimension::as_str);
            match nearest(name, names) {
                Some(nearest) => format!("{error}; did you mean `{nearest}`?"),
                None => format!("{error}; known: {}", names.join(", ")),
            }
        })?;
        let limit = match value {
            NO_LIMIT => None,
            _ => Some(parse_limit(dimension, value)?),
        };
        Ok(Self { dimension, limit })
    }
}

fn parse_limit(dimension: Dimension, value: &str) -> Result<u64, String> {
    match dimension {
        Dimension::Usd => value
            .parse()
            .ok()
            .and_then(Usd::from_dollars)
            .map(|usd| usd.0)
            .ok_or_else(|| format!("invalid dollar amount `{value}`: expected a value such as `0.50`")),
        Dimension::Wall => serde_json::from_value::<Millis>(value.into())
            .map(|span| span.0)
            .map_err(|error| error.to_string()),
        _ => value
            .parse()
            .map_err(|_| format!("invalid count `{value}`: expected a whole number")),
    }
}

/// Applies `flags` to `limits`. The last flag for a dimension wins.
fn apply_budget_flags(mut limits: BudgetLimits, flags: &[BudgetFlag]) -> BudgetLimits {
    for BudgetFlag { dimension, limit } in flags.iter().copied() {
        match dimension {
            Dimension::TokensIn => limits.tokens_in = limit,
            Dimension::TokensOut => limits.tokens_out = limit,
            Dimension::Usd => limits.usd = limit.map(Usd),
            Dimension::ToolCalls => limits.tool_calls = limit,
            Dimension::SearchSteps => limits.search_steps = limit,
            Dimension::Steps => limits.steps = limit,
            Dimension::Wall => limits.wall = limit.map(Millis),
            Dimension::Agents => limits.agents = limit,
        }
    }
    limits
}

/// Returns the raised limits for a job that has already started, or `None` if there are no flags.
pub fn raised_limits(flags: &[BudgetFlag]) -> Result<Option<BudgetLimits>, UserError> {
    if let Some(flag) = flags.iter().find(|flag| flag.limit.is_none()) {
        let message = format!(
            "invalid `--budget {}={NO_LIMIT}`: the limit of a started job can be raised but not removed",
            flag.dimension
        );
        return Err(UserError::new(&codes::USAGE, message));
    }
    let limits = apply_budget_flags(BudgetLimits::default(), flags);
    check_limits(&limits)?;
    Ok((limits != BudgetLimits::default()).then_some(limits))
}

/// Builds a job from `path`, which is a job file, an agent file or a directory of roles. Without a path, builds a job
/// for the built-in bundle from the flags alone.
pub fn load_or_build(path: Option<&Path>, flags: JobFlags) -> Result<JobSpec, UserError> {
    match path {
        Some(path)
            if path
                .extension()
                .is_some_and(|ending| ending.eq_ignore_ascii_case("md")) =>
        {
            return agent_file_job(path, flags);
        }
        Some(path) if path.is_dir() => return team_job(path, flags),
        Some(path) if !path.exists() && bundles::daemon_bundle(path).is_some() => {
            return daemon_role_job(path, flags);
        }
        Some(path) if !path.exists() && flags.goal.is_some() && path.to_str().is_some_and(is_name) => {
            let message = format!(
                "`{}` is neither a file nor a role of a running daemon: start its worker, or see `anthill bundle list`",
                path.display()
            );
            return Err(UserError::new(&codes::SPEC_MISSING, message));
        }
        Some(path) => return load(path, flags),
        None if flags.rows.rows.is_some() => {
            return Err(UserError::new(
                &codes::USAGE,
                "rows need a role: use `anthill run ROLE.md --rows FILE`",
            ));
        }
        None => {}
    }
    let (Some(input), Some(goal)) = (flags.inputs.first(), &flags.goal) else {
        let message = "no job given: pass a job file, or both `--input PATH` and `--goal QUESTION`";
        return Err(UserError::new(&codes::USAGE, message));
    };
    let spec = serde_json::from_value(json!({ "name": derive_job_name(input), "goal": goal }))
        .map_err(|error| UserError::new(&codes::DEFECT, error))?;
    finalize_spec(spec, (Path::new(""), "the command line"), flags)
}

/// Builds the job that runs a bundle of the daemon, such as the role of an SDK worker.
fn daemon_role_job(name: &Path, flags: JobFlags) -> Result<JobSpec, UserError> {
    let Some(goal) = flags.goal() else {
        let message = format!("`{}` is a role of the daemon: add `--goal TEXT`", name.display());
        return Err(UserError::new(&codes::USAGE, message));
    };
    let mut spec: JobSpec = serde_json::from_value(json!({ "name": derive_job_name(name), "goal": goal }))
        .map_err(|error| UserError::new(&codes::DEFECT, error))?;
    spec.bundle = Some(BundleRef::Folder(name.to_owned()));
    finalize_spec(spec, (Path::new(""), "the command line"), flags)
}

/// Returns the name of the job's bundle if it does not exist locally, so that only a daemon can have it. `path` is
/// either that name itself, or a job file that names a bundle which is not next to the file.
pub(crate) fn missing_bundle_name(path: &Path) -> Option<String> {
    if !path.exists() {
        return path.to_str().filter(|name| is_name(name)).map(str::to_owned);
    }
    let spec: JobSpec = document::load(path.is_file().then_some(path)?, &codes::SPEC_MISSING).ok()?;
    let name = String::from(spec.bundle?);
    (is_name(&name) && !path.with_file_name(&name).exists()).then_some(name)
}

/// Builds the job that runs one agent file.
fn agent_file_job(path: &Path, flags: JobFlags) -> Result<JobSpec, UserError> {
    if !path.is_file() {
        let message = format!("the agent file `{}` does not exist", path.display());
        return Err(UserError::new(&codes::SPEC_MISSING, message));
    }
    let Some(goal) = flags.goal() else {
        return Err(UserError::new(
            &codes::USAGE,
            "an agent file needs `--goal TEXT` or `--rows FILE`",
        ));
    };
    let is_unmarked =
        |text: String| !text.contains("anthill:") && (text.contains("\nfields:") || !text.contains("---"));
    if flags.rows.rows.is_some() && std::fs::read_to_string(path).is_ok_and(is_unmarked) {
        return Err(UserError::new(&codes::SPEC_VALUE, RowsSpec::NEEDS_FIELDS));
    }
    // A role that runs over a table may list its own models.
    if flags.model.is_none() && flags.rows.rows.is_none() {
        return Err(UserError::new(
            &codes::USAGE,
            "an agent file needs `--model PROVIDER/NAME`",
        ));
    }
    let name = derive_job_name(&path.with_extension(""));
    let spec = json!({ "name": name.trim_end_matches("-agent"), "goal": goal });
    let mut spec: JobSpec =
        serde_json::from_value(spec).map_err(|error| UserError::new(&codes::DEFECT, error))?;
    spec.bundle = Some(BundleRef::Folder(path.to_owned()));
    if flags.workspace.is_some() {
        spec.budget.steps = Some(WORKSPACE_STEPS.0);
        spec.work.steps_per_task_max = WORKSPACE_STEPS.1;
    }
    finalize_spec(spec, (Path::new(""), "the command line"), flags)
}

/// Builds the job that runs a directory of roles.
fn team_job(path: &Path, flags: JobFlags) -> Result<JobSpec, UserError> {
    let shown = path.display();
    // Use the directory's job file if there is one, so that its budget applies.
    if let Some(file) = ["job.toml", "job.json"]
        .map(|name| path.join(name))
        .iter()
        .find(|file| file.is_file())
    {
        let mut spec: JobSpec = document::load(file, &codes::SPEC_MISSING)?;
        spec.bundle.get_or_insert_with(|| BundleRef::Folder(".".into()));
        return finalize_spec(spec, (path, &file.display().to_string()), flags);
    }
    let Some(goal) = flags.goal() else {
        let message =
            format!("`{shown}` is a directory: add `--goal TEXT` to run its roles, or name a job file");
        return Err(UserError::new(&codes::USAGE, message));
    };
    let mut spec: JobSpec = serde_json::from_value(json!({ "name": derive_job_name(path), "goal": goal }))
        .map_err(|error| UserError::new(&codes::DEFECT, error))?;
    spec.bundle = Some(BundleRef::Folder(path.to_owned()));
    if flags.rows.rows.is_some() {
        return finalize_spec(spec, (Path::new(""), "the command line"), flags);
    }
    spec.budget.steps = Some(TEAM_STEPS);
    spec.work.steps_per_task_max = TEAM_STEPS_PER_TASK;
    let roles = bundles::roles_for_job(&spec)?;
    let bundle = roles.bundle();
    if !bundle.plans.contains_key(bundle.default_plan(0)) {
        let message = format!(
            "`{shown}` has no single lead: exactly one role must list others in `anthill: {{delegates: [..]}}` without being listed itself, or a job file must choose one with `shape`; `anthill bundle check {shown}` lists ignored keys and files"
        );
        return Err(UserError::new(&codes::USAGE, message));
    }
    finalize_spec(spec, (Path::new(""), "the command line"), flags)
}

/// Derives a valid job name from the name of an input: `My Notes (2026)` becomes `my-notes-2026`.
fn derive_job_name(input: &Path) -> String {
    // `.` and `..` have a name only once they are resolved.
    let resolved = input.canonicalize().unwrap_or_default();
    let name = input.file_name().or(resolved.file_name()).unwrap_or_default();
    let name = name.to_string_lossy().to_ascii_lowercase();
    let words = name.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let mut name = words
        .filter(|word| !word.is_empty())
        .collect::<Vec<_>>()
        .join("-");
    name.truncate(NAME_CHARS_MAX);
    if name.is_empty() { "job".to_owned() } else { name }
}

/// Reads a job file, applies the flags and validates the job.
pub fn load(path: &Path, flags: JobFlags) -> Result<JobSpec, UserError> {
    let spec: JobSpec = document::load(path, &codes::SPEC_MISSING)?;
    let folder = path.parent().unwrap_or(Path::new(""));
    finalize_spec(spec, (folder, &path.display().to_string()), flags)
}

/// Applies the flags to a job and validates it. Relative paths are resolved against `folder`, and `name` identifies the
/// job's file in errors.
pub fn finalize_spec(
    mut spec: JobSpec,
    (folder, name): (&Path, &str),
    flags: JobFlags,
) -> Result<JobSpec, UserError> {
    if let Some(BundleRef::Folder(bundle)) = &mut spec.bundle
        && bundles::daemon_bundle(bundle).is_none()
    {
        *bundle = folder.join(&*bundle);
    }
    resolve_inputs(&mut spec, folder, flags.inputs)?;
    flags.rows.apply(&mut spec, folder)?;
    if let Some(goal) = flags.goal {
        strip_bom(&goal).clone_into(&mut spec.goal);
    }
    if let Some(model) = flags.model {
        // An explicit model disables the automatic choice of models.
        spec.use_only(model);
    }
    if let Some(asked) = flags.workspace {
        spec.workspace.get_or_insert_default().apply |= asked.apply;
    }
    spec.budget = apply_budget_flags(spec.budget, &flags.budget);
    check_limits(&spec.budget)?;
    let roles = bundles::roles_for_job(&spec)?;
    let spec = Arc::unwrap_or_clone(with_rows_plan(Arc::new(spec), roles.bundle())?);
    validate_spec(&spec, &roles)?;
    if let Some(reason) = spec.plan.iter().find_map(|plan| {
        let wrong = validate(plan, &spec, &roles, ASSUMED_DOCUMENTS);
        wrong.into_iter().next()
    }) {
        let message = format!("{name}: invalid plan: {reason}");
        return Err(UserError::new(&codes::SPEC_VALUE, message));
    }
    Ok(spec)
}

/// Makes every input absolute and checks that it exists. If `replaced` is not empty, it replaces the inputs.
pub(crate) fn resolve_inputs(
    spec: &mut JobSpec,
    folder: &Path,
    replaced: Vec<PathBuf>,
) -> Result<(), UserError> {
    let folder = if replaced.is_empty() {
        folder.to_owned()
    } else {
        spec.inputs = replaced.into_iter().map(InputSpec::whole).collect();
        PathBuf::new()
    };
    for input in &mut spec.inputs {
        input.path = canonical_input(&folder.join(&input.path))?;
    }
    Ok(())
}

fn canonical_input(path: &Path) -> Result<PathBuf, UserError> {
    path.canonicalize().map_err(|error| {
        let shown = path.display();
        match error.kind() {
            std::io::ErrorKind::NotFound | std::io::ErrorKind::NotADirectory => UserError::new(
                &codes::INPUT_MISSING,
                format!("the input `{shown}` does not exist"),
            ),
            _ => UserError::new(
                &codes::INPUT_UNREADABLE,
                format!("the input `{shown}` cannot be read: {error}"),
            ),
        }
    })
}

/// Rejects a limit of zero, which is most likely a mistake.
fn check_limits(limits: &BudgetLimits) -> Result<(), UserError> {
    match Dimension::ALL
        .into_iter()
        .find(|dimension| limits.get(*dimension) == Some(0))
    {
        Some(dimension) => {
            let message = format!("the limit on {dimension} is zero, so no step can run");
            Err(UserError::new(&codes::BUDGET_ZERO, message))
        }
        None => Ok(()),
    }
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::{finalize_spec as ready, load_or_build as load_or_make};

#[cfg(test)]
mod tests;
