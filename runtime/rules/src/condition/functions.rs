//! The functions that rewritten expressions call: strict comparisons, precompiled patterns, and the cost meter.
//!
//! In standard CEL, `"80" == 80` is false, which would let an argument of the wrong type pass a rule. Here it
//! is an error. CEL overloads are plain function pointers and cannot capture state, so the meter is
//! thread-local; evaluation never leaves its thread.

use std::any::Any;
use std::cell::Cell;
use std::cmp::Ordering;
use std::sync::{Arc, LazyLock};

use cel::common::ast::operators;
use cel::common::functions::Function;
use cel::common::types::{CelBool, CelBytes, CelInt, CelList, CelMap, CelString, DYN_TYPE, Kind, Type};
use cel::common::value::{CowVal, StaticVal, Val};
use cel::{Env, ExecutionError};
use regex::{Regex, RegexBuilder};

/// `@use(value)` charges for the size of a value, and returns it.
pub(super) const USE: &str = "@use";

/// `@loop(range, cost)` charges for a whole comprehension in advance, and returns its range.
pub(super) const LOOP: &str = "@loop";

/// `@matches(text, pattern)` runs a compiled [`Pattern`].
pub(super) const MATCHES: &str = "@matches";

/// Each comparison operator of CEL, with the name and body of its strict replacement.
pub(super) const COMPARISONS: [(&str, &str, Function); 7] = [
    (operators::EQUALS, "@eq", |args| {
        equal(&*args[0], &*args[1]).map(boolean)
    }),
    (operators::NOT_EQUALS, "@ne", |args| {
        equal(&*args[0], &*args[1]).map(|is_equal| boolean(!is_equal))
    }),
    (operators::LESS, "@lt", |args| compare(&args, Ordering::is_lt)),
    (operators::LESS_EQUALS, "@le", |args| {
        compare(&args, Ordering::is_le)
    }),
    (operators::GREATER, "@gt", |args| compare(&args, Ordering::is_gt)),
    (operators::GREATER_EQUALS, "@ge", |args| {
        compare(&args, Ordering::is_ge)
    }),
    (operators::IN, "@member", |args| {
        is_member(&*args[0], &*args[1]).map(boolean)
    }),
];

/// Number of string bytes that cost one step.
pub(super) const BYTES_PER_STEP: usize = 256;

/// Maximum number of steps that the rules of one file may take for one call.
const STEPS_MAX: usize = 250_000;

/// Maximum length of a regular expression.
const PATTERN_BYTES_MAX: usize = 256;

/// Size classes of compiled patterns, in bytes. A search costs one step per byte of text in the smallest
/// class, and proportionally more in the others.
const PATTERN_SIZES: [usize; 4] = [4 << 10, 16 << 10, 64 << 10, 256 << 10];

thread_local! {
    static STEPS_LEFT: Cell<usize> = const { Cell::new(0) };
}

type CelResult<'b, 'v> = Result<CowVal<'b, 'v>, ExecutionError>;

/// The steps that remain for the rules of one file.
pub(crate) struct Fuel(usize);

impl Fuel {
    /// Returns the allowance for one call.
    pub(crate) const fn full() -> Self {
        Self(STEPS_MAX)
    }

    /// Runs an evaluation that consumes this fuel. If the fuel runs out, the evaluation fails, even if `||`
    /// or `exists` has absorbed the error.
    pub(super) fn burn(&mut self, evaluate: impl FnOnce() -> Result<bool, String>) -> Result<bool, String> {
        STEPS_LEFT.set(self.0);
        let result = evaluate();
        self.0 = STEPS_LEFT.get();
        if self.0 == 0 {
            return Err(format!(
                "the rules need more than {STEPS_MAX} steps for these arguments"
            ));
        }
        result
    }
}

/// A compiled regular expression, as a CEL value.
#[derive(Debug, Clone)]
pub(super) struct Pattern {
    regex: Regex,
    steps_per_byte: usize,
}

impl Pattern {
    /// Returns the pattern's source if it uses a class such as `\d`, which matches Unicode here but only ASCII
    /// in other CEL engines.
    pub(super) fn source_if_unicode_class(&self) -> Option<&str> {
        let source = self.regex.as_str();
        let has_class = source
            .replace(r"\\", "")
            .split('\\')
            .skip(1)
            .any(|escape| escape.starts_with(['d', 'D', 'w', 'W', 's', 'S', 'b', 'B']));
        (has_class && !source.contains("(?-u") && !source.contains("(?u")).then_some(source)
    }

    /// Compiles a pattern, or returns the problem and its remedy.
    pub(super) fn compile(source: &str) -> Result<Self, String> {
        if source.len() > PATTERN_BYTES_MAX {
            return Err(format!(
                "a pattern is longer than {PATTERN_BYTES_MAX} bytes; split it"
            ));
        }
        for size in PATTERN_SIZES {
            match RegexBuilder::new(source)
                .size_limit(size)
                .dfa_size_limit(4 * size)
                .build()
            {
                Ok(regex) => {
                    let steps_per_byte = size / PATTERN_SIZES[0];
                    return Ok(Self {
                        regex,
                        steps_per_byte,
                    });
                }
                Err(regex::Error::CompiledTooBig(_)) => {}
                Err(error) => {
                    let text = error.to_string();
                    let cause = text.rsplit("error: ").next().unwrap_or_default();
                    return Err(format!(
                        "invalid pattern `{source}`: {cause}; fix the regular expression"
                    ));
                }
            }
        }
        Err(format!(
            "the pattern `{source}` is too large; use smaller repetitions, or ASCII classes such as `[a-z0-9]`"
        ))
    }
}

impl Val for Pattern {
    fn get_type(&self) -> &Type {
        Self::cel_type()
    }

    fn cel_type() -> &'static Type {
        &DYN_TYPE
    }

    fn clone_as_boxed<'v>(&self) -> Box<dyn Val + 'v> {
        Box::new(self.clone())
    }

    fn as_any(&self) -> Option<&dyn Any> {
        Some(self)
    }
}

impl StaticVal for Pattern {}

/// Returns the function table, which is built once.
pub(super) fn environment() -> Arc<Env> {
    static ENVIRONMENT: LazyLock<Arc<Env>> = LazyLock::new(|| {
        let mut env = Env::stdlib();
        let own: [(&str, usize, Function); 3] =
            [(USE, 1, meter_use), (LOOP, 2, meter_loop), (MATCHES, 2, matches)];
        let comparisons = COMPARISONS.map(|(_, name, body)| (name, 2, body));
        for (name, arity, body) in own.into_iter().chain(comparisons) {
            let types = (0..arity).map(|_| DYN_TYPE).collect();
            let added = env.add_overload(name, name, types, body);
            added.expect("the standard library has none of these names");
        }
        Arc::new(env)
    });
    Arc::clone(&ENVIRONMENT)
}

fn boolean<'b, 'v>(value: bool) -> CowVal<'b, 'v> {
    CowVal::Borrowed(if value { &CelBool::TRUE } else { &CelBool::FALSE })
}

fn failure(message: impl Into<String>) -> ExecutionError {
    ExecutionError::InternalError(message.into())
}

fn type_mismatch(left: &dyn Val, right: &dyn Val) -> ExecutionError {
    let left = left.get_type().name();
    let right = right.get_type().name();
    failure(format!("cannot compare {left} with {right}"))
}

fn charge(steps: usize) -> Result<(), ExecutionError> {
    let left = STEPS_LEFT.get().saturating_sub(steps);
    STEPS_LEFT.set(left);
    if left == 0 {
        Err(failure("out of steps"))
    } else {
        Ok(())
    }
}

/// Charges for reading or copying a value. It stops as soon as the fuel runs out.
pub(super) fn charge_for_value(value: &dyn Val) -> Result<(), ExecutionError> {
    let text = value.downcast_ref::<CelString>().map(|text| text.inner().len());
    let bytes = text.or_else(|| value.downcast_ref::<CelBytes>().map(|bytes| bytes.inner().len()));
    charge(1 + bytes.unwrap_or(0) / BYTES_PER_STEP)?;
    if let Some(list) = value.downcast_ref::<CelList>() {
        for item in list.inner() {
            charge_for_value(&**item)?;
        }
    } else if let Some(map) = value.downcast_ref::<CelMap>() {
        for (key, item) in map.inner() {
            charge_for_value(key.inner())?;
            charge_for_value(&**item)?;
        }
    }
    Ok(())
}

fn meter_use<'b, 'v>(mut args: Vec<CowVal<'b, 'v>>) -> CelResult<'b, 'v> {
    charge_for_value(&*args[0])?;
    Ok(args.swap_remove(0))
}

fn meter_loop<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> CelResult<'b, 'v> {
    let number = |number: &CelInt| usize::try_from(*number.inner()).unwrap_or(usize::MAX);
    let is_range = args[0].as_iterable().is_some();
    let items = args[0].as_sizer().filter(|_| is_range);
    let items = items.map_or(0, |range| number(&range.size()));
    charge(items.saturating_mul(args[1].downcast_ref().map_or(usize::MAX, number)))?;
    meter_use(args)
}

#[expect(clippy::needless_pass_by_value, reason = "the signature of every overload")]
fn matches<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> CelResult<'b, 'v> {
    let Some((text, pattern)) = args[0]
        .downcast_ref::<CelString>()
        .zip(args[1].downcast_ref::<Pattern>())
    else {
        let found = args[0].get_type().name();
        return Err(failure(format!("`matches` expects a string, found {found}")));
    };
    charge(text.inner().len().saturating_mul(pattern.steps_per_byte))?;
    Ok(boolean(pattern.regex.is_match(text.inner())))
}

/// Returns the kind of a value, with all numeric types as one kind.
fn comparison_kind(value: &dyn Val) -> Kind {
    match value.get_type().kind() {
        Kind::Int | Kind::UInt => Kind::Double,
        other => other,
    }
}

fn are_comparable(left: &dyn Val, right: &dyn Val) -> bool {
    let families = [comparison_kind(left), comparison_kind(right)];
    families[0] == families[1] || families.contains(&Kind::NullType)
}

fn equal(left: &dyn Val, right: &dyn Val) -> Result<bool, ExecutionError> {
    if !are_comparable(left, right) {
        return Err(type_mismatch(left, right));
    }
    charge_for_value(right)?;
    Ok(left.equals(right))
}

fn compare<'b, 'v>(args: &[CowVal<'b, 'v>], accepts: fn(Ordering) -> bool) -> CelResult<'b, 'v> {
    let left = &*args[0];
    let right = &*args[1];
    let ordered = left
        .as_comparer()
        .filter(|_| comparison_kind(left) == comparison_kind(right));
    let ordered = ordered.ok_or_else(|| type_mismatch(left, right))?;
    for side in [left, right] {
        charge_for_value(side)?;
        // Reject numeric strings, because "100" sorts before "50".
        let text = side.downcast_ref::<CelString>();
        if text.is_some_and(|text| text.inner().trim().parse::<f64>().is_ok()) {
            return Err(failure(
                "cannot order numbers that are strings; convert them with `double()`",
            ));
        }
    }
    ordered.compare(right).map(|ordering| boolean(accepts(ordering)))
}

fn is_member(item: &dyn Val, collection: &dyn Val) -> Result<bool, ExecutionError> {
    if let Some(list) = collection.downcast_ref::<CelList>() {
        charge(list.inner().len())?;
        let mut foreign = None;
        for candidate in list.inner() {
            if !are_comparable(item, &**candidate) {
                foreign = Some(&**candidate);
            } else if equal(item, &**candidate)? {
                return Ok(true);
            }
        }
        return foreign.map_or(Ok(false), |foreign| Err(type_mismatch(item, foreign)));
    }
    let Some((map, keys)) = collection.downcast_ref::<CelMap>().zip(collection.as_container()) else {
        let found = collection.get_type().name();
        return Err(failure(format!("`in` expects a list or a map, found {found}")));
    };
    charge_for_value(item)?;
    if keys.contains(item)? {
        return Ok(true);
    }
    charge(map.inner().len())?;
    let foreign = map.inner().keys().find(|key| !are_comparable(item, key.inner()));
    foreign.map_or(Ok(false), |key| Err(type_mismatch(item, key.inner())))
}
