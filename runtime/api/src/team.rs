//! A job's tasks in delegation order, including the tasks of its child jobs.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::job::plan::Plan;
use anthill_contracts::ports::services::JobReads;
use anthill_contracts::ports::store::TaskRow;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Maximum number of child jobs whose tasks are listed.
const CHILDREN_MAX: usize = 200;

/// A task in the tree of a job.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TeamMember {
    /// The job that contains the task: the requested job or one of its child jobs.
    pub job_id: JobId,
    /// The task's depth in the delegation tree. Its parent is the nearest preceding task with a lower depth.
    pub depth: usize,
    /// The name of the node that runs the task's child job. For a task inside a child job, the node that runs that job.
    pub runs_on: Option<String>,
    /// The task. If it has a child job, its cost includes that job's subtasks.
    pub task: TaskRow,
}

impl TeamMember {
    /// Arranges a job's `tasks` in delegation order, and adds the tasks of its child jobs.
    pub async fn load_team(
        jobs: &dyn JobReads,
        job_id: JobId,
        tasks: Vec<TaskRow>,
    ) -> Result<Vec<Self>, UserError> {
        let mut members = Vec::new();
        let mut children = 0;
        for member in Self::in_delegation_order(job_id, &jobs.plan(job_id).await?, tasks) {
            let mut below = Vec::new();
            if let Some(child) = member
                .task
                .child
                .as_ref()
                .filter(|child| children < CHILDREN_MAX && child.usage.rows.is_none())
            {
                children += 1;
                match futures::future::try_join(jobs.plan(child.job_id), jobs.tasks(child.job_id)).await {
                    Ok((plan, tasks)) => below = Self::in_delegation_order(child.job_id, &plan, tasks),
                    // The child job has not been created yet.
                    Err(problem) if problem.code == &codes::JOB_NOT_FOUND => {}
                    Err(problem) => return Err(problem),
                }
            }
            for inner in &mut below {
                inner.depth += member.depth;
                inner.runs_on.clone_from(&member.runs_on);
            }
            members.push(member);
            members.extend(below.into_iter().skip(1));
        }
        Ok(members)
    }

    fn in_delegation_order(job_id: JobId, plan: &Plan, mut tasks: Vec<TaskRow>) -> Vec<Self> {
        // Omit finished relay tasks, which are of interest only while they may be waiting.
        let relays: BTreeSet<&String> = plan
            .iter()
            .filter(|node| node.is_relay())
            .map(|node| &node.id)
            .collect();
        tasks.retain(|task| !task.status.is_terminal() || !relays.contains(&task.node));
        let parents: BTreeMap<&str, TaskId> = plan
            .iter()
            .filter_map(|node| Some((node.id.as_str(), node.parent()?)))
            .collect();
        let tasks = in_tree_order(tasks, |task| {
            (task.task_id, parents.get(task.node.as_str()).copied())
        });
        let members = tasks.into_iter().map(|(depth, task)| Self {
            job_id,
            depth,
            runs_on: task.child.as_ref().map(|child| child.node.clone()),
            task,
        });
        members.collect()
    }
}

/// Puts each entry after its parent, and returns it with its depth. `ids` returns an entry's id and its parent's.
pub fn in_tree_order<T, K: Ord>(
    entries: impl IntoIterator<Item = T>,
    ids: impl Fn(&T) -> (K, Option<K>),
) -> Vec<(usize, T)> {
    let mut below: BTreeMap<Option<K>, Vec<T>> = BTreeMap::new();
    for entry in entries {
        below.entry(ids(&entry).1).or_default().push(entry);
    }
    let mut take = |parent, depth| {
        below
            .remove(&parent)
            .into_iter()
            .flatten()
            .rev()
            .map(move |entry| (depth, entry))
    };
    let mut open: Vec<_> = take(None, 0).collect();
    let mut ordered = Vec::new();
    while let Some((depth, entry)) = open.pop() {
        open.extend(take(Some(ids(&entry).0), depth + 1));
        ordered.push((depth, entry));
    }
    ordered
}

/// Returns the branch characters that precede the name of an entry at `depth`.
pub fn branch_prefix(depth: usize) -> String {
    depth
        .checked_sub(1)
        .map_or_default(|above| "│ ".repeat(above) + "├ ")
}

/// Returns the job and task under which a task's steps are recorded: its child job's first task if any, otherwise itself.
pub fn step_location(job_id: JobId, task: &TaskRow) -> (JobId, TaskId) {
    task.child.as_ref().map_or((job_id, task.task_id), |child| {
        (
            child.job_id,
            TaskId::derive(child.job_id, &task.node, task.label.as_ref().map(|_| 0)),
        )
    })
}
