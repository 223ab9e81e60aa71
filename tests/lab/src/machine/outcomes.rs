//! Loads tables of real models' recorded outcomes on real tasks. They are read from an external folder, because their
//! licences are more restrictive than this project's.

use std::collections::BTreeMap;
use std::path::Path;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::replay::Outcomes;
use crate::replay::table::{Arm, Table, Task};

/// The moment before the change: the first day of which there are outcomes.
const BEFORE: &str = "2024-07-06";

/// Models that can be called in several ways, of which no single one is best for all kinds of tasks.
const STUDIED: [&str; 6] = [
    "mistral-small-2402",
    "mistral-large-2407",
    "gpt-3.5-turbo-0125",
    "open-mixtral-8x22b",
    "claude-3-sonnet-20240229",
    "gpt-4-turbo-2024-04-09",
];

/// What an arm came to on a task.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Cell {
    task: String,
    category: String,
    model: String,
    outcome: f64,
    #[serde(default)]
    cost_microusd: Option<f64>,
    #[serde(default)]
    cost_usd: Option<f64>,
}

/// An arm.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Known {
    model: String,
    name: String,
    #[serde(default)]
    base_model: Option<String>,
    #[serde(default)]
    first_snapshot: Option<String>,
}

/// An outcome that was another one earlier.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Earlier {
    snapshot: String,
    task: String,
    model: String,
    outcome_then: f64,
}

/// Reads the tables of a folder; `Err` in words where they are not there or do not fit together.
pub fn outcomes(folder: Option<&Path>) -> Result<Outcomes, String> {
    let folder = folder.ok_or("no recorded outcomes; pass their directory with `--outcomes`")?;
    let (calls, present) = table(folder, "bfcl_v1")?;
    let (repairs, _) = table(folder, "swebench_bash")?;
    let earlier_calls = before(folder, &calls, &present)?;
    let ways = calls.ways();
    let studied = STUDIED.into_iter().filter(|model| ways.contains_key(model));
    let studied: Vec<String> = studied.map(str::to_owned).collect();
    if studied.is_empty() {
        return Err(format!(
            "{}: no model has more than one calling mode",
            folder.display()
        ));
    }
    Ok(Outcomes {
        calls,
        earlier_calls,
        repairs,
        studied,
    })
}

/// Places of tasks and arms by their keys.
#[derive(Debug, Default)]
struct Places {
    tasks: BTreeMap<String, usize>,
    arms: BTreeMap<String, usize>,
    /// Arms of which there are outcomes from before the change.
    old: Vec<usize>,
}

fn rows<T: DeserializeOwned>(folder: &Path, name: &str) -> Result<Vec<T>, String> {
    let path = folder.join(format!("{name}.csv"));
    let in_file = |error: csv::Error| format!("{}: {error}", path.display());
    let mut reader = csv::Reader::from_path(&path).map_err(in_file)?;
    reader.deserialize().map(|row| row.map_err(in_file)).collect()
}

fn table(folder: &Path, name: &str) -> Result<(Table, Places), String> {
    let known: Vec<Known> = rows(folder, &format!("{name}_models"))?;
    let cells: Vec<Cell> = rows(folder, name)?;
    let count = cells.len();
    let mut places = Places::default();
    let mut table = Table::default();
    for (place, arm) in known.into_iter().enumerate() {
        if arm.first_snapshot.as_deref() == Some(BEFORE) {
            places.old.push(place);
        }
        places.arms.insert(arm.model, place);
        table.arms.push(Arm {
            model: arm.base_model.unwrap_or_else(|| arm.name.clone()),
            name: arm.name,
        });
    }
    let mut kinds: BTreeMap<String, usize> = BTreeMap::new();
    for cell in cells {
        let Some(arm) = places.arms.get(&cell.model).copied() else {
            return Err(format!("{name}: unknown model `{}`", cell.model));
        };
        let next = kinds.len();
        let kind = *kinds.entry(cell.category.clone()).or_insert_with(|| {
            table.kinds.push(cell.category);
            next
        });
        let task = *places.tasks.entry(cell.task).or_insert_with(|| {
            table.tasks.push(Task {
                kind,
                solved: vec![false; table.arms.len()],
                costs: vec![f64::NAN; table.arms.len()],
            });
            table.tasks.len() - 1
        });
        table.tasks[task].solved[arm] = cell.outcome >= 0.5;
        let cost = cell.cost_microusd.or(cell.cost_usd.map(|usd| usd * 1e6));
        table.tasks[task].costs[arm] = cost.unwrap_or(f64::NAN);
    }
    if count != table.tasks.len() * table.arms.len() {
        return Err(format!(
            "{name}: expected an outcome for every model on every task"
        ));
    }
    fill(&mut table);
    table.check().map_err(|why| format!("{name}: {why}"))?;
    Ok((table, places))
}

/// Gives runs whose cost is not known what their arm costs on average.
fn fill(table: &mut Table) {
    for arm in 0..table.arms.len() {
        let known = table
            .tasks
            .iter()
            .map(|task| task.costs[arm])
            .filter(|cost| cost.is_finite());
        let (sum, count) = known.fold((0.0, 0.0), |(sum, count), cost| (sum + cost, count + 1.0));
        for task in &mut table.tasks {
            if !task.costs[arm].is_finite() {
                task.costs[arm] = sum / count;
            }
        }
    }
}

fn before(folder: &Path, calls: &Table, places: &Places) -> Result<Table, String> {
    let earlier: Vec<Earlier> = rows(folder, "bfcl_v1_drift")?;
    let mut before = calls.clone();
    for cell in earlier.into_iter().filter(|cell| cell.snapshot == BEFORE) {
        let place = places.tasks.get(&cell.task).zip(places.arms.get(&cell.model));
        let (task, arm) =
            place.ok_or_else(|| format!("an outcome refers to the unknown task `{}`", cell.task))?;
        before.tasks[*task].solved[*arm] = cell.outcome_then >= 0.5;
    }
    Ok(before.only(&places.old))
}
