//! Posterior estimates with evidence, without evidence, and with a prior from the parent scope.

use super::*;

fn evidence(n: f64, mean: f64, gain: f64) -> SignalEvidence {
    SignalEvidence {
        n,
        y: n * mean,
        adv: n * gain,
    }
}

#[test]
fn posterior_equals_prior_without_evidence() {
    let params = Params::default();
    let prior = Posterior::prior(&params);
    let unmoved = prior.updated(SignalEvidence::default(), &params);
    assert!((unmoved.mean).abs() < 1e-12 && (unmoved.sd - params.prior_sd).abs() < 1e-12);
}

#[test]
fn evidence_moves_the_mean_and_narrows_it() {
    let params = Params::default();
    let prior = Posterior::prior(&params);
    let few = prior.updated(evidence(5.0, 0.7, 0.2), &params);
    let many = prior.updated(evidence(500.0, 0.7, 0.2), &params);
    assert!(few.mean > 0.05 && few.mean < many.mean && many.mean < 0.2);
    assert!(few.sd < params.prior_sd && many.sd < few.sd / 3.0);
}

#[test]
fn low_variance_outcomes_narrow_the_posterior() {
    let params = Params::default();
    let prior = Posterior::prior(&params);
    let even = prior.updated(evidence(20.0, 0.5, 0.1), &params);
    let sure = prior.updated(evidence(20.0, 0.95, 0.1), &params);
    assert!(sure.sd < even.sd * 0.8, "{} {}", sure.sd, even.sd);
}

#[test]
fn local_evidence_outweighs_the_inherited_prior() {
    let params = Params::default();
    let above = Posterior {
        mean: 0.3,
        sd: 0.15,
        runs: 0.0,
        data_precision: 0.0,
    };
    let unmoved = above.updated(SignalEvidence::default(), &params);
    assert!((unmoved.mean - above.mean).abs() < 1e-12 && (unmoved.sd - above.sd).abs() < 1e-12);
    let known = above.updated(evidence(300.0, 0.4, -0.2), &params);
    assert!(known.mean < -0.15, "its own evidence wins: {known:?}");
}

#[test]
fn tail_probability_matches_the_normal_distribution() {
    let standard = Posterior {
        mean: 0.0,
        sd: 1.0,
        runs: 0.0,
        data_precision: 0.0,
    };
    for (value, share) in [(0.0, 0.5), (1.0, 0.158_655), (-1.959_964, 0.975), (6.0, 0.0)] {
        assert!(
            (standard.probability_above(value) - share).abs() < 1e-5,
            "{value}"
        );
    }
}
