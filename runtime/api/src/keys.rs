//! Routes for API keys, which admins manage within their own tenant.

use anthill_contracts::ports::identity::{KeyRequest, KeyRow, NewKey, Role};
use axum::{Extension, Json};

use crate::extract::{InBody, InPath, InQuery, Session};
use crate::pages::part_of;
use crate::problem::Problem;
use crate::repeats::ToldOnce;
use crate::route::Route;
use crate::wire::{KeyPath, ListQuery, Page};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/keys",
            Role::Admin,
            "List valid API keys, newest first",
            list,
        )
        .query::<ListQuery>()
        .answers::<Page<KeyRow>>(),
        Route::post(
            "/v1/keys",
            Role::Admin,
            "Create an API key. The secret is returned only once: a retry with the same idempotency key is rejected \
             and creates no second key",
            create,
        )
        .takes::<KeyRequest>()
        .answers::<NewKey>(),
        Route::delete("/v1/keys/{id}", Role::Admin, "Revoke an API key", revoke),
    ]
}

async fn list(session: Session, InQuery(query): InQuery<ListQuery>) -> Result<Json<Page<KeyRow>>, Problem> {
    let rows = session.colony.keys.list().await?;
    // Invert the timestamp, so that the newest keys sort first.
    part_of(rows, &query, |key| {
        format!("{:016x},{}", !key.created_at.0, key.id)
    })
}

async fn create(
    session: Session,
    InBody(request): InBody<KeyRequest>,
) -> Result<(Extension<ToldOnce>, Json<NewKey>), Problem> {
    let made = session.colony.keys.create(request).await?;
    let again = format!(
        "this request already created the API key `{}`, whose secret is shown only once; revoke it and create another",
        made.row.id
    );
    Ok((Extension(ToldOnce(again)), Json(made)))
}

async fn revoke(session: Session, InPath(at): InPath<KeyPath>) -> Result<(), Problem> {
    Ok(session.colony.keys.revoke(at.id).await?)
}
