//! Rollouts: the stage of each, both versions side by side, and the shadow report.

use anthill_contracts::id::TenantId;
use anthill_contracts::ports::identity::CallerRole;
use anthill_contracts::ports::rollouts::{
    RollbackEvidence, Rollout, RolloutStage, RolloutTally, ShadowReport,
};
use maud::{Html, html};

use crate::layout::PageContent;
use crate::site::url_with_query;
use crate::visit::Visit;
use crate::widgets::{badge, empty, job_link, problem, render_loaded, sentence, table, time};

/// Maximum number of listed live jobs that differ from their shadow.
const PAIRS_MAX: usize = 20;

pub(super) async fn page(visit: &Visit) -> PageContent {
    let content = match visit.api.rows::<Rollout>("rollouts").await {
        Err(error) => problem(&error),
        Ok(rollouts) if rollouts.is_empty() => empty(
            "No bundle has had a rollout. Push a new version, and run `anthill bundle rollout start NAME`.",
        ),
        Ok(mut rollouts) => {
            rollouts.sort_by_key(|rollout| (!rollout.is_active(), std::cmp::Reverse(rollout.started_at)));
            html! { @for rollout in &rollouts { (card(visit, rollout).await) } }
        }
    };
    PageContent::live("Rollouts", html! { h1 { "Rollouts" } (content) })
}

async fn card(visit: &Visit, rollout: &Rollout) -> Html {
    let tenant = rollout.tenant.as_ref().map_or("", TenantId::as_str);
    let path = format!("bundles/{}/rollout", rollout.bundle);
    let may_steer = visit.has_role(if tenant.is_empty() {
        CallerRole::Operator
    } else {
        CallerRole::Developer
    });
    let is_in_shadow = matches!(rollout.stages.get(rollout.stage), Some(RolloutStage::Shadow(_)));
    let action = |verb: &str| url_with_query(&format!("{path}/{verb}"), &[("tenant", tenant)]);
    html! {
        section.card id={ "rollout-" (tenant) "-" (rollout.bundle) } {
            h2 { (rollout.stable) " → " (rollout.candidate) " " (badge(rollout.state.as_str())) }
            p.muted { @if !tenant.is_empty() { "Tenant " (tenant) " · " } "started by " (rollout.by) ", " (time(rollout.started_at)) }
            p { "Stages: " @for (position, stage) in rollout.stages.iter().enumerate() {
                @if position > 0 { " → " }
                @if position == rollout.stage { strong aria-current="step" { (stage) } } @else { span.muted { (stage) } }
            } }
            p { (sentence(&rollout.status_message())) "." }
            @if !is_in_shadow {
                (versions(rollout, [rollout.of_stable, rollout.of_candidate]))
                p.muted { "Evidence against the candidate; " (RollbackEvidence::THRESHOLD) " triggers a rollback"
                    @for evidence in &rollout.evidence { " · " (evidence.trigger.words()) " " (format!("{:.1}", evidence.value)) }
                }
            } @else if may_steer {
                (render_loaded(&visit.api.for_tenant(tenant).get(&format!("{path}/shadow"), &[]).await, |report| shadows(rollout, report)))
            }
            @if may_steer && rollout.is_active() {
                div.answers {
                    (visit.form(&action("advance"), html! { button { "Advance now" } }))
                    details { summary { "Abort…" } (visit.form(&action("abort"), html! {
                        p { "New jobs run on the stable version, and what the candidate taught is withdrawn." }
                        label { "Reason" input name="because" maxlength="500"; }
                        button.danger { "Abort" }
                    })) }
                }
            }
        }
    }
}

fn versions(rollout: &Rollout, tallies: [RolloutTally; 2]) -> Html {
    let [stable, candidate] = tallies.map(|tally| tally.figures());
    let rows = html! { @for (position, name) in RolloutTally::FIGURES.iter().enumerate() {
        tr { td { (name) } td.number { (stable[position]) } td.number { (candidate[position]) } }
    } };
    table(
        &[
            "Figure",
            &format!("#{}", rollout.stable),
            &format!("#{}", rollout.candidate),
        ],
        rows,
        "",
    )
}

fn shadows(rollout: &Rollout, report: &ShadowReport) -> Html {
    let rows = html! { @for pair in report.differing().into_iter().take(PAIRS_MAX) {
        tr {
            td { (job_link(pair.live.job_id)) }
            @for side in [&pair.live, &pair.shadow] {
                td.text { (badge(side.status.as_str())) @for effect in &side.effects { div { code { (effect) } } } }
            }
            td.text { (pair.problem.as_deref().unwrap_or_default()) }
        }
    } };
    html! {
        (versions(rollout, [report.live, report.shadow]))
        p { (sentence(&report.summary())) "." }
        (table(&["Job", "Live", "Shadow", "Rejection"], rows, "No shadow differs from its live job."))
    }
}
