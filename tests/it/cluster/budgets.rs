//! A cluster's budgets.
