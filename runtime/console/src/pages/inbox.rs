//! The home page, "Needs me": everything that is waiting for a person.

use anthill_api::Page;
use anthill_api::tree::JobTaskTree;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::blocker::Blocker;
use anthill_contracts::job::explanation::{JobExplanation, ReasonKind};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::calls::CallView;
use anthill_contracts::ports::services::JobView;
use anthill_contracts::ports::store::{JobRow, JobStatus};
use maud::{Html, html};

use super::{cards, requests};
use crate::layout::PageContent;
use crate::visit::Visit;
use crate::widgets::{holds_notice, job_link, problem, section};

/// Maximum number of cards of one kind.
const CARDS_MAX: usize = 25;

/// Maximum number of running jobs that are checked for problems. Those idle the longest are chosen.
const RUNNING_MAX: usize = 50;

/// The cards of one kind.
#[derive(Default)]
struct Cards {
    shown: Vec<Html>,
    has_more: bool,
    problem: Option<UserError>,
}

impl Cards {
    /// Returns whether another card fits, and sets `has_more` if not.
    fn check_capacity(&mut self) -> bool {
        self.has_more |= self.shown.len() >= CARDS_MAX;
        !self.has_more
    }
}

pub(super) async fn page(visit: &Visit) -> PageContent {
    let job: Option<JobId> = visit.query.get("job").parse().ok();
    let approvals = call_cards(visit, "approvals", "waiting", job, cards::approval).await;
    let doubts = call_cards(visit, "effects", "in_doubt", job, cards::effect_in_doubt).await;
    let mut of_jobs: [Cards; 3] = Default::default();
    let unchecked = add_jobs(visit, job, &mut of_jobs)
        .await
        .unwrap_or_else(|problem| {
            for cards in &mut of_jobs {
                cards.problem = Some(problem.clone());
            }
            false
        });
    let [questions, budgets, stuck] = of_jobs;
    let all = [
        ("Approvals", approvals),
        ("Effects in doubt", doubts),
        ("Questions", questions),
        ("Spent budgets", budgets),
        ("Stuck jobs", stuck),
    ];
    let total: usize = all.iter().map(|(_, cards)| cards.shown.len()).sum();
    let is_clear = total == 0 && !unchecked && all.iter().all(|(_, cards)| cards.problem.is_none());
    let content = html! {
        div.heading #heading {
            h1 { "Needs me" }
            @if let Some(job_id) = job { p { "Only " (job_link(job_id)) " · " a href="./" { "Show all" } } }
        }
        (holds_notice(visit).await)
        nav.stats #counts aria-label="Counts" { @for (title, cards) in &all {
            a.attention[!cards.shown.is_empty()] href={ (visit.link_with_query("", &[])) "#" (title.to_lowercase().replace(' ', "-")) } {
                span { (title) }
                strong { @if cards.problem.is_some() { "not loaded" } @else { (cards.shown.len()) @if cards.has_more { "+" } } }
            }
        } }
        div.inbox #inbox { @for (title, cards) in &all {
            (section(title, html! {
                @if let Some(error) = &cards.problem { (problem(error)) }
                @for card in &cards.shown { (card) }
                @if cards.has_more { p.muted { "More appear here as you answer these." } }
            }))
        } }
        @if unchecked { p.muted #unchecked { "There are too many open jobs to check them all for questions, budgets and faults. See " a href="jobs?state=paused" { "paused jobs" } "." } }
        @if is_clear { p.empty #clear { strong { "Nothing needs you." } br; "Approvals, questions and stuck jobs appear here as they happen. See " a href="jobs" { "all jobs" } "." } }
    };
    PageContent::live(
        if total == 0 {
            "Needs me".to_owned()
        } else {
            format!("({total}) Needs me")
        },
        content,
    )
}

async fn call_cards(
    visit: &Visit,
    path: &str,
    state: &str,
    job: Option<JobId>,
    card: fn(&Visit, &CallView, &Html) -> Html,
) -> Cards {
    let job = job.map_or_default(|job_id| job_id.to_string());
    let limit = CARDS_MAX.to_string();
    match visit
        .api
        .get::<Page<CallView>>(path, &[("state", state), ("job_id", &job), ("limit", &limit)])
        .await
    {
        Ok(page) => {
            let mut shown = Vec::new();
            let mut batches = requests::Batches::new();
            for call in &page.rows {
                let request = requests::behind(&visit.api, &call.row, &mut batches).await;
                shown.push(card(visit, call, &request));
            }
            Cards {
                shown,
                has_more: page.next.is_some(),
                problem: None,
            }
        }
        Err(problem) => Cards {
            problem: Some(problem),
            ..Cards::default()
        },
    }
}

/// Returns the open jobs to check, oldest first, and whether there are more.
async fn open_jobs(visit: &Visit, job: Option<JobId>) -> Result<(Vec<JobRow>, bool), UserError> {
    if let Some(job_id) = job {
        return Ok((
            vec![
                visit
                    .api
                    .get::<JobView>(&format!("jobs/{job_id}"), &[])
                    .await?
                    .row,
            ],
            false,
        ));
    }
    let list = async |state| {
        visit
            .api
            .get::<Page<JobView>>("jobs", &[("state", state), ("calls", "false"), ("limit", "1000")])
            .await
    };
    let paused = list("paused").await?;
    let mut running = list("running").await?.rows;
    let has_more = paused.next.is_some() || running.len() > RUNNING_MAX;
    running.sort_by_key(|job| job.row.updated_at);
    let mut jobs: Vec<JobRow> = running
        .into_iter()
        .take(RUNNING_MAX)
        .chain(paused.rows)
        .map(|job| job.row)
        .collect();
    jobs.sort_by_key(|job| job.job_id);
    Ok((jobs, has_more))
}

/// Adds the cards of open jobs, and returns whether some jobs were not checked.
async fn add_jobs(
    visit: &Visit,
    job: Option<JobId>,
    [questions, budgets, stuck]: &mut [Cards; 3],
) -> Result<bool, UserError> {
    let (jobs, mut has_more) = open_jobs(visit, job).await?;
    for job in jobs.iter().filter(|job| !job.status.is_terminal()) {
        let explain = async || {
            visit
                .api
                .get::<JobExplanation>(&format!("jobs/{}/why", job.job_id), &[])
                .await
        };
        let mut may_ask = matches!(
            job.reason,
            Some(ReasonCode::Unanswered | ReasonCode::AwaitingApproval | ReasonCode::EffectInDoubt)
        );
        let cards = match (job.reason, job.obstacle.as_deref()) {
            _ if job.status == JobStatus::Running => {
                let Ok(why) = explain().await.map_err(|problem| stuck.problem = Some(problem)) else {
                    continue;
                };
                let has =
                    |kinds: &[ReasonKind]| why.reasons.iter().any(|reason| kinds.contains(&reason.kind));
                may_ask = has(&[ReasonKind::Question]);
                if !why.moves
                    && has(&[
                        ReasonKind::Broken,
                        ReasonKind::SetAside,
                        ReasonKind::Fault,
                        ReasonKind::Left,
                        ReasonKind::Provider,
                        ReasonKind::Worker,
                        ReasonKind::Silent,
                    ])
                    && stuck.check_capacity()
                {
                    stuck.shown.push(cards::stopped_job(visit, job, &Ok(why)));
                }
                None
            }
            (Some(ReasonCode::BudgetExhausted(_)), _) | (_, Some(Blocker::Budget(_))) => Some(&mut *budgets),
            // An operator paused the job on purpose.
            (_, Some(Blocker::Hold(_))) => None,
            (_, Some(Blocker::Other(why))) if why.contains(Blocker::DRAFT_MODE) => None,
            _ => (!may_ask).then_some(&mut *stuck),
        };
        if let Some(cards) = cards
            && cards.check_capacity()
        {
            cards.shown.push(cards::stopped_job(visit, job, &explain().await));
        }
        // A job that is paused for another reason, such as an approval, may also have a question. Such jobs
        // are checked only if there are at most `RUNNING_MAX` open jobs.
        let is_checked =
            job.reason.is_none_or(|reason| reason == ReasonCode::Unanswered) || jobs.len() <= RUNNING_MAX;
        has_more |= may_ask && !is_checked;
        if may_ask && is_checked && questions.check_capacity() {
            let tree = visit
                .api
                .get::<JobTaskTree>(&format!("jobs/{}/tree", job.job_id), &[("only", "asking")])
                .await;
            for task in tree
                .map_err(|problem| questions.problem = Some(problem))
                .unwrap_or_default()
                .tasks
            {
                if questions.check_capacity() {
                    questions.shown.push(cards::question(visit, job, &task));
                }
            }
        }
    }
    Ok(has_more)
}
