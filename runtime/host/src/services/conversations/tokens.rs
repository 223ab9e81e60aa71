//! Short-lived chat tokens for end users. Only a token's hash is stored, prefixed with its expiry time so that expired
//! rows sort first.

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::control::{ControlRow, ControlSpace};
use anthill_contracts::ports::conversations::{ChatGrant, ChatToken, ChatTokenRequest};
use anthill_contracts::ports::identity::Caller;
use reqwest::Url;

use super::ConversationService;
use super::sending::assign_tenant;
use crate::services::{key_holders, rows};

const SPACE: ControlSpace = ControlSpace::UserTokens;
const PREFIX: &str = "ahu_";

fn row_name(expiry: u64, token: &str) -> String {
    format!("{expiry:020}/{}", Digest::of(token.as_bytes()))
}

impl ConversationService {
    pub(super) async fn issue_token(
        &self,
        caller: &Caller,
        mut terms: ChatTokenRequest,
    ) -> Result<ChatToken, UserError> {
        let invalid = |message: &str| UserError::new(&codes::REQUEST_INVALID, message);
        let origin = Url::parse(&terms.origin)
            .ok()
            .filter(|url| url.origin().is_tuple() && url.path() == "/" && !terms.origin.contains('*'));
        terms.origin = origin
            .ok_or_else(|| invalid("invalid `origin`: expected one such as `https://shop.example.com`"))?
            .origin()
            .ascii_serialization();
        let seconds = terms.seconds.unwrap_or(900);
        if !(1..=3600).contains(&seconds) {
            return Err(invalid("invalid `seconds`: expected 1 to 3600"));
        }
        if terms.settings.user.is_none() {
            return Err(invalid("a token needs `settings.user`"));
        }
        terms.key_of(terms.chat.as_deref().unwrap_or("chat"))?;
        assign_tenant(&mut terms.settings, caller)?;
        self.check_settings(&terms.settings, caller).await?;
        let grant = ChatGrant {
            issuer: caller.clone(),
            terms,
        };
        if serde_json::json!(grant).to_string().len() > ControlRow::VALUE_BYTES_MAX {
            return Err(invalid(
                "the settings are too large for a token: move long text into the bundle",
            ));
        }
        let control = &*self.logs.control;
        let now = self.logs.clock.now().0;
        // Each new token removes up to four expired ones, so they cannot accumulate.
        for row in control.list(SPACE, String::new(), 4).await? {
            if row.name < row_name(now, "") {
                control.remove(SPACE, row.name, row.version).await?;
            }
        }
        let expiry = now + 1000 * u64::from(seconds);
        let token = format!("{PREFIX}{expiry}_{:032x}", crate::entropy::random());
        rows::save(control, SPACE, &row_name(expiry, &token), 0, &grant).await?;
        Ok(ChatToken {
            token,
            expires_at: Timestamp(expiry),
        })
    }

    pub async fn chat_grant(&self, token: &str) -> Result<ChatGrant, UserError> {
        let control = &*self.logs.control;
        if let Some(expiry) = token
            .strip_prefix(PREFIX)
            .and_then(|rest| rest.split('_').next()?.parse().ok())
            && expiry > self.logs.clock.now().0
            && let (_, Some(grant)) =
                rows::load::<ChatGrant>(control, SPACE, &row_name(expiry, token)).await?
            && !key_holders::is_revoked(control, &grant.issuer).await?
        {
            return Ok(grant);
        }
        Err(UserError::new(
            &codes::CALLER_UNKNOWN,
            "invalid or expired chat token: create one with `POST /v1/chat-tokens`",
        ))
    }
}
