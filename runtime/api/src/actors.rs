//! Routes for the live supervision tree and for restarts, and the drawing of the tree's branches.

use anthill_contracts::id::JobId;
use anthill_contracts::job::supervision::JobRestarts;
use anthill_contracts::ports::actor_tree::{ActorRow, ActorTree};
use anthill_contracts::ports::identity::CallerRole;
use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::extract::{CallerSession, InBody, InPath, InQuery};
use crate::problem::Problem;
use crate::route::Route;
use crate::wire::JobPath;

/// Selects a part of the live tree.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ActorsQuery {
    /// Only this job and its child jobs.
    pub(crate) job: Option<JobId>,
}

/// Names an actor.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ActorChoice {
    /// The actor's id in the tree, or its name or role if that is unique.
    pub(crate) actor: String,
}

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/tree",
            CallerRole::Viewer,
            "Show the live supervisors and actors of each node",
            tree,
        )
        .query::<ActorsQuery>()
        .returns::<ActorTree>(),
        Route::post(
            "/v1/tree/crash",
            CallerRole::Operator,
            "Crash one actor, which its supervisor then restarts",
            crash,
        )
        .takes::<ActorChoice>()
        .returns::<ActorRow>(),
        Route::get(
            "/v1/jobs/{job_id}/restarts",
            CallerRole::Viewer,
            "List the restarted tasks of a job, with their last causes",
            restarts,
        )
        .returns::<JobRestarts>(),
    ]
}

async fn tree(
    session: CallerSession,
    InQuery(query): InQuery<ActorsQuery>,
) -> Result<Json<ActorTree>, Problem> {
    Ok(Json(session.services.jobs.actor_tree(query.job).await?))
}

async fn crash(
    session: CallerSession,
    InBody(choice): InBody<ActorChoice>,
) -> Result<Json<ActorRow>, Problem> {
    Ok(Json(session.services.control.crash(choice.actor).await?))
}

async fn restarts(session: CallerSession, InPath(at): InPath<JobPath>) -> Result<Json<JobRestarts>, Problem> {
    Ok(Json(session.services.jobs.restarts(at.job_id).await?))
}

/// Returns the branch characters that precede each row's name.
pub fn branch_prefixes(rows: &[ActorRow]) -> Vec<String> {
    // Iterate from the last row up, tracking for each depth whether a later row continues its line.
    let mut continues: Vec<bool> = Vec::new();
    let mut lines = Vec::new();
    for row in rows.iter().rev() {
        continues.resize(row.depth + 1, false);
        let glyphs = (1..=row.depth).map(|depth| match (depth == row.depth, continues[depth]) {
            (true, true) => "├ ",
            (true, false) => "└ ",
            (false, true) => "│ ",
            (false, false) => "  ",
        });
        lines.push(glyphs.collect());
        continues[row.depth] = true;
    }
    lines.reverse();
    lines
}
