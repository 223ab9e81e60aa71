//! A working copy on disk for the whole run of a role's program, with that program's home directory.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anthill_contracts::fault::AgentFailure;
use anthill_contracts::ports::program::{Process, Program, ProgramEnv, ProgramFiles};
use anthill_contracts::ports::workspace::{HomeFiles, ProgramSite, WorkspaceCallOutcome};
use anthill_documents::workspace::checkout::Checkout;
use anthill_documents::workspace::ignored::IgnoreRules;
use anthill_documents::workspace::patch::patch;
use anthill_documents::workspace::scan::{DirectorySnapshot, scan};
use anthill_documents::workspace::tree::{FileTree, TreeEntry, TreeEntryKind};

use super::environment::CommandEnvironment;
use super::{WorkingCopy, with_changes};

/// The directories of a home that hold only caches.
const CACHE_DIRS: [&str; 3] = [".cache", ".npm", ".bun"];

pub(super) struct CheckedOutSite {
    copy: Arc<WorkingCopy>,
    environment: Mutex<CommandEnvironment>,
    home: PathBuf,
}

impl CheckedOutSite {
    pub(super) fn new(copy: Arc<WorkingCopy>) -> Result<Self, AgentFailure> {
        let mut environment = copy.shell.check_out(&copy.files())?;
        environment.needs_reset_notice = false;
        Ok(Self {
            home: environment.add_home()?,
            environment: Mutex::new(environment),
            copy,
        })
    }

    fn environment(&self) -> MutexGuard<'_, CommandEnvironment> {
        self.environment.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ProgramSite for CheckedOutSite {
    fn start(
        &self,
        program: &Program,
        files: &ProgramFiles,
        variables: &ProgramEnv,
    ) -> Result<Box<dyn Process>, AgentFailure> {
        self.environment()
            .start(&self.copy.files(), program, files, variables)
    }

    fn view_path(&self) -> Option<PathBuf> {
        self.environment().view_path().map(Path::to_owned)
    }

    fn take_changes(&self) -> WorkspaceCallOutcome {
        let mut environment = self.environment();
        let before = self.copy.files();
        match environment
            .changes()
            .and_then(|changes| with_changes(&before, changes))
        {
            Ok((after, edit)) => {
                let diff = patch(&before, &before.changes_to(&after));
                *self.copy.lock() = Arc::new(after);
                let text = String::from_utf8_lossy(&diff).into_owned() + &environment.notes(false);
                WorkspaceCallOutcome { text: Ok(text), edit }
            }
            Err(problem) => WorkspaceCallOutcome {
                text: Err(format!(
                    "its changes cannot be kept: {problem}; list generated files in `.gitignore`"
                )),
                edit: None,
            },
        }
    }

    fn read_home(&self, directories: &[&str]) -> Result<HomeFiles, String> {
        let is_wanted = |path: &str, _| {
            let path = Path::new(path);
            match directories {
                [] => !CACHE_DIRS.iter().any(|cache| path.starts_with(cache)),
                _ => directories
                    .iter()
                    .any(|wanted| path.starts_with(wanted) || Path::new(wanted).starts_with(path)),
            }
        };
        let before = DirectorySnapshot::default();
        let found = scan(
            &self.home,
            &before,
            &IgnoreRules::default(),
            &BTreeSet::new(),
            &is_wanted,
        )?;
        let files = found
            .tree
            .0
            .into_iter()
            .filter(|(_, entry)| entry.kind != TreeEntryKind::Link);
        Ok(files
            .map(|(path, entry)| (path.to_string(), entry.bytes.clone()))
            .collect())
    }

    fn write_home(&self, files: &HomeFiles) -> Result<(), String> {
        let entries = files
            .iter()
            .map(|(path, bytes)| (path.as_str().into(), TreeEntry::for_new_file(bytes.clone())));
        let written = Checkout::new(Box::new(self.home.clone())).write(&FileTree(entries.collect()));
        written
            .map(drop)
            .map_err(|error| format!("cannot restore the home directory: {error}"))
    }
}
