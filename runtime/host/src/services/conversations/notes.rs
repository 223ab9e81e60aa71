//! Agents' notes about end users. They are separate from the knowledge base and never gossiped.

use std::collections::BTreeMap;

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::conversation::Remember;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::control::{ControlSpace, ControlStore};
use anthill_contracts::ports::store::StoreError;
use anthill_contracts::stored;
use serde::{Deserialize, Serialize};

use super::log::{ConversationAddress, ConversationLogs};
use crate::services::rows;

const SPACE: ControlSpace = ControlSpace::UserNotes;
const NOTES_MAX: usize = 32;

/// A stored note. The latest `edit` wins, so reapplying an edit changes nothing. A deleted note remains as a row with empty
/// text, so that reapplying an older edit cannot restore it.
#[derive(Serialize, Deserialize)]
struct StoredUserNote {
    text: String,
    edit: (Timestamp, usize),
}

/// A set of notes, identified by the prefix of their row names.
pub(super) struct UserNotes(pub(super) String);

impl UserNotes {
    pub(super) fn for_user(tenant: &TenantId, user: &str) -> Self {
        Self(format!("{tenant}/{}/", Digest::of(user.as_bytes())))
    }

    /// Returns the notes of `user`, or the conversation's own notes if it has no user.
    pub(super) fn for_conversation(address: &ConversationAddress, user: Option<&str>) -> Self {
        user.map_or_else(
            || Self(format!("{}/", address.id)),
            |user| Self::for_user(&address.tenant, user),
        )
    }

    pub(super) async fn read(
        &self,
        control: &dyn ControlStore,
    ) -> Result<BTreeMap<String, String>, StoreError> {
        let mut notes = BTreeMap::new();
        for row in rows::with_prefix_paged(control, SPACE, &self.0, NOTES_MAX).await? {
            let note: StoredUserNote = stored::decode_json("a note", &row.value)?;
            notes.extend((!note.text.is_empty()).then(|| (row.name[self.0.len()..].to_owned(), note.text)));
        }
        Ok(notes)
    }

    /// Deletes all notes in this set. The deletion time is stored in a row named after the prefix alone, so that a turn in
    /// progress cannot restore a note.
    pub(super) async fn delete(&self, logs: &ConversationLogs) -> Result<(), StoreError> {
        let (version, _) = rows::load::<Timestamp>(&*logs.control, SPACE, &self.0).await?;
        rows::save(&*logs.control, SPACE, &self.0, version, &logs.clock.now()).await?;
        logs.remove_all(SPACE, &self.0).await
    }

    /// Writes or deletes a note. `edit` is the time of the tool call and its position in the turn.
    pub(super) async fn write(
        &self,
        control: &dyn ControlStore,
        Remember { name, text }: Remember,
        edit: (Timestamp, usize),
    ) -> Result<(), UserError> {
        if rows::load::<Timestamp>(control, SPACE, &self.0).await?.1 >= Some(edit.0) {
            return Err(UserError::new(
                &codes::REQUEST_INVALID,
                "the user's notes were deleted after this call",
            ));
        }
        let row = format!("{}{name}", self.0);
        let note = StoredUserNote { text, edit };
        loop {
            let (version, known) = rows::load::<StoredUserNote>(control, SPACE, &row).await?;
            if known.is_some_and(|known| known.edit >= edit) {
                return Ok(());
            }
            let others = self.read(control).await?;
            if !note.text.is_empty() && others.len() >= NOTES_MAX && !others.contains_key(&name) {
                return Err(UserError::new(
                    &codes::REQUEST_INVALID,
                    format!("there are {NOTES_MAX} notes already: delete one"),
                ));
            }
            if rows::save(control, SPACE, &row, version, &note).await? {
                return Ok(());
            }
        }
    }
}
