//! `anthill artifact`: lists, shows, follows and compares the versions of a job's artifacts.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io::{self, IsTerminal as _};

use anthill_contracts::codes;
use anthill_contracts::digest::Blob;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::artifact::Review;
use anthill_contracts::job::extracted_text;
use anthill_contracts::job::posted_versions::{JournalCursor, PostedVersion};
use anthill_contracts::job::run::JobUpdate;
use anthill_contracts::ports::services::JobReads;
use anthill_contracts::ports::store::{ALL_ROWS, ArtifactRow, TaskRow};
use anthill_text::long_integer;
use futures::StreamExt as _;
use serde_json::{Value, json};
use similar::{ChangeTag, TextDiff};

use crate::commands::{ArtifactCommand, GlobalOptions, prefix};
use crate::console::{CommandFailure, Console};
use crate::view::legacy_fields;
use crate::{blocking, connect, display, tables};

/// Unchanged lines shown around a change in a diff.
const CONTEXT_LINES: usize = 3;

/// A job and the service through which its blobs are read.
type JobSource<'a> = (&'a dyn JobReads, JobId);

pub(super) fn perform(
    common: &GlobalOptions,
    command: ArtifactCommand,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let setting = common.load_settings(None)?;
    blocking::block_on(async {
        let found = connect::job_reads(&setting).await?;
        let jobs = &*found;
        match command {
            ArtifactCommand::List { job } => list(jobs, &job, console).await,
            ArtifactCommand::Show {
                job,
                artifact,
                version,
            } => {
                let (maker, versions) = find_versions(jobs, &job, &artifact).await?;
                show((jobs, maker), select_version(&versions, version)?, console).await
            }
            ArtifactCommand::Follow { job, after } => {
                let job_id = prefix::resolve_job(jobs, &job).await?;
                follow((jobs, job_id), after, console).await
            }
            ArtifactCommand::Diff {
                job,
                artifact,
                from,
                to,
            } => {
                let (maker, versions) = find_versions(jobs, &job, &artifact).await?;
                let newer = select_version(&versions, to)?;
                let older = select_version(
                    &versions,
                    Some(from.unwrap_or(newer.version.version.saturating_sub(1))),
                )?;
                diff((jobs, maker), [older, newer], console).await
            }
        }
    })
}

/// An artifact version, with details of the task that owns it.
struct ListedVersion {
    row: ArtifactRow,
    /// The owning task's plan node.
    node: Option<String>,
    item: Option<String>,
    /// The earlier job that produced this version, if it was reused.
    reused_from: Option<JobId>,
    /// The plan node that proposed this version, if a task other than the artifact's owner proposed it.
    proposer: Option<String>,
}

impl ListedVersion {
    fn new(row: ArtifactRow, task: Option<&TaskRow>) -> Self {
        Self {
            row,
            node: task.map(|task| task.node.clone()),
            item: task.and_then(|task| task.label.clone()),
            reused_from: task
                .and_then(|task| task.reused.as_ref())
                .map(|reuse| reuse.job_id),
            proposer: None,
        }
    }

    /// Summarizes this version's reviews. If another task proposed the version, names that task's plan node instead,
    /// because the reviews belong to the proposal.
    fn review_summary(&self) -> String {
        match &self.proposer {
            Some(node) if self.node.is_none() => format!("changed by {node}"),
            Some(node) => format!("proposed by {node}"),
            None => self
                .row
                .reviews
                .iter()
                .map(verdict_label)
                .collect::<Vec<_>>()
                .join(" "),
        }
    }

    fn to_json(&self) -> Value {
        let mut value = json!(self.row);
        value["node"] = json!(self.node);
        value["item"] = json!(self.item);
        value["reused_from"] = json!(self.reused_from);
        value
    }
}

/// Returns the versions that a job's tasks posted, followed by those reused from earlier jobs.
async fn all_versions(jobs: &dyn JobReads, job_id: JobId) -> Result<Vec<ListedVersion>, CommandFailure> {
    let tasks = jobs.tasks(job_id).await?;
    let owners: HashMap<TaskId, &TaskRow> = tasks.iter().map(|task| (task.task_id, task)).collect();
    let posted = jobs.artifacts(job_id).await?.into_iter();
    let mut versions: Vec<ListedVersion> = posted
        .map(|row| {
            let task = owners.get(&row.version.owner).copied();
            let change = row.version.change.as_ref();
            let by = change.filter(|change| change.by != row.version.owner);
            let proposer = by.and_then(|change| owners.get(&change.by));
            ListedVersion {
                // This job posted the version, even if its task first reused earlier work and was then
                // redone.
                reused_from: None,
                proposer: proposer.map(|task| task.node.clone()),
                ..ListedVersion::new(row, task)
            }
        })
        .collect();
    let mut earlier = HashMap::new();
    for task in &tasks {
        let Some(reuse) = &task.reused else { continue };
        if let Entry::Vacant(unread) = earlier.entry(reuse.job_id) {
            unread.insert(versions_by_task(jobs, reuse.job_id).await?);
        }
        let made = earlier[&reuse.job_id].get(&reuse.task_id);
        let made = made.map_or(&[][..], Vec::as_slice);
        // Omit the versions that the original task posted after the one that was reused.
        let taken = made.iter().rposition(|row| Some(row.version.body) == task.output);
        let taken = taken.map_or(&[][..], |last| &made[..=last]);
        versions.extend(
            taken
                .iter()
                .map(|row| ListedVersion::new(row.clone(), Some(task))),
        );
    }
    Ok(versions)
}

/// Returns an earlier job's artifact versions by task. Empty if that job is gone or not visible to the
/// caller.
async fn versions_by_task(
    jobs: &dyn JobReads,
    job_id: JobId,
) -> Result<HashMap<TaskId, Vec<ArtifactRow>>, CommandFailure> {
    let rows = match jobs.artifacts(job_id).await {
        Err(problem) if problem.code == &codes::JOB_NOT_FOUND => Vec::new(),
        rows => rows?,
    };
    let mut by_task: HashMap<TaskId, Vec<ArtifactRow>> = HashMap::new();
    for row in rows {
        by_task.entry(row.version.owner).or_default().push(row);
    }
    Ok(by_task)
}

/// Returns the versions of the artifact that `artifact` identifies, and the job that produced them (an earlier job, if
/// the work was reused). Only that job is guaranteed to reference the blobs of all versions.
async fn find_versions(
    jobs: &dyn JobReads,
    job: &str,
    artifact: &str,
) -> Result<(JobId, Vec<ArtifactRow>), CommandFailure> {
    let job_id = prefix::resolve_job(jobs, job).await?;
    let all = all_versions(jobs, job_id).await?;
    let rows: Vec<ArtifactRow> = all.iter().map(|held| held.row.clone()).collect();
    let versions = prefix::resolve_artifact(&rows, artifact)?;
    let owner = versions[0].version.owner;
    let first = all.iter().find(|held| held.row.version.owner == owner);
    let maker = first.and_then(|held| held.reused_from).unwrap_or(job_id);
    Ok((maker, versions.into_iter().cloned().collect()))
}

async fn list(jobs: &dyn JobReads, job: &str, console: &mut Console) -> Result<u8, CommandFailure> {
    let versions = all_versions(jobs, prefix::resolve_job(jobs, job).await?).await?;
    if console.is_json() {
        let rows: Vec<Value> = versions.iter().map(ListedVersion::to_json).collect();
        console.document(&legacy_fields::with_legacy_fields(json!({ "artifacts": rows })))?;
        return Ok(0);
    }
    let mut table = tables::table([
        "ARTIFACT",
        "NODE",
        "NAME",
        "ITEM",
        "VERSION",
        "BYTES",
        "CONTRACT",
        "MODEL",
        "TRUST",
        "REVIEW",
        "REUSED FROM",
    ]);
    for held in &versions {
        let version = &held.row.version;
        table.add_row([
            version.artifact_id.to_string(),
            held.node.clone().unwrap_or_default(),
            display::sanitize_line(&version.name).into_owned(),
            display::sanitize_line(held.item.as_deref().unwrap_or_default()).into_owned(),
            version.version.to_string(),
            display::count(version.bytes),
            version.contract.clone(),
            version.model.clone(),
            format!("{:?}", version.trust).to_lowercase(),
            held.review_summary(),
            held.reused_from.map_or_else(String::new, |job| job.to_string()),
        ]);
    }
    console.line(tables::render(&table))?;
    for held in &versions {
        print_rejections(held, console)?;
    }
    Ok(0)
}

/// Prints the reasons for each rejection of a version.
fn print_rejections(held: &ListedVersion, console: &mut Console) -> Result<(), CommandFailure> {
    let version = &held.row.version;
    let rejected = held.row.reviews.iter().filter(|review| !review.accepted());
    for review in rejected {
        let item = held.item.as_deref();
        let item = item.map_or_else(String::new, |item| {
            format!(" of {}", display::sanitize_line(item))
        });
        let because: Vec<&str> = review
            .violations
            .iter()
            .map(|error| error.detail.as_str())
            .collect();
        console.line(format!(
            "{} version {}{item} was rejected: {}",
            version.name,
            version.version,
            display::shorten(&because.join("; "), 400)
        ))?;
    }
    Ok(())
}

/// Prints the versions posted after a cursor, until the job's run ends.
async fn follow(
    (jobs, job_id): JobSource<'_>,
    after: JournalCursor,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let mut updates = jobs.watch(job_id, after.frame.max(1)).await?;
    let mut labels = HashMap::new();
    while let Some(update) = updates.next().await {
        let frame = match update? {
            JobUpdate::Events(frame) => frame,
            JobUpdate::Live { .. } | JobUpdate::Delayed { .. } => continue,
            JobUpdate::Ended(_) => break,
        };
        for posted in PostedVersion::all_in(&frame).filter(|posted| posted.cursor > after) {
            let owner = posted.version.owner;
            if !labels.contains_key(&owner) {
                // Tasks are append-only, so fetch only the new ones.
                let new = labels.len() as u64..ALL_ROWS.end;
                let tasks = jobs.tasks_at(job_id, new).await?;
                labels.extend(tasks.into_iter().map(|task| (task.task_id, task.label)));
            }
            let item = labels.get(&owner).cloned().flatten();
            print_posted((jobs, job_id), &posted, item, console).await?;
        }
    }
    Ok(0)
}

async fn print_posted(
    (jobs, job_id): JobSource<'_>,
    posted: &PostedVersion,
    item: Option<String>,
    console: &mut Console,
) -> Result<(), CommandFailure> {
    let cursor = posted.cursor.to_string();
    let version = &posted.version;
    if console.is_json() {
        let body = body_to_json(&jobs.body(job_id, version.body).await?);
        return console.object(&json!({ "cursor": cursor, "version": version, "item": item, "body": body }));
    }
    let item = item.map_or_else(String::new, |item| {
        format!(" of {}", display::sanitize_line(&item))
    });
    let bytes = display::count_with_noun(version.bytes, "byte");
    let change = version.change.as_ref();
    let is_proposal = change.is_some_and(|change| change.by == version.owner);
    let what = if is_proposal { "proposed " } else { "" };
    console.line(format!(
        "{cursor}  {what}{} version {}{item}, {bytes}",
        version.name, version.version
    ))
}

fn verdict_label(review: &Review) -> String {
    if review.accepted() {
        return "accepted".to_owned();
    }
    let mut reasons: Vec<String> = review
        .violations
        .iter()
        .map(|violation| violation.reason.to_string())
        .collect();
    reasons.dedup();
    format!("rejected:{}", reasons.join(","))
}

fn select_version(versions: &[ArtifactRow], wanted: Option<u32>) -> Result<&ArtifactRow, CommandFailure> {
    let found = match wanted {
        Some(number) => versions.iter().find(|row| row.version.version == number),
        None => versions.iter().max_by_key(|row| row.version.version),
    };
    found.ok_or_else(|| {
        let numbers: Vec<String> = versions
            .iter()
            .map(|row| row.version.version.to_string())
            .collect();
        let message = match wanted {
            Some(0) if versions.len() == 1 => {
                "only one version exists, so there is nothing to compare".to_owned()
            }
            number => format!(
                "version {} not found; available versions: {}",
                number.unwrap_or_default(),
                numbers.join(", ")
            ),
        };
        UserError::new(&codes::ARTIFACT_NOT_FOUND, message).into()
    })
}

async fn show(
    (jobs, job_id): JobSource<'_>,
    row: &ArtifactRow,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let body = jobs.body(job_id, row.version.body).await?;
    // Citations are byte offsets into the extracted text, so programs must get it unchanged.
    let is_exact = row.version.contract == extracted_text::CONTRACT;
    if console.is_json() {
        let text = || String::from_utf8_lossy(body.bytes()).into();
        let body = if is_exact { text() } else { body_to_json(&body) };
        console.document(&legacy_fields::with_legacy_fields(
            json!({ "artifact": row, "body": body }),
        ))?;
    } else if is_exact && !io::stdout().is_terminal() {
        console.bytes(body.bytes())?;
    } else {
        console.line(pretty_text(&body).trim_end())?;
    }
    Ok(0)
}

/// Parses a blob as JSON, falling back to a string.
fn body_to_json(body: &Blob) -> Value {
    long_integer::parse(body.bytes())
        .unwrap_or_else(|_| String::from_utf8_lossy(body.bytes()).into_owned().into())
}

/// Formats a blob for reading and for line diffs. JSON is pretty-printed.
fn pretty_text(body: &Blob) -> String {
    long_integer::parse(body.bytes())
        .and_then(|value| serde_json::to_string_pretty(&value))
        .map_or_else(
            |_| String::from_utf8_lossy(body.bytes()).into_owned(),
            |text| text + "\n",
        )
}

async fn diff(
    (jobs, job_id): JobSource<'_>,
    pair: [&ArtifactRow; 2],
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let [older, newer] = pair;
    let before = pretty_text(&jobs.body(job_id, older.version.body).await?);
    let after = pretty_text(&jobs.body(job_id, newer.version.body).await?);
    let diff = TextDiff::from_lines(&before, &after);
    let names = pair.map(|row| format!("{} version {}", row.version.name, row.version.version));
    if console.is_json() {
        let text = diff
            .unified_diff()
            .context_radius(CONTEXT_LINES)
            .header(&names[0], &names[1])
            .to_string();
        console.document(&json!({ "from": older, "to": newer, "diff": text }))?;
        return Ok(0);
    }
    console.line(format!("--- {}\n+++ {}", names[0], names[1]))?;
    for hunk in diff.unified_diff().context_radius(CONTEXT_LINES).iter_hunks() {
        console.coloured("\u{1b}[36m", &hunk.header().to_string(), "")?;
        for change in hunk.iter_changes() {
            let colour = match change.tag() {
                ChangeTag::Equal => "",
                ChangeTag::Delete => "\u{1b}[31m",
                ChangeTag::Insert => "\u{1b}[32m",
            };
            let line = change.value().trim_end_matches('\n');
            console.coloured(colour, &format!("{}{line}", change.tag()), "")?;
        }
    }
    Ok(0)
}

#[cfg(test)]
mod tests;
