//! The lists at the front of a batch.

use super::*;

#[test]
fn oversized_lookup_list_is_rejected() {
    // Bytes of a writer that is not in the common list, of a scope, a bundle and a signal.
    for (list, size) in [27, 8, 4, 16].into_iter().enumerate() {
        for (count, expected) in [
            (DICTIONARY_ENTRIES_MAX, Ok(true)),
            (DICTIONARY_ENTRIES_MAX + 1, Err(FactDecodeError::TooLarge)),
        ] {
            // The time, and the lists before this one, which are empty.
            let mut bytes = vec![0; 1 + list];
            put_count(&mut bytes, count);
            let lists_after = 3 - list;
            bytes.resize(bytes.len() + count * size + lists_after, 0);
            let mut from = ByteReader::new(&bytes);
            let read = read_header(&mut from, &[]).map(|_| from.is_empty());
            assert_eq!(read, expected, "{count} entries in list {list}");
        }
    }
}
