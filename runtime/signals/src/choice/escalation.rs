//! Escalation order: the cheapest sequence in which to try models if checks can detect bad work.
//!
//! A list of models is ordered from small to large. If checks reject the work of one, a larger one takes over, up to
//! the end of the list. A model's expected cost is thus its own, plus that of the later models weighted by its
//! rejection rate. A small model that fails half the time may still be the cheapest start.
//!
//! The objective is the cost per success. It is a ratio of two expectations, so the best order for part of the list
//! need not be best for the whole. For an assumed price per success, the best order follows by backward induction. That
//! order's cost per success becomes the next price, until the price stops falling (Dinkelbach 1967). Choosing the model
//! with the lowest individual cost per success would ignore the cost of its failures, and enumerating all orders takes
//! exponential time.

/// The estimates for one model of a list.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ModelTier {
    /// The expected success of its work: above 0, and normally at most 1.
    pub success: f64,
    /// The probability that checks reject its work in every round.
    pub rejection_rate: f64,
    /// The expected cost of a run.
    pub cost: f64,
}

/// Returns the indexes of the models to try, in the order that minimizes the cost per success. Each is tried if the
/// work of the previous one is rejected. The list's last model is always included.
pub fn cheapest_order(tiers: &[ModelTier]) -> Vec<usize> {
    let Some((last, below)) = tiers.split_last() else {
        return Vec::new();
    };
    let mut price = last.cost / last.success;
    loop {
        let mut order = vec![below.len()];
        let mut loss = last.cost - price * last.success;
        for (place, tier) in below.iter().enumerate().rev() {
            let with_it = tier.cost - price * tier.success + tier.rejection_rate * loss;
            // On a tie, try the smaller model.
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

/// Returns the expected cost per success if the models are tried in this order, each after the previous one's work is
/// rejected.
fn cost_per_success(tiers: &[ModelTier], order: &[usize]) -> f64 {
    let mut cost = 0.0;
    let mut success = 0.0;
    let mut reached = 1.0;
    for tier in order.iter().map(|place| tiers[*place]) {
        cost += reached * tier.cost;
        success += reached * tier.success;
        reached *= tier.rejection_rate;
    }
    cost / success
}

#[cfg(test)]
mod tests;
