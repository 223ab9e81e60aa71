//! Routes for lessons and signals.

use anthill_contracts::knowledge::external::{
    AcceptedLesson, Consolidation, LessonProposal, OutcomeReport, OutcomeResponse, PinRequest, RecallQuery,
    RecallResponse,
};
use anthill_contracts::knowledge::report::{
    ContributionOutcome, ImportOutcome, KnowledgeQuery, KnowledgeStats, QueryAnswer, RevocationImpact,
    RevocationRequest, SignalContribution, SignalDetails, SignalFilter, SignalRow,
};
use anthill_contracts::knowledge::usage::{JobLessons, KindCost};
use anthill_contracts::ports::identity::CallerRole;
use axum::Json;

use crate::extract::{CallerSession, InBody, InBytes, InPath, InQuery};
use crate::problem::Problem;
use crate::route::Route;
use crate::wire::{JobPath, OCTET_STREAM, Page, SignalPath};

/// The maximum size of an export in a request body.
const EXPORT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The default number of signals on a page.
const SIGNALS_DEFAULT: u32 = 50;

const SIGNALS_PATH: &str = "/v1/knowledge/signals";

type KnowledgeResponse<T> = Result<Json<T>, Problem>;

pub(crate) fn routes() -> Vec<Route> {
    lesson_routes().into_iter().chain(signal_routes()).collect()
}

fn lesson_routes() -> [Route; 5] {
    let developer = CallerRole::Developer;
    let operator = CallerRole::Operator;
    [
        Route::post(
            "/v1/knowledge/recall",
            developer,
            "Get lessons and a receipt for a task",
            recall,
        )
        .takes::<RecallQuery>()
        .returns::<RecallResponse>(),
        Route::post(
            "/v1/knowledge/outcome",
            developer,
            "Report the outcome of a receipt's task",
            outcome,
        )
        .takes::<OutcomeReport>()
        .returns::<OutcomeResponse>(),
        Route::post(
            "/v1/knowledge/propose",
            developer,
            "Propose a lesson from a receipt's task",
            propose,
        )
        .takes::<LessonProposal>()
        .returns::<AcceptedLesson>(),
        Route::post("/v1/knowledge/pins", operator, "Pin or unpin a lesson", pin).takes::<PinRequest>(),
        Route::post(
            "/v1/knowledge/consolidate",
            operator,
            "Start jobs that merge near-duplicate lessons",
            consolidate,
        )
        .returns::<Consolidation>(),
    ]
}

fn signal_routes() -> Vec<Route> {
    vec![
        Route::get(
            SIGNALS_PATH,
            CallerRole::Viewer,
            "List signals, strongest evidence first",
            signals,
        )
        .query::<SignalFilter>()
        .returns::<Page<SignalRow>>(),
        Route::post(SIGNALS_PATH, CallerRole::Developer, "Add a signal", contribute)
            .takes::<SignalContribution>()
            .returns::<ContributionOutcome>(),
        Route::get(
            "/v1/knowledge/signals/{signal}",
            CallerRole::Viewer,
            "Show the history of a signal",
            signal,
        )
        .returns::<SignalDetails>(),
        Route::get(
            "/v1/knowledge/stats",
            CallerRole::Viewer,
            "Show statistics on how much the knowledge helps",
            stats,
        )
        .returns::<KnowledgeStats>(),
        Route::get(
            "/v1/knowledge/costs",
            CallerRole::Viewer,
            "Show the calls and tokens of checked work, with lessons and in the control group",
            costs,
        )
        .returns::<Page<KindCost>>(),
        Route::get(
            "/v1/jobs/{job_id}/lessons",
            CallerRole::Viewer,
            "Show the lessons that a job has learned and used",
            lessons,
        )
        .returns::<JobLessons>(),
        Route::post(
            "/v1/knowledge/query",
            CallerRole::Viewer,
            "Show which signals a run would receive now, and why the others are excluded",
            query,
        )
        .takes::<KnowledgeQuery>()
        .returns::<QueryAnswer>(),
        Route::post(
            "/v1/knowledge/revocations",
            CallerRole::Operator,
            "Revoke signals and everything derived from them",
            revoke,
        )
        .takes::<RevocationRequest>()
        .returns::<RevocationImpact>(),
        Route::post(
            "/v1/knowledge/export",
            CallerRole::Viewer,
            "Export portable knowledge, omitting the contents of an older export sent in the body",
            export,
        )
        .takes_bytes(OCTET_STREAM, EXPORT_BYTES_MAX)
        .returns_bytes(OCTET_STREAM),
        Route::post(
            "/v1/knowledge/import",
            CallerRole::Operator,
            "Import knowledge exported by another installation; requires access to all tenants",
            import,
        )
        .takes_bytes(OCTET_STREAM, EXPORT_BYTES_MAX)
        .returns::<ImportOutcome>(),
    ]
}

async fn recall(
    session: CallerSession,
    InBody(query): InBody<RecallQuery>,
) -> KnowledgeResponse<RecallResponse> {
    Ok(Json(session.services.teaching.recall(query).await?))
}

async fn outcome(
    session: CallerSession,
    InBody(report): InBody<OutcomeReport>,
) -> KnowledgeResponse<OutcomeResponse> {
    Ok(Json(session.services.teaching.outcome(report).await?))
}

async fn propose(
    session: CallerSession,
    InBody(proposal): InBody<LessonProposal>,
) -> KnowledgeResponse<AcceptedLesson> {
    Ok(Json(session.services.teaching.propose(proposal).await?))
}

async fn pin(session: CallerSession, InBody(pin): InBody<PinRequest>) -> Result<(), Problem> {
    Ok(session.services.teaching.pin(pin).await?)
}

async fn consolidate(session: CallerSession) -> KnowledgeResponse<Consolidation> {
    Ok(Json(session.services.teaching.consolidate().await?))
}

async fn signals(
    session: CallerSession,
    InQuery(filter): InQuery<SignalFilter>,
) -> KnowledgeResponse<Page<SignalRow>> {
    let rows_max = filter.limit.unwrap_or(SIGNALS_DEFAULT);
    let end = filter.from.unwrap_or(0).saturating_add(rows_max);
    let filter = SignalFilter {
        limit: Some(rows_max),
        ..filter
    };
    let rows = session.services.knowledge.signals(filter).await?;
    let next = (rows.len() >= rows_max as usize).then(|| end.to_string());
    Ok(Json(Page { rows, next }))
}

async fn signal(session: CallerSession, InPath(at): InPath<SignalPath>) -> KnowledgeResponse<SignalDetails> {
    Ok(Json(session.services.knowledge.signal(at.signal).await?))
}

async fn stats(session: CallerSession) -> KnowledgeResponse<KnowledgeStats> {
    Ok(Json(session.services.knowledge.stats().await?))
}

async fn costs(session: CallerSession) -> KnowledgeResponse<Page<KindCost>> {
    let rows = session.services.knowledge.costs().await?;
    Ok(Json(Page { rows, next: None }))
}

async fn lessons(session: CallerSession, InPath(at): InPath<JobPath>) -> KnowledgeResponse<JobLessons> {
    Ok(Json(session.services.jobs.lessons(at.job_id).await?))
}

async fn query(
    session: CallerSession,
    InBody(query): InBody<KnowledgeQuery>,
) -> KnowledgeResponse<QueryAnswer> {
    Ok(Json(session.services.knowledge.query(query).await?))
}

async fn contribute(
    session: CallerSession,
    InBody(contribution): InBody<SignalContribution>,
) -> KnowledgeResponse<ContributionOutcome> {
    Ok(Json(session.services.teaching.contribute(contribution).await?))
}

async fn revoke(
    session: CallerSession,
    InBody(request): InBody<RevocationRequest>,
) -> KnowledgeResponse<RevocationImpact> {
    Ok(Json(session.services.teaching.revoke(request).await?))
}

/// Returns the export as `application/octet-stream`.
async fn export(session: CallerSession, InBytes(known): InBytes) -> Result<Vec<u8>, Problem> {
    Ok(session.services.knowledge.export(known.into()).await?)
}

async fn import(session: CallerSession, InBytes(export): InBytes) -> KnowledgeResponse<ImportOutcome> {
    Ok(Json(session.services.teaching.import(export.into()).await?))
}

#[cfg(test)]
mod tests;
