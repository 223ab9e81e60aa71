//! The ladder: in which order models are tried where checks tell bad work from good.
//!
//! A list of models goes from small to large. Where checks refuse the work of one, a larger one takes the task over,
//! up to the end of the list. So a model is worth its own cost and, as often as its work is refused, that of all who
//! follow; and a small one that fails every other time may still be the cheapest to begin with.
//!
//! What counts is the cost per success, a ratio of two expectations, and no order that is best for a part of the list
//! need be best for the whole. So a price of a success is assumed, for which the best order follows backwards from the
//! end of the list; the cost per success in that order is the next price, until it falls no more (Dinkelbach 1967).
//! Rejected: to take the model of the lowest cost per success by itself, which forgets what its failures lead to, and
//! to look at every order, of which there are as many as sets of models.

/// What is expected of one model of a list.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Tier {
    /// The success of its work, above 0 and mostly up to 1.
    pub success: f64,
    /// How often checks refuse its work in all rounds, 0 to 1.
    pub refused: f64,
    /// What a run with it costs.
    pub cost: f64,
}

/// The places of the models that are tried, in their order, so that a success costs the least: from the first on, each
/// where the work of the one before is refused. The last one of the list is always among them.
pub fn cheapest(tiers: &[Tier]) -> Vec<usize> {
    let Some((last, below)) = tiers.split_last() else {
        return Vec::new();
    };
    let mut price = last.cost / last.success;
    loop {
        let mut order = vec![below.len()];
        let mut loss = last.cost - price * last.success;
        for (place, tier) in below.iter().enumerate().rev() {
            let with_it = tier.cost - price * tier.success + tier.refused * loss;
            // Where it makes no difference, the smaller model is tried.
            if with_it <= loss {
                loss = with_it;
                order.push(place);
            }
        }
        order.reverse();
        let paid = cost_per_success(tiers, &order);
        if paid.total_cmp(&price).is_ge() {
            return order;
        }
        price = paid;
    }
}

/// What a success is expected to cost where models are tried in this order, each where the work of the one before is
/// refused.
fn cost_per_success(tiers: &[Tier], order: &[usize]) -> f64 {
    let mut cost = 0.0;
    let mut success = 0.0;
    let mut reached = 1.0;
    for tier in order.iter().map(|place| tiers[*place]) {
        cost += reached * tier.cost;
        success += reached * tier.success;
        reached *= tier.refused;
    }
    cost / success
}

#[cfg(test)]
mod tests;
