//! Exports the extracted texts that a brief's citations refer to.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anthill_brief::brief::Brief;
use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::JobId;
use anthill_contracts::job::extracted_text::{FOLDER, TextRef};
use anthill_contracts::ports::services::JobReads;
use anthill_host::generated_files::record;
use anthill_host::notices;

use super::{not_writable_error, prepare_folder};
use crate::console::CommandFailure;
use crate::display;
use crate::write_file::write_whole;

/// Writes the texts below the output folder, one at a time, and returns their paths.
pub(crate) async fn write(
    jobs: &dyn JobReads,
    job_id: JobId,
    brief: &Brief,
    folder: &Path,
) -> Result<Vec<PathBuf>, CommandFailure> {
    let mut written = Vec::new();
    for (file, digest) in cited_texts(brief) {
        let path = folder.join(&file);
        match record::content_digest(&path).map_err(|error| not_writable_error(folder, &error))? {
            Some(content) if content == digest => {}
            Some(_) => {
                let message = format!("cannot overwrite `{}`: it has been modified", path.display());
                return Err(UserError::new(&codes::OUTPUT_NOT_WRITABLE, message).into());
            }
            None => match jobs.body(job_id, digest).await {
                Ok(text) => {
                    prepare_folder(&folder.join(FOLDER))?;
                    write_whole(&path, text.bytes()).await?;
                }
                Err(problem) if problem.code == &codes::BLOB_NOT_FOUND => {
                    let file = display::sanitize_line(&file);
                    notices::notice(&format!(
                        "{file} was not written: its document changed while the job ran"
                    ));
                    continue;
                }
                Err(problem) => return Err(problem.into()),
            },
        }
        written.push(path);
    }
    Ok(written)
}

/// Returns the digests of the cited texts by file name. The names are recomputed rather than taken from the
/// brief, because any program can write a brief.
fn cited_texts(brief: &Brief) -> BTreeMap<String, Digest> {
    let texts = brief.citations.iter().filter_map(|citation| {
        let digest = citation.provenance.extracted.as_ref()?.digest;
        Some((TextRef::new(&citation.path, digest).file, digest))
    });
    texts.collect()
}
