//! Routes for API keys, which admins manage within their own tenant.

use anthill_contracts::ports::identity::{CallerRole, KeyRequest, KeyRow, NewKey};
use axum::{Extension, Json};

use crate::extract::{CallerSession, InBody, InPath, InQuery};
use crate::idempotency::OneTimeSecret;
use crate::pages::paginate_by_key;
use crate::problem::Problem;
use crate::route::Route;
use crate::wire::{KeyPath, ListQuery, Page};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/keys",
            CallerRole::Admin,
            "List valid API keys, newest first",
            list,
        )
        .query::<ListQuery>()
        .returns::<Page<KeyRow>>(),
        Route::post(
            "/v1/keys",
            CallerRole::Admin,
            "Create an API key. The secret is returned only once: a retry with the same idempotency key is rejected \
             and creates no second key",
            create,
        )
        .takes::<KeyRequest>()
        .returns::<NewKey>(),
        Route::delete("/v1/keys/{id}", CallerRole::Admin, "Revoke an API key", revoke),
    ]
}

async fn list(
    session: CallerSession,
    InQuery(query): InQuery<ListQuery>,
) -> Result<Json<Page<KeyRow>>, Problem> {
    let rows = session.services.keys.list().await?;
    // Invert the timestamp, so that the newest keys sort first.
    paginate_by_key(rows, &query, |key| {
        format!("{:016x},{}", !key.created_at.0, key.id)
    })
}

async fn create(
    session: CallerSession,
    InBody(request): InBody<KeyRequest>,
) -> Result<(Extension<OneTimeSecret>, Json<NewKey>), Problem> {
    let made = session.services.keys.create(request).await?;
    let again = format!(
        "this request already created the API key `{}`, whose secret is shown only once; revoke it and create another",
        made.row.id
    );
    Ok((Extension(OneTimeSecret(again)), Json(made)))
}

async fn revoke(session: CallerSession, InPath(at): InPath<KeyPath>) -> Result<(), Problem> {
    Ok(session.services.keys.revoke(at.id).await?)
}
