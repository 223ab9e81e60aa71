//! Runs one job from its first frame to its summary, on an in-process node or on a daemon.
//!
//! The session feeds the view, writes the result and turns OS signals into a graceful stop. With an in-process node,
//! the first signal pauses the job durably and prints how to resume it, and the second kills the process. Both are
//! safe, because everything that was acknowledged is on disk. A daemon's job keeps running without its watcher.

mod approving;
mod compensating;
mod items;
mod learning;
mod patch;
mod prompt;
mod table;
pub(crate) mod watching;

use std::path::PathBuf;
use std::sync::Arc;

use anthill_brief::brief::Brief;
use anthill_contracts::codes;
use anthill_contracts::digest::Blob;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{JobId, ModelName, TaskId};
use anthill_contracts::job::bundle::{Bundle, BundleRef};
use anthill_contracts::job::comparison::JobComparison;
use anthill_contracts::job::document::SkippedFile;
use anthill_contracts::job::provenance::{ForkRequest, copy_job_name};
use anthill_contracts::job::run::JobEnd;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::knowledge::usage::JobLessons;
use anthill_contracts::ports::services::{Resumption, Submission};
use anthill_contracts::ports::sources::DocumentListing;
use anthill_contracts::ports::store::{JobRow, JobStatus};
use anthill_text::long_integer::quote_long_integers;
use serde_json::{Value, json};

use self::table::TableOutput;
use crate::call_answer::{CallAnswer, submit_all};
use crate::config::Config;
use crate::connect::{self, JobBackend};
use crate::console::{CommandFailure, Console};
use crate::context::CommandContext;
use crate::export::{self, ResultFolder, report, texts};
use crate::invocation::CliInvocation;
use crate::outputs::{OutputTarget, Outputs};
use crate::results::{self, ResultFile};
use crate::services::health::Vitals;
use crate::session::approving::{Approver, PromptOutcome};
use crate::session::watching::GracefulStop;
use crate::telemetry::{self, MetricsServer};
use crate::view::effects::Effects;
use crate::view::summary::{ResultSummary, status_label};
use crate::view::{Audience, ProgressView};
use crate::{boot, bundles, job_policy, notices};

/// A command's run of one job, with its progress view.
pub struct JobSession<'a> {
    backend: JobBackend,
    view: ProgressView,
    console: &'a mut Console,
    outputs: Outputs,
    call: CliInvocation,
    hint: Option<&'static str>,
    /// Whether a failed item or tool call makes the command fail.
    pub(crate) is_strict: bool,
    /// Whether to submit a verdict on each table row, based on its expected value (`--teach`).
    pub(crate) teaches: bool,
    /// The error of `--teach`, which is reported after the result has been written.
    teaching_problem: Option<UserError>,
    /// The lessons that the job learned and used, with their summary line. Set once the job has stopped.
    lessons: Option<(JobLessons, String)>,
    approver: Approver,
    /// The policy file of this process's node, if any.
    policy: Option<PathBuf>,
    _metrics: Option<MetricsServer>,
}

/// The input with which a job is resumed.
pub(crate) enum Continuation {
    /// A plain resumption, optionally with a larger budget or with invalidated work.
    Resume(Resumption),
    /// The answer to a task's question.
    Answer(TaskId, String),
    /// An approval, denial or resolution of a call.
    Call(CallAnswer),
    Calls(Vec<CallAnswer>),
}

impl Continuation {
    /// Whether this invalidates work, which is possible even after the job has ended.
    const fn invalidates_work(&self) -> bool {
        matches!(self, Self::Resume(Resumption { invalid: Some(_), .. }))
    }
}

/// A job that this session has started or resumed, and the destination of its result.
struct SessionRun {
    job_id: JobId,
    /// The first frame to show.
    from_seq: u64,
    target: OutputTarget,
    _folder: ResultFolder,
}

impl<'a> JobSession<'a> {
    /// Connects to the daemon. If there is none, starts an in-process node, which serves metrics if so configured.
    /// `configure` is called only in that case: it returns the node's configuration, and can reject the job before the
    /// data directory is touched.
    pub(crate) async fn open(
        setting: &CommandContext,
        audience: Audience,
        console: &'a mut Console,
        configure: impl FnOnce() -> Result<Config, UserError>,
    ) -> Result<Self, CommandFailure> {
        let view = ProgressView::new(audience, setting.bars.clone());
        let (backend, metrics, policy) = if let Some(place) = JobBackend::with_daemon(setting).await? {
            setting.reject_policy_flag()?;
            (place, None, None)
        } else {
            let config = configure()?;
            job_policy::require_daemon_restrictions(&config)?;
            let metrics = serve_metrics(setting, &view)?;
            (
                JobBackend::in_process(&config).await?,
                metrics,
                config.policy.file,
            )
        };
        let outputs = match Outputs::open(&connect::output_record_dir(setting)) {
            Ok(outputs) => outputs,
            Err(problem) => return backend.close_after(Err(problem)).await,
        };
        Ok(Self {
            backend,
            view,
            console,
            outputs: outputs.configured(setting.config_file.as_deref()),
            call: setting.call.clone(),
            hint: None,
            is_strict: false,
            teaches: false,
            teaching_problem: None,
            lessons: None,
            approver: Approver::default(),
            policy,
            _metrics: metrics,
        })
    }

    /// Sets a suggestion to print if the job finds nothing.
    pub const fn hint(&mut self, text: &'static str) {
        self.hint = Some(text);
    }

    /// If a daemon runs the job, tells the user that its metrics are served by the daemon instead of this process.
    pub fn print_metrics_notice(&self) {
        if self.backend.node().is_none() {
            self.view
                .say("metrics: the daemon serves its jobs' metrics at its health address");
        }
    }

    /// Runs a new job to its end and returns the exit code.
    pub async fn run(mut self, spec: JobSpec, out: Option<PathBuf>) -> Result<u8, CommandFailure> {
        match self.submit(spec, out).await {
            Ok(started) => Box::pin(self.follow_and_conclude(started)).await,
            Err(failure) => self.close_with_error(failure.into_problem()).await,
        }
    }

    /// Runs a job of one tool call, and prints its result instead of writing files.
    pub(crate) async fn try_tool(mut self, spec: JobSpec) -> Result<u8, CommandFailure> {
        let submitting = async {
            let bundle = Bundle::clone(bundles::roles_for_job(&spec)?.bundle());
            let spec = self
                .backend
                .prepare_spec(spec, &bundle, self.outputs.data_dir())
                .await?;
            let job_id = self
                .backend
                .control
                .submit(Submission { spec, key: None })
                .await?;
            self.record_policy(job_id).await.map(|()| job_id)
        };
        let job_id = match submitting.await {
            Ok(job_id) => job_id,
            Err(failure) => return self.close_with_error(failure.into_problem()).await,
        };
        let Some(row) = self.follow_until_stopped(job_id, 1).await? else {
            return Ok(crate::os_signals::KILLED_EXIT);
        };
        let jobs = &*self.backend.jobs;
        let shown = match row.output {
            Some(digest) => {
                let body = jobs.body(job_id, digest).await?;
                let text = String::from_utf8_lossy(body.bytes());
                match serde_json::from_str(&quote_long_integers(&text)).unwrap_or_else(|_| text.into()) {
                    result if self.console.is_json() => self
                        .console
                        .object(&json!({ "job_id": job_id, "result": result })),
                    Value::String(text) => text
                        .lines()
                        .try_for_each(|line| self.console.line(crate::display::sanitize_line(line))),
                    result => self.console.line(result),
                }
            }
            None if row.status.is_terminal() => Ok(()),
            None => watching::build_summary(jobs, &row, &self.call, None)
                .await?
                .print(self.console),
        };
        self.backend.close().await?;
        shown.and_then(|()| exit_status(&row))
    }

    /// Checks that the result can be written, and submits the job.
    async fn submit(&mut self, spec: JobSpec, out: Option<PathBuf>) -> Result<SessionRun, CommandFailure> {
        let bundle = Bundle::clone(bundles::roles_for_job(&spec)?.bundle());
        let (target, folder) = self.prepare_output((&spec, &bundle), out).await?;
        self.view.prelude("listing files");
        let submission = Submission {
            spec: self
                .backend
                .prepare_spec(spec, &bundle, self.outputs.data_dir())
                .await?,
            // A daemon's response can be lost. With an idempotency key, a retry does not start a second job.
            key: match self.backend.node() {
                Some(_) => None,
                None => Some(format!("{:032x}", boot::random())),
            },
        };
        self.record_start(self.backend.control.submit(submission).await?, target, folder)
            .await
    }

    /// Creates the output directory of a new job.
    async fn prepare_output(
        &self,
        job: (&JobSpec, &Bundle),
        out: Option<PathBuf>,
    ) -> Result<(OutputTarget, ResultFolder), CommandFailure> {
        let target = self.outputs.target_for_new_job(job, out)?;
        self.outputs.check(&target)?;
        let folder = ResultFolder(target.folder.clone());
        export::prepare_folder(&target.folder)?;
        Ok((self.outputs.remember(target, None).await?, folder))
    }

    async fn record_start(
        &self,
        job_id: JobId,
        target: OutputTarget,
        folder: ResultFolder,
    ) -> Result<SessionRun, CommandFailure> {
        self.record_policy(job_id).await?;
        Ok(SessionRun {
            job_id,
            from_seq: 1,
            target: self.outputs.remember(target, Some(job_id)).await?,
            _folder: folder,
        })
    }

    /// Runs a fork and returns the exit code. `comparison` is set once the fork has stopped, whatever its status.
    pub(crate) async fn fork(
        mut self,
        parent: JobId,
        request: ForkRequest,
        out: Option<PathBuf>,
        comparison: &mut Option<JobComparison>,
    ) -> Result<u8, CommandFailure> {
        let beginning = async {
            let mut spec = JobSpec::clone(&*self.spec(parent).await?);
            spec.name = copy_job_name("fork", &spec.name);
            let (target, folder) = self
                .prepare_output((&spec, &self.bundle(parent, &spec).await?), out)
                .await?;
            self.record_start(self.backend.control.fork(parent, request).await?, target, folder)
                .await
        };
        let started = match beginning.await {
            Ok(started) => started,
            Err(failure) => return self.close_with_error(CommandFailure::into_problem(failure)).await,
        };
        let Some(row) = self
            .follow_until_stopped(started.job_id, started.from_seq)
            .await?
        else {
            return Ok(crate::os_signals::KILLED_EXIT);
        };
        *comparison = Some(self.backend.jobs.compare([parent, row.job_id]).await?);
        self.conclude(&row, &started.target).await
    }

    /// Resumes a job and returns the exit code.
    pub(crate) async fn resume(
        mut self,
        job_id: JobId,
        how: Continuation,
        out: Option<PathBuf>,
    ) -> Result<u8, CommandFailure> {
        let row = self.job_row(job_id).await?;
        let spec = self.spec(job_id).await?;
        let bundle = self.bundle(job_id, &spec).await?;
        let target = self.outputs.target_for_known_job(job_id, (&spec, &bundle), out)?;
        let is_over = row.status.is_terminal() && !how.invalidates_work();
        if !is_over {
            self.outputs.check(&target)?;
        }
        let folder = ResultFolder(target.folder.clone());
        export::prepare_folder(&target.folder)?;
        let target = self.outputs.remember(target, Some(job_id)).await?;
        if !how.invalidates_work() && self.has_unwritten_result(&row, &target).await? {
            return self.conclude(&row, &target).await;
        }
        if is_over {
            return self.close_with_error(job_ended_error(&row)).await;
        }
        watching::replay_past(&*self.backend.jobs, &mut self.view, job_id, row.seq).await?;
        self.record_policy(job_id).await?;
        let control = &self.backend.control;
        let resumed = match how {
            Continuation::Resume(how) => control.resume(job_id, how).await,
            Continuation::Answer(task_id, text) => control.answer(job_id, task_id, text).await,
            Continuation::Calls(answers) => submit_all(&answers, &**control).await,
            Continuation::Call(answer) => self.answer(&answer).await,
        };
        match resumed {
            Ok(()) => {
                let started = SessionRun {
                    job_id,
                    from_seq: row.seq + 1,
                    target,
                    _folder: folder,
                };
                Box::pin(self.follow_and_conclude(started)).await
            }
            Err(problem) => self.close_with_error(problem).await,
        }
    }

    async fn record_policy(&self, job_id: JobId) -> Result<(), CommandFailure> {
        match &self.policy {
            Some(policy) => job_policy::record(self.outputs.data_dir(), job_id, policy).await,
            None => Ok(()),
        }
    }

    /// Submits an answer to a call, and prints the outcome.
    async fn answer(&mut self, answer: &CallAnswer) -> Result<(), UserError> {
        let answered = answer.submit(&*self.backend.control).await?;
        self.approver.skip(&answered.row);
        self.view.close();
        // Ignore output errors: the job is running again, and must not stop because of a closed pipe.
        let _ = if self.console.is_json() {
            self.console.object(&json!({ "call": answered }))
        } else {
            self.console
                .line(answer.describe_outcome(&answered.row, &self.call))
        };
        self.view.reopen();
        Ok(())
    }

    /// Undoes the writes of a job that has ended, and returns the exit code.
    pub(crate) async fn compensate(mut self, job_id: JobId) -> Result<u8, CommandFailure> {
        let seq = self.job_row(job_id).await?.seq;
        watching::replay_past(&*self.backend.jobs, &mut self.view, job_id, seq).await?;
        self.record_policy(job_id).await?;
        if let Err(problem) = self.backend.control.compensate(job_id).await {
            return self.close_with_error(problem).await;
        }
        let Some(row) = self.follow_until_stopped(job_id, seq + 1).await? else {
            return Ok(crate::os_signals::KILLED_EXIT);
        };
        let jobs = &*self.backend.jobs;
        let exit = if row.status.is_terminal() {
            compensating::print_report(jobs, &row, self.console).await
        } else {
            let summary = watching::build_summary(jobs, &row, &self.call, None).await?;
            summary.print(self.console).and_then(|()| exit_status(&row))
        };
        self.backend.close().await?;
        exit
    }

    async fn close_with_error(self, problem: UserError) -> Result<u8, CommandFailure> {
        self.backend.close_after(Err(problem)).await
    }

    async fn job_row(&self, job_id: JobId) -> Result<JobRow, CommandFailure> {
        Ok(self.backend.jobs.show(job_id).await?.row)
    }

    /// Returns the job's spec from its first frame.
    async fn spec(&self, job_id: JobId) -> Result<Arc<JobSpec>, CommandFailure> {
        let spec = self.backend.jobs.spec(job_id).await?;
        let lost = || {
            UserError::new(
                &codes::DATA_CORRUPT,
                format!("the journal of {job_id} does not start with the job's submission"),
            )
        };
        Ok(spec.ok_or_else(lost)?)
    }

    /// Returns the bundle of a job that has started.
    async fn bundle(&self, job_id: JobId, spec: &JobSpec) -> Result<Bundle, CommandFailure> {
        let kept = match &spec.bundle {
            Some(BundleRef::Kept { address, .. }) => self.backend.jobs.body(job_id, *address).await.ok(),
            Some(BundleRef::Folder(_)) | None => None,
        };
        let kept = kept.and_then(|body| serde_json::from_slice(body.bytes()).ok());
        Ok(match kept {
            Some(bundle) => bundle,
            None => Bundle::clone(bundles::roles_for_job(spec)?.bundle()),
        })
    }

    /// Returns a job's output and the result files made from it, or `None` if it has no output.
    async fn result_files(
        &self,
        row: &JobRow,
        target: &OutputTarget,
    ) -> Result<Option<(Blob, Vec<ResultFile>)>, CommandFailure> {
        let Some(digest) = row.output else {
            return Ok(None);
        };
        let body = self.backend.jobs.body(row.job_id, digest).await?;
        let spec = self.spec(row.job_id).await?;
        let mut files = results::result_files(&row.name, body.bytes())?;
        files.extend(patch::build_file(&*self.backend.jobs, row, &spec).await?);
        let skipped = self.skipped_files(row.job_id).await?;
        files.extend(items::build_file(&*self.backend.jobs, row, body.bytes(), &skipped).await?);
        let effects = Effects::read(&*self.backend.jobs, row).await?;
        files.push(report::build(
            row,
            &effects,
            spec.bundle.as_ref(),
            target.absolute_hash,
            &export::file_digests(&files),
        )?);
        // Move the items file to the end, so that the other files keep their positions in the summary.
        files.sort_by_key(|(name, _)| *name == results::items_name(&row.name));
        Ok(Some((body, files)))
    }

    async fn follow_and_conclude(mut self, started: SessionRun) -> Result<u8, CommandFailure> {
        match self
            .follow_until_stopped(started.job_id, started.from_seq)
            .await?
        {
            Some(row) => self.conclude(&row, &started.target).await,
            None => Ok(crate::os_signals::KILLED_EXIT),
        }
    }

    /// Follows a job until it stops, and returns its row. Returns `None` if an OS signal ended the watch while the job
    /// keeps running.
    async fn follow_until_stopped(
        &mut self,
        job_id: JobId,
        from_seq: u64,
    ) -> Result<Option<JobRow>, CommandFailure> {
        let end = self.watch_with_approvals(job_id, from_seq).await;
        let mut taught = None;
        // Teach and read the lessons before the node is stopped, because its knowledge actor stops with it.
        if let Ok(Some(JobEnd {
            problem: None,
            status,
            ..
        })) = &end
        {
            if self.teaches {
                taught = Some(learning::teach(&self.backend, job_id).await);
            }
            self.lessons =
                learning::fetch_lessons(&self.backend, job_id, *status == JobStatus::Succeeded).await;
        }
        self.backend.stop().await;
        self.view.close();
        match taught {
            Some(Ok(line)) => notices::notice(&line),
            Some(Err(problem)) => self.teaching_problem = Some(problem),
            None => {}
        }
        let Some(end) = end? else {
            self.view
                .say(&watching::still_running_message(job_id, &self.call));
            return Ok(None);
        };
        if let Some(problem) = end.problem {
            return self.backend.close_after(Err(problem)).await;
        }
        self.job_row(job_id).await.map(Some)
    }

    /// Watches a job. Whenever it pauses for approval, asks the person at the terminal, and watches again after an answer.
    async fn watch_with_approvals(
        &mut self,
        job_id: JobId,
        mut from_seq: u64,
    ) -> Result<Option<JobEnd>, CommandFailure> {
        loop {
            let end = self.watch(job_id, from_seq).await?;
            if self.console.is_json() || !end.as_ref().is_some_and(Approver::is_needed) {
                return Ok(end);
            }
            let row = self.job_row(job_id).await?;
            self.view.close();
            let asked = self.approver.ask(&self.backend, &row, &self.call).await?;
            // On a daemon, another approver may have answered meanwhile.
            let is_running = self.job_row(job_id).await?.status == JobStatus::Running;
            match (asked, is_running) {
                (PromptOutcome::Answered, _) | (PromptOutcome::Deferred, true) => {}
                (PromptOutcome::Stopped, true) => return Ok(None),
                (PromptOutcome::Deferred | PromptOutcome::Stopped, false) => return Ok(end),
            }
            self.view.reopen();
            from_seq = self.view.progress().last_seq() + 1;
        }
    }

    /// Shows progress until the run ends. Returns `None` if an OS signal ended the watch while the job keeps running.
    async fn watch(&mut self, job_id: JobId, from_seq: u64) -> Result<Option<JobEnd>, CommandFailure> {
        let updates = self.backend.jobs.watch(job_id, from_seq).await?;
        let resume = self.call.command(&format!("job resume {job_id}"));
        let stop = self.backend.node().map(|node| GracefulStop {
            node: node.clone(),
            hint: format!("stopping; resume with: {resume}; interrupt again to kill"),
        });
        watching::watch_until_end(&mut self.view, &mut *self.console, updates, stop).await
    }

    /// Whether a job succeeded but its result files are missing, because its process exited before writing them.
    async fn has_unwritten_result(
        &self,
        row: &JobRow,
        target: &OutputTarget,
    ) -> Result<bool, CommandFailure> {
        if row.status != JobStatus::Succeeded {
            return Ok(false);
        }
        if let Some(table) =
            TableOutput::build(&*self.backend.jobs, row, &*self.spec(row.job_id).await?, target).await?
        {
            return Ok(!table.is_written(target));
        }
        let files = self.result_files(row, target).await?;
        Ok(files.is_some_and(|(_, files)| !results::is_written(&target.folder, &files)))
    }

    /// Writes the result of a stopped job, prints its summary and returns the exit code.
    async fn conclude(mut self, row: &JobRow, target: &OutputTarget) -> Result<u8, CommandFailure> {
        let result = self.export(row, target).await;
        let (result, export_failure) = match result {
            Ok(result) => (result, None),
            Err(failure) => (None, Some(failure)),
        };
        let mut summary = watching::build_summary(&*self.backend.jobs, row, &self.call, result).await?;
        summary.curve = watching::score_history(&*self.backend.jobs, row).await;
        (summary.lessons, summary.lessons_line) = self.lessons.take().unzip();
        if summary.result.is_none() {
            // A failure to list earlier results must not affect this one.
            summary.earlier = self.outputs.earlier_results(&target.folder).unwrap_or_default();
        }
        let mut skipped = summary.result.iter().flat_map(|result| &result.skipped);
        let has_failures = self.is_strict
            && row.status == JobStatus::Succeeded
            && (!row.is_clean() || skipped.any(items::is_unread));
        if has_failures {
            summary.exit = codes::JOB_HAS_FAILURES.exit;
        }
        let mut teaching_problem = self.teaching_problem.take();
        if let Some(problem) = teaching_problem.take_if(|_| summary.exit != 0 || export_failure.is_some()) {
            notices::notice(&format!("warning: {}", problem.message));
        }
        if let Some(problem) = &teaching_problem {
            summary.exit = problem.code.exit;
        }
        let shown = summary.print(self.console);
        let applied = patch::check_applied(&*self.backend.jobs, row, &*self.spec(row.job_id).await?).await;
        self.backend.close().await?;
        if let Some(failure) = export_failure {
            return Err(failure);
        }
        let exit = exit_status(row)?;
        teaching_problem.map_or(Ok(()), Err)?;
        applied?;
        if has_failures {
            let flaw = if row.trouble.is_none() && !row.is_clean() {
                "only drafted its writes"
            } else {
                "failed items or tool calls"
            };
            let message = format!("{} `{}` has {flaw}", row.job_id, row.name);
            return Err(UserError::new(&codes::JOB_HAS_FAILURES, message).into());
        }
        match self.view.into_output_error().map_or(shown, Err) {
            // The job is done, and a closed pipe does not change its outcome.
            Ok(()) | Err(CommandFailure::ReaderGone) => Ok(exit),
            Err(failure) => Err(failure),
        }
    }

    /// Returns suggestions for when a brief finds nothing.
    fn hints(&self) -> Vec<&'static str> {
        let title = self.view.progress().title();
        let is_builtin = title.is_some_and(|title| title.model == ModelName::default().to_string());
        let compares = "the built-in model only matches words: rephrase the question or use a language model";
        is_builtin
            .then_some(compares)
            .into_iter()
            .chain(self.hint)
            .collect()
    }

    /// Returns the input files that were skipped when the job listed its documents.
    async fn skipped_files(&self, job_id: JobId) -> Result<Vec<SkippedFile>, CommandFailure> {
        let Some(digest) = self.view.progress().listing() else {
            return Ok(Vec::new());
        };
        let body = self.backend.jobs.body(job_id, digest).await?;
        let listing: DocumentListing = serde_json::from_slice(body.bytes()).unwrap_or_default();
        Ok(listing.skipped)
    }

    /// Writes the job's result, if it has one, to the output directory.
    async fn export(
        &mut self,
        row: &JobRow,
        target: &OutputTarget,
    ) -> Result<Option<ResultSummary>, CommandFailure> {
        let spec = self.spec(row.job_id).await?;
        if let Some(table) = TableOutput::build(&*self.backend.jobs, row, &spec, target).await? {
            return table.write(&self.outputs, target, row.status).await.map(Some);
        }
        let Some((body, files)) = self.result_files(row, target).await? else {
            let Some(patch) = patch::build_file(&*self.backend.jobs, row, &spec).await? else {
                return Ok(None);
            };
            let files = [patch];
            self.outputs.announce(target, &files).await?;
            let written = export::write(&target.folder, &files).await?;
            return Ok(Some(ResultSummary::other(written, Vec::new(), row.status)));
        };
        self.outputs.announce(target, &files).await?;
        if files.contains(&(results::patch_name(&row.name), Vec::new())) {
            notices::notice("no file was changed, so the patch is empty");
        }
        let Ok(brief) = serde_json::from_slice::<Brief>(body.bytes()) else {
            let written = export::write(&target.folder, &files).await?;
            let skipped = self.skipped_files(row.job_id).await?;
            return Ok(Some(ResultSummary::other(written, skipped, row.status)));
        };
        // Write the extracted texts first, because a directory that contains the brief counts as complete.
        let texts = texts::write(&*self.backend.jobs, row.job_id, &brief, &target.folder).await?;
        let mut written = export::write(&target.folder, &files).await?;
        written.extend(texts);
        Ok(Some(
            ResultSummary::new(&brief, written, row.status).with_hints(self.hints()),
        ))
    }
}

/// Serves this process's metrics if an address is configured.
fn serve_metrics(setting: &CommandContext, view: &ProgressView) -> Result<Option<MetricsServer>, UserError> {
    let Some(address) = setting.config.telemetry.metrics_socket()? else {
        return Ok(None);
    };
    let vitals = Vitals::new(boot::clock());
    vitals.set_running();
    let server = telemetry::serve_health(address, vitals)?;
    view.say(&format!("metrics: http://{}/metrics", server.address()));
    Ok(Some(server))
}

/// Returns the error for a command on a job that has already ended.
pub(crate) fn job_ended_error(row: &JobRow) -> UserError {
    let how = match row.status {
        JobStatus::Cancelled => "was cancelled",
        JobStatus::Failed => "has failed",
        JobStatus::Running | JobStatus::Paused | JobStatus::Succeeded => "has succeeded",
    };
    let way = match row.status {
        JobStatus::Failed if !row.job_id.is_call() => {
            "; `anthill job invalidate JOB TASK --because TEXT` retries the failed work with the job's original bundle"
        }
        _ => "",
    };
    UserError::new(
        &codes::JOB_ENDED,
        format!("{} `{}` {how}{way}", row.job_id, row.name),
    )
}

/// Returns exit code 0 if the job succeeded. Otherwise returns the error that explains its status.
fn exit_status(row: &JobRow) -> Result<u8, CommandFailure> {
    let Some(code) = row.code() else {
        return Ok(0);
    };
    let reason = row
        .reason
        .map_or_else(String::new, |reason| format!(" ({reason})"));
    let detail = row.detail.as_deref().filter(|detail| !detail.is_empty());
    let detail = detail.map_or_else(String::new, |detail| format!(": {detail}"));
    let standing = status_label(row.status, row.reason);
    let message = format!("{} `{}` {standing}{reason}{detail}", row.job_id, row.name);
    Err(UserError::new(code, message).into())
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::JobSession as Session;

#[doc(hidden)]
impl JobSession<'_> {
    pub fn account_for_metrics(&self) {
        self.print_metrics_notice();
    }
}
