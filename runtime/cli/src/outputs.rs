//! Which folders the jobs of a data directory write to, and what they have written there.
//!
//! The record lies in the data directory as a small file of its own: it must be there before a job lists its inputs,
//! and the journal of another job, which may have run anywhere, says nothing of folders. Three things follow from it. No
//! job reads results as documents: a folder that was made for results is left out whole; where results were written
//! beside a person's documents, only the files that are written are, as long as they are what was written. A job that goes
//! on writes to the folder in which it began. And nothing is replaced but a result of the same question over the same
//! inputs: another job's result and a person's own file stay. The choice rejected was to go by names alone: a document
//! may be called `brief.md` too. What no record knows of any more is known by the report beside it.
//!
//! The record also says which configuration a job was given: it is no part of the job, and a command that goes on with the
//! job needs it.
//!
//! Beside a daemon several commands write their results at once. So each change locks the data directory, reads the
//! record, and writes it whole; nothing is kept in between. Readers need no lock: they find the record as it was or as
//! it is.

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
use anthill_daemon::own_output::record::{self, Folder};
use anthill_daemon::own_output::{from_here, real, unreadable, written};
use anthill_daemon::results::{self, ResultFile};
use serde_json::Value;

use crate::bundles;
use crate::console::Failure;
use crate::export::{self, report};
use crate::write_file::whole;

/// Most folders that are remembered; the oldest is forgotten first.
const FOLDERS_MAX: usize = 4096;

/// Where the result of a job goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The folder, as it is shown.
    pub folder: PathBuf,
    /// What the job asks, and of which inputs as they are seen from the data directory.
    question: Digest,
    /// The same as it is seen from everywhere.
    pub(crate) asked: Digest,
    /// What it asks, in words; empty where they are no longer known.
    goal: String,
    /// Of which files and folders it asks that.
    inputs: Vec<PathBuf>,
    /// What the files of its result may be called.
    names: Vec<String>,
    /// The job's name, where the folder was chosen by it; `None` where a person has named the folder, or the job has
    /// begun there.
    chosen_for: Option<String>,
}

/// The output folders of a data directory.
#[derive(Debug, Clone)]
pub struct Outputs {
    data_dir: PathBuf,
    /// The configuration that this process was given.
    config: Option<PathBuf>,
}

impl Outputs {
    /// The outputs of a data directory. It is made where there is none: the result of a job that a daemon elsewhere
    /// carries out is written by this machine all the same.
    pub fn open(data_dir: &Path) -> Result<Self, UserError> {
        let mut private = DirBuilder::new();
        private.recursive(true).mode(0o700);
        let made = private.create(data_dir).and_then(|()| data_dir.canonicalize());
        let data_dir = made.map_err(|error| unwritable(data_dir, &error))?;
        Ok(Self {
            data_dir,
            config: None,
        })
    }

    /// The same for a process that was given this configuration, if any: its jobs are remembered with it.
    #[must_use]
    pub fn configured(self, file: Option<&Path>) -> Self {
        Self {
            config: file.and_then(|file| std::path::absolute(file).ok()),
            ..self
        }
    }

    /// The data directory, without symbolic links.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Where a new job writes: to the folder that was named, else to the first one of its name that nothing else needs.
    pub fn of_new(&self, asked: (&JobSpec, &Bundle), out: Option<PathBuf>) -> Result<Target, UserError> {
        let (spec, bundle) = asked;
        Ok(self.read()?.of_new(spec, bundle, out))
    }

    /// Where a job writes that goes on: to the folder that was named now, else to that in which it began.
    pub fn of_known(
        &self,
        job_id: JobId,
        asked: (&JobSpec, &Bundle),
        out: Option<PathBuf>,
    ) -> Result<Target, UserError> {
        let (spec, bundle) = asked;
        Ok(self.read()?.of_known(job_id, spec, bundle, out))
    }

    /// Files in a folder that are as a job has written them.
    pub fn earlier(&self, folder: &Path) -> Result<Vec<PathBuf>, UserError> {
        Ok(self.read()?.earlier(folder))
    }

    /// Refuses a target in which a file stands that the result would have to replace and must not.
    pub fn check(&self, target: &Target) -> Result<(), UserError> {
        self.read()?.check(target)
    }

    /// Remembers the folder of a target, to which a job is about to write. It exists already. Answers where the job
    /// writes: where another one has taken a folder since it was chosen by its name, that is the next one.
    pub async fn remember(&self, mut target: Target, job: Option<JobId>) -> Result<Target, Failure> {
        self.change(|record| {
            if job.is_some() {
                record.give_way(&mut target)?;
            }
            record.remember(&target, job)?;
            Ok(target)
        })
        .await
    }

    /// Sees that these files replace nothing that must stay, and remembers them as written, before they are: a process
    /// may be killed in between, and what it has written is no document either way.
    pub async fn announce(&self, target: &Target, files: &[ResultFile]) -> Result<(), Failure> {
        self.announce_contents(target, &export::contents(files)).await
    }

    /// The same for files that are known by their hashes.
    pub(crate) async fn announce_contents(
        &self,
        target: &Target,
        files: &[(String, Digest)],
    ) -> Result<(), Failure> {
        self.change(|record| record.announce(target, files)).await
    }

    fn read(&self) -> Result<Record, UserError> {
        let folders = record::read(&self.data_dir).map_err(|error| unreadable(&self.data_dir, &error))?;
        Ok(Record {
            data_dir: self.data_dir.clone(),
            folders,
            config: self.config.clone(),
        })
    }

    /// Changes the record while no other process does.
    async fn change<T>(
        &self,
        change: impl FnOnce(&mut Record) -> Result<T, UserError>,
    ) -> Result<T, Failure> {
        let failed = |error: io::Error| unwritable(&self.data_dir, &error);
        // The directory itself is locked: a file for that would be one more to explain.
        let lock = File::open(&self.data_dir).map_err(failed)?;
        lock.lock().map_err(failed)?;
        let mut record = self.read()?;
        let answer = change(&mut record)?;
        let bytes = record::encode(&record.folders, &self.data_dir);
        whole(&self.data_dir.join(record::NAME), &bytes).await?;
        // A program that is being started holds a copy of the open directory for a moment, and the lock with it.
        lock.unlock().map_err(failed)?;
        Ok(answer)
    }
}

/// The record as it stood when it was read.
struct Record {
    data_dir: PathBuf,
    folders: VecDeque<Folder>,
    /// The configuration of the process that has read it.
    config: Option<PathBuf>,
}

impl Record {
    /// Where a new job writes: to the folder that was named, else to the first one of its name that nothing else needs.
    fn of_new(&self, spec: &JobSpec, bundle: &Bundle, out: Option<PathBuf>) -> Target {
        let mut target = Target {
            folder: PathBuf::new(),
            question: question(spec, bundle, |path| record::seen_from(&self.data_dir, &path)),
            asked: self.asked(spec, bundle),
            goal: spec.goal.clone(),
            inputs: spec.inputs.iter().map(|input| input.path.clone()).collect(),
            names: results::names(spec, bundle),
            chosen_for: out.is_none().then(|| spec.name.clone()),
        };
        target.folder = out.unwrap_or_else(|| self.free_folder(&spec.name, &target));
        target
    }

    /// Where a job writes that goes on: to the folder that was named now, else to that in which it began.
    fn of_known(&self, job_id: JobId, spec: &JobSpec, bundle: &Bundle, out: Option<PathBuf>) -> Target {
        let begun = self.folders.iter().rev().find_map(|folder| {
            let (_, question) = folder.jobs.iter().find(|(job, _)| *job == job_id)?;
            Some((folder, *question))
        });
        // What a job asks that no record names is like nothing else, so it replaces nothing.
        let question = begun.map_or_else(|| Digest::of(job_id.as_bytes()), |(_, question)| question);
        let mut target = Target {
            folder: PathBuf::new(),
            question,
            asked: self.asked(spec, bundle),
            goal: String::new(),
            inputs: Vec::new(),
            names: results::names(spec, bundle),
            chosen_for: (out.is_none() && begun.is_none()).then(|| spec.name.clone()),
        };
        target.folder = out
            .or_else(|| begun.map(|(folder, _)| from_here(&folder.path)))
            .unwrap_or_else(|| self.free_folder(&spec.name, &target));
        target
    }

    /// Files in a folder that are as a job has written them.
    fn earlier(&self, folder: &Path) -> Vec<PathBuf> {
        let files = self.entry(folder).into_iter().flat_map(written);
        files.map(|file| from_here(&file)).collect()
    }

    /// Refuses a target in which a file stands that the result would have to replace and must not.
    fn check(&self, target: &Target) -> Result<(), UserError> {
        let mut names = target.names.iter();
        names.try_for_each(|name| self.check_file(target, name))
    }

    /// Moves a target on whose folder was chosen by a name and belongs to another job by now.
    fn give_way(&self, target: &mut Target) -> Result<(), UserError> {
        let chosen = target.chosen_for.clone();
        if let Some(name) = chosen.filter(|_| self.is_of_others(&target.folder, target)) {
            target.folder = self.free_folder(&name, target);
            export::prepare(&target.folder)?;
        }
        Ok(())
    }

    /// Takes in a folder to which a job is about to write. It exists already.
    fn remember(&mut self, target: &Target, job: Option<JobId>) -> Result<(), UserError> {
        let failed = |error: io::Error| unwritable(&self.data_dir, &error);
        let path = target.folder.canonicalize().map_err(failed)?;
        let known = self.folders.iter().position(|known| known.path == path);
        let known = known.and_then(|position| self.folders.remove(position));
        let mut entry = if let Some(known) = known {
            known
        } else {
            let is_whole = fs::read_dir(&path).map_err(failed)?.next().is_none();
            Folder::new(path, is_whole)
        };
        if let Some(job) = job {
            let mut config = self.config.clone();
            for folder in self.folders.iter_mut().chain([&mut entry]) {
                folder.jobs.retain(|(known, _)| *known != job);
                // A process that was given none may do without the one that the job began with.
                let known = folder.configs.iter().position(|(known, _)| *known == job);
                let known = known.and_then(|position| folder.configs.remove(position));
                config = config.or(known.map(|(_, config)| config));
            }
            entry.jobs.push_back((job, target.question));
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

    /// Takes in files that are about to be written, where they replace nothing that must stay.
    fn announce(&mut self, target: &Target, files: &[(String, Digest)]) -> Result<(), UserError> {
        let contents: Vec<Digest> = files.iter().map(|(_, content)| *content).collect();
        for (name, content) in files {
            // Nothing is lost where the same stands there already.
            let is_there =
                record::content(&target.folder.join(name)).is_ok_and(|there| there == Some(*content));
            if !is_there {
                self.check_file(target, name)?;
            }
        }
        if self.entry(&target.folder).is_none() {
            self.remember(target, None)?;
        }
        let path = real(&target.folder);
        if let Some(folder) = self.folders.iter_mut().find(|folder| folder.path == path) {
            let is_written = |known: &(Digest, Option<Digest>)| contents.contains(&known.0);
            folder.contents.retain(|known| !is_written(known));
            let written = contents
                .into_iter()
                .map(|content| (content, Some(target.question)));
            folder.contents.extend(written);
            let names: Vec<&String> = files.iter().map(|(name, _)| name).collect();
            folder.names.retain(|known| !names.contains(&known));
            folder.names.extend(names.into_iter().cloned());
        }
        Ok(())
    }

    /// What a job of this data directory asks, as no job of another one does.
    fn asked(&self, spec: &JobSpec, bundle: &Bundle) -> Digest {
        let here = self.data_dir.as_os_str().as_encoded_bytes();
        Digest::of_parts([question(spec, bundle, |path| path).as_bytes().as_slice(), here])
    }

    fn entry(&self, folder: &Path) -> Option<&Folder> {
        let path = real(folder);
        self.folders.iter().find(|known| known.path == path)
    }

    /// Whether a job writes to a folder that asks something else.
    fn is_of_others(&self, folder: &Path, wanted: &Target) -> bool {
        let known = self.entry(folder);
        known.is_some_and(|known| known.jobs.iter().any(|(_, other)| *other != wanted.question))
    }

    /// The first folder of this name, `NAME`, `NAME-2` and so on, in which nothing stands or belongs to others.
    fn free_folder(&self, name: &str, wanted: &Target) -> PathBuf {
        let is_free = |folder: &PathBuf| {
            let target = Target {
                folder: folder.clone(),
                ..wanted.clone()
            };
            !self.is_of_others(folder, wanted) && self.check(&target).is_ok()
        };
        let mut folders = (1..=FOLDERS_MAX).map(|number| results::default_folder(name, number));
        // Where none is free, the first one says why.
        folders
            .find(is_free)
            .unwrap_or_else(|| results::default_folder(name, 1))
    }

    /// Refuses to replace a file that is neither a result of the same question nor empty.
    fn check_file(&self, target: &Target, name: &str) -> Result<(), UserError> {
        let path = target.folder.join(name);
        let refused = |why: &str| {
            let message = format!("cannot overwrite `{}`: {why}", path.display());
            Err(UserError::new(&codes::OUTPUT_NOT_WRITABLE, message))
        };
        let content = match record::content(&path) {
            Ok(Some(content)) => content,
            Ok(None) => return Ok(()),
            Err(error) => return refused(&error.to_string()),
        };
        let folder = self.entry(&target.folder);
        let written = folder.and_then(|folder| folder.contents.iter().find(|known| known.0 == content));
        match written {
            Some((_, question)) if question.is_none_or(|of| of == target.question) => Ok(()),
            Some(_) => refused("it is the result of another job"),
            // The data directory that knew of it is gone; what stands there shows whose it is.
            None if report::vouches(&target.folder, name, content, target.asked) => Ok(()),
            None if results::BRIEF_NAMES.contains(&name) && target.is_answered() => Ok(()),
            None => refused("it was not written by a job in this data directory, or has been modified since"),
        }
    }
}

/// Jobs ask the same where goal and inputs are the same. Where inputs count as they are seen from the data directory, a
/// folder that moves with it stays what it was. Another author's bundle may do anything, and by its params alone.
fn question(spec: &JobSpec, bundle: &Bundle, seen: impl Fn(PathBuf) -> PathBuf) -> Digest {
    let mut parts = vec![spec.goal.clone().into_bytes()];
    for input in &spec.inputs {
        parts.push(seen(real(&input.path)).into_os_string().into_encoded_bytes());
        for globs in [&input.include, &input.exclude] {
            parts.push(globs.join("\n").into_bytes());
        }
    }
    parts.extend(
        spec.rows
            .iter()
            .map(|rows| seen(real(&rows.path)).into_os_string().into_encoded_bytes()),
    );
    if bundle.name != bundles::own().bundle().name {
        parts.push(bundle.name.clone().into_bytes());
        parts.push(Value::from(spec.all_params()).to_string().into_bytes());
    }
    Digest::of_parts(parts.iter().map(Vec::as_slice))
}

impl Target {
    /// Whether an unchanged brief stands there that answers the same question, from files that the inputs have too.
    fn is_answered(&self) -> bool {
        let brief = results::unchanged_brief(&self.folder).filter(|brief| brief.question == self.goal);
        let is_input = |path: &str| {
            // With several inputs a path begins with the name of its input.
            let below = path.split_once('/').map_or(path, |(_, below)| below);
            let mut inputs = self.inputs.iter();
            inputs
                .any(|input| input.ends_with(path) || input.join(path).exists() || input.join(below).exists())
        };
        brief.is_some_and(|brief| brief.citations.iter().all(|cited| is_input(&cited.path)))
    }
}

fn unwritable(data_dir: &Path, error: &io::Error) -> UserError {
    let message = format!(
        "the data directory `{}` cannot be written: {error}",
        data_dir.display()
    );
    UserError::new(&codes::DATA_NOT_WRITABLE, message)
}

#[cfg(test)]
mod tests;
