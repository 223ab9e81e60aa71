//! Renders the page of `anthill top`, for a screen of a given size or as plain text.
//!
//! Lines are fully formatted here, so that both forms have the same content. Colour never carries information on its
//! own.

use anthill_contracts::job::explanation::JobExplanation;
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::fleet::FleetNode;
use anthill_contracts::ports::operations::{DaemonHealth, TenantRow};
use anthill_contracts::ports::services::JobView;
use anthill_contracts::ports::store::{JobStatus, TaskRow};
use ratatui::layout::Rect;
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span, Text};

use super::attention::{AttentionItem, format_reason, qualified_name};
use super::poll::{JobDetails, JobPage};
use super::state::{DaemonSnapshot, InputMode, TopState, TopView};
use super::table::{self, Column, RenderSize, StyledRow, truncate};
use crate::commands::{job, node, tenant};
use crate::invocation::CliInvocation;
use crate::{display, view};

/// The maximum number of lines in the attention summary above the other lists.
const ATTENTION_LINES_MAX: usize = 4;

/// The line width of the plain-text page, to which its tables are truncated.
const PLAIN_WIDTH: usize = 160;

const HELP: [&str; 15] = [
    "",
    "  Up, Down, j, k      select a row; its last column is shown in full below",
    "  Page Up, Page Down  move ten rows; past the last row, load the next page",
    "  Home                go to the first row",
    "  Enter               open the selected job: its tasks, and why it is blocked",
    "  Esc                 close the job",
    "  1 2 3 4, Tab        switch view: needs attention, jobs, tenants, fleet",
    "  f                   cycle the job state filter",
    "  /                   search jobs by name, tenant or ID",
    "  q, Ctrl-C           quit; jobs keep running",
    "",
    "  `!` marks items that need attention.",
    "  IDLE is the time since a job last wrote to its journal.",
    "",
    "  Press any key to close this help.",
];

const TASK_COLUMNS: [Column; 8] = [
    Column::left("TASK", 24, 34),
    Column::left("STATE", 10, 10),
    Column::right("TRY", 0, 3),
    Column::right("TIME", 0, 6),
    Column::right("TOKENS", 9, 11),
    Column::right("COST", 7, 8),
    Column::left("MODEL", 22, 26),
    Column::left("REASON", 0, 1),
];

const TENANT_COLUMNS: [Column; 8] = [
    Column::left("TENANT", 14, 20),
    Column::right("JOBS", 5, 7),
    Column::right("AGENTS", 6, 7),
    Column::right("WAITING", 7, 7),
    Column::right("TODAY", 8, 9),
    Column::right("MONTH", 9, 10),
    Column::right("TOKENS TODAY", 0, 13),
    Column::left("BUDGET", 1, 1),
];

const NODE_COLUMNS: [Column; 7] = [
    Column::left("NODE", 16, 24),
    Column::left("STATE", 8, 8),
    Column::right("ROUND TRIP", 10, 10),
    Column::right("LAG", 7, 7),
    Column::left("ADDRESS", 0, 24),
    Column::left("VERSION", 0, 10),
    Column::left("PROBLEM", 1, 1),
];

/// Returns the columns of the job table. A narrow screen shows the tenant column only if the jobs belong to
/// several tenants, because names may then be ambiguous.
fn job_columns(page: &JobPage) -> [Column; 8] {
    let mut tenants = page.jobs.iter().map(|job| &job.row.tenant);
    let first = tenants.next();
    let tenant_width = if tenants.all(|tenant| Some(tenant) == first) {
        0
    } else {
        9
    };
    [
        Column::left("NAME", 16, 28),
        Column::left("TENANT", tenant_width, 12),
        Column::left("STATE", 9, 9),
        Column::right("TASKS", 9, 11),
        Column::right("COST", 7, 8),
        Column::right("TOKENS", 0, 11),
        Column::right("IDLE", 6, 6),
        Column::left("WHY", 1, 1),
    ]
}

/// Renders the page for a screen of size `area`.
pub(super) fn render(state: &TopState, area: Rect) -> Text<'static> {
    let width = usize::from(area.width);
    let height = usize::from(area.height);
    let mut lines = header(state, width);
    if state.mode == InputMode::Help {
        lines.extend(HELP.map(Line::from));
    } else {
        if state.open.is_none() && state.view != TopView::Attention {
            lines.extend(attention_summary(state, width));
        }
        let height = height.saturating_sub(lines.len() + 1);
        lines.extend(body(state, RenderSize { width, height }));
    }
    lines.resize(height.saturating_sub(1), Line::default());
    lines.push(footer(state));
    Text::from(lines)
}

/// Renders the page as plain text of unlimited height: attention items, jobs, tenants and nodes.
pub(super) fn render_plain(snapshot: &DaemonSnapshot, page: &JobPage) -> Vec<String> {
    let room = RenderSize {
        width: PLAIN_WIDTH,
        height: usize::MAX,
    };
    let mut lines = vec![Line::from(title(snapshot))];
    lines.extend(snapshot.attention.iter().map(format_item).map(Line::from));
    let tenant_rows = snapshot.report.tenants.as_deref();
    let node_rows = snapshot.report.nodes.as_deref();
    let job_columns = job_columns(page);
    for (columns, rows) in [
        (&job_columns[..], Some(job_cells(page, snapshot.polled_at))),
        (&TENANT_COLUMNS[..], tenant_rows.ok().map(tenant_cells)),
        (&NODE_COLUMNS[..], node_rows.ok().map(node_cells)),
    ] {
        let Some(rows) = rows else { continue };
        lines.push(Line::default());
        lines.extend(table::render_table(columns, rows, None, room));
    }
    lines
        .into_iter()
        .map(|line| line.to_string().trim_end().to_owned())
        .collect()
}

/// Renders the daemon's status and the tab bar.
fn header(state: &TopState, width: usize) -> Vec<Line<'static>> {
    let text = state.snapshot.as_ref().map(title);
    let text = text.unwrap_or_else(|| "anthill: connecting to the daemon".to_owned());
    let mut lines = vec![Line::from(truncate(&text, width)), tab_bar(state)];
    if let Some(away) = &state.outage {
        let since = display::timestamp(away.since).split_off(11);
        let text = format!(
            "! NO RESPONSE since {since}, retrying every second: {}",
            away.last_error
        );
        lines.push(Line::styled(truncate(&text, width), (Color::Red, Modifier::BOLD)));
    }
    lines
}

fn title(snapshot: &DaemonSnapshot) -> String {
    let DaemonHealth {
        version, up_ms, jobs, ..
    } = &snapshot.report.health;
    let tenants = snapshot.report.tenants.as_deref().unwrap_or_default();
    let today: u64 = tenants.iter().map(|row| row.today.usd_micro).sum();
    // In a cluster, the health report counts only one node's jobs, while the tenant rows count all of them.
    let jobs = (*jobs).max(tenants.iter().map(|row| row.jobs).sum());
    format!(
        "anthill {version}  up {}  {} running  {} today  {} UTC",
        display::duration(*up_ms),
        display::count_with_noun(jobs, "job"),
        format_cost(today),
        display::timestamp(snapshot.polled_at).split_off(11),
    )
}

/// Renders the names of the views, with the current one in brackets.
fn tab_bar(state: &TopState) -> Line<'static> {
    let needs = state.snapshot.as_ref().map_or(0, |told| told.attention.len());
    let named = TopView::ALL.map(|view| {
        let name = match view {
            TopView::Attention => format!("1 needs attention: {needs}"),
            TopView::Jobs => "2 jobs".to_owned(),
            TopView::Tenants => "3 tenants".to_owned(),
            TopView::Nodes => "4 fleet".to_owned(),
        };
        if view == state.view {
            Span::styled(format!("[{name}] "), Modifier::BOLD)
        } else {
            Span::from(format!(" {name}  "))
        }
    });
    Line::from(Vec::from(named))
}

/// Renders the first attention items, one line each.
fn attention_summary(state: &TopState, width: usize) -> Vec<Line<'static>> {
    let needs = state.snapshot.as_ref().map(|told| told.attention.as_slice());
    let needs = needs.unwrap_or_default();
    let shown = if needs.len() > ATTENTION_LINES_MAX {
        ATTENTION_LINES_MAX - 1
    } else {
        ATTENTION_LINES_MAX
    };
    let lines = needs.iter().take(shown).map(format_item);
    let more = needs.len().saturating_sub(shown);
    let more = (more > 0).then(|| format!("! and {more} more; press 1 to list them"));
    lines
        .chain(more)
        .map(|line| Line::styled(truncate(&line, width), Color::Yellow))
        .collect()
}

fn format_item(item: &AttentionItem) -> String {
    format!(
        "! {}: {}",
        display::sanitize_line(&item.about),
        display::sanitize_line(&item.text)
    )
}

/// Renders the details of the job that the user has opened, or the current list if no job is opened.
fn body(state: &TopState, size: RenderSize) -> Vec<Line<'static>> {
    let cursor = Some(state.selected_row());
    if let Some(open) = &state.open {
        return match &open.job {
            Some(job) => job_details(job, &state.call, cursor, size),
            None => vec![Line::from("loading the job")],
        };
    }
    let Some(told) = &state.snapshot else {
        return Vec::new();
    };
    let listed = match state.view {
        TopView::Attention => return attention_list(&told.attention, state.selected_row(), size),
        TopView::Jobs => match &state.jobs {
            Some(page) => Ok(table::render_table(
                &job_columns(page),
                job_cells(page, told.polled_at),
                cursor,
                size,
            )),
            None => return vec![Line::from("loading jobs")],
        },
        TopView::Tenants => {
            let rows = told.report.tenants.as_ref();
            rows.map(|rows| table::render_table(&TENANT_COLUMNS, tenant_cells(rows), cursor, size))
        }
        TopView::Nodes => {
            let rows = told.report.nodes.as_ref();
            rows.map(|rows| table::render_table(&NODE_COLUMNS, node_cells(rows), cursor, size))
        }
    };
    listed.unwrap_or_else(|problem| {
        let told = state.call.message_and_remedy(problem);
        let lines = told.iter().flat_map(|text| table::wrap(text, size.width));
        lines.map(Line::from).collect()
    })
}

/// Renders all attention items in full. If they do not fit, the list starts at the selected one.
fn attention_list(needs: &[AttentionItem], mark: usize, size: RenderSize) -> Vec<Line<'static>> {
    let mut lines: Vec<Line<'static>> = Vec::new();
    let mut begin = 0;
    for (place, need) in needs.iter().enumerate() {
        if place == mark {
            begin = lines.len();
        }
        let style = if place == mark {
            Modifier::BOLD
        } else {
            Modifier::empty()
        };
        let wrapped = table::wrap(&format_item(need), size.width.saturating_sub(4));
        let signs = [if place == mark { "> " } else { "  " }].into_iter();
        for (sign, line) in signs.chain(std::iter::repeat("    ")).zip(wrapped) {
            lines.push(Line::styled(format!("{sign}{line}"), style));
        }
    }
    if needs.is_empty() {
        lines.push(Line::from("  nothing needs attention"));
    }
    if lines.len() > size.height {
        lines.drain(..begin);
    }
    lines
}

/// Renders a job, the reasons why it is blocked, and its tasks.
fn job_details(
    job: &JobDetails,
    call: &CliInvocation,
    mark: Option<usize>,
    size: RenderSize,
) -> Vec<Line<'static>> {
    let row = &job.view.row;
    let about = format!(
        "{} `{}` {}: {} of {}, {}, {} tokens",
        row.job_id,
        qualified_name(row),
        job::job_status_label(&job.view),
        display::count(row.tasks_succeeded),
        display::count_with_noun(row.tasks, "task"),
        format_cost(row.spent.usd_micro),
        display::count(row.spent.tokens_in + row.spent.tokens_out),
    );
    let mut lines: Vec<Line<'static>> = table::wrap(&about, size.width)
        .into_iter()
        .map(|line| Line::styled(line, Modifier::BOLD))
        .collect();
    let reasons = job.why.reasons.iter();
    let reasons = reasons.map(|reason| format!("- {}", format_reason(reason, call)));
    let reasons = reasons.flat_map(|reason| table::wrap(&reason, size.width));
    // Leave space for the tasks.
    lines.extend(reasons.map(Line::from).take(size.height / 2));
    let height = size.height.saturating_sub(lines.len());
    lines.extend(table::render_table(
        &TASK_COLUMNS,
        task_cells(job),
        mark,
        RenderSize { height, ..size },
    ));
    lines
}

/// Renders the key hints for the current view.
fn footer(state: &TopState) -> Line<'static> {
    let search = &state.search;
    if state.mode == InputMode::Search {
        return Line::from(format!("search: {search}_   Enter apply  Esc cancel"));
    }
    let states = state.filter.map_or("all", JobStatus::as_str);
    let search = if search.is_empty() {
        String::new()
    } else {
        format!(" {search}")
    };
    let text = match (&state.open, state.view) {
        (Some(_), _) => "Up/Down select  Esc back  ? help  q quit".to_owned(),
        (None, TopView::Jobs) => {
            format!("Up/Down select  Enter open  f state: {states}  / search{search}  ? help  q quit")
        }
        (None, TopView::Attention) => "Up/Down select  Enter open  Tab next view  ? help  q quit".to_owned(),
        (None, TopView::Tenants | TopView::Nodes) => {
            "Up/Down select  Tab next view  ? help  q quit".to_owned()
        }
    };
    Line::styled(text, Modifier::DIM)
}

fn job_cells(page: &JobPage, now: Timestamp) -> Vec<StyledRow> {
    let cells = |view: &JobView| {
        let row = &view.row;
        let texts = vec![
            row.name.clone(),
            row.tenant.to_string(),
            job::job_status_label(view).to_owned(),
            format!("{}/{}", row.tasks_succeeded, row.tasks),
            format_cost(row.spent.usd_micro),
            display::count(row.spent.tokens_in + row.spent.tokens_out),
            format_duration(now.0.saturating_sub(row.updated_at.0)),
            blocked_reason(view, &page.whys),
        ];
        let colour = match row.status {
            JobStatus::Paused => Color::Yellow,
            JobStatus::Failed => Color::Red,
            JobStatus::Succeeded => Color::Green,
            JobStatus::Running | JobStatus::Cancelled => Color::Reset,
        };
        (texts, Style::from(colour))
    };
    page.jobs.iter().map(cells).collect()
}

/// Returns why a job is blocked. Prefers the job's explanation in `whys` to the reason recorded in its journal.
fn blocked_reason(view: &JobView, whys: &[JobExplanation]) -> String {
    let row = &view.row;
    let asked = whys.iter().find(|why| why.job_id == row.job_id);
    let deepest = asked.and_then(|why| why.reasons.first());
    let told = deepest.map(|reason| &reason.text).or(row.detail.as_ref());
    told.cloned()
        .or_else(|| job::status_reason(view))
        .unwrap_or_default()
}

fn task_cells(job: &JobDetails) -> Vec<StyledRow> {
    let cells = |(name, task): (String, &TaskRow)| {
        let time = task.started_at.zip(task.ended_at);
        let default = job.model.as_ref().filter(|_| task.spent.tokens_in > 0);
        let model = task.model.as_ref().or(default);
        let reason = task.reason.map(|reason| reason.to_string());
        let parked = job
            .parked
            .get(&task.task_id)
            .filter(|_| !task.status.is_terminal());
        let (state, detail) = match parked {
            Some(call) => (
                "waiting".to_owned(),
                Some(view::call::state_label(*call).to_owned()),
            ),
            None => (job::task_status_label(&job.view, task), task.detail.clone()),
        };
        let texts = vec![
            name,
            state,
            task.attempt.to_string(),
            time.map_or_default(|(start, end)| format_duration(end.0.saturating_sub(start.0))),
            display::count(task.spent.tokens_in + task.spent.tokens_out),
            format_cost(task.spent.usd_micro),
            model.map_or_default(ToString::to_string),
            detail.or(reason).unwrap_or_default(),
        ];
        let colour = match task.status {
            TaskStatus::Failed => Color::Red,
            TaskStatus::Running => Color::Cyan,
            TaskStatus::Succeeded => Color::Green,
            TaskStatus::Pending | TaskStatus::Cancelled | TaskStatus::Skipped => Color::Reset,
        };
        (texts, Style::from(colour))
    };
    task_tree(&job.tasks)
        .into_iter()
        .zip(&job.tasks)
        .map(cells)
        .collect()
}

/// Returns the tasks' names, with the items of a `map` node drawn as branches of that node.
fn task_tree(tasks: &[TaskRow]) -> Vec<String> {
    let name = |(place, task): (usize, &TaskRow)| {
        let Some(label) = &task.label else {
            return task.node.clone();
        };
        let is_sibling = |other: Option<&TaskRow>| other.is_some_and(|other| other.node == task.node);
        let before = place.checked_sub(1).and_then(|before| tasks.get(before));
        let has_before = is_sibling(before);
        let has_next = is_sibling(tasks.get(place + 1));
        let branch = match (has_before, has_next) {
            (false, true) => '┬',
            (true, true) => '├',
            (true, false) => '└',
            (false, false) => '─',
        };
        let node = if has_before {
            " ".repeat(table::display_width(&task.node))
        } else {
            task.node.clone()
        };
        format!("{node} {branch} {label}")
    };
    tasks.iter().enumerate().map(name).collect()
}

fn tenant_cells(rows: &[TenantRow]) -> Vec<StyledRow> {
    let cells = |row: &TenantRow| {
        let texts = vec![
            row.tenant.to_string(),
            display::count(row.jobs),
            display::count(row.agents),
            display::count(row.waiting),
            format_cost(row.today.usd_micro),
            format_cost(row.month.usd_micro),
            display::count(row.today.tokens_in + row.today.tokens_out),
            tenant::format_budget(&row.budget),
        ];
        (texts, Style::new())
    };
    rows.iter().map(cells).collect()
}

fn node_cells(rows: &[FleetNode]) -> Vec<StyledRow> {
    let cells = |row: &FleetNode| {
        let texts = vec![
            row.name.clone(),
            node::link_state_label(row.state).to_owned(),
            node::format_round_trip(row),
            row.lag.map_or_default(display::count),
            row.address.clone(),
            row.version.clone(),
            row.problem.clone().unwrap_or_default(),
        ];
        let colour = if row.problem.is_some() {
            Color::Yellow
        } else {
            Color::Reset
        };
        (texts, Style::from(colour))
    };
    rows.iter().map(cells).collect()
}

/// Formats a duration in its largest unit: `12 s`, `3 min`.
fn format_duration(milliseconds: u64) -> String {
    match milliseconds / 1000 {
        seconds @ 0..60 => format!("{seconds} s"),
        seconds @ 60..3600 => format!("{} min", seconds / 60),
        seconds @ 3600..86_400 => format!("{} h", seconds / 3600),
        seconds => format!("{} d", seconds / 86_400),
    }
}

/// Formats a cost in dollars, to a tenth of a cent below one dollar and otherwise to the nearest cent.
pub(super) fn format_cost(usd_micro: u64) -> String {
    // Round up, so that a non-zero cost never appears free.
    let mills = usd_micro.div_ceil(1000);
    if mills < 1000 {
        return format!("$0.{mills:03}");
    }
    let cents = usd_micro.saturating_add(5000) / 10_000;
    format!("${}.{:02}", cents / 100, cents % 100)
}
