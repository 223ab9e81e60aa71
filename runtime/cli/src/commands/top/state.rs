//! The state of `anthill top`: it consumes keys and poll results, and determines what to poll next.
//!
//! It does no I/O and reads no clock, so tests can simulate key presses and inspect the page.

use std::ops::ControlFlow;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::JobStatus;

use super::attention::{AttentionItem, attention_items};
use super::keys::Key;
use super::poll::{ExplanationCache, JobDetails, JobPage, ListRows, PollRequest, PollResponse, VisibleList};
use crate::commands::doctor::daemon::DaemonReport;
use crate::invocation::CliInvocation;

/// The maximum number of rows read in one poll, however tall the screen is.
pub(super) const ROWS_MAX: usize = 200;

/// The number of rows that Page Up and Page Down move.
const PAGE_STEP: usize = 10;

/// A tab of the live view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TopView {
    Attention,
    Jobs,
    Tenants,
    Nodes,
}

impl TopView {
    /// All views, in the order of their numbers on the screen.
    pub(super) const ALL: [Self; 4] = [Self::Attention, Self::Jobs, Self::Tenants, Self::Nodes];
}

/// The input mode, which determines how keys are interpreted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InputMode {
    Browse,
    /// Keys edit the search text.
    Search,
    /// Any key closes the help.
    Help,
}

/// The daemon's state at the last successful poll.
#[derive(Debug)]
pub(super) struct DaemonSnapshot {
    pub(super) polled_at: Timestamp,
    pub(super) report: DaemonReport,
    pub(super) attention: Vec<AttentionItem>,
}

/// A period in which the daemon does not respond.
#[derive(Debug)]
pub(super) struct DaemonOutage {
    /// The time of the first failed poll.
    pub(super) since: Timestamp,
    pub(super) last_error: String,
}

/// The job whose tasks are shown instead of a list.
#[derive(Debug)]
pub(super) struct OpenedJob {
    job_id: JobId,
    /// A stack with the index of the first task of each page that the user has advanced to. Empty on the first page.
    page_starts: Vec<u64>,
    selected: usize,
    /// `None` until the job has been read.
    pub(super) job: Option<Box<JobDetails>>,
}

/// The complete state of the live view.
#[derive(Debug)]
pub(super) struct TopState {
    /// The invocation to use in suggested commands.
    pub(super) call: CliInvocation,
    /// The list that is shown unless a job is open.
    pub(super) view: TopView,
    pub(super) mode: InputMode,
    pub(super) filter: Option<JobStatus>,
    /// Text that a listed job's name, tenant or ID must contain.
    pub(super) search: String,
    pub(super) snapshot: Option<DaemonSnapshot>,
    pub(super) outage: Option<DaemonOutage>,
    /// The current page of jobs, or `None` until it has been read.
    pub(super) jobs: Option<JobPage>,
    pub(super) open: Option<OpenedJob>,
    /// A stack with the cursor of each page of jobs that the user has advanced to. Empty on the first page.
    page_cursors: Vec<JobId>,
    /// The selected row of each view.
    selections: [usize; TopView::ALL.len()],
    /// The screen height, in rows.
    height: usize,
    whys: ExplanationCache,
}

impl TopState {
    pub(super) fn new(call: CliInvocation) -> Self {
        Self {
            call,
            view: TopView::Jobs,
            mode: InputMode::Browse,
            filter: None,
            search: String::new(),
            snapshot: None,
            outage: None,
            jobs: None,
            open: None,
            page_cursors: Vec::new(),
            selections: [0; TopView::ALL.len()],
            height: 1,
            whys: ExplanationCache::default(),
        }
    }

    pub(super) fn set_height(&mut self, height: usize) {
        self.height = height.clamp(1, ROWS_MAX);
    }

    pub(super) fn visible_list(&self) -> VisibleList {
        match (&self.open, self.view) {
            (Some(open), _) => VisibleList::Tasks {
                job_id: open.job_id,
                from: open.page_starts.last().copied().unwrap_or(0),
            },
            (None, TopView::Jobs) => VisibleList::Jobs {
                state: self.filter,
                search: self.search.clone(),
                before: self.page_cursors.last().copied(),
            },
            (None, _) => VisibleList::Nothing,
        }
    }

    /// Returns the request for the next poll.
    pub(super) fn poll_request(&self) -> PollRequest {
        let known = self.open.as_ref().and_then(|open| open.job.as_ref());
        PollRequest {
            list: self.visible_list(),
            rows_max: self.height,
            model: known.and_then(|job| job.model.clone()),
            whys: self.whys.clone(),
        }
    }

    /// Applies the results of a poll. Rows of a list that is no longer visible are discarded.
    pub(super) fn apply_response(&mut self, answers: PollResponse) {
        self.outage = None;
        let attention = attention_items(&answers, &self.call);
        if answers.list == self.visible_list() {
            match answers.rows {
                ListRows::Jobs(page) => self.set_job_page(page),
                ListRows::Tasks(None) => self.open = None,
                ListRows::Tasks(job) => {
                    if let Some(open) = &mut self.open {
                        open.job = job;
                    }
                }
                ListRows::Nothing => {}
            }
        }
        self.snapshot = Some(DaemonSnapshot {
            polled_at: answers.polled_at,
            report: answers.report,
            attention,
        });
    }

    /// Records a failed poll. The last snapshot stays on the screen.
    pub(super) fn record_failure(&mut self, problem: UserError, now: Timestamp) {
        let since = self.outage.as_ref().map_or(now, |away| away.since);
        let last_error = problem.message;
        self.outage = Some(DaemonOutage { since, last_error });
    }

    pub(super) fn selected_row(&self) -> usize {
        let mark = match &self.open {
            Some(open) => open.selected,
            None => self.selections[self.view as usize],
        };
        mark.min(self.last_row())
    }

    /// Handles a key. Returns `Break` if the command should exit.
    pub(super) fn handle_key(&mut self, key: Key) -> ControlFlow<()> {
        match (self.mode, key) {
            (_, Key::Interrupt) | (InputMode::Browse, Key::Char('q')) => return ControlFlow::Break(()),
            (InputMode::Browse, key) => self.handle_browse_key(key),
            (InputMode::Search, key) => self.handle_search_key(key),
            (InputMode::Help, _) => self.mode = InputMode::Browse,
        }
        ControlFlow::Continue(())
    }

    fn handle_browse_key(&mut self, key: Key) {
        match key {
            Key::Down | Key::Char('j') => self.move_down(1),
            Key::Up | Key::Char('k') => self.move_up(1),
            Key::PageDown | Key::Char(' ') => self.move_down(PAGE_STEP),
            Key::PageUp => self.move_up(PAGE_STEP),
            Key::Home => self.select_first(),
            Key::Enter => self.open_selected(),
            Key::Escape | Key::Backspace => self.open = None,
            Key::Tab => self.switch_view(TopView::ALL[(self.view as usize + 1) % TopView::ALL.len()]),
            Key::Char('f') => {
                let states = JobStatus::ALL;
                let known = self
                    .filter
                    .and_then(|now| states.iter().position(|state| *state == now));
                self.filter = states.get(known.map_or(0, |place| place + 1)).copied();
                self.reset_job_list();
            }
            Key::Char('/') => {
                self.mode = InputMode::Search;
                self.reset_job_list();
            }
            Key::Char('?') => self.mode = InputMode::Help,
            Key::Char(letter) => {
                let number = letter.to_digit(10).and_then(|digit| digit.checked_sub(1));
                let view = number.and_then(|number| TopView::ALL.get(number as usize));
                if let Some(view) = view {
                    self.switch_view(*view);
                }
            }
            Key::Interrupt => {}
        }
    }

    fn handle_search_key(&mut self, key: Key) {
        match key {
            Key::Char(letter) if !letter.is_control() => self.search.push(letter),
            Key::Backspace => drop(self.search.pop()),
            Key::Escape => {
                self.search.clear();
                self.mode = InputMode::Browse;
            }
            Key::Enter => {
                self.mode = InputMode::Browse;
                return;
            }
            _ => return,
        }
        self.reset_job_list();
    }

    fn switch_view(&mut self, view: TopView) {
        self.view = view;
        self.open = None;
    }

    /// Switches to the first page of jobs and discards it, so that the next poll applies the current filter and search.
    fn reset_job_list(&mut self) {
        self.switch_view(TopView::Jobs);
        self.page_cursors.clear();
        self.jobs = None;
        self.select_row(0);
    }

    /// Replaces the page of jobs. The selected job stays selected, even if its position has changed.
    fn set_job_page(&mut self, page: JobPage) {
        let place = self.selected_job().and_then(|marked| {
            let mut ids = page.jobs.iter().map(|job| job.row.job_id);
            ids.position(|job_id| job_id == marked)
        });
        if let Some(place) = place {
            self.select_row(place);
        }
        self.jobs = Some(page);
    }

    fn selected_job(&self) -> Option<JobId> {
        let mark = self.selected_row();
        match self.view {
            TopView::Attention => self.snapshot.as_ref()?.attention.get(mark)?.job_id,
            TopView::Jobs => Some(self.jobs.as_ref()?.jobs.get(mark)?.row.job_id),
            TopView::Tenants | TopView::Nodes => None,
        }
    }

    fn open_selected(&mut self) {
        if self.open.is_some() {
            return;
        }
        self.open = self.selected_job().map(|job_id| OpenedJob {
            job_id,
            page_starts: Vec::new(),
            selected: 0,
            job: None,
        });
    }

    fn select_row(&mut self, mark: usize) {
        match &mut self.open {
            Some(open) => open.selected = mark,
            None => self.selections[self.view as usize] = mark,
        }
    }

    /// Returns the index of the last loaded row.
    fn last_row(&self) -> usize {
        let report = self.snapshot.as_ref().map(|told| &told.report);
        let rows = match (&self.open, self.view) {
            (Some(open), _) => open.job.as_ref().map(|job| job.tasks.len()),
            (None, TopView::Attention) => self.snapshot.as_ref().map(|told| told.attention.len()),
            (None, TopView::Jobs) => self.jobs.as_ref().map(|page| page.jobs.len()),
            (None, TopView::Tenants) => report.and_then(|report| Some(report.tenants.as_ref().ok()?.len())),
            (None, TopView::Nodes) => report.and_then(|report| Some(report.nodes.as_ref().ok()?.len())),
        };
        rows.unwrap_or(0).saturating_sub(1)
    }

    fn move_down(&mut self, rows: usize) {
        let mark = self.selected_row();
        let last = self.last_row();
        if mark < last {
            self.select_row((mark + rows).min(last));
        } else if self.next_page() {
            self.select_row(0);
        }
    }

    fn move_up(&mut self, rows: usize) {
        let mark = self.selected_row();
        if mark > 0 {
            self.select_row(mark.saturating_sub(rows));
        } else if self.previous_page() {
            // This is clamped to the page's last row once the page is loaded.
            self.select_row(usize::MAX);
        }
    }

    /// Moves to the next page, and returns whether there is one.
    fn next_page(&mut self) -> bool {
        if let Some(open) = &mut self.open {
            let Some(job) = &mut open.job else { return false };
            let begin = open.page_starts.last().copied().unwrap_or(0);
            let next = begin + job.tasks.len() as u64;
            let has_next = next > begin && next < job.view.row.tasks;
            if has_next {
                open.page_starts.push(next);
                job.tasks.clear();
            }
            return has_next;
        }
        let next = self.jobs.as_ref().and_then(|page| page.next);
        let next = next.filter(|_| self.view == TopView::Jobs);
        if let Some(job_id) = next {
            self.page_cursors.push(job_id);
            self.jobs = None;
        }
        next.is_some()
    }

    /// Moves to the previous page, and returns whether there is one.
    fn previous_page(&mut self) -> bool {
        if let Some(open) = &mut self.open {
            let has_turned = open.page_starts.pop().is_some();
            if has_turned && let Some(job) = &mut open.job {
                job.tasks.clear();
            }
            return has_turned;
        }
        let has_turned = self.view == TopView::Jobs && self.page_cursors.pop().is_some();
        if has_turned {
            self.jobs = None;
        }
        has_turned
    }

    /// Selects the first row of the first page.
    fn select_first(&mut self) {
        while self.previous_page() {}
        self.select_row(0);
    }
}
