//! Loads the rows of a table job, and the writes that other jobs have made for the same rows.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use anthill_contracts::digest::Blob;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::bundle::RoleRunner;
use anthill_contracts::job::plan::MapItem;
use anthill_contracts::job::rows::{ROWS_NODE, RowPlacement, StoredTable};
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::job::table::TableRow;
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::ports::services::PAGE_ROWS_MAX;
use anthill_contracts::ports::store::{JobFilter, Store, StoreError};

use super::{LeadMessage, LeadShell};
use crate::lead::fork::ForkParent;
use crate::lead::journal::fold;
use crate::lead::machine::{Inheritance, InputListing};

impl LeadShell {
    /// Loads the rows in the background. If two jobs start at once, at least one sees the other and blocks its own writes,
    /// because each is already journaled as running by this point.
    pub(super) fn load_rows(&mut self) {
        let job = self.machine.job();
        let Some((spec, table)) = job.spec.clone().zip(job.table().cloned()) else {
            return;
        };
        let job_id = job.job_id;
        let ports = Arc::clone(&self.ports);
        let loading = async move {
            let items = load_items(&*ports.store, &table).await?;
            let mut writes = None;
            let bundle = ports.roles.bundle();
            let may_write = bundle.tools.values().any(|tool| tool.effect.writes())
                || bundle
                    .roles
                    .values()
                    .any(|role| matches!(role.run, RoleRunner::Worker(_) | RoleRunner::Program(_)));
            if let Some(key) = table
                .layout
                .key_name()
                .filter(|_| may_write && table.placement == RowPlacement::Own && !spec.draft)
            {
                let mut inheritance = load_other_writes(&*ports.store, job_id, &spec, key, &items).await?;
                ForkParent::identify_calls(&*ports.store, &ports.roles, &mut inheritance).await?;
                writes = Some(Arc::new(inheritance));
            }
            let listed = Box::new(InputListing {
                items,
                documents: 0,
                body: Blob::new(Vec::new()),
                texts: VecDeque::new(),
            });
            Ok(LeadMessage::RowsLoaded { listed, writes })
        };
        self.spawn(async {
            loading
                .await
                .unwrap_or_else(|problem: UserError| LeadMessage::Fatal {
                    problem: Box::new(problem),
                })
        });
    }
}

async fn load_items(store: &dyn Store, table: &StoredTable) -> Result<Vec<Arc<MapItem>>, UserError> {
    let mut done = BTreeSet::new();
    match &table.placement {
        RowPlacement::Own => {}
        RowPlacement::Children => {
            return Ok((1..=table.batches.len())
                .map(|number| Arc::new(MapItem::inline(format!("batch {number}"))))
                .collect());
        }
        RowPlacement::Batch { earlier, .. } => {
            for child in earlier {
                if store.job(*child).await?.is_some() {
                    let tasks = store.tasks(*child).await?.into_iter();
                    done.extend(
                        tasks
                            .filter(|task| matches!(task.status, TaskStatus::Succeeded | TaskStatus::Skipped))
                            .filter_map(|task| task.label),
                    );
                }
            }
        }
    }
    let mut items = Vec::new();
    for (body, _) in &table.batches {
        for row in TableRow::all_in(&store.blob(*body).await?)? {
            let cells = table
                .layout
                .shown
                .iter()
                .map(|(name, column)| (name.clone(), row.cell(*column).value()));
            let item = MapItem {
                value: Some(cells.collect()),
                ..MapItem::inline(table.layout.label(&row))
            };
            items.extend((!done.contains(&item.label)).then(|| Arc::new(item)));
        }
    }
    Ok(items)
}

/// Loads the writes of the tenant's other non-draft jobs that have the same name and a keyed table.
async fn load_other_writes(
    store: &dyn Store,
    job_id: JobId,
    spec: &JobSpec,
    key: &str,
    items: &[Arc<MapItem>],
) -> Result<Inheritance, StoreError> {
    let tasks: BTreeMap<&str, TaskId> = (0..)
        .zip(items)
        .map(|(position, item)| {
            (
                item.label.as_str(),
                TaskId::derive(job_id, ROWS_NODE, Some(position)),
            )
        })
        .collect();
    let mut inheritance = Inheritance::default();
    let mut filter = JobFilter {
        tenant: Some(spec.tenant.clone()),
        skips_calls: true,
        rows_max: PAGE_ROWS_MAX,
        ..JobFilter::default()
    };
    loop {
        let page = store.jobs(filter.clone()).await?;
        let Some(last) = page.last() else {
            return Ok(inheritance);
        };
        filter.before = Some(last.job_id);
        for row in page {
            if row.name == spec.name && row.job_id != job_id && !row.draft && !row.job_id.is_child() {
                let other = fold(store, row.job_id).await?;
                if other.table().is_some_and(|table| table.layout.key.is_some()) {
                    inheritance.add_rows(&other, row.updated_at, key, &tasks);
                }
            }
        }
    }
}
