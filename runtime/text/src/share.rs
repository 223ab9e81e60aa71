//! Divides a size limit fairly among several texts.

/// Returns the size to which the longest texts must be truncated so that all fit in `total`, or `usize::MAX` if they
/// already fit.
pub fn fair_share(sizes: impl IntoIterator<Item = usize>, mut total: usize) -> usize {
    let mut sizes: Vec<usize> = sizes.into_iter().collect();
    sizes.sort_unstable();
    for (size, remaining) in sizes.iter().zip((1..=sizes.len()).rev()) {
        if *size > total / remaining {
            return total / remaining;
        }
        total -= size;
    }
    usize::MAX
}
