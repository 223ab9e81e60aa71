//! The state of `anthill top`: it consumes keys and poll results, and determines what to poll next.
//!
//! It does no I/O and reads no clock, so tests can press keys and inspect the page.

use std::ops::ControlFlow;

use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::store::JobStatus;

use super::asking::{Answers, JobPage, OpenJob, Part, Rows, Wanted, Whys};
use super::keys::Key;
use super::needs::{Need, needs};
use crate::call::Call;
use crate::commands::doctor::daemon::Report;

/// The maximum number of rows read in one poll, however tall the screen is.
pub(super) const ROWS_MAX: usize = 200;

/// The number of rows that Page Up and Page Down move.
const PAGE: usize = 10;

/// A tab of the live view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum View {
    Needs,
    Jobs,
    Tenants,
    Nodes,
}

impl View {
    /// All views, in the order of their numbers on the screen.
    pub(super) const ALL: [Self; 4] = [Self::Needs, Self::Jobs, Self::Tenants, Self::Nodes];
}

/// The input mode, which determines how keys are interpreted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Looking,
    /// Keys edit the search text.
    Searching,
    /// Any key closes the help.
    Helping,
}

/// The daemon's state at the last successful poll.
#[derive(Debug)]
pub(super) struct Told {
    pub(super) at: Timestamp,
    pub(super) report: Report,
    pub(super) needs: Vec<Need>,
}

/// A period in which the daemon does not respond.
#[derive(Debug)]
pub(super) struct Away {
    /// The time of the first failed poll.
    pub(super) since: Timestamp,
    pub(super) why: String,
}

/// The job whose tasks are shown instead of a list.
#[derive(Debug)]
pub(super) struct Open {
    job_id: JobId,
    /// The start index of each page of tasks after the first, up to the current page.
    pages: Vec<u64>,
    mark: usize,
    /// `None` until the job has been read.
    pub(super) job: Option<Box<OpenJob>>,
}

/// The complete state of the live view.
#[derive(Debug)]
pub(super) struct State {
    /// The invocation to use in suggested commands.
    pub(super) call: Call,
    /// The list that is shown unless a job is open.
    pub(super) view: View,
    pub(super) mode: Mode,
    pub(super) filter: Option<JobStatus>,
    /// Text that a listed job's name, tenant or ID must contain.
    pub(super) search: String,
    pub(super) told: Option<Told>,
    pub(super) away: Option<Away>,
    /// The current page of jobs, or `None` until it has been read.
    pub(super) jobs: Option<JobPage>,
    pub(super) open: Option<Open>,
    /// The cursor of each page of jobs after the first, up to the current page.
    pages: Vec<JobId>,
    /// The selected row of each view.
    marks: [usize; View::ALL.len()],
    /// The screen height, in rows.
    height: usize,
    whys: Whys,
}

impl State {
    pub(super) fn new(call: Call) -> Self {
        Self {
            call,
            view: View::Jobs,
            mode: Mode::Looking,
            filter: None,
            search: String::new(),
            told: None,
            away: None,
            jobs: None,
            open: None,
            pages: Vec::new(),
            marks: [0; View::ALL.len()],
            height: 1,
            whys: Whys::default(),
        }
    }

    pub(super) fn fit(&mut self, height: usize) {
        self.height = height.clamp(1, ROWS_MAX);
    }

    pub(super) fn part(&self) -> Part {
        match (&self.open, self.view) {
            (Some(open), _) => Part::Tasks {
                job_id: open.job_id,
                from: open.pages.last().copied().unwrap_or(0),
            },
            (None, View::Jobs) => Part::Jobs {
                state: self.filter,
                search: self.search.clone(),
                before: self.pages.last().copied(),
            },
            (None, _) => Part::Nothing,
        }
    }

    /// Returns the request for the next poll.
    pub(super) fn wanted(&self) -> Wanted {
        let known = self.open.as_ref().and_then(|open| open.job.as_ref());
        Wanted {
            part: self.part(),
            rows: self.height,
            model: known.and_then(|job| job.model.clone()),
            whys: self.whys.clone(),
        }
    }

    /// Applies the results of a poll. Rows of a list that is no longer visible are discarded.
    pub(super) fn hear(&mut self, answers: Answers) {
        self.away = None;
        let needs = needs(&answers, &self.call);
        if answers.part == self.part() {
            match answers.rows {
                Rows::Jobs(page) => self.list(page),
                Rows::Tasks(None) => self.open = None,
                Rows::Tasks(job) => {
                    if let Some(open) = &mut self.open {
                        open.job = job;
                    }
                }
                Rows::Nothing => {}
            }
        }
        self.told = Some(Told {
            at: answers.at,
            report: answers.report,
            needs,
        });
    }

    /// Records a failed poll. The last snapshot stays on the screen.
    pub(super) fn miss(&mut self, problem: UserError, now: Timestamp) {
        let since = self.away.as_ref().map_or(now, |away| away.since);
        let why = problem.message;
        self.away = Some(Away { since, why });
    }

    pub(super) fn mark(&self) -> usize {
        let mark = match &self.open {
            Some(open) => open.mark,
            None => self.marks[self.view as usize],
        };
        mark.min(self.last_row())
    }

    /// Handles a key. Returns `Break` if the command should exit.
    pub(super) fn press(&mut self, key: Key) -> ControlFlow<()> {
        match (self.mode, key) {
            (_, Key::Interrupt) | (Mode::Looking, Key::Letter('q')) => return ControlFlow::Break(()),
            (Mode::Looking, key) => self.look(key),
            (Mode::Searching, key) => self.edit(key),
            (Mode::Helping, _) => self.mode = Mode::Looking,
        }
        ControlFlow::Continue(())
    }

    fn look(&mut self, key: Key) {
        match key {
            Key::Down | Key::Letter('j') => self.down(1),
            Key::Up | Key::Letter('k') => self.up(1),
            Key::PageDown | Key::Letter(' ') => self.down(PAGE),
            Key::PageUp => self.up(PAGE),
            Key::Home => self.begin(),
            Key::Enter => self.open_marked(),
            Key::Escape | Key::Back => self.open = None,
            Key::Tab => self.show(View::ALL[(self.view as usize + 1) % View::ALL.len()]),
            Key::Letter('f') => {
                let states = JobStatus::ALL;
                let known = self
                    .filter
                    .and_then(|now| states.iter().position(|state| *state == now));
                self.filter = states.get(known.map_or(0, |place| place + 1)).copied();
                self.list_anew();
            }
            Key::Letter('/') => {
                self.mode = Mode::Searching;
                self.list_anew();
            }
            Key::Letter('?') => self.mode = Mode::Helping,
            Key::Letter(letter) => {
                let number = letter.to_digit(10).and_then(|digit| digit.checked_sub(1));
                let view = number.and_then(|number| View::ALL.get(number as usize));
                if let Some(view) = view {
                    self.show(*view);
                }
            }
            Key::Interrupt => {}
        }
    }

    fn edit(&mut self, key: Key) {
        match key {
            Key::Letter(letter) if !letter.is_control() => self.search.push(letter),
            Key::Back => drop(self.search.pop()),
            Key::Escape => {
                self.search.clear();
                self.mode = Mode::Looking;
            }
            Key::Enter => {
                self.mode = Mode::Looking;
                return;
            }
            _ => return,
        }
        self.list_anew();
    }

    fn show(&mut self, view: View) {
        self.view = view;
        self.open = None;
    }

    /// Switches to the first page of jobs, to be read again with the current filter and search.
    fn list_anew(&mut self) {
        self.show(View::Jobs);
        self.pages.clear();
        self.jobs = None;
        self.set_mark(0);
    }

    /// Replaces the page of jobs. The selected job stays selected, even if its position has changed.
    fn list(&mut self, page: JobPage) {
        let place = self.marked_job().and_then(|marked| {
            let mut ids = page.jobs.iter().map(|job| job.row.job_id);
            ids.position(|job_id| job_id == marked)
        });
        if let Some(place) = place {
            self.set_mark(place);
        }
        self.jobs = Some(page);
    }

    fn marked_job(&self) -> Option<JobId> {
        let mark = self.mark();
        match self.view {
            View::Needs => self.told.as_ref()?.needs.get(mark)?.job_id,
            View::Jobs => Some(self.jobs.as_ref()?.jobs.get(mark)?.row.job_id),
            View::Tenants | View::Nodes => None,
        }
    }

    fn open_marked(&mut self) {
        if self.open.is_some() {
            return;
        }
        self.open = self.marked_job().map(|job_id| Open {
            job_id,
            pages: Vec::new(),
            mark: 0,
            job: None,
        });
    }

    fn set_mark(&mut self, mark: usize) {
        match &mut self.open {
            Some(open) => open.mark = mark,
            None => self.marks[self.view as usize] = mark,
        }
    }

    /// Returns the index of the last loaded row.
    fn last_row(&self) -> usize {
        let report = self.told.as_ref().map(|told| &told.report);
        let rows = match (&self.open, self.view) {
            (Some(open), _) => open.job.as_ref().map(|job| job.tasks.len()),
            (None, View::Needs) => self.told.as_ref().map(|told| told.needs.len()),
            (None, View::Jobs) => self.jobs.as_ref().map(|page| page.jobs.len()),
            (None, View::Tenants) => report.and_then(|report| Some(report.tenants.as_ref().ok()?.len())),
            (None, View::Nodes) => report.and_then(|report| Some(report.nodes.as_ref().ok()?.len())),
        };
        rows.unwrap_or(0).saturating_sub(1)
    }

    fn down(&mut self, rows: usize) {
        let mark = self.mark();
        let last = self.last_row();
        if mark < last {
            self.set_mark((mark + rows).min(last));
        } else if self.turn_to_next() {
            self.set_mark(0);
        }
    }

    fn up(&mut self, rows: usize) {
        let mark = self.mark();
        if mark > 0 {
            self.set_mark(mark.saturating_sub(rows));
        } else if self.turn_back() {
            // This is clamped to the page's last row once the page is loaded.
            self.set_mark(usize::MAX);
        }
    }

    /// Moves to the next page, and returns whether there is one.
    fn turn_to_next(&mut self) -> bool {
        if let Some(open) = &mut self.open {
            let Some(job) = &mut open.job else { return false };
            let begin = open.pages.last().copied().unwrap_or(0);
            let next = begin + job.tasks.len() as u64;
            let has_next = next > begin && next < job.view.row.tasks;
            if has_next {
                open.pages.push(next);
                job.tasks.clear();
            }
            return has_next;
        }
        let next = self.jobs.as_ref().and_then(|page| page.next);
        let next = next.filter(|_| self.view == View::Jobs);
        if let Some(job_id) = next {
            self.pages.push(job_id);
            self.jobs = None;
        }
        next.is_some()
    }

    /// Moves to the previous page, and returns whether there is one.
    fn turn_back(&mut self) -> bool {
        if let Some(open) = &mut self.open {
            let has_turned = open.pages.pop().is_some();
            if has_turned && let Some(job) = &mut open.job {
                job.tasks.clear();
            }
            return has_turned;
        }
        let has_turned = self.view == View::Jobs && self.pages.pop().is_some();
        if has_turned {
            self.jobs = None;
        }
        has_turned
    }

    /// Selects the first row of the first page.
    fn begin(&mut self) {
        while self.turn_back() {}
        self.set_mark(0);
    }
}
