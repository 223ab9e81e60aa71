//! The disk's limit: the time to write and sync bytes to a plain file, in fixed batches or with group commit.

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

/// An ordered list of byte batches, each of which was synced as a unit.
pub(super) struct Batches(Vec<Vec<u8>>);

impl Batches {
    /// Encodes the frames and groups them into batches.
    pub(super) fn from_frames(frames: &[Frame], frames_per_batch: usize) -> Result<Self, UserError> {
        let encoded: Result<Vec<Vec<u8>>, _> = frames.iter().map(rmp_serde::to_vec).collect();
        let encoded = encoded.map_err(|error| UserError::new(&codes::DEFECT, error))?;
        Ok(Self(
            encoded
                .chunks(frames_per_batch.max(1))
                .map(<[Vec<u8>]>::concat)
                .collect(),
        ))
    }

    /// Makes one batch of each encoded frame.
    pub(super) const fn from_encoded(encoded: Vec<Vec<u8>>) -> Self {
        Self(encoded)
    }

    /// Splits the same bytes into at most `batches` batches of equal length. The last one may be shorter.
    pub(super) fn split_evenly(&self, batches: usize) -> Self {
        let all = self.0.concat();
        let length = all.len().div_ceil(batches.max(1)).max(1);
        Self(all.chunks(length).map(<[u8]>::to_vec).collect())
    }

    pub(super) const fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn total_bytes(&self) -> usize {
        self.0.iter().map(Vec::len).sum()
    }

    /// Writes the batches to a new file, syncing after each, and returns the elapsed time.
    pub(super) fn time_write(&self, dir: &Path, clock: &dyn Clock) -> Result<Duration, UserError> {
        let rejected = |error: std::io::Error| UserError::new(&codes::DATA_NOT_WRITABLE, error);
        let path = dir.join("floor.bin");
        let mut file = File::create(&path).map_err(rejected)?;
        let started = clock.mono();
        for batch in &self.0 {
            file.write_all(batch).map_err(rejected)?;
            file.sync_data().map_err(rejected)?;
        }
        let took = clock.mono().saturating_sub(started);
        std::fs::remove_file(&path).map_err(rejected)?;
        Ok(took)
    }
}

/// Times concurrent writers that each submit their next frame once the previous one is synced. Frames submitted during
/// a sync share the next one.
pub(super) fn time_closed_loop(
    writers: Vec<Vec<Vec<u8>>>,
    dir: &Path,
    clock: &dyn Clock,
) -> Result<Duration, UserError> {
    let rejected = |error: std::io::Error| UserError::new(&codes::DATA_NOT_WRITABLE, error);
    let path = dir.join("floor.bin");
    let mut file = File::create(&path).map_err(rejected)?;
    let (send, handed_in) = sync_channel::<(Vec<u8>, SyncSender<()>)>(writers.len().max(1));
    let started = clock.mono();
    // The closure owns the receiver, so a failed write drops it and unblocks the waiting writers.
    let written = std::thread::scope(move |scope| {
        for frames in writers {
            let send = send.clone();
            let appends = move || {
                for frame in frames {
                    let (synced, wait) = sync_channel(1);
                    // The write failed. The error is reported below.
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
                // Cannot fail: the writer is waiting for this message.
                let _ = synced.send(());
            }
        }
        Ok(())
    });
    written.map_err(rejected)?;
    let took = clock.mono().saturating_sub(started);
    std::fs::remove_file(&path).map_err(rejected)?;
    Ok(took)
}
