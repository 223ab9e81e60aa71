//! Formats the report of a restore.

use anthill_contracts::ports::identity::KeyRow;
use anthill_store::backup::{BackupManifest, JobChange, JournalChanges};

use crate::display;
use crate::invocation::CliInvocation;
use crate::services::backup::{ControlChanges, RestoreRollback};

/// Maximum number of items that are listed under one heading.
const ITEMS_MAX: usize = 20;

/// The warning for a backup of a node in a fleet.
pub(super) const FLEET_NODE_WARNING: &str = "this backup has the identity of a node in a fleet, so run only one daemon from it; \
                                     the node gets newer knowledge and revocations from its peers once it connects";

/// A heading and its items.
type Section = (String, Vec<String>);

/// Returns the lines that list what is rolled back.
pub(super) fn rollback_lines(rollback: &RestoreRollback, call: &CliInvocation) -> Vec<String> {
    let mut sections: Vec<Section> = Vec::new();
    sections.extend(rollback.control.iter().flat_map(control_sections));
    sections.extend(rollback.journal.iter().flat_map(journal_sections));
    if let Some(knowledge) = &rollback.knowledge {
        let lost =
            (knowledge.signals_lost > 0).then(|| display::count_with_noun(knowledge.signals_lost, "signal"));
        sections.push(section("knowledge learned since, which is lost", lost));
        let heading =
            "knowledge revoked since, which can be used again; revoke it with `anthill knowledge revoke`";
        sections.push(section(heading, knowledge.revocations_lost.clone()));
    }
    if let Some(fleet) = &rollback.fleet {
        let heading =
            "nodes revoked since, which can connect again; revoke them with `anthill node revoke NODE`";
        sections.push(section(heading, fleet.revocations_lost.clone()));
        let keys = "the keys in `fleet`; keep the replaced data, which may have the only copy";
        let lost = fleet.identity_lost.then(|| keys.to_owned());
        sections.push(section("membership in a fleet, which is lost", lost));
    }
    let mut lines = Vec::new();
    for (heading, items) in sections.iter().filter(|(_, items)| !items.is_empty()) {
        lines.push(format!("  {}:", call.text(heading)));
        lines.extend(
            items
                .iter()
                .take(ITEMS_MAX)
                .map(|item| format!("    {}", display::sanitize_line(item))),
        );
        if items.len() > ITEMS_MAX {
            lines.push(format!(
                "    and {} more; `--json` lists all",
                items.len() - ITEMS_MAX
            ));
        }
    }
    lines
}

fn section(heading: &str, items: impl IntoIterator<Item = String>) -> Section {
    (heading.to_owned(), items.into_iter().collect())
}

fn control_sections(control: &ControlChanges) -> Vec<Section> {
    let key = |key: &KeyRow| {
        let tenant = key
            .tenant
            .as_ref()
            .map_or_else(|| "all tenants".to_owned(), |tenant| format!("tenant {tenant}"));
        format!("{}  {} ({}, {tenant})", key.id, key.name, key.role.as_str())
    };
    let revoked = "API keys revoked since, which are valid again; revoke them with `anthill key revoke ID`";
    let mut sections = vec![
        section(revoked, control.keys_valid_again.iter().map(key)),
        section(
            "API keys created since, which stop working",
            control.keys_lost.iter().map(key),
        ),
    ];
    for (kind, rows) in [
        ("holds", &control.holds),
        ("degradation levels", &control.levels),
        ("exemptions from garbage collection", &control.kept_jobs),
        ("pushed bundles", &control.bundles),
    ] {
        sections.extend([
            (format!("{kind} added since, which are lost"), rows.lost.clone()),
            (
                format!("{kind} removed since, which return"),
                rows.returning.clone(),
            ),
            (
                format!("{kind} changed since, which revert"),
                rows.reverted.clone(),
            ),
        ]);
    }
    sections
}

fn journal_sections(journal: &JournalChanges) -> Vec<Section> {
    let jobs = |is_meant: fn(&JobChange) -> bool| {
        journal.jobs.iter().filter(move |job| is_meant(job)).map(|job| {
            let [before, after] =
                [job.before, job.after].map(|status| status.map_or("absent", |status| status.as_str()));
            format!(
                "{}  {} (tenant {}): {before} -> {after}",
                job.job_id, job.name, job.tenant
            )
        })
    };
    let spending = journal
        .spending
        .iter()
        .map(|(tenant, spent)| format!("{tenant}: {}", display::amount(spent)));
    let writes = journal.writes.iter().map(|write| {
        format!(
            "{}  {} ({}) of {}",
            write.call_id,
            write.tool,
            write.state.as_str(),
            write.job_id
        )
    });
    vec![
        section("spending since, which budgets no longer count", spending),
        section(
            "jobs submitted since, which are lost",
            jobs(|job| job.after.is_none()),
        ),
        section(
            "jobs that return to an earlier state",
            jobs(|job| job.before.is_some() && job.after.is_some()),
        ),
        section(
            "jobs removed since, which return",
            jobs(|job| job.before.is_none()),
        ),
        section(
            "writes made since, which a resumed or resubmitted job could repeat",
            writes,
        ),
    ]
}

/// Whether all of the replaced data could be compared with the backup.
pub(super) fn is_fully_compared(rollback: &RestoreRollback) -> bool {
    rollback.problems.is_empty()
        && rollback
            .journal
            .iter()
            .all(|journal| journal.unreadable_jobs == 0)
}

/// Returns a general warning about what a restore rolls back, or `None` if the backup was fully compared with the
/// current data.
pub(super) fn unknown_changes_warning(
    manifest: &BackupManifest,
    rollback: Option<&RestoreRollback>,
) -> Option<String> {
    let why = match rollback {
        Some(rollback) if is_fully_compared(rollback) => return None,
        Some(rollback) => {
            let unreadable = rollback
                .journal
                .iter()
                .map(|journal| journal.unreadable_jobs)
                .find(|jobs| *jobs > 0);
            let unreadable =
                unreadable.map(|jobs| format!("{} cannot be read", display::count_with_noun(jobs, "job")));
            let reasons: Vec<String> = rollback.problems.iter().cloned().chain(unreadable).collect();
            reasons.join("; ")
        }
        None => "there is no data to compare with".to_owned(),
    };
    Some(format!(
        "a restore rolls back everything since {} UTC: revoked API keys, nodes and knowledge are valid again; newer keys, jobs \
         and holds are lost; budgets no longer count the spending; and a resumed job could repeat its writes ({why})",
        display::timestamp(manifest.created_at)
    ))
}

/// Returns a warning if the backup contains unfinished jobs, which will resume.
pub(super) fn resuming_jobs_warning(manifest: &BackupManifest) -> Option<String> {
    (manifest.unfinished_jobs > 0).then(|| {
        format!(
            "the backup has {}, which a daemon resumes at its start; to prevent that, run `anthill job cancel JOB` first",
            display::count_with_noun(manifest.unfinished_jobs, "unfinished job")
        )
    })
}
