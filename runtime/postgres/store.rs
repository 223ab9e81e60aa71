//! Journals, blobs and read models.
