//! Routes for bundles: pushing a tenant's own, and choosing their active versions.

use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::ports::colony::BundleRow;
use anthill_contracts::ports::identity::Role;
use axum::Json;
use serde_json::{Map, Value};

use crate::extract::{InBody, InBytes, InPath, InQuery, Session};
use crate::pages::part_of;
use crate::problem::Problem;
use crate::route::Route;
use crate::wire::{BundlePath, ListQuery, OCTETS, Page, Promotion};

/// The maximum size of a bundle's archive, which is held in memory. It contains only text and schemas, no programs.
const BUNDLE_BYTES_MAX: usize = 2 * 1024 * 1024;

type Answer<T> = Result<Json<T>, Problem>;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/bundles",
            Role::Viewer,
            "List the available bundles and all their versions",
            list,
        )
        .query::<ListQuery>()
        .answers::<Page<BundleRow>>(),
        Route::post(
            "/v1/bundles",
            Role::Developer,
            "Push a bundle without programs, as a tar, tar.gz or zip archive of its directory; the first version becomes active immediately",
            push,
        )
        .takes_bytes(OCTETS, BUNDLE_BYTES_MAX)
        .answers::<BundleRow>(),
        Route::get(
            "/v1/bundles/{name}",
            Role::Developer,
            "Show the roles, tools and plans of a bundle's active version",
            show,
        )
        .answers::<Map<String, Value>>(),
        Route::post(
            "/v1/bundles/{name}/promote",
            Role::Developer,
            "Promote a bundle version, so that new jobs use it",
            promote,
        )
        .takes::<Promotion>()
        .answers::<BundleRow>(),
        Route::post(
            "/v1/bundles/{name}/rollback",
            Role::Developer,
            "Roll a bundle back, so that new jobs use the previously active version",
            rollback,
        )
        .answers::<BundleRow>(),
        Route::delete(
            "/v1/bundles/{name}",
            Role::Developer,
            "Remove a pushed bundle, unless unfinished jobs use it",
            remove,
        ),
    ]
}

async fn list(session: Session, InQuery(query): InQuery<ListQuery>) -> Answer<Page<BundleRow>> {
    let rows = session.colony.bundles.list().await?;
    part_of(rows, &query, place_of)
}

/// Returns a row's sort key. The operator's configured bundles come first, and versions of one name are newest first.
fn place_of(row: &BundleRow) -> String {
    let number = row.version.map_or(0, |version| version.number);
    // The comma sorts before every character of a name, so that `a` comes before `a-b`.
    format!("{},{},{:016x}", u8::from(number > 0), row.name, !number)
}

async fn show(session: Session, InPath(at): InPath<BundlePath>) -> Answer<Bundle> {
    Ok(Json(session.colony.bundles.show(at.name).await?))
}

async fn push(session: Session, InBytes(archive): InBytes) -> Answer<BundleRow> {
    Ok(Json(session.colony.bundles.push(archive.into()).await?))
}

async fn promote(
    session: Session,
    InPath(at): InPath<BundlePath>,
    InBody(promotion): InBody<Promotion>,
) -> Answer<BundleRow> {
    let bundles = session.colony.bundles;
    Ok(Json(bundles.promote(at.name, promotion.address).await?))
}

async fn rollback(session: Session, InPath(at): InPath<BundlePath>) -> Answer<BundleRow> {
    Ok(Json(session.colony.bundles.rollback(at.name).await?))
}

async fn remove(session: Session, InPath(at): InPath<BundlePath>) -> Result<(), Problem> {
    Ok(session.colony.bundles.remove(at.name).await?)
}

#[cfg(test)]
mod tests;
