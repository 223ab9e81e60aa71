//! Stores a file's content as compressed parts, with only one in memory at a time.

use std::fs::File;
use std::io::{self, Read, Seek as _, Write as _};

use anthill_contracts::digest::Blob;
use anthill_contracts::ports::store::StoreError;

use crate::Database;

/// The uncompressed size of every part but the last.
const PART_BYTES: usize = 1024 * 1024;

const COMPRESSION_LEVEL: i32 = 1;

const PURGE: &str = "
    DELETE FROM anthill.file_parts WHERE (file, number) IN (
        SELECT file, number FROM anthill.files JOIN anthill.file_parts ON file = id WHERE state = 'removed' LIMIT 16
    )";

/// Stores the content of a file that is not published yet, as parts.
pub(super) async fn write(
    database: &Database,
    id: &[u8],
    mut content: impl Read + Send + 'static,
) -> Result<(), StoreError> {
    for number in 0..i32::MAX {
        let (body, length);
        (content, body, length) = run_blocking(move || {
            let mut part = Vec::new();
            (&mut content).take(PART_BYTES as u64).read_to_end(&mut part)?;
            Ok((
                content,
                zstd::bulk::compress(&part, COMPRESSION_LEVEL)?,
                part.len(),
            ))
        })
        .await?;
        let sql =
            "INSERT INTO anthill.file_parts (file, number, body) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING";
        database.execute(sql, &[&id, &number, &body]).await?;
        if length < PART_BYTES {
            break;
        }
    }
    Ok(())
}

/// Downloads the content into `file`. A part that is missing or cannot be decompressed is [`StoreError::Invalid`].
pub(super) async fn read(database: &Database, id: &[u8], mut file: File) -> Result<File, StoreError> {
    for number in 0..i32::MAX {
        let sql = "SELECT body FROM anthill.file_parts WHERE (file, number) = ($1, $2)";
        let rows = database.query(sql, &[&id, &number]).await?;
        let length;
        (file, length) = run_blocking(move || {
            let body = rows.first().map(|row| row.get::<_, &[u8]>(0));
            let part = body.and_then(|body| zstd::bulk::decompress(body, PART_BYTES).ok());
            let length = part.map(|part| file.write_all(&part).map(|()| part.len()));
            Ok((file, length.transpose()?))
        })
        .await?;
        let detail = format!("part {number} is damaged");
        if length.ok_or(StoreError::Invalid { detail })? < PART_BYTES {
            break;
        }
    }
    Ok(file)
}

/// Reads a whole file from its start. Blocks on the disk.
pub(super) fn read_blob(mut file: File) -> Result<Blob, StoreError> {
    let mut bytes = Vec::new();
    let read = file.rewind().and_then(|()| file.read_to_end(&mut bytes));
    read.map_err(|error| disk_failure(&error))?;
    Ok(Blob::new(bytes))
}

/// Deletes the removed files, a few parts at a time.
pub(super) async fn purge(database: &Database) -> Result<(), StoreError> {
    while database.execute(PURGE, &[]).await? > 0 {}
    let sql = "DELETE FROM anthill.files WHERE state = 'removed'";
    database.execute(sql, &[]).await.map(drop)
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, StoreError> {
    let worked = tokio::task::spawn_blocking(work).await;
    let worked = worked.unwrap_or_else(|error| Err(io::Error::other(error)));
    worked.map_err(|error| disk_failure(&error))
}

fn disk_failure(error: &io::Error) -> StoreError {
    let detail = error.to_string();
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => StoreError::DiskFull { detail },
        _ => StoreError::NotWritable {
            path: "cache".to_owned(),
            detail,
        },
    }
}
