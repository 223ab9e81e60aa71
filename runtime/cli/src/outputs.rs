//! Tracks the output directories of a data directory's jobs, and the files written there.
//!
//! The record is a small separate file in the data directory. Journals cannot replace it: it must exist
//! before a job lists its inputs, and a journal does not contain output directories, since its job may have
//! run anywhere. The record provides three guarantees:
//!
//! - No job reads results as documents. A directory created for results is excluded entirely. If results were written
//!   next to a user's documents, only the written files are excluded, and only while they are unmodified.
//! - A resumed job writes to the directory in which it started.
//! - A file is overwritten only if it is a result for the same goal and inputs, never if it is any other result or a user's
//!   file.
//!
//! Results are not recognized by file name alone, because a document may also be called `brief.md`. A result
//! that is missing from the record is recognized by the `result.json` next to it.
//!
//! The record also stores which configuration a job was given, because that is not part of the job and a command that
//! resumes the job needs it.
//!
//! With a daemon, several commands can write their results at once. Each change therefore locks the data directory,
//! reads the record and rewrites it atomically, and nothing is cached. Readers need no lock, because they see either
//! the old record or the new one.

use std::collections::VecDeque;
use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::job::spec::JobSpec;
use anthill_host::generated_files::record::{self, OutputFolderRecord};
use anthill_host::generated_files::{
    relative_to_current_dir, resolve_links, unchanged_files, unreadable_record_error,
};
use anthill_host::results::{self, ResultFile};
use serde_json::Value;

use crate::bundles;
use crate::console::CommandFailure;
use crate::export::{self, report};
use crate::write_file::write_whole;

/// The maximum number of directories in the record. The oldest are dropped first.
const FOLDERS_MAX: usize = 4096;

/// The destination of a job's result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutputTarget {
    /// The directory, as it is shown to the user.
    pub folder: PathBuf,
    /// The hash of the job's goal and inputs, with paths relative to the data directory.
    question_hash: Digest,
    /// `question_hash` without the job's sheet, as earlier versions recorded it.
    sheetless_hash: Digest,
    /// Like `question_hash`, but with absolute paths and the data directory's own path. It is stored in `result.json`.
    pub(crate) absolute_hash: Digest,
    /// The job's goal, or empty if it is unknown.
    goal: String,
    inputs: Vec<PathBuf>,
    /// The possible names of the result files.
    file_names: Vec<String>,
    /// The job's name, if the directory was derived from it. `None` if the user named the directory, or a
    /// resumed job reuses its original one.
    chosen_for: Option<String>,
}

/// The output directories of a data directory's jobs.
#[derive(Debug, Clone)]
pub struct Outputs {
    data_dir: PathBuf,
    /// The configuration file that this process was given.
    config: Option<PathBuf>,
}

impl Outputs {
    /// Opens the record, creating the data directory if necessary. This machine writes the result even if a remote
    /// daemon runs the job.
    pub fn open(data_dir: &Path) -> Result<Self, UserError> {
        let mut private = DirBuilder::new();
        private.recursive(true).mode(0o700);
        let made = private.create(data_dir).and_then(|()| data_dir.canonicalize());
        let data_dir = made.map_err(|error| unwritable_error(data_dir, &error))?;
        Ok(Self {
            data_dir,
            config: None,
        })
    }

    /// Sets this process's configuration file, which is recorded with its jobs.
    #[must_use]
    pub fn configured(self, file: Option<&Path>) -> Self {
        Self {
            config: file.and_then(|file| std::path::absolute(file).ok()),
            ..self
        }
    }

    /// Returns the canonical path of the data directory.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Returns the target of a new job. Its directory is `out` if given, and otherwise a free one named after the job.
    pub fn target_for_new_job(
        &self,
        asked: (&JobSpec, &Bundle),
        out: Option<PathBuf>,
    ) -> Result<OutputTarget, UserError> {
        let (spec, bundle) = asked;
        Ok(self.read()?.target_for_new_job(spec, bundle, out))
    }

    /// Returns the target of a resumed job. Its directory is `out` if given, and otherwise the one that it started with.
    pub fn target_for_known_job(
        &self,
        job_id: JobId,
        asked: (&JobSpec, &Bundle),
        out: Option<PathBuf>,
    ) -> Result<OutputTarget, UserError> {
        let (spec, bundle) = asked;
        Ok(self.read()?.target_for_known_job(job_id, spec, bundle, out))
    }

    /// Returns the files in `folder` that a job wrote and that are unmodified.
    pub fn earlier_results(&self, folder: &Path) -> Result<Vec<PathBuf>, UserError> {
        Ok(self.read()?.earlier_results(folder))
    }

    /// Fails if the result would overwrite a file that must be preserved.
    pub fn check(&self, target: &OutputTarget) -> Result<(), UserError> {
        self.read()?.check(target)
    }

    /// Records the target's directory, which must exist, before a job writes to it. Returns the final target, which is
    /// the next free directory if `target` was a default and another job has taken it in the meantime.
    pub async fn remember(
        &self,
        mut target: OutputTarget,
        job: Option<JobId>,
    ) -> Result<OutputTarget, CommandFailure> {
        self.update(|record| {
            if job.is_some() {
                record.relocate_if_taken(&mut target)?;
            }
            record.record_folder(&target, job)?;
            Ok(target)
        })
        .await
    }

    /// Checks that these files overwrite nothing that must be preserved, and records them as results. Call
    /// this before writing them, so that they are not mistaken for documents if the process is killed in
    /// between.
    pub async fn announce(&self, target: &OutputTarget, files: &[ResultFile]) -> Result<(), CommandFailure> {
        self.announce_digests(target, &export::file_digests(files)).await
    }

    /// Like [`Self::announce`], but takes the files' hashes instead of their contents.
    pub(crate) async fn announce_digests(
        &self,
        target: &OutputTarget,
        files: &[(String, Digest)],
    ) -> Result<(), CommandFailure> {
        self.update(|record| record.record_files(target, files)).await
    }

    fn read(&self) -> Result<OutputRecord, UserError> {
        let folders =
            record::read(&self.data_dir).map_err(|error| unreadable_record_error(&self.data_dir, &error))?;
        Ok(OutputRecord {
            data_dir: self.data_dir.clone(),
            folders,
            config: self.config.clone(),
        })
    }

    /// Modifies the record under an exclusive lock.
    async fn update<T>(
        &self,
        change: impl FnOnce(&mut OutputRecord) -> Result<T, UserError>,
    ) -> Result<T, CommandFailure> {
        let failed = |error: io::Error| unwritable_error(&self.data_dir, &error);
        // Lock the directory itself, which avoids a separate lock file.
        let lock = File::open(&self.data_dir).map_err(failed)?;
        lock.lock().map_err(failed)?;
        let mut record = self.read()?;
        let answer = change(&mut record)?;
        let bytes = record::encode(&record.folders, &self.data_dir);
        write_whole(&self.data_dir.join(record::NAME), &bytes).await?;
        // Unlock explicitly: a child process that is being spawned briefly shares the descriptor, and with it the lock.
        lock.unlock().map_err(failed)?;
        Ok(answer)
    }
}

/// A snapshot of the record of output directories.
struct OutputRecord {
    data_dir: PathBuf,
    folders: VecDeque<OutputFolderRecord>,
    /// The configuration file of the process that read the record.
    config: Option<PathBuf>,
}

impl OutputRecord {
    fn target_for_new_job(&self, spec: &JobSpec, bundle: &Bundle, out: Option<PathBuf>) -> OutputTarget {
        let sheetless_hash = question_hash(spec, bundle, |path| record::relative_path(&self.data_dir, &path));
        let sheet = spec.rows.as_ref().and_then(|rows| rows.sheet.as_ref());
        let mut target = OutputTarget {
            folder: PathBuf::new(),
            question_hash: sheet.map_or(sheetless_hash, |sheet| {
                Digest::of_parts([sheetless_hash.as_bytes().as_slice(), sheet.as_bytes()])
            }),
            sheetless_hash,
            absolute_hash: self.absolute_hash(spec, bundle),
            goal: spec.goal.clone(),
            inputs: spec.inputs.iter().map(|input| input.path.clone()).collect(),
            file_names: results::possible_names(spec, bundle),
            chosen_for: out.is_none().then(|| spec.name.clone()),
        };
        target.folder = out.unwrap_or_else(|| self.find_free_folder(&spec.name, &target));
        target
    }

    fn target_for_known_job(
        &self,
        job_id: JobId,
        spec: &JobSpec,
        bundle: &Bundle,
        out: Option<PathBuf>,
    ) -> OutputTarget {
        let started = self.folders.iter().rev().find_map(|folder| {
            let (_, question) = folder.jobs.iter().find(|(job, _)| *job == job_id)?;
            Some((folder, *question))
        });
        // A job that is not in the record gets a unique hash, so it replaces nothing.
        let question_hash = started.map_or_else(|| Digest::of(job_id.as_bytes()), |(_, question)| question);
        let mut target = OutputTarget {
            folder: PathBuf::new(),
            question_hash,
            sheetless_hash: question_hash,
            absolute_hash: self.absolute_hash(spec, bundle),
            goal: String::new(),
            inputs: Vec::new(),
            file_names: results::possible_names(spec, bundle),
            chosen_for: (out.is_none() && started.is_none()).then(|| spec.name.clone()),
        };
        target.folder = out
            .or_else(|| started.map(|(folder, _)| relative_to_current_dir(&folder.path)))
            .unwrap_or_else(|| self.find_free_folder(&spec.name, &target));
        target
    }

    /// Returns the files in `folder` that a job wrote and that are unmodified.
    fn earlier_results(&self, folder: &Path) -> Vec<PathBuf> {
        let files = self.entry(folder).into_iter().flat_map(unchanged_files);
        files.map(|file| relative_to_current_dir(&file)).collect()
    }

    /// Fails if the result would overwrite a file that must be preserved.
    fn check(&self, target: &OutputTarget) -> Result<(), UserError> {
        let mut names = target.file_names.iter();
        names.try_for_each(|name| self.check_file(target, name))
    }

    /// If the target is a default directory that another job has since taken, changes it to the next free one.
    fn relocate_if_taken(&self, target: &mut OutputTarget) -> Result<(), UserError> {
        let chosen = target.chosen_for.clone();
        if let Some(name) = chosen.filter(|_| self.is_taken(&target.folder, target)) {
            target.folder = self.find_free_folder(&name, target);
            export::prepare_folder(&target.folder)?;
        }
        Ok(())
    }

    /// Records the target's directory, which must exist, before a job writes to it.
    fn record_folder(&mut self, target: &OutputTarget, job: Option<JobId>) -> Result<(), UserError> {
        let failed = |error: io::Error| unwritable_error(&self.data_dir, &error);
        let path = target.folder.canonicalize().map_err(failed)?;
        let known = self.folders.iter().position(|known| known.path == path);
        let known = known.and_then(|position| self.folders.remove(position));
        let mut entry = if let Some(known) = known {
            known
        } else {
            let is_whole = fs::read_dir(&path).map_err(failed)?.next().is_none();
            OutputFolderRecord::new(path, is_whole)
        };
        if let Some(job) = job {
            let mut config = self.config.clone();
            for folder in self.folders.iter_mut().chain([&mut entry]) {
                folder.jobs.retain(|(known, _)| *known != job);
                // If this process was given no configuration, keep the one recorded for the job.
                let known = folder.configs.iter().position(|(known, _)| *known == job);
                let known = known.and_then(|position| folder.configs.remove(position));
                config = config.or(known.map(|(_, config)| config));
            }
            entry.jobs.push_back((job, target.question_hash));
            entry.configs.extend(config.map(|config| (job, config)));
        }
        self.folders.push_back(entry);
        if self.folders.len() > FOLDERS_MAX {
            self.folders.retain(|folder| folder.path.is_dir());
            let surplus = self.folders.len().saturating_sub(FOLDERS_MAX);
            self.folders.drain(..surplus);
        }
        Ok(())
    }

    /// Records files that are about to be written. Fails if they would overwrite a file that must be preserved.
    fn record_files(&mut self, target: &OutputTarget, files: &[(String, Digest)]) -> Result<(), UserError> {
        let contents: Vec<Digest> = files.iter().map(|(_, content)| *content).collect();
        for (name, content) in files {
            // Overwriting a file with identical content loses nothing.
            let is_there =
                record::content_digest(&target.folder.join(name)).is_ok_and(|there| there == Some(*content));
            if !is_there {
                self.check_file(target, name)?;
            }
        }
        if self.entry(&target.folder).is_none() {
            self.record_folder(target, None)?;
        }
        let path = resolve_links(&target.folder);
        if let Some(folder) = self.folders.iter_mut().find(|folder| folder.path == path) {
            let is_written = |known: &(Digest, Option<Digest>)| contents.contains(&known.0);
            folder.contents.retain(|known| !is_written(known));
            let written = contents
                .into_iter()
                .map(|content| (content, Some(target.question_hash)));
            folder.contents.extend(written);
            let names: Vec<&String> = files.iter().map(|(name, _)| name).collect();
            folder.names.retain(|known| !names.contains(&known));
            folder.names.extend(names.into_iter().cloned());
        }
        Ok(())
    }

    /// Hashes a job's goal and inputs with this data directory's path, so that no job of another data directory has the
    /// same hash.
    fn absolute_hash(&self, spec: &JobSpec, bundle: &Bundle) -> Digest {
        let here = self.data_dir.as_os_str().as_encoded_bytes();
        Digest::of_parts([
            question_hash(spec, bundle, |path| path).as_bytes().as_slice(),
            here,
        ])
    }

    fn entry(&self, folder: &Path) -> Option<&OutputFolderRecord> {
        let path = resolve_links(folder);
        self.folders.iter().find(|known| known.path == path)
    }

    /// Whether a job with a different goal or inputs writes to `folder`.
    fn is_taken(&self, folder: &Path, wanted: &OutputTarget) -> bool {
        let known = self.entry(folder);
        known.is_some_and(|known| known.jobs.iter().any(|(_, other)| !wanted.is_for(*other)))
    }

    /// Returns the first of `NAME`, `NAME-2` and so on that has no conflicting files and is not taken by another job.
    fn find_free_folder(&self, name: &str, wanted: &OutputTarget) -> PathBuf {
        let is_free = |folder: &PathBuf| {
            let target = OutputTarget {
                folder: folder.clone(),
                ..wanted.clone()
            };
            !self.is_taken(folder, wanted) && self.check(&target).is_ok()
        };
        let mut folders = (1..=FOLDERS_MAX).map(|number| results::default_folder(name, number));
        // If none is free, return the first one, so that `check` later reports why it cannot be used.
        folders
            .find(is_free)
            .unwrap_or_else(|| results::default_folder(name, 1))
    }

    /// Fails if the file exists and is neither empty nor a result for the same goal and inputs.
    fn check_file(&self, target: &OutputTarget, name: &str) -> Result<(), UserError> {
        let path = target.folder.join(name);
        let refused = |why: &str| {
            let message = format!("cannot overwrite `{}`: {why}", path.display());
            Err(UserError::new(&codes::OUTPUT_NOT_WRITABLE, message))
        };
        let content = match record::content_digest(&path) {
            Ok(Some(content)) => content,
            Ok(None) => return Ok(()),
            Err(error) => return refused(&error.to_string()),
        };
        let folder = self.entry(&target.folder);
        let written = folder.and_then(|folder| folder.contents.iter().find(|known| known.0 == content));
        match written {
            Some((_, question)) if question.is_none_or(|of| target.is_for(of)) => Ok(()),
            Some(_) => refused("it is the result of another job"),
            // The file is not in the record, for example because its data directory was deleted, so rely on
            // the report or brief in the output directory.
            None if report::vouches_for(&target.folder, name, content, target.absolute_hash) => Ok(()),
            None if results::BRIEF_NAMES.contains(&name) && target.has_matching_brief() => Ok(()),
            None => refused("it was not written by a job in this data directory, or has been modified since"),
        }
    }
}

/// Hashes a job's goal and inputs. Unless the bundle is the built-in one, also hashes the bundle's name and the job's
/// parameters, because they alone may determine what the job does. `seen` transforms each path before it is hashed. A
/// path that is relative to the data directory keeps the hash stable if the inputs and that directory move together.
fn question_hash(spec: &JobSpec, bundle: &Bundle, seen: impl Fn(PathBuf) -> PathBuf) -> Digest {
    let mut parts = vec![spec.goal.clone().into_bytes()];
    for input in &spec.inputs {
        parts.push(
            seen(resolve_links(&input.path))
                .into_os_string()
                .into_encoded_bytes(),
        );
        for globs in [&input.include, &input.exclude] {
            parts.push(globs.join("\n").into_bytes());
        }
    }
    parts.extend(spec.rows.iter().map(|rows| {
        seen(resolve_links(&rows.path))
            .into_os_string()
            .into_encoded_bytes()
    }));
    if bundle.name != bundles::default_bundle().bundle().name {
        parts.push(bundle.name.clone().into_bytes());
        parts.push(Value::from(spec.all_params()).to_string().into_bytes());
    }
    Digest::of_parts(parts.iter().map(Vec::as_slice))
}

impl OutputTarget {
    /// Whether the job may replace the result of a job with this hash of its goal and inputs.
    fn is_for(&self, question: Digest) -> bool {
        [self.question_hash, self.sheetless_hash].contains(&question)
    }

    /// Whether the directory has an unmodified brief that has this job's goal and cites only this job's inputs.
    fn has_matching_brief(&self) -> bool {
        let brief = results::unchanged_brief(&self.folder).filter(|brief| brief.question == self.goal);
        let is_input = |path: &str| {
            // With several inputs, a path starts with the name of its input.
            let below = path.split_once('/').map_or(path, |(_, below)| below);
            let mut inputs = self.inputs.iter();
            inputs
                .any(|input| input.ends_with(path) || input.join(path).exists() || input.join(below).exists())
        };
        brief.is_some_and(|brief| brief.citations.iter().all(|cited| is_input(&cited.path)))
    }
}

fn unwritable_error(data_dir: &Path, error: &io::Error) -> UserError {
    let message = format!(
        "the data directory `{}` cannot be written: {error}",
        data_dir.display()
    );
    UserError::new(&codes::DATA_NOT_WRITABLE, message)
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::OutputTarget as Target;

#[doc(hidden)]
impl Outputs {
    pub fn of_new(
        &self,
        asked: (&JobSpec, &Bundle),
        out: Option<PathBuf>,
    ) -> Result<OutputTarget, UserError> {
        self.target_for_new_job(asked, out)
    }

    pub fn of_known(
        &self,
        job_id: JobId,
        asked: (&JobSpec, &Bundle),
        out: Option<PathBuf>,
    ) -> Result<OutputTarget, UserError> {
        self.target_for_known_job(job_id, asked, out)
    }

    pub fn earlier(&self, folder: &Path) -> Result<Vec<PathBuf>, UserError> {
        self.earlier_results(folder)
    }
}

#[cfg(test)]
mod tests;
