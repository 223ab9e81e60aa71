//! `anthill schema`: the JSON Schemas of user-written files, for editors and generators.

use anthill_bundle::folder::{BundleManifest, ToolFile};
use anthill_bundle::front_matter::FrontMatter;
use anthill_contracts::job::plan::Plan;
use anthill_contracts::job::protocol::ProtocolLine;
use anthill_contracts::job::spec::JobSpec;

use crate::commands::SchemaFile;
use crate::config::Config;
use crate::console::{CommandFailure, Console};
use crate::evals::Eval;

pub(super) fn schema(file: SchemaFile, console: &mut Console) -> Result<u8, CommandFailure> {
    let schema = match file {
        SchemaFile::Job => schemars::schema_for!(JobSpec),
        SchemaFile::Plan => schemars::schema_for!(Plan),
        SchemaFile::Bundle => schemars::schema_for!(BundleManifest),
        SchemaFile::Eval => schemars::schema_for!(Eval),
        SchemaFile::Role => schemars::schema_for!(FrontMatter),
        SchemaFile::Tool => schemars::schema_for!(ToolFile),
        SchemaFile::Protocol => schemars::schema_for!(ProtocolLine),
        SchemaFile::Config => schemars::schema_for!(Config),
    };
    console.document(&schema)?;
    Ok(0)
}
