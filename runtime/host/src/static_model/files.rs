//! Reads a static model from a folder, and downloads it into one.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anthill_embedder::{FILE_NAMES, ModelFiles, StaticEmbedder};
use anthill_models::{KeyResolver, ModelHub};
use tokio::task::spawn_blocking;

use super::LoadResult;
use crate::config::key_from_environment;
use crate::notices;

pub(super) fn read(folder: &Path) -> LoadResult {
    let mut files = ModelFiles::default();
    for (name, content) in FILE_NAMES.iter().zip(&mut files) {
        *content = fs::read(folder.join(name)).map_err(|error| format!("{name}: {error}"))?;
    }
    Ok(Arc::new(StaticEmbedder::new(&files)?))
}

/// Downloads a model, and caches it only if it loads.
pub(super) async fn download(model: &str, folder: PathBuf) -> LoadResult {
    notices::notice(&format!(
        "downloading the embedding model {model} to {}",
        folder.display()
    ));
    let variables: KeyResolver = Arc::new(key_from_environment);
    let hub = ModelHub::new(&variables)?;
    let mut files = ModelFiles::default();
    for (name, content) in FILE_NAMES.iter().zip(&mut files) {
        *content = hub.download(model, name).await?;
    }
    spawn_blocking(move || -> LoadResult {
        let embedder = StaticEmbedder::new(&files)?;
        write_cache(&files, &folder)
            .map_err(|error| format!("cannot write {}: {error}", folder.display()))?;
        Ok(Arc::new(embedder))
    })
    .await?
}

/// Creates a model's folder atomically.
fn write_cache(files: &ModelFiles, folder: &Path) -> io::Result<()> {
    let parent = folder.parent().unwrap_or(folder);
    // This may create the data directory, which is private.
    DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
    let staging = tempfile::tempdir_in(parent)?;
    for (name, content) in FILE_NAMES.iter().zip(files) {
        let mut file = File::create(staging.path().join(name))?;
        file.write_all(content)?;
        file.sync_all()?;
    }
    match fs::rename(staging.path(), folder) {
        // Another process has finished the same download.
        Err(_) if folder.is_dir() => Ok(()),
        renamed => renamed,
    }
}
