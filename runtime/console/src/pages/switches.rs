//! The operator's controls (pause, kill, draft and degrade) and their confirmation pages.

use anthill_contracts::fault::UserError;
use anthill_contracts::job::degradation::DegradationLevel;
use anthill_contracts::ports::operations::WorkScope;
use maud::{Html, html};

use crate::layout::PageContent;
use crate::site::invalid_request;
use crate::visit::Visit;
use crate::widgets::{select, tenant_field};

/// Renders the forms that lead to the confirmation pages.
pub(super) async fn forms(visit: &Visit) -> Html {
    let levels = DegradationLevel::ALL.map(|level| {
        (
            u8::from(level).to_string(),
            format!("{}: {}", u8::from(level), level.description()),
        )
    });
    html! { form.card #switches action="fleet/pause" {
        div.filters {
            label.wide { "Scope" input name="scope" value="all" list="scopes" required; }
            datalist #scopes { @for scope in ["all", "effects", "tenant:", "job:", "bundle:", "role:", "tool:", "provider:"] { option value=(scope) {} } }
            (tenant_field(visit, "all").await)
            (select("Level, for degrade", "level", "1", levels.iter().map(|(value, text)| (value.as_str(), text.as_str()))))
        }
        div.answers { @for (action, name) in [("pause", "Pause…"), ("kill", "Kill…"), ("draft", "Draft mode…"), ("degrade", "Degrade…")] {
            button formaction={ "fleet/" (action) } { (name) }
        } }
    } }
}

/// Renders the confirmation of an action; `None` if there is no such action.
pub(super) fn confirm(visit: &Visit, action: &str) -> Result<Option<PageContent>, UserError> {
    let mut scope: WorkScope = visit.query.get("scope").parse().map_err(invalid_request)?;
    let level = visit.query.get("level");
    let mut tenant = visit
        .me
        .tenant
        .as_ref()
        .map_or_else(|| visit.api.tenant.clone(), ToString::to_string);
    let action = if action == "pause" && scope == WorkScope::Draft {
        "draft"
    } else {
        action
    };
    let (verb, consequence) = match action {
        "pause" => ("Pause", "No new work starts in this scope. Calls in flight finish, and jobs pause until the hold is lifted.".to_owned()),
        "kill" => ("Kill", "Calls and programs in flight are aborted, and jobs pause until the hold is lifted. A write that is aborted may end up in doubt.".to_owned()),
        "lift" => ("Lift the hold on", "The jobs that wait for it continue at once, including their writes.".to_owned()),
        "draft" => {
            match std::mem::replace(&mut scope, WorkScope::Draft) {
                WorkScope::All | WorkScope::Draft => {}
                WorkScope::Tenant(named) => tenant = named.to_string(),
                _ => return Err(invalid_request("draft mode covers whole tenants: use the scope `all` or `tenant:NAME`")),
            }
            ("Switch to", "New jobs record their writes without executing them. Jobs that have started wait before their next write, until the hold is lifted.".to_owned())
        }
        "degrade" => {
            let level = level.parse::<u8>().ok().and_then(|level| DegradationLevel::try_from(level).ok()).ok_or_else(|| invalid_request("invalid level: expected 0 to 4"))?;
            let meanings: Vec<_> = DegradationLevel::ALL[usize::from(level != DegradationLevel::Usual)..=usize::from(u8::from(level))].iter().map(|level| level.description()).collect();
            (if level == DegradationLevel::Usual { "End the degradation of" } else { "Degrade" }, format!("Level {}: tasks that start from now on get {}.", u8::from(level), meanings.join(", ")))
        }
        _ => return Ok(None),
    };
    let back = match &scope {
        WorkScope::Job(job_id) if action != "lift" => format!("jobs/{job_id}"),
        _ => "fleet".to_owned(),
    };
    let content = html! { div.card.column {
        h1 { (verb) " " code { (scope) } @if tenant.is_empty() { " for all tenants?" } @else { " for tenant " (tenant) "?" } }
        p { (consequence) }
        (visit.form(&crate::site::url_with_query(&visit.path, &[("tenant", &tenant)]), html! {
            input type="hidden" name="scope" value=(scope);
            input type="hidden" name="level" value=(level);
            input type="hidden" name="then" value=(back);
            @if action != "lift" { label { "Reason, shown to those affected" input name="because" maxlength="500"; } }
            div.answers { button class=(if action == "kill" { "danger" } else { "primary" }) { "Confirm" } a.button href=(back) { "Back" } }
        }))
    } };
    Ok(Some(PageContent::non_live("Confirm", content)))
}
