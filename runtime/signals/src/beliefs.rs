//! Beliefs: the estimates that one tenant on one node computes from the facts. Beliefs are never stored or replicated.

pub mod alarm;
pub mod audit;
pub mod change_point;
pub mod comparison;
pub mod contrast;
pub mod credit;
pub mod evidence;
pub mod heterogeneity;
pub mod lifecycle;
pub mod pins;
pub mod posterior;
pub mod regime;
pub mod reporters;
pub mod shrinkage;
pub mod trust;
pub mod view;
pub mod votes;
pub mod writers;
