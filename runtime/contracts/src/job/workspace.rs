//! A job's workspace: a private copy of its input directory. Agents change the copy, and the result is a patch.
//!
//! The copy is stored with the job when it is submitted. Each task works on its own branch, and each call that changes files
//! creates a version of that task's artifact [`EDITS`]. An accepted task's changes become a version of the job's artifact
//! [`CHANGES`].

use std::fmt;

use schemars::JsonSchema;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::digest::Digest;

/// The tool that runs commands.
pub const BASH: &str = "bash";

/// The tools that are available only to jobs with a workspace.
pub const TOOLS: [&str; 4] = [BASH, "edit_file", "show_changes", "write_file"];

/// The write tool that applies the patch to the input directory.
pub const APPLY_TOOL: &str = "apply_patch";

/// The name of the artifact with the files that one task has changed.
pub const EDITS: &str = "workspace.edits";

/// The name of the artifact with the merged changes of all tasks.
pub const CHANGES: &str = "workspace.changes";

/// The name of the artifact that holds the patch.
pub const PATCH: &str = "workspace.patch";

/// The contract of a patch that is created when a job pauses. Such a patch includes unfinished work, and is never
/// applied.
pub const INTERIM_PATCH: &str = "workspace.interim";

/// The environment variable that gives a program the path of its workspace copy.
pub const VARIABLE: &str = "ANTHILL_WORKSPACE";

/// Settings of a workspace.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct WorkspaceSpec {
    /// Whether a successful job asks for approval to apply its patch to the input directory.
    pub apply: bool,
    /// Whether files and directories whose names start with a dot are copied.
    pub hidden: bool,
    /// The blobs that hold the copy. Set by the node, which overrides any value in the job file.
    #[schemars(skip)]
    pub base: Vec<Digest>,
    /// Whether commands can read the files that git ignores, other than credentials; the default is true. They can always read
    /// `.venv` and `node_modules`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ignored: Option<bool>,
}

/// The journal encodes fields by position, so in that format only trailing fields can be omitted.
impl Serialize for WorkspaceSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let has_base = !self.base.is_empty() || self.ignored.is_some() && !serializer.is_human_readable();
        let count = 2 + usize::from(has_base) + usize::from(self.ignored.is_some());
        let mut fields = serializer.serialize_struct("WorkspaceSpec", count)?;
        fields.serialize_field("apply", &self.apply)?;
        fields.serialize_field("hidden", &self.hidden)?;
        if has_base {
            fields.serialize_field("base", &self.base)?;
        }
        if self.ignored.is_some() {
            fields.serialize_field("ignored", &self.ignored)?;
        }
        fields.end()
    }
}

impl Default for WorkspaceSpec {
    fn default() -> Self {
        Self {
            apply: false,
            hidden: true,
            ignored: None,
            base: Vec::new(),
        }
    }
}

/// Either a boolean (`true` enables a workspace with the default settings) or the workspace's settings.
#[derive(JsonSchema)]
#[serde(untagged)]
#[expect(dead_code, reason = "only its schema is used")]
pub(super) enum WorkspaceForm {
    /// Whether the job has a workspace.
    Switch(bool),
    /// The settings of its workspace.
    Settings(WorkspaceSpec),
}

/// Deserializes either a boolean or a settings table. An untagged enum is not used, because its error would not name a
/// misspelled key.
pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<WorkspaceSpec>, D::Error> {
    struct WorkspaceSpecVisitor;
    impl<'de> Visitor<'de> for WorkspaceSpecVisitor {
        type Value = Option<WorkspaceSpec>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("`true`, `false` or a table such as `{apply = true}`")
        }

        fn visit_unit<E>(self) -> Result<Self::Value, E> {
            Ok(None)
        }

        fn visit_bool<E>(self, is_on: bool) -> Result<Self::Value, E> {
            Ok(is_on.then(WorkspaceSpec::default))
        }

        fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
            WorkspaceSpec::deserialize(MapAccessDeserializer::new(map)).map(Some)
        }

        fn visit_seq<A: SeqAccess<'de>>(self, fields: A) -> Result<Self::Value, A::Error> {
            WorkspaceSpec::deserialize(SeqAccessDeserializer::new(fields)).map(Some)
        }
    }
    deserializer.deserialize_any(WorkspaceSpecVisitor)
}
