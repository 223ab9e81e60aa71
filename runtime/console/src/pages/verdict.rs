//! The form for a verdict on a job or a task.

use anthill_contracts::id::{JobId, TaskId};
use anthill_contracts::ports::identity::CallerRole;
use maud::{Html, html};

use crate::visit::Visit;
use crate::widgets::section;

/// Renders the form, for people who may submit it.
pub(super) fn form(visit: &Visit, job_id: JobId, task_id: Option<TaskId>) -> Html {
    let fields = html! {
        @if let Some(task_id) = task_id {
            p.muted { "Replaces a check's score, or an earlier verdict together with its answer and comment. An answer or a comment becomes a lesson for similar tasks." }
            input type="hidden" name="task_id" value=(task_id);
            label { "Right answer (optional)" textarea name="answer" rows="1" {} }
        } @else {
            p.muted { "Applies to every finished task without a verdict of its own. A comment becomes a lesson for similar tasks." }
        }
        label { "Comment (optional)" textarea name="comment" rows="2" {} }
        div.answers { @for (rating, name) in [("good", "Good"), ("bad", "Bad"), ("harmful", "Harmful")] {
            button name="rating" value=(rating) { (name) }
        } }
    };
    html! { @if visit.has_role(CallerRole::Developer) {
        (section("Verdict", html! { div.card { (visit.form(&format!("jobs/{job_id}/verdict"), fields)) } }))
    } }
}
