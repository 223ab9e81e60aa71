//! Resolves the inputs of journaled jobs to paths on this node.
//!
//! A cluster journals symbolic names, which every node resolves locally: `FOLDER/PATH`, `upload/DIGEST/PATH`, or
//! `upload@TENANT/DIGEST/PATH` for an upload of a tenant other than the job's. A path is absolute only if the data
//! directory's owner submitted it or a single daemon journaled it.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::database::Database;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::spec::JobSpec;
use anthill_contracts::ports::files::{FileKey, FileKind, FileStore};
use anthill_contracts::ports::sources::{SourceError, SourcesRef};
use anthill_documents::SourceLimits;
use anthill_store::UploadFolder;
use anthill_supervisors::node::OpenSources;
use futures::executor::block_on;

use super::{CACHE, DaemonFiles};
use crate::config::{LiveConfig, ServeConfig};
use crate::{boot, generated_files};

/// The location that an input path refers to.
#[derive(Debug, PartialEq, Eq)]
pub enum InputLocation<'a> {
    /// A path inside an upload.
    Upload(FileKey, &'a Path),
    /// A path inside the named entry of `serve.folders`.
    Folder(&'a str, &'a Path),
    /// Any other path.
    Local,
}

impl<'a> InputLocation<'a> {
    /// Parses an input path of a job of `tenant`.
    pub fn parse(path: &'a Path, tenant: &TenantId) -> Self {
        if path.is_absolute() {
            let own = stored_uploads(path).filter(|(key, _)| key.tenant == *tenant);
            return own
                .last()
                .map_or(Self::Local, |(key, below)| Self::Upload(key, below));
        }
        let mut parts = path.iter();
        let Some(name) = parts.next().and_then(OsStr::to_str) else {
            return Self::Local;
        };
        let tenant = match name.split_once('@') {
            None if name == UploadFolder::PATH_PREFIX => Some(tenant.clone()),
            Some((UploadFolder::PATH_PREFIX, other)) => other.parse().ok(),
            _ => return Self::Folder(name, parts.as_path()),
        };
        let digest = parts.next().and_then(|digest| digest.to_str()?.parse().ok());
        tenant.zip(digest).map_or(Self::Local, |(tenant, digest)| {
            let kind = FileKind::Upload;
            Self::Upload(FileKey { tenant, kind, digest }, parts.as_path())
        })
    }
}

/// Returns the name that a cluster journals for an upload in a job of `tenant`.
pub fn upload_name(key: &FileKey, tenant: &TenantId) -> String {
    if key.tenant == *tenant {
        format!("{}/{}", UploadFolder::PATH_PREFIX, key.digest)
    } else {
        format!("{}@{}/{}", UploadFolder::PATH_PREFIX, key.tenant, key.digest)
    }
}

/// Returns every upload that a job may read.
pub fn job_uploads(spec: &JobSpec) -> impl Iterator<Item = FileKey> {
    let inputs = spec
        .inputs
        .iter()
        .flat_map(|input| uploads_in(&input.path, &spec.tenant));
    inputs.chain(table_upload(spec))
}

/// Returns the upload that a job's table came from.
pub fn table_upload(spec: &JobSpec) -> Option<FileKey> {
    let path = &spec.rows.as_ref()?.path;
    uploads_in(path, &spec.tenant).last().or_else(|| {
        // Journals up to format 20 have only the last part of the path, which is the digest if the job named the whole upload.
        let digest = UploadFolder::parse_digest(path.to_str()?.trim_start_matches("b3:").as_ref())?;
        Some(FileKey {
            tenant: spec.tenant.clone(),
            kind: FileKind::Upload,
            digest,
        })
    })
}

fn uploads_in(path: &Path, tenant: &TenantId) -> impl Iterator<Item = FileKey> {
    let named = match InputLocation::parse(path, tenant) {
        InputLocation::Upload(key, _) => Some(key),
        InputLocation::Folder(..) | InputLocation::Local => None,
    };
    stored_uploads(path).map(|(key, _)| key).chain(named)
}

/// Finds the ancestors of `path` that end in `TENANT/DIGEST`, as uploads do. Returns each one's key and the path below it.
fn stored_uploads(path: &Path) -> impl Iterator<Item = (FileKey, &Path)> {
    path.ancestors().filter_map(|folder| {
        let key = FileKey {
            digest: UploadFolder::parse_digest(folder.file_name()?)?,
            tenant: folder.parent()?.file_name()?.to_str()?.parse().ok()?,
            kind: FileKind::Upload,
        };
        Some((key, path.strip_prefix(folder).ok()?))
    })
}

/// Canonicalizes the path `below` inside `root`. Returns the full path and the part relative to `root`, or `None` if it
/// does not exist, is hidden, or escapes `root`.
pub fn resolve_within(root: &Path, below: &Path) -> Option<(PathBuf, PathBuf)> {
    let root = root.canonicalize().ok()?;
    let full = below.iter().fold(root.clone(), |full, part| full.join(part));
    let full = full.canonicalize().ok()?;
    let below = full.strip_prefix(&root).ok()?.to_owned();
    let is_hidden = below.iter().any(|part| part.as_encoded_bytes().starts_with(b"."));
    (!is_hidden).then_some((full, below))
}

impl DaemonFiles {
    /// Returns the function that a cluster node uses to open inputs. If `database` is a handle that retries during an
    /// outage, the function blocks until the outage ends.
    pub fn open_sources(&self, serve: LiveConfig, database: &Database) -> Option<OpenSources> {
        let files = self.clone();
        let store = self.shared.as_ref()?(database);
        Some(Arc::new(move |spec| {
            files.open_named(spec, &*store, &serve.now())
        }))
    }

    /// Opens inputs by their symbolic names. Blocks on disk and store I/O.
    fn open_named(
        &self,
        spec: &JobSpec,
        store: &dyn FileStore,
        serve: &ServeConfig,
    ) -> Result<SourcesRef, SourceError> {
        let mut inputs = spec.inputs.clone();
        let mut labels = Vec::new();
        for (input, named) in inputs.iter_mut().zip(&spec.inputs) {
            let path = named.path.display().to_string();
            let mut label = None;
            let found = match InputLocation::parse(&named.path, &spec.tenant) {
                InputLocation::Upload(key, below) => {
                    let root = block_on(store.fetch(key)).map_err(|error| SourceError::Unreadable {
                        path: path.clone(),
                        detail: error.to_string(),
                    })?;
                    root.and_then(|root| resolve_within(&root, below))
                }
                InputLocation::Folder(name, below) => {
                    // The paths of documents must not depend on the name of this node's directory.
                    label = below.as_os_str().is_empty().then_some(name);
                    let folder = serve
                        .folders
                        .get(name)
                        .filter(|folder| folder.is_for(&spec.tenant));
                    let found = folder.and_then(|folder| resolve_within(&folder.path, below));
                    found.filter(|(full, _)| !self.is_upload_storage(full))
                }
                InputLocation::Local => None,
            };
            match found {
                Some((full, _)) => input.path = full,
                None if input.path.is_absolute() => {}
                None => return Err(SourceError::Missing { path }),
            }
            labels.push(label);
        }
        let mut own = generated_files::excluded_paths(&self.data_dir, &inputs).map_err(|problem| {
            SourceError::Unreadable {
                path: self.data_dir.display().to_string(),
                detail: problem.message,
            }
        })?;
        own.add_upload_dir(generated_files::resolve_links(&UploadFolder::root_in(
            &self.data_dir.join(CACHE),
        )));
        let sources = boot::open_inputs(&inputs, SourceLimits::from_spec(&spec.work), &self.data_dir)?
            .with_images(spec.uses_images());
        boot::reject_unread_documents(spec, &sources)?;
        Ok(Arc::new(
            sources
                .with_labels(&labels)
                .with_chat_paths(spec)
                .without_generated(own),
        ))
    }
}

#[cfg(test)]
mod tests;
