//! Input documents, the tools over them, and the tools that bundles bring.
//!
//! Two halves. [`inputs`] turns the folders and files of a job into documents, passages and quotations whose places are
//! bytes of the files as they lie on disk. [`toolbox`] offers them to models as tools that check their arguments, cap
//! their output and never fail the runtime. Neither writes anything, and neither follows a link. Beside its own, the
//! toolbox carries out the tools of a job's bundle: programs, and pages that are read over HTTP. A job's
//! workspace is a copy of its files in memory, which the toolbox lets agents change.

pub mod inputs;
pub mod metrics;
pub mod toolbox;
mod workspace;
