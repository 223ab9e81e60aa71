//! Cards for items that need a person's response: approvals, effects in doubt, questions, budgets and stuck jobs.
//!
//! When a live update removes a card, it is disabled but stays in place, so that the next card does not move under the
//! pointer.

use anthill_contracts::fault::UserError;
use anthill_contracts::job::budget::{Dimension, Millis, Usd};
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::explanation::JobExplanation;
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::calls::{CallRow, CallView};
use anthill_contracts::ports::identity::{CallerRole, caller_id};
use anthill_contracts::ports::store::{JobRow, TaskRow};
use anthill_text::escape;
use anthill_text::line::shorten;
use maud::{Html, html};

use crate::site::url_with_query;
use crate::visit::Visit;
use crate::widgets::{job_link, message, reasons, render_loaded, short_id, text, time};

fn missing_permission(permission: &str) -> Html {
    html! { p.muted { "Answering this requires " (permission) "." } }
}

/// Renders a call with its exact arguments, and also returns the arguments as text.
fn render_call(view: &CallView, request: &Html) -> (Html, String) {
    let CallRow {
        tool,
        job_id,
        task_id,
        tenant,
        role,
        label,
        detail,
        rule,
        ..
    } = &view.row;
    let arguments = escape::indented(&view.arguments).join("\n");
    let markup = html! {
        h3 { "Call of " code { (tool) } @if let Some(label) = label { " for " (label) } }
        p.muted {
            (job_link(*job_id)) " · " a href={ "jobs/" (job_id) "/tasks/" (task_id) } { "transcript" }
            @if let Some(role) = role { " · role " (role) } " · tenant " (tenant) " · " (time(view.row.updated_at))
        }
        @if !detail.is_empty() { p { @if let Some(rule) = rule.as_ref().filter(|_| view.row.state == CallState::Waiting) { "Rule " code { (rule) } ": " } (detail) } }
        (request)
        h4 { "Arguments" }
        // Show the arguments in full, without truncation or scrolling, because the approval covers all of
        // them.
        pre.whole { (arguments) }
        @if let Some(reason) = &view.reason {
            h4 { "The agent's reason " span.muted { "(unverified)" } }
            blockquote { @for line in reason.lines() { (escape::line(line)) "\n" } }
        }
    };
    (markup, arguments)
}

pub(super) fn approval(visit: &Visit, view: &CallView, request: &Html) -> Html {
    let (Some(approval), (shown, arguments)) = (&view.row.approval, render_call(view, request)) else {
        return html! {};
    };
    let action = |verb: &str| format!("approvals/{}/{verb}", approval.approval_id);
    let is_me = |name: &String| caller_id(name) == caller_id(&visit.me.name);
    let approvers = &approval.terms.approvers;
    let bar = if !approvers.is_empty() && !approvers.iter().any(is_me) {
        Some(format!("Only these may approve it: {}.", approvers.join(", ")))
    } else if view.row.submitter.iter().any(is_me) && !visit.me.self_approval {
        Some("You submitted this job, so someone else must approve it. `policy.self_approval = true` lifts that rule.".to_owned())
    } else {
        None
    };
    html! {
        article.card id=(approval.approval_id) data-keep {
            (shown)
            p.muted {
                "Expires " (time(approval.terms.expires_at))
                @if approval.terms.quorum > 1 { " · " (approval.approved_by.len()) " of " (approval.terms.quorum) " approvals" }
                @if !approval.approved_by.is_empty() { " · approved by " (approval.approved_by.join(", ")) }
            }
            @if visit.me.approver {
                @if let Some(bar) = &bar { p.muted { (message(bar)) } }
                div.answers {
                    @if bar.is_none() {
                        @if !approval.approved_by.iter().any(is_me) { (visit.form(&action("approve"), html! { button.primary { "Approve" } })) }
                        details { summary.button { "Edit" } (visit.form(&action("approve"), html! {
                            label { "Arguments, as JSON" textarea.code name="arguments" rows=(arguments.lines().count().clamp(3, 20)) spellcheck="false" required { (arguments) } }
                            button.primary { "Approve with changes" }
                        })) }
                    }
                    details { summary.button { "Deny" } (visit.form(&action("deny"), html! {
                        label { "Reason, which the agent reads" input name="because" maxlength="2000" required; }
                        button.danger { "Deny the call" }
                    })) }
                }
            } @else { (missing_permission("the permission approver")) }
        }
    }
}

pub(super) fn effect_in_doubt(visit: &Visit, view: &CallView, request: &Html) -> Html {
    let findings = [
        ("done", "It took effect"),
        ("failed", "It had no effect: report a failure to the agent"),
        ("retry", "It had no effect: send it again"),
    ];
    html! {
        article.card id={ (view.row.call_id) "-" (view.row.sends) } data-keep {
            (render_call(view, request).0)
            p { "Check in the target system whether this write happened. Its idempotency key is " code { (view.row.call_id) } "." }
            @if visit.me.approver || visit.has_role(CallerRole::Operator) {
                (visit.form(&format!("effects/{}/resolve", view.row.call_id), html! {
                    fieldset {
                        legend { "What happened?" }
                        @for (value, meaning) in findings { label.choice { input type="radio" name="finding" value=(value) required; (meaning) } }
                    }
                    label { "How you know" input name="because" maxlength="2000"; }
                    label { "Result for the agent, if it took effect" input name="result"; }
                    button.primary { "Resolve" }
                }))
            } @else { (missing_permission("the permission approver or the role operator")) }
        }
    }
}

fn heading(job: &JobRow) -> Html {
    html! {
        h3 { a href={ "jobs/" (job.job_id) } { (job.name) } " " (short_id(job.job_id)) }
        p.muted { (shorten(&job.goal, 200)) " · tenant " (job.tenant) }
    }
}

pub(super) fn question(visit: &Visit, job: &JobRow, task: &TaskRow) -> Html {
    let Some(question) = &task.question else {
        return html! {};
    };
    html! {
        article.card id={ (task.task_id) "-" (task.attempt) } data-keep {
            (heading(job))
            blockquote { (question.text) }
            @for (node, output) in &question.about { h4 { "Output of " (node) } (text(output)) }
            @if let Some(until) = question.until { p.muted { "Answer by " (time(until)) } }
            @if visit.has_role(CallerRole::Developer) {
                (visit.form(&format!("jobs/{}/tasks/{}/answer", job.job_id, task.task_id), html! {
                    @if question.choices.is_empty() {
                        label { "Your answer" textarea name="text" rows="2" required {} }
                        button.primary { "Answer" }
                    } @else {
                        div.answers { @for choice in &question.choices { button name="text" value=(choice) { (choice) } } }
                    }
                }))
            } @else { (missing_permission("the role developer")) }
        }
    }
}

/// Renders a job that a budget or a fault has stopped.
pub(super) fn stopped_job(visit: &Visit, job: &JobRow, why: &Result<JobExplanation, UserError>) -> Html {
    let resume = format!("jobs/{}/resume", job.job_id);
    html! {
        article.card id={ (job.job_id) "-" (job.epoch) } data-keep {
            (heading(job))
            (render_loaded(why, reasons))
            @if visit.has_role(CallerRole::Developer) { div.answers {
                @match job.reason {
                    Some(ReasonCode::BudgetExhausted(dimension)) => (visit.form(&resume, raise_limit_fields(job, dimension))),
                    None | Some(ReasonCode::Held) => {},
                    Some(_) => (visit.form(&resume, html! { button.primary { "Resume" } })),
                }
                a.button href=(url_with_query("jobs/cancel", &[("job", &job.job_id.to_string())])) { "Cancel…" }
            } }
        }
    }
}

fn raise_limit_fields(job: &JobRow, dimension: Dimension) -> Html {
    let used = job.spent.get(dimension);
    let (used, example) = match dimension {
        Dimension::Usd => (Usd(used).to_string(), "such as 2.50"),
        Dimension::Wall => (Millis(used).to_string(), "such as 10m"),
        _ => (used.to_string(), ""),
    };
    html! {
        input type="hidden" name="dimension" value=(dimension);
        label { span { (message(&format!("New limit for `{dimension}` ({used} used)"))) } input name="limit" placeholder=(example) required; }
        button.primary { "Raise and resume" }
    }
}
