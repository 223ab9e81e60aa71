//! Gives a role to a delegation that names only its needs.

use std::sync::Arc;

use anthill_actors::agent::AgentKey;
use anthill_actors::dispatch::CallIntent;
use anthill_actors::lead_tools::delegation_needs;
use anthill_contracts::job::call::{PolicyDecision, arguments_blob};
use anthill_contracts::job::choice::SubmissionChoice;
use anthill_contracts::job::event::JobEvent;

use crate::lead::machine::effects::dispatch::PendingCall;
use crate::lead::machine::{Lead, MutantConfig};

/// Returns the role in an option's `NAME@VERSION`.
fn role_name(option: &str) -> &str {
    option.split('@').next().unwrap_or(option)
}

impl<B: MutantConfig> Lead<B> {
    /// If `intent` is a delegation with `needs`, returns it with the best role that the policy does not deny, or with a refusal.
    pub(crate) fn with_routed_role(&self, from: AgentKey, intent: &CallIntent) -> Option<CallIntent> {
        let route = intent.routes.get(delegation_needs(&intent.call)?)?;
        let with_role = |role: &str| {
            let mut routed = intent.clone();
            Arc::make_mut(&mut routed.call).args["role"] = role.into();
            routed
        };
        // An approval is for the role that was recorded, even if the ranking has changed since.
        if let Some(entry) = self.journal.job.calls.get(intent.call_id) {
            let roles = self
                .roles
                .bundle()
                .delegates_of(&self.role_of(from.task_id)?.name);
            let is_recorded = |routed: &CallIntent| {
                entry
                    .digests()
                    .any(|digest| digest == arguments_blob(&routed.call.args).digest())
            };
            return roles.into_iter().map(with_role).find(is_recorded);
        }
        let choice = match route {
            Ok(choice) => choice,
            Err(reason) => {
                return Some(CallIntent {
                    refusal: Some(reason.clone()),
                    ..intent.clone()
                });
            }
        };
        let is_allowed = |intent: &CallIntent| {
            self.evaluate_policy_after(
                &PendingCall {
                    from,
                    intent,
                    tool: None,
                },
                0,
            )
            .decision
                != PolicyDecision::Deny
        };
        let allowed = choice
            .options
            .iter()
            .map(|option| with_role(role_name(&option.name)))
            .find(is_allowed);
        allowed.or_else(|| Some(with_role(role_name(&choice.taken))))
    }

    /// Journals the choice that gave a subtask its role, so that the outcome counts for that role.
    pub(super) fn record_route(&mut self, intent: &CallIntent, node: &str, role: Option<&str>) {
        let route = intent.call.args["needs"]
            .as_str()
            .and_then(|needs| intent.routes.get(needs));
        let Some(Ok(choice)) = route else { return };
        let Some(taken) = choice
            .options
            .iter()
            .find(|option| Some(role_name(&option.name)) == role)
        else {
            return;
        };
        let why = if taken.name == choice.taken {
            &choice.why
        } else {
            "the policy denies the better roles"
        };
        let choice = SubmissionChoice {
            node: Some(node.to_owned()),
            taken: taken.name.clone(),
            why: why.to_owned(),
            ..choice.clone()
        };
        self.journal.emit(JobEvent::ChoiceMade {
            choice: Box::new(choice),
        });
    }
}
