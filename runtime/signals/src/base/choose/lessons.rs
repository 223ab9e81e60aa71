//! Selects the lessons of a run.
//!
//! Matches are ranked by relevance, adjusted by their recent success. A few slots go to conventions: lessons
//! that help a whole kind of task without resembling the individual tasks. A doubtful lesson is withheld from
//! some runs to measure its effect (see [`Contrast`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::external::DEFAULT_KIND;
use anthill_contracts::knowledge::report::{ConsideredSignal, SelectionDecision};
use anthill_contracts::knowledge::signal::{
    ACCEPTED_SOURCE, EXAMPLE_PREFIX, OBJECTION_PREFIX, SelectionReason, Signal, SignalState,
};

use super::{PromptCapacity, SelectedSignal, SignalChoice, is_answer, is_example};
use crate::base::conventions::SHORTLIST_MAX;
use crate::base::fact_store::FactStore;
use crate::beliefs::contrast::{Contrast, LessonRole, is_widespread};
use crate::beliefs::evidence::SignalEvidence;
use crate::beliefs::lifecycle::{self, StateReason};
use crate::beliefs::view::EvidenceReader;
use crate::beliefs::{pins, writers};
use crate::choice::draw::{self, SamplingSeed, hash_uniform};
use crate::choice::retrieval::SearchQuery;
use crate::facts::fact::ScopeId;
use crate::facts::replica::notes;

mod standing_notes;

/// A lesson's relevance is multiplied by its success rate to this power. Larger values let luck outrank closer matches.
const EVIDENCE_POWER: f64 = 0.2;

/// Minimum relevance for the top-ranked matching lesson to get full credit for a task's outcome.
const FULL_CREDIT_RELEVANCE: f64 = 0.4;

/// The prior's weight in a success rate, in runs. A lesson that states a right answer has a stronger prior:
/// all tasks with that answer share the lesson, so its failures are less informative.
const PRIOR_RUNS: f64 = 2.0;
const ANSWER_PRIOR_RUNS: f64 = 8.0;

/// The relevance of a lesson that was learned from this same task.
const SAME_TASK_RELEVANCE: f64 = 1.0;

/// Minimum credit for an outcome. Smaller shares are not recorded.
const CREDIT_MIN: f64 = 0.1;

/// A lesson is shown to at least this share of the tasks that it matches, unless it is quarantined.
const MATCH_SHARE_MIN: f64 = 0.25;

/// The minimum share falls as low as this for a lesson that matches many tasks of its kind and sometimes succeeds. With
/// `MATCH_SHARE_MIN`, proving such a lesson harmful would cost many tasks.
const GENERAL_SHARE_MIN: f64 = 0.03;

/// Maximum odds of withholding a lesson whose runs fail more often than is typical for the scope. A proven gain
/// outweighs these odds.
const WITHHOLD_ODDS_MAX: f64 = 32.0;

/// Once a matching lesson has this many runs, it is withheld more often, until it has been withheld from as many runs or its
/// effect is clear. Lessons that state a right answer are exempt, because a wrong answer fails without a comparison.
const COMPARISON_RUNS: f64 = 12.0;

/// Number of prompt slots that conventions can take from lessons that match the task.
const CONVENTION_SLOTS: u32 = 3;

/// A shortlisted lesson is retried even if few tasks fail, provided that its probability of being shown exceeds this.
const RETRY_PROPENSITY_MIN: f64 = 0.7;

/// Minimum probability of a gain for a convention to keep its slot.
const LIKELY_PROBABILITY_MIN: f64 = 0.85;

/// Replaces `LIKELY_PROBABILITY_MIN` after `ESTABLISHED_RUNS` runs. It is lower because a small gain takes long to prove.
const ESTABLISHED_PROBABILITY_MIN: f64 = 0.7;
const ESTABLISHED_RUNS: u32 = 100;

/// Maximum probability of showing a convention during its trial. The cap applies once the convention has been shown in two
/// runs, and until the shown and the withheld group each have `TRIAL_RUNS` runs.
const TRIAL_SHARE_MAX: f64 = 0.75;
const TRIAL_RUNS: f64 = 4.0;

/// A kind of task counts as small if it has at most this many lessons. Every lesson of a small kind is tried as a
/// convention. The default kind is never small.
const SMALL_KIND_MAX: usize = 16;

/// Maximum number of examples in a prompt.
const EXAMPLES_MAX: usize = 2;

/// Maximum number of examples and objections in a prompt, not counting standing notes.
const QUOTATIONS_MAX: usize = 3;

/// If a kind's failure rate is below this, its tasks are not shown answers that were accepted on the first attempt.
const RARELY_REJECTED_BELOW: f64 = 0.05;

/// Selects the lessons of one run.
pub(super) struct LessonSelector<'a> {
    pub(super) store: &'a FactStore,
    pub(super) reader: EvidenceReader<'a>,
    pub(super) query: &'a SearchQuery<'a>,
    pub(super) seed: SamplingSeed,
    pub(super) banned: &'a BTreeSet<SignalId>,
    pub(super) choice: &'a mut SignalChoice,
    pub(super) capacity: PromptCapacity,
    /// Caches whether each writer, a (node, source) pair, is discredited.
    pub(super) discredited_writers: BTreeMap<(u64, &'a str), bool>,
    /// The lessons of the task's kind and of its ancestors, from those kinds that are small (see `SMALL_KIND_MAX`).
    pub(super) small_kind_lessons: Vec<SignalId>,
    /// The standing notes considered so far, each with its error pattern if it is about a tool error.
    pub(super) notes: Vec<(SignalId, Option<u32>)>,
    /// The number of objections that may still be selected. Standing notes are selected first and do not count toward it.
    pub(super) objections_left: Option<usize>,
    /// Whether the task is a table row; see `is_table_row`.
    pub(super) is_row: bool,
}

/// A lesson that may be selected.
#[derive(Clone, Copy)]
struct LessonCandidate {
    /// The lesson's index in the lists of the `SignalChoice`.
    index: usize,
    role: LessonRole,
    score: f64,
    /// The probability of showing the lesson once it is selected.
    propensity: f64,
    priority: Priority,
}

/// Whether a kind of task has few or many lessons. This decides how much a convention must gain.
#[derive(Clone, Copy)]
enum KindSize {
    Small,
    Large,
}

/// The order in which candidates get prompt capacity.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    Pinned,
    Likely,
    Unproven,
}

impl<'a> LessonSelector<'a> {
    /// Adds lessons to the choice: the matches, best first, then the conventions and the standing notes.
    pub(super) fn select(mut self, found: &[(&'a Arc<Signal>, f64)], is_external: bool) {
        let large = self.partition_kinds();
        let mut taken = BTreeMap::new();
        let notes = self.select_standing_notes(is_external, &mut taken);
        let mut matches: Vec<LessonCandidate> = found
            .iter()
            .filter_map(|(lesson, relevance)| self.score_match(lesson, *relevance))
            .collect();
        self.rank(&mut matches);
        self.limit_examples(&mut matches);
        let reserved = CONVENTION_SLOTS.min(self.capacity.slots / 2);
        let fair = self.fair_order(&matches);
        let pinned = pins::pinned_signals(&self.store.replica, self.reader.context.view.origin().tenant);
        for candidate in matches.iter().filter(|one| one.priority == Priority::Pinned) {
            self.try_select(*candidate, &mut taken);
        }
        let pinned: Vec<LessonCandidate> = pinned
            .into_iter()
            .filter_map(|id| self.score_convention(id, KindSize::Small, &[]))
            .collect();
        for candidate in pinned.iter().chain(fair.first()) {
            self.try_select(*candidate, &mut taken);
        }
        let reserved_tokens = self.capacity.tokens / 3;
        for candidate in &fair {
            let tokens = u32::from(self.choice.considered[candidate.index].tokens);
            if self.capacity.slots <= reserved || self.capacity.tokens < reserved_tokens + tokens {
                break;
            }
            self.try_select(*candidate, &mut taken);
        }
        let mut conventions = self.conventions(&large, &matches);
        self.rank(&mut conventions);
        conventions.sort_by_key(|one| one.priority);
        // A kind may need more conventions at once than there are reserved slots.
        let tries_all = self.sample_uniform(b"all") < self.failure_rate(ScopeId::from_path(self.query.scope));
        let wanted = (0..)
            .zip(&conventions)
            .filter(|(nth, one)| tries_all || *nth < CONVENTION_SLOTS || one.priority == Priority::Likely);
        for candidate in conventions
            .iter()
            .take(reserved as usize)
            .chain(&fair)
            .chain(wanted.map(|(_, one)| one))
        {
            self.try_select(*candidate, &mut taken);
        }
        let mut best = None;
        for candidate in matches.iter().chain(&pinned).chain(&conventions).chain(&notes) {
            if taken.get(&candidate.index) == Some(&candidate.role) {
                self.record_selection(candidate, &mut best);
            }
        }
    }

    /// Keeps only the best few examples, because a less similar example misleads. Drops objections that those examples
    /// already quote. Limits the other objections so that examples and objections total at most `QUOTATIONS_MAX`.
    fn limit_examples(&mut self, matches: &mut Vec<LessonCandidate>) {
        let signals = &self.choice.signals;
        let unpinned_text = |one: &LessonCandidate| {
            let text = signals[one.index].body.text();
            text.filter(|_| one.priority != Priority::Pinned)
                .unwrap_or_default()
        };
        let examples: Vec<&str> = matches
            .iter()
            .map(unpinned_text)
            .filter(|text| text.starts_with(EXAMPLE_PREFIX))
            .take(EXAMPLES_MAX)
            .collect();
        self.objections_left = Some(QUOTATIONS_MAX - examples.len());
        matches.retain(|one| {
            let text = unpinned_text(one);
            let objection = text.strip_prefix(OBJECTION_PREFIX);
            if objection.is_some_and(|quoted| examples.iter().any(|example| example.contains(quoted))) {
                self.choice.considered[one.index].verdict = SelectionDecision::SaidAlready;
                return false;
            }
            !text.starts_with(EXAMPLE_PREFIX) || examples.contains(&text)
        });
    }

    fn failure_rate(&self, scope: ScopeId) -> f64 {
        let runs = self.reader.outcomes(scope);
        (runs.n - runs.y) / (runs.n + 2.0)
    }

    /// Returns the odds of withholding a lesson with this evidence. The odds rise steeply if the lesson fails more often
    /// than is typical for its kind of task. They are zero if the lesson never succeeds, because then either its effect is
    /// clear at once or the failures have another cause.
    fn withhold_odds(&self, runs: SignalEvidence) -> f64 {
        let own = (runs.n - runs.y) / (runs.n + 1.0);
        let default = self.failure_rate(ScopeId::from_path(self.query.scope)).max(0.02);
        (8.0 * own * (own / default).powi(2)).min(WITHHOLD_ODDS_MAX) * runs.mean().unwrap_or(0.0)
    }

    /// Records a lesson as considered. Returns it as a candidate if it may be shown.
    fn consider(
        &mut self,
        lesson: &'a Arc<Signal>,
        relevance: f64,
        role: LessonRole,
    ) -> Option<LessonCandidate> {
        let by = self.reader.context;
        let status = lifecycle::compute_status(&self.store.replica, by.view, lesson.id, by.now, by.params);
        let verdict = match status.state {
            _ if self.banned.contains(&lesson.id) => SelectionDecision::Quarantined,
            SignalState::Quarantined => SelectionDecision::Quarantined,
            SignalState::Retired => SelectionDecision::Retired,
            SignalState::Probation if !self.is_within_reach(lesson) => SelectionDecision::TriedElsewhere,
            SignalState::Probation | SignalState::Active => SelectionDecision::NoRoom,
        };
        self.choice.signals.push(Arc::clone(lesson));
        self.choice.considered.push(ConsideredSignal {
            signal: lesson.id,
            relevance,
            state: status.state,
            mean: status.posterior.mean,
            sd: status.posterior.sd,
            runs: status.posterior.runs,
            shipped: 0,
            draw: 0.0,
            tokens: lesson.tokens,
            verdict,
        });
        (verdict == SelectionDecision::NoRoom).then(|| LessonCandidate {
            index: self.choice.signals.len() - 1,
            role,
            score: relevance,
            propensity: 1.0 - by.params.audit_share,
            priority: if status.reasons.first() == Some(&StateReason::Pinned) {
                Priority::Pinned
            } else {
                Priority::Unproven
            },
        })
    }

    /// Returns whether this run may be shown lessons from this lesson's writer, whose lessons may be limited to a share of
    /// runs. All lessons of a run use the same random sample, so a writer cannot reach more runs by writing more lessons.
    fn is_within_reach(&mut self, lesson: &'a Signal) -> bool {
        let writer = self
            .discredited_writers
            .entry((lesson.author.node, &lesson.source));
        let reach = if *writer.or_insert_with(|| writers::is_discredited(&self.reader, lesson)) {
            self.store.params.probation_share
        } else {
            writers::reach(&self.reader, lesson)
        };
        reach >= 1.0 || self.sample_uniform(b"reach") < reach
    }

    fn score_match(&mut self, lesson: &'a Arc<Signal>, relevance: f64) -> Option<LessonCandidate> {
        let is_unneeded = lesson.source == ACCEPTED_SOURCE
            && self.failure_rate(ScopeId::from_path(self.query.scope)) < RARELY_REJECTED_BELOW;
        if is_unneeded || self.is_among_notes(lesson) {
            return None;
        }
        let mut candidate = self.consider(lesson, relevance, LessonRole::Match)?;
        let mut success = 0.5;
        let all = self
            .reader
            .slow_evidence(lesson.id, ScopeId::from_path(&lesson.scope));
        if candidate.priority == Priority::Pinned {
            success = 1.0;
        } else if all.n > 0.0 || self.choice.considered[candidate.index].runs > 0.0 {
            let inertia = if is_answer(lesson) && !is_example(lesson) {
                ANSWER_PRIOR_RUNS
            } else {
                PRIOR_RUNS
            };
            let toward = |prior: f64, seen: SignalEvidence| (seen.y + inertia * prior) / (seen.n + inertia);
            let recent = self
                .reader
                .fast_evidence(lesson.id, ScopeId::from_path(self.query.scope));
            success = toward(toward(success, all), recent);
            let contrast = Contrast {
                recent,
                ..Contrast::read(&self.reader, lesson.id, LessonRole::Match)
            };
            // A few failures may be the fault of the tasks or of the checker.
            let doubt = 2.0 * (1.0 - success).powi(4) * ((all.n - inertia) / 2.0).clamp(0.0, 1.0);
            let curiosity =
                if all.n >= COMPARISON_RUNS && contrast.without.n < COMPARISON_RUNS && !is_answer(lesson) {
                    0.1
                } else {
                    0.0
                };
            let mut odds = doubt.max(curiosity);
            let mut least = MATCH_SHARE_MIN;
            if !is_answer(lesson)
                && (self.small_kind_lessons.contains(&lesson.id) || is_widespread(&self.reader, lesson.id))
            {
                odds = odds.max(self.withhold_odds(all));
                least = GENERAL_SHARE_MIN.max(MATCH_SHARE_MIN - all.mean().unwrap_or(0.0));
            }
            let withheld = contrast.withheld_share(odds, 0.0, &self.store.params);
            candidate.propensity = candidate.propensity.min(1.0 - withheld).max(least);
        }
        if is_answer(lesson) && relevance >= SAME_TASK_RELEVANCE {
            // The answer was given for this very task, so ignore its evidence, which mostly comes from other
            // tasks.
            success = 1.0;
        }
        let factor = success.powf(EVIDENCE_POWER);
        self.choice.considered[candidate.index].draw = factor;
        candidate.score *= factor;
        Some(candidate)
    }

    /// Splits the task's kind and its ancestors by lesson count. Stores the small kinds' lessons, and returns the large
    /// kinds.
    fn partition_kinds(&mut self) -> Vec<ScopePath> {
        let mut large = Vec::new();
        for scope in self.query.scope.lineage() {
            // A fixed start reads the same lessons every time, so they stay in the CPU cache.
            let sample = self.sample_lessons(&scope, SignalId::from_bytes([0; 16]));
            if sample.len() <= SMALL_KIND_MAX && scope.as_str() != DEFAULT_KIND {
                self.small_kind_lessons.extend(sample);
            } else {
                large.push(scope);
            }
        }
        large
    }

    /// Returns the candidate conventions of the small kinds and of the kinds in `large`.
    fn conventions(&mut self, large: &[ScopePath], matches: &[LessonCandidate]) -> Vec<LessonCandidate> {
        let few = std::mem::take(&mut self.small_kind_lessons).into_iter();
        let mut conventions: Vec<LessonCandidate> = few
            .filter_map(|id| self.score_convention(id, KindSize::Small, matches))
            .collect();
        for scope in large {
            conventions.extend(self.search_conventions(scope, matches));
        }
        conventions
    }

    /// Returns up to `SMALL_KIND_MAX + 1` usable lessons of a scope, in ID order from `start`.
    fn sample_lessons(&self, scope: &ScopePath, start: SignalId) -> Vec<SignalId> {
        let lessons = self.store.lessons_from(scope, start, self.query);
        lessons.take(SMALL_KIND_MAX + 1).collect()
    }

    /// Returns the likely conventions of a kind of task that has many lessons. May also add an unproven lesson from the
    /// shortlist and a randomly sampled lesson. The more often tasks of this kind fail, the more likely these additions are.
    fn search_conventions(&mut self, path: &ScopePath, matches: &[LessonCandidate]) -> Vec<LessonCandidate> {
        let replica = &self.store.replica;
        let view = self.reader.context.view;
        let scope = ScopeId::from_path(path);
        let lists = notes::shortlists(replica, scope)
            .filter(|(origin, _)| origin.tenant == view.origin().tenant && view.is_trusted(*origin));
        let mut listed: BTreeSet<SignalId> = lists
            .flat_map(|(_, list)| notes::decode_ids(&list.content).take(SHORTLIST_MAX))
            .collect();
        listed.retain(|id| {
            replica
                .signal(*id)
                .is_some_and(|lesson| ScopeId::from_path(&lesson.scope) == scope)
        });
        let weighed = listed
            .iter()
            .filter_map(|id| self.score_convention(*id, KindSize::Large, matches));
        let (unproven, mut conventions): (Vec<_>, Vec<_>) =
            weighed.partition(|one| one.priority == Priority::Unproven);
        let failures = self.failure_rate(scope).max(self.store.params.probation_share);
        // Explore less if no lesson matches the task, because it may be unlike the other tasks of its scope.
        let share = if matches.is_empty() {
            failures / 3.0
        } else {
            failures
        };
        let retry = unproven.into_iter().max_by(|a, b| a.score.total_cmp(&b.score));
        conventions.extend(retry.filter(|one| {
            (one.propensity > RETRY_PROPENSITY_MIN && !matches.is_empty())
                || self.sample_uniform(b"retry") < share
        }));
        if self.sample_uniform(b"sample") < share {
            // Prefer the lesson with the fewest runs: ordinary lessons collect runs as matches, and
            // conventions do not.
            let sample = self.sample_lessons(path, SignalId::of_parts(&[self.seed.as_bytes()]));
            let may_be_tried = |lesson: &Arc<Signal>| !is_example(lesson) && !is_objection(lesson);
            let new = sample
                .iter()
                .filter(|id| !listed.contains(id) && replica.signal(**id).is_some_and(may_be_tried));
            let least = new.min_by_key(|id| replica.run_count(**id)).copied();
            let sampled = least.and_then(|id| self.score_convention(id, KindSize::Large, matches));
            conventions.extend(sampled.map(|one| LessonCandidate {
                propensity: 1.0,
                ..one
            }));
        }
        conventions
    }

    /// Scores a lesson as a convention. The lesson may be one of `matches`, if closer matches left no room for it.
    fn score_convention(
        &mut self,
        id: SignalId,
        size: KindSize,
        matches: &[LessonCandidate],
    ) -> Option<LessonCandidate> {
        let params = &self.store.params;
        if matches!(size, KindSize::Large) && is_objection(self.store.replica.signal(id)?) {
            return None;
        }
        let mut candidate = match self.choice.considered.iter().position(|known| known.signal == id) {
            Some(place) if self.choice.considered[place].verdict != SelectionDecision::NoRoom => return None,
            Some(place) => LessonCandidate {
                role: LessonRole::Convention,
                ..*matches.iter().find(|one| one.index == place)?
            },
            None => {
                let lesson = self.store.usable_lesson(id, self.query)?;
                let tenant = self.reader.context.view.origin().tenant;
                if (is_answer(lesson) || self.is_among_notes(lesson))
                    && !pins::is_pinned(&self.store.replica, tenant, id)
                {
                    return None;
                }
                self.consider(lesson, 0.0, LessonRole::Convention)?
            }
        };
        if candidate.priority == Priority::Pinned {
            return Some(candidate);
        }
        if is_answer(&self.choice.signals[candidate.index]) {
            return None;
        }
        let contrast = Contrast::read_as_convention(&self.reader, id);
        let (odds, margin) = match size {
            // Nothing can be measured before outcomes arrive.
            KindSize::Small if contrast.shown < 2 => (f64::from(contrast.shown) / 6.0, 0.0),
            KindSize::Small => (self.withhold_odds(contrast.with).max(1.0 / 3.0), 0.0),
            KindSize::Large => (0.5, contrast.worthwhile_gain()),
        };
        let gain = contrast.gain(params);
        candidate.propensity =
            (1.0 - params.audit_share).min(1.0 - contrast.withheld_share(odds, margin, params));
        if contrast.shown >= 2 && contrast.with.n.min(contrast.without.n) < TRIAL_RUNS {
            candidate.propensity = candidate.propensity.min(TRIAL_SHARE_MAX);
        }
        candidate.score = draw::sample_normal(self.seed, id, &gain);
        let likely_from = if contrast.shown >= ESTABLISHED_RUNS {
            ESTABLISHED_PROBABILITY_MIN
        } else {
            LIKELY_PROBABILITY_MIN
        };
        if gain.probability_above(margin) >= likely_from {
            candidate.priority = Priority::Likely;
        }
        let is_refuted = contrast.harms(params) || candidate.propensity < 0.02;
        let known = &mut self.choice.considered[candidate.index];
        if known.relevance == 0.0 {
            known.draw = candidate.score;
            if is_refuted {
                known.verdict = SelectionDecision::BelowZero;
            }
        }
        (!is_refuted).then_some(candidate)
    }

    /// Sorts by descending score. On a tie, examples come last, and a newer lesson comes first because it may correct
    /// an older one.
    fn rank(&self, candidates: &mut [LessonCandidate]) {
        let precedence = |one: &LessonCandidate| {
            let lesson = &self.choice.signals[one.index];
            (!is_example(lesson), lesson.created)
        };
        candidates.sort_by(|a, b| {
            b.score
                .total_cmp(&a.score)
                .then_with(|| precedence(b).cmp(&precedence(a)))
        });
    }

    /// Reorders the matches so that one writer gets more than half of the slots only if no other writer needs them.
    fn fair_order(&self, matches: &[LessonCandidate]) -> Vec<LessonCandidate> {
        let mut counts = BTreeMap::<_, u32>::new();
        let (first, rest): (Vec<LessonCandidate>, Vec<LessonCandidate>) = matches.iter().partition(|one| {
            let lesson = &self.choice.signals[one.index];
            let count = counts.entry((lesson.author.node, &lesson.source)).or_default();
            *count += 1;
            *count <= self.capacity.slots.div_ceil(2)
        });
        [first, rest].concat()
    }

    fn try_select(&mut self, candidate: LessonCandidate, taken: &mut BTreeMap<usize, LessonRole>) {
        let known = &mut self.choice.considered[candidate.index];
        if known.verdict != SelectionDecision::NoRoom || !self.capacity.fits(known.tokens) {
            return;
        }
        // Only a consolidated lesson counts as a duplicate: a lesson that merely resembles another may
        // correct it.
        let lesson = &self.choice.signals[candidate.index];
        let is_duplicate = |other: &usize| {
            let other = &self.choice.signals[*other];
            (lesson.parents.contains(&other.id) || other.parents.contains(&lesson.id))
                && self.store.replica.are_linked(lesson.id, other.id)
        };
        if candidate.priority != Priority::Pinned && taken.keys().any(is_duplicate) {
            known.verdict = SelectionDecision::SaidAlready;
            return;
        }
        if let Some(left) = &mut self.objections_left
            && is_objection(lesson)
            && candidate.priority != Priority::Pinned
        {
            let Some(rest) = left.checked_sub(1) else { return };
            *left = rest;
        }
        taken.insert(candidate.index, candidate.role);
        let replica = &self.store.replica;
        let keys = if self.is_row {
            replica.keys_for_signal(lesson.id)
        } else {
            Vec::new()
        };
        let cells = keys.iter().flat_map(|key| replica.cells(key));
        let withheld = cells.map(|(_, cell)| cell.held_n).fold(0, u32::wrapping_add);
        let purpose = if withheld == 0 {
            *b"show"
        } else {
            withheld.to_le_bytes()
        };
        if draw::sample_uniform(purpose, self.seed, known.signal) > candidate.propensity {
            known.verdict = SelectionDecision::Withheld;
            return;
        }
        self.capacity.consume(known.tokens);
        let is_trial = candidate.role == LessonRole::Convention && candidate.priority == Priority::Unproven;
        known.verdict = if is_trial {
            SelectionDecision::Probation
        } else {
            SelectionDecision::Drawn
        };
    }

    /// Appends a lesson to the selection. `best` tracks the score of the first shown lesson that is not an example.
    fn record_selection(&mut self, candidate: &LessonCandidate, best: &mut Option<f64>) {
        let known = &self.choice.considered[candidate.index];
        // An agent most likely followed the first match, or one that is almost as close.
        let is_shown_answer = |earlier: &SelectedSignal| {
            let lesson = &self.choice.signals[earlier.index];
            self.choice.considered[earlier.index].verdict != SelectionDecision::Withheld
                && is_answer(lesson)
                && !is_example(lesson)
        };
        let rank = if is_answer(&self.choice.signals[candidate.index]) {
            // An agent can give only one answer.
            f64::from(!self.choice.lessons.iter().any(is_shown_answer))
        } else {
            best.map_or(1.0, |best| 0.5 * (candidate.score / best).powi(4))
        };
        let is_example = is_example(&self.choice.signals[candidate.index]);
        let credit = if is_example {
            // A model may imitate any of the few examples, however distant.
            1.0
        } else {
            rank * (known.relevance / FULL_CREDIT_RELEVANCE).powi(2).min(1.0)
        };
        // Examples match by their tasks alone, so they would outscore other lessons and hide their failures.
        if known.verdict != SelectionDecision::Withheld && !is_example {
            best.get_or_insert(candidate.score);
        }
        self.choice.lessons.push(SelectedSignal {
            index: candidate.index,
            propensity: candidate.propensity,
            credit: match candidate.role {
                LessonRole::Match if credit >= CREDIT_MIN => Some(credit),
                _ if self.notes.iter().any(|note| note.0 == known.signal) => None,
                _ => Some(0.0),
            },
            reason: match candidate.role {
                LessonRole::Match => SelectionReason::Drawn,
                LessonRole::Convention => SelectionReason::Convention,
            },
        });
    }

    fn sample_uniform(&self, purpose: &[u8]) -> f64 {
        hash_uniform(&[self.seed.as_bytes(), purpose])
    }
}

/// Returns whether a lesson quotes a check's objection. Large kinds do not try such a lesson as a convention:
/// if it applies to many tasks, it recurs and becomes a standing note anyway.
pub(super) fn is_objection(lesson: &Signal) -> bool {
    lesson
        .body
        .text()
        .is_some_and(|text| text.starts_with(OBJECTION_PREFIX))
}
