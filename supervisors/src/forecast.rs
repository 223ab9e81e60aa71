//! Forecasts of a job's plan and cost. A running node uses its own models and prices, and a command without a node uses
//! the configured ones. Forecasting writes nothing.

use anthill_actors::planner::{self, CostEstimator};
use anthill_actors::prompts::prompt_tokens_max;
use anthill_bundle::roles::Roles;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::ModelName;
use anthill_contracts::job::attachment::is_attachment_path;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::forecast::Forecast;
use anthill_contracts::job::spec::{JobSpec, Shape};
use anthill_contracts::ports::model::Models;
use anthill_contracts::ports::sources::DocumentListing;

use crate::lead::machine::InputListing;

/// Returns the items of a listing. Fails if there are too many.
pub fn input_listing(listing: &DocumentListing) -> Result<InputListing, UserError> {
    InputListing::from_listing(listing).map_err(|failure| UserError::new(&codes::SPEC_VALUE, failure.detail))
}

/// Estimates the tokens of a job's images, assuming that each is shown once, or that each row has one.
fn image_tokens(spec: &JobSpec, listing: &DocumentListing) -> u64 {
    const TOKENS_PER_IMAGE: u64 = 2400;
    let files = listing
        .documents
        .iter()
        .filter(|document| is_attachment_path(&document.path));
    TOKENS_PER_IMAGE
        * spec
            .table()
            .map_or_else(|| files.count() as u64, |table| table.rows())
}

/// Forecasts a job whose inputs are `listing`. Fails for an unknown model, or a plan that the lead would reject.
pub fn forecast_job(
    spec: &JobSpec,
    roles: &Roles,
    listing: &DocumentListing,
    models: &dyn Models,
) -> Result<Forecast, UserError> {
    let listed = input_listing(listing)?;
    let asking = planner::roles_using_models(spec, roles);
    let asked = spec.models(asking.iter().map(|role| &role.spec)).into_iter();
    let mut unpriced = Vec::new();
    for model in asked.chain(&spec.review.model) {
        let provider = models.provider(model)?;
        if provider.price(model).is_none() && !unpriced.contains(model) {
            unpriced.push(model.clone());
        }
    }
    let mut forecast = Forecast {
        name: spec.name.clone(),
        author: spec.model.to_string(),
        plan: None,
        or: Vec::new(),
        documents: listed.documents,
        parts: listed.items.len(),
        nodes: Vec::new(),
        usual: Amount::ZERO,
        most: None,
        unpriced,
        budget: spec.budget,
        choices: Vec::new(),
    };
    let Some((plan, author)) = planner::predefined_plan(spec, roles, listed.documents, None) else {
        return Ok(forecast);
    };
    let rejected = planner::validate(&plan, spec, roles, listed.documents);
    if let Some(flaw) = rejected.first() {
        return Err(UserError::new(
            &codes::SPEC_VALUE,
            format!("invalid plan: {flaw}"),
        ));
    }
    let plan = planner::expand(&plan, roles.bundle()).0;
    let price = |model: &ModelName| models.provider(model).ok()?.price(model);
    let costing = CostEstimator {
        spec,
        roles,
        listed: &listed.items,
        price: &price,
        window: &|model| prompt_tokens_max(models, model, spec.work.answer_tokens_max),
    };
    forecast.nodes = costing.node_costs(&plan);
    let largest = forecast.nodes.iter_mut().max_by_key(|node| node.usual.tokens_in);
    if let Some(node) = largest.filter(|_| spec.uses_images()) {
        let model = spec.default_model(asking.first().map(|role| &*role.spec));
        let tokens_in = image_tokens(spec, listing);
        let usd_micro = price(model).map_or(0, |price| price.rates.cost(tokens_in, 0));
        node.usual = node.usual.plus(Amount {
            tokens_in,
            usd_micro,
            ..Amount::ZERO
        });
        // The files' sizes and pages are not known yet.
        node.most = None;
    }
    let nodes = &forecast.nodes;
    forecast.usual = nodes.iter().fold(Amount::ZERO, |sum, node| sum.plus(node.usual));
    forecast.most = nodes
        .iter()
        .try_fold(Amount::ZERO, |sum, node| Some(sum.plus(node.most?)));
    if spec.shape == Shape::Auto && spec.knowledge.used {
        let others = roles
            .bundle()
            .plans
            .iter()
            .filter(|(name, _)| !author.ends_with(name.as_str()) && !roles.bundle().is_part(name));
        forecast.or = others.map(|(name, _)| name.clone()).collect();
    }
    forecast.author = author;
    forecast.plan = Some(plan);
    Ok(forecast)
}
