//! Limits on the extraction of one document.

use anthill_contracts::job::document::SkipReason;

pub(crate) const MIB: usize = 1 << 20;

/// Maximum unpacked size of a document, including its attachments.
pub(crate) const UNPACKED_BYTES_MAX: usize = 256 * MIB;

/// Unpacked size up to which a zip entry or PDF stream may have any compression ratio.
pub(crate) const ANY_RATIO_BYTES_MAX: usize = 32 * MIB;

/// Maximum compression ratio of a larger entry or stream.
const RATIO_MAX: usize = 100;

/// Maximum number of entries in a zip container.
pub(crate) const ENTRIES_MAX: usize = 20_000;

/// Maximum size of the extracted text.
pub(crate) const TEXT_BYTES_MAX: usize = 64 * MIB;

/// Maximum nesting depth of email messages.
pub(crate) const MESSAGE_DEPTH_MAX: usize = 8;

/// Maximum data segment size of the child process. The allocator reserves half of it at startup, and then allocates
/// from that half.
pub(crate) const MEMORY_BYTES_MAX: u64 = 2 << 30;

/// Ratio of the wall-clock timeout to the CPU limit, which allows for a loaded machine.
pub(crate) const WALL_PER_CPU: u64 = 5;

pub(crate) type Result<T, E = SkipReason> = std::result::Result<T, E>;

/// Returns the CPU limit for a file of this size.
pub(crate) fn cpu_seconds_max(file_bytes: usize) -> u64 {
    (60 + 30 * (file_bytes / MIB) as u64).min(600)
}

/// Returns the largest size that one entry or stream may unpack to.
pub(crate) fn unpacked_max(packed_bytes: usize) -> usize {
    packed_bytes
        .saturating_mul(RATIO_MAX)
        .clamp(ANY_RATIO_BYTES_MAX, UNPACKED_BYTES_MAX)
}

/// Maps any parser error to its skip reason.
pub(crate) fn damaged<E>(_: E) -> SkipReason {
    SkipReason::Damaged
}

/// The number of bytes that may still be produced.
pub(crate) struct ByteBudget(usize);

impl ByteBudget {
    pub(crate) const fn new(bytes: usize) -> Self {
        Self(bytes)
    }

    pub(crate) fn spend(&mut self, bytes: usize) -> Result<()> {
        self.0 = self.0.checked_sub(bytes).ok_or(SkipReason::UnpacksTooLarge)?;
        Ok(())
    }
}
