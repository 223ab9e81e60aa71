//! The transcript of a task, with the lessons that its agents were shown.

use anthill_api::Page;
use anthill_api::transcript::Transcript;
use anthill_contracts::fault::UserError;
use anthill_contracts::knowledge::report::SignalRow;
use anthill_contracts::ports::store::JobRow;
use maud::{Markup, html};

use super::knowledge::wording;
use super::verdict;
use crate::site::url;
use crate::visit::Visit;
use crate::widgets::{badge, cost, empty, job_link, section, short_id, stats, text, time};

pub(super) async fn content(visit: &Visit, job: &JobRow, task_id: &str) -> Result<Markup, UserError> {
    let path = format!("jobs/{}/tasks/{task_id}/transcript", job.job_id);
    let Transcript {
        task,
        lessons,
        control,
        restarts,
        steps,
        next,
    } = visit.api.get(&path, &[("from", visit.query.get("from"))]).await?;
    let api = visit.api.of_tenant(job.tenant.as_str());
    let mut shown = Vec::new();
    for signal in lessons {
        let found = api
            .get::<Page<SignalRow>>("knowledge/signals", &[("id", &signal.to_string())])
            .await;
        shown.push((signal, found.ok().and_then(|mut page| page.rows.pop())));
    }
    Ok(html! {
        h2 { "Task " (task.node) @if let Some(label) = &task.label { " · " (label) } }
        (stats(&[
            ("State", badge(task.status.as_str())),
            ("Role", html! { (task.role.as_deref().unwrap_or("none")) }),
            ("Cost", cost(&task.spent)),
            ("Score", html! { @match &task.score { Some(score) => { ((score.score_milli + 5) / 10) " %" }, None => span.muted { "not scored" } } }),
        ]))
        @if let Some(detail) = &task.detail { div.problem { p { (detail) } } }
        @if !restarts.is_empty() { (section("Restarts", html! { ol.card { @for reason in &restarts { li { (reason) } } } })) }
        (section("Lessons shown", html! {
            @if shown.is_empty() { p.muted { @if control { "None: the task was in the control group." } @else { "None." } } }
            @else { ul.card { @for (signal, row) in &shown { li {
                a href=(url(&format!("knowledge/{signal}"), &[("tenant", &api.tenant)])) { @match row { Some(row) => (wording(&row.body)), None => (short_id(signal)) } }
            } } } }
        }))
        (section("Transcript", html! {
            @for entry in &steps { article.card id=(entry.step.step_id) {
                h3 { "Step " (entry.step.seq) ": " (entry.title) }
                p.muted { (time(entry.step.at)) " · " (cost(&entry.step.cost)) }
                @for part in &entry.parts { details.part open[part.name != "system" && part.name != "assistant"] { summary { (part.name) } (text(&part.text)) } }
            } }
            @if let Some(reuse) = &task.reused { p { "The work was reused from " (job_link(reuse.job_id)) "." } }
            @else if steps.is_empty() { (empty("The task has recorded no model call or tool call.")) }
            @if let Some(next) = next { a.button href=(visit.changed(&visit.path, &[("from", &next.to_string())])) { "Later steps" } }
        }))
        @if task.status.is_terminal() && task.role.is_some() { (verdict::form(visit, job.job_id, Some(task.task_id))) }
    })
}
