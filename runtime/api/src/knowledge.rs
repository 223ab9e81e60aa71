//! Routes for lessons and signals.

use anthill_contracts::knowledge::external::{
    Consolidation, LessonProposal, OutcomeReport, OutcomeResponse, Pin, Proposed, RecallQuery, Recalled,
};
use anthill_contracts::knowledge::report::{
    ContributionOutcome, ImportOutcome, KnowledgeQuery, KnowledgeStats, QueryAnswer, Reach,
    RevocationRequest, SignalContribution, SignalFilter, SignalLife, SignalRow,
};
use anthill_contracts::knowledge::usage::{JobLessons, KindCost};
use anthill_contracts::ports::identity::Role;
use axum::Json;

use crate::extract::{InBody, InBytes, InPath, InQuery, Session};
use crate::problem::Problem;
use crate::route::Route;
use crate::wire::{JobPath, OCTETS, Page, SignalPath};

/// The maximum size of an export in a request body.
const EXPORT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The default number of signals on a page.
const SIGNALS_USUAL: u32 = 50;

const SIGNALS: &str = "/v1/knowledge/signals";

type Answer<T> = Result<Json<T>, Problem>;

pub(crate) fn routes() -> Vec<Route> {
    lesson_routes().into_iter().chain(signal_routes()).collect()
}

fn lesson_routes() -> [Route; 5] {
    let developer = Role::Developer;
    let operator = Role::Operator;
    [
        Route::post(
            "/v1/knowledge/recall",
            developer,
            "Get lessons and a receipt for a task",
            recall,
        )
        .takes::<RecallQuery>()
        .answers::<Recalled>(),
        Route::post(
            "/v1/knowledge/outcome",
            developer,
            "Report the outcome of a receipt's task",
            outcome,
        )
        .takes::<OutcomeReport>()
        .answers::<OutcomeResponse>(),
        Route::post(
            "/v1/knowledge/propose",
            developer,
            "Propose a lesson from a receipt's task",
            propose,
        )
        .takes::<LessonProposal>()
        .answers::<Proposed>(),
        Route::post("/v1/knowledge/pins", operator, "Pin or unpin a lesson", pin).takes::<Pin>(),
        Route::post(
            "/v1/knowledge/consolidate",
            operator,
            "Start jobs that merge near-duplicate lessons",
            consolidate,
        )
        .answers::<Consolidation>(),
    ]
}

fn signal_routes() -> Vec<Route> {
    vec![
        Route::get(
            SIGNALS,
            Role::Viewer,
            "List signals, strongest evidence first",
            signals,
        )
        .query::<SignalFilter>()
        .answers::<Page<SignalRow>>(),
        Route::post(SIGNALS, Role::Developer, "Add a signal", contribute)
            .takes::<SignalContribution>()
            .answers::<ContributionOutcome>(),
        Route::get(
            "/v1/knowledge/signals/{signal}",
            Role::Viewer,
            "Show the history of a signal",
            signal,
        )
        .answers::<SignalLife>(),
        Route::get(
            "/v1/knowledge/stats",
            Role::Viewer,
            "Show statistics on how much the knowledge helps",
            stats,
        )
        .answers::<KnowledgeStats>(),
        Route::get(
            "/v1/knowledge/costs",
            Role::Viewer,
            "Show the calls and tokens of checked work, with lessons and in the control group",
            costs,
        )
        .answers::<Page<KindCost>>(),
        Route::get(
            "/v1/jobs/{job_id}/lessons",
            Role::Viewer,
            "Show the lessons that a job has learned and used",
            lessons,
        )
        .answers::<JobLessons>(),
        Route::post(
            "/v1/knowledge/query",
            Role::Viewer,
            "Show which signals a run would receive now, and why the others are excluded",
            query,
        )
        .takes::<KnowledgeQuery>()
        .answers::<QueryAnswer>(),
        Route::post(
            "/v1/knowledge/revocations",
            Role::Operator,
            "Revoke signals and everything derived from them",
            revoke,
        )
        .takes::<RevocationRequest>()
        .answers::<Reach>(),
        Route::post(
            "/v1/knowledge/export",
            Role::Viewer,
            "Export portable knowledge, omitting the contents of an older export sent in the body",
            export,
        )
        .takes_bytes(OCTETS, EXPORT_BYTES_MAX)
        .answers_bytes(OCTETS),
        Route::post(
            "/v1/knowledge/import",
            Role::Operator,
            "Import knowledge exported by another installation; requires access to all tenants",
            import,
        )
        .takes_bytes(OCTETS, EXPORT_BYTES_MAX)
        .answers::<ImportOutcome>(),
    ]
}

async fn recall(session: Session, InBody(query): InBody<RecallQuery>) -> Answer<Recalled> {
    Ok(Json(session.colony.teaching.recall(query).await?))
}

async fn outcome(session: Session, InBody(report): InBody<OutcomeReport>) -> Answer<OutcomeResponse> {
    Ok(Json(session.colony.teaching.outcome(report).await?))
}

async fn propose(session: Session, InBody(proposal): InBody<LessonProposal>) -> Answer<Proposed> {
    Ok(Json(session.colony.teaching.propose(proposal).await?))
}

async fn pin(session: Session, InBody(pin): InBody<Pin>) -> Result<(), Problem> {
    Ok(session.colony.teaching.pin(pin).await?)
}

async fn consolidate(session: Session) -> Answer<Consolidation> {
    Ok(Json(session.colony.teaching.consolidate().await?))
}

async fn signals(session: Session, InQuery(filter): InQuery<SignalFilter>) -> Answer<Page<SignalRow>> {
    let rows_max = filter.limit.unwrap_or(SIGNALS_USUAL);
    let end = filter.from.unwrap_or(0).saturating_add(rows_max);
    let filter = SignalFilter {
        limit: Some(rows_max),
        ..filter
    };
    let rows = session.colony.knowledge.signals(filter).await?;
    let next = (rows.len() >= rows_max as usize).then(|| end.to_string());
    Ok(Json(Page { rows, next }))
}

async fn signal(session: Session, InPath(at): InPath<SignalPath>) -> Answer<SignalLife> {
    Ok(Json(session.colony.knowledge.signal(at.signal).await?))
}

async fn stats(session: Session) -> Answer<KnowledgeStats> {
    Ok(Json(session.colony.knowledge.stats().await?))
}

async fn costs(session: Session) -> Answer<Page<KindCost>> {
    let rows = session.colony.knowledge.costs().await?;
    Ok(Json(Page { rows, next: None }))
}

async fn lessons(session: Session, InPath(at): InPath<JobPath>) -> Answer<JobLessons> {
    Ok(Json(session.colony.jobs.lessons(at.job_id).await?))
}

async fn query(session: Session, InBody(query): InBody<KnowledgeQuery>) -> Answer<QueryAnswer> {
    Ok(Json(session.colony.knowledge.query(query).await?))
}

async fn contribute(
    session: Session,
    InBody(contribution): InBody<SignalContribution>,
) -> Answer<ContributionOutcome> {
    Ok(Json(session.colony.teaching.contribute(contribution).await?))
}

async fn revoke(session: Session, InBody(request): InBody<RevocationRequest>) -> Answer<Reach> {
    Ok(Json(session.colony.teaching.revoke(request).await?))
}

/// Returns the export as `application/octet-stream`.
async fn export(session: Session, InBytes(known): InBytes) -> Result<Vec<u8>, Problem> {
    Ok(session.colony.knowledge.export(known.into()).await?)
}

async fn import(session: Session, InBytes(export): InBytes) -> Answer<ImportOutcome> {
    Ok(Json(session.colony.teaching.import(export.into()).await?))
}

#[cfg(test)]
mod tests;
