//! The physical limit: some bytes, written and synced to a plain file, in batches or by writers that wait for each other.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::Builder;
use std::time::Duration;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::event::Frame;
use anthill_contracts::ports::clock::Clock;

/// Bytes that became durable together, in order.
pub(super) struct Batches(Vec<Vec<u8>>);

impl Batches {
    /// The encoded frames, in batches.
    pub(super) fn of(frames: &[Frame], frames_per_batch: usize) -> Result<Self, UserError> {
        let encoded: Result<Vec<Vec<u8>>, _> = frames.iter().map(rmp_serde::to_vec).collect();
        let encoded = encoded.map_err(|error| UserError::new(&codes::DEFECT, error))?;
        Ok(Self(
            encoded
                .chunks(frames_per_batch.max(1))
                .map(<[Vec<u8>]>::concat)
                .collect(),
        ))
    }

    /// Frames that are encoded already, each a batch of its own.
    pub(super) const fn single(encoded: Vec<Vec<u8>>) -> Self {
        Self(encoded)
    }

    /// The same bytes in at most `batches` batches of equal length; the last one may be shorter.
    pub(super) fn evenly(&self, batches: usize) -> Self {
        let all = self.0.concat();
        let length = all.len().div_ceil(batches.max(1)).max(1);
        Self(all.chunks(length).map(<[u8]>::to_vec).collect())
    }

    /// How many these are.
    pub(super) const fn len(&self) -> usize {
        self.0.len()
    }

    /// How many bytes these are.
    pub(super) fn bytes(&self) -> usize {
        self.0.iter().map(Vec::len).sum()
    }

    /// How long it takes to write them to a new file, with one sync for each batch.
    pub(super) fn write(&self, dir: &Path, clock: &dyn Clock) -> Result<Duration, UserError> {
        let refused = |error: std::io::Error| UserError::new(&codes::DATA_NOT_WRITABLE, error);
        let path = dir.join("floor.bin");
        let mut file = File::create(&path).map_err(refused)?;
        let began = clock.mono();
        for batch in &self.0 {
            file.write_all(batch).map_err(refused)?;
            file.sync_data().map_err(refused)?;
        }
        let took = clock.mono().saturating_sub(began);
        std::fs::remove_file(&path).map_err(refused)?;
        Ok(took)
    }
}

/// How long some writers take, each of which hands in its next frame when the last one is synced. Whatever is handed in
/// while a sync goes on shares the next one.
pub(super) fn closed_loop(
    writers: Vec<Vec<Vec<u8>>>,
    dir: &Path,
    clock: &dyn Clock,
) -> Result<Duration, UserError> {
    let refused = |error: std::io::Error| UserError::new(&codes::DATA_NOT_WRITABLE, error);
    let path = dir.join("floor.bin");
    let mut file = File::create(&path).map_err(refused)?;
    let (send, handed_in) = sync_channel::<(Vec<u8>, SyncSender<()>)>(writers.len().max(1));
    let began = clock.mono();
    // Owned by the closure: where a write fails, what still waits hears of it.
    let written = std::thread::scope(move |scope| {
        for frames in writers {
            let send = send.clone();
            let appends = move || {
                for frame in frames {
                    let (synced, wait) = sync_channel(1);
                    // A writer whose disk is gone stops; the error is told below.
                    if send.send((frame, synced)).is_err() || wait.recv().is_err() {
                        return;
                    }
                }
            };
            Builder::new()
                .name("anthill-floor".to_owned())
                .spawn_scoped(scope, appends)?;
        }
        drop(send);
        while let Ok(first) = handed_in.recv() {
            let batch: Vec<_> = std::iter::once(first).chain(handed_in.try_iter()).collect();
            for (frame, _) in &batch {
                file.write_all(frame)?;
            }
            file.sync_data()?;
            for (_, synced) in batch {
                // The writer waits for exactly this.
                let _ = synced.send(());
            }
        }
        Ok(())
    });
    written.map_err(refused)?;
    let took = clock.mono().saturating_sub(began);
    std::fs::remove_file(&path).map_err(refused)?;
    Ok(took)
}
