//! Routes for bundles: pushing a tenant's bundles, and choosing their active versions.

use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::ports::identity::CallerRole;
use anthill_contracts::ports::services::BundleRow;
use axum::Json;
use serde_json::{Map, Value};

use crate::extract::{CallerSession, InBody, InBytes, InPath, InQuery};
use crate::pages::paginate_by_key;
use crate::problem::Problem;
use crate::route::Route;
use crate::wire::{BundlePath, ListQuery, OCTET_STREAM, Page, Promotion};

/// The maximum size of a bundle's archive, which is held in memory. It contains only text and schemas, no programs.
const BUNDLE_BYTES_MAX: usize = 2 * 1024 * 1024;

type BundleResponse<T> = Result<Json<T>, Problem>;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/bundles",
            CallerRole::Viewer,
            "List the available bundles and all their versions",
            list,
        )
        .query::<ListQuery>()
        .returns::<Page<BundleRow>>(),
        Route::post(
            "/v1/bundles",
            CallerRole::Developer,
            "Push a bundle without programs, as a tar, tar.gz or zip archive of its directory; the first version becomes active immediately",
            push,
        )
        .takes_bytes(OCTET_STREAM, BUNDLE_BYTES_MAX)
        .returns::<BundleRow>(),
        Route::get(
            "/v1/bundles/{name}",
            CallerRole::Developer,
            "Show the roles, tools and plans of a bundle's active version",
            show,
        )
        .returns::<Map<String, Value>>(),
        Route::post(
            "/v1/bundles/{name}/promote",
            CallerRole::Developer,
            "Promote a bundle version, so that new jobs use it",
            promote,
        )
        .takes::<Promotion>()
        .returns::<BundleRow>(),
        Route::post(
            "/v1/bundles/{name}/rollback",
            CallerRole::Developer,
            "Roll a bundle back, so that new jobs use the previously active version",
            rollback,
        )
        .returns::<BundleRow>(),
        Route::delete(
            "/v1/bundles/{name}",
            CallerRole::Developer,
            "Remove a pushed bundle, unless unfinished jobs use it",
            remove,
        ),
    ]
}

async fn list(session: CallerSession, InQuery(query): InQuery<ListQuery>) -> BundleResponse<Page<BundleRow>> {
    let rows = session.services.bundles.list().await?;
    paginate_by_key(rows, &query, sort_key)
}

/// Returns a row's sort key. The operator's configured bundles come first, and versions of one name are newest first.
fn sort_key(row: &BundleRow) -> String {
    let number = row.version.map_or(0, |version| version.number);
    // The comma sorts before every character of a name, so that `a` comes before `a-b`.
    format!("{},{},{:016x}", u8::from(number > 0), row.name, !number)
}

async fn show(session: CallerSession, InPath(at): InPath<BundlePath>) -> BundleResponse<Bundle> {
    Ok(Json(session.services.bundles.show(at.name).await?))
}

async fn push(session: CallerSession, InBytes(archive): InBytes) -> BundleResponse<BundleRow> {
    Ok(Json(session.services.bundles.push(archive.into()).await?))
}

async fn promote(
    session: CallerSession,
    InPath(at): InPath<BundlePath>,
    InBody(promotion): InBody<Promotion>,
) -> BundleResponse<BundleRow> {
    let bundles = session.services.bundles;
    Ok(Json(bundles.promote(at.name, promotion.address).await?))
}

async fn rollback(session: CallerSession, InPath(at): InPath<BundlePath>) -> BundleResponse<BundleRow> {
    Ok(Json(session.services.bundles.rollback(at.name).await?))
}

async fn remove(session: CallerSession, InPath(at): InPath<BundlePath>) -> Result<(), Problem> {
    Ok(session.services.bundles.remove(at.name).await?)
}

#[cfg(test)]
mod tests;
