//! Checks the names in a parsed expression, and rewrites it so that comparisons are strict and all work is metered.
//!
//! The interpreter has no cost limit of its own. Every operand that it may copy or scan is therefore wrapped in a call
//! that charges for its size, and every comprehension is charged for its iterations before it starts.

use std::mem;

use anthill_contracts::ports::tool::EffectClass;
use cel::IdedExpr;
use cel::common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr, LiteralValue, SelectExpr, operators};

use super::facts::{SPENT_FIELDS, VARIABLES};
use super::functions::{BYTES_PER_STEP, COMPARISONS, LOOP, MATCHES, Pattern, USE};

/// Maximum depth of a rewritten expression. An unoptimized interpreter takes about 40 KiB of stack for each level.
pub(super) const DEPTH_MAX: u16 = 24;

/// The prefix of the variables that hold compiled patterns, followed by an index.
pub(super) const PATTERN_PREFIX: &str = "@pattern";

/// Type names, as in `type(args.id) == string`.
const TYPES: [&str; 10] = [
    "bool",
    "bytes",
    "double",
    "int",
    "list",
    "map",
    "null_type",
    "string",
    "type",
    "uint",
];

/// Functions of one argument.
const FUNCTIONS: [&str; 9] = [
    "bool", "bytes", "double", "dyn", "int", "size", "string", "type", "uint",
];

/// Methods of strings that take one argument.
const METHODS: [&str; 3] = ["contains", "endsWith", "startsWith"];

/// Operators that neither copy nor scan their operands.
const LOGICAL: [&str; 5] = [
    operators::CONDITIONAL,
    operators::LOGICAL_AND,
    operators::LOGICAL_OR,
    operators::LOGICAL_NOT,
    operators::NOT_STRICTLY_FALSE,
];

/// The state of one pass over an expression.
pub(super) struct Rewriter<'a> {
    /// Variables of the enclosing comprehensions.
    bound: Vec<String>,
    patterns: Vec<Pattern>,
    patterns_left: &'a mut usize,
    depth: u16,
    /// The total cost of one evaluation of all nodes visited so far.
    steps: usize,
}

impl<'a> Rewriter<'a> {
    /// Rewrites an expression in place. Returns its patterns, or the problem and its remedy.
    pub(super) fn rewrite(root: &mut IdedExpr, patterns_left: &'a mut usize) -> Result<Vec<Pattern>, String> {
        let mut rewriter = Self {
            bound: Vec::new(),
            patterns: Vec::new(),
            patterns_left,
            depth: 0,
            steps: 0,
        };
        rewriter.visit(root)?;
        Ok(rewriter.patterns)
    }

    fn visit(&mut self, node: &mut IdedExpr) -> Result<(), String> {
        if self.depth >= DEPTH_MAX {
            return Err(too_deep_message());
        }
        self.depth += 1;
        self.steps += 1;
        match &mut node.expr {
            Expr::Literal(LiteralValue::String(text)) => self.steps += text.inner().len() / BYTES_PER_STEP,
            Expr::Literal(_) => {}
            Expr::Ident(name) => self.check_variable(name)?,
            Expr::Select(select) => node.expr = self.visit_select(mem::take(select))?,
            Expr::Call(call) => self.visit_call(call)?,
            Expr::Comprehension(comprehension) => self.visit_comprehension(comprehension)?,
            Expr::List(list) => list
                .elements
                .iter_mut()
                .try_for_each(|item| self.visit_operand(item))?,
            Expr::Map(map) => {
                for entry in &mut map.entries {
                    if let EntryExpr::MapEntry(entry) = &mut entry.expr {
                        self.visit_operand(&mut entry.key)?;
                        self.visit_operand(&mut entry.value)?;
                    }
                }
            }
            Expr::Struct(_) | Expr::Unspecified => {
                return Err("message literals are not supported; use a map".to_owned());
            }
        }
        self.depth -= 1;
        Ok(())
    }

    /// Visits a node whose value is copied or scanned.
    fn visit_operand(&mut self, node: &mut IdedExpr) -> Result<(), String> {
        // The elements of a literal are already charged for. An accumulator (`@result`) stays unwrapped,
        // because only then does the interpreter append to it in place.
        let is_paid = match &node.expr {
            Expr::Literal(_) | Expr::List(_) | Expr::Map(_) => true,
            Expr::Ident(name) => name.starts_with('@'),
            _ => false,
        };
        if is_paid {
            return self.visit(node);
        }
        self.visit_wrapped(node)?;
        node.expr = call(USE, vec![mem::take(node)]);
        Ok(())
    }

    /// Visits a node that is about to become the argument of a metering call.
    fn visit_wrapped(&mut self, node: &mut IdedExpr) -> Result<(), String> {
        self.depth += 1;
        self.visit(node)?;
        self.depth -= 1;
        Ok(())
    }

    fn is_bound(&self, name: &str) -> bool {
        self.bound.iter().any(|bound| bound == name)
    }

    fn check_variable(&self, name: &str) -> Result<(), String> {
        if VARIABLES.contains(&name) || TYPES.contains(&name) || self.is_bound(name) {
            return Ok(());
        }
        let known = VARIABLES.join(", ");
        Err(format!(
            "unknown variable `{name}`; use one of {known}, or quote a string"
        ))
    }

    /// Rejects a comparison of `effect` with a string that is not an effect class, which would silently disable a rule.
    fn check_effect(&self, operands: &[IdedExpr]) -> Result<(), String> {
        let is_effect = |node: &IdedExpr| matches!(&node.expr, Expr::Ident(name) if name == "effect" && !self.is_bound(name));
        let values = operands.iter().flat_map(|operand| match &operand.expr {
            Expr::List(list) => list.elements.as_slice(),
            _ => std::slice::from_ref(operand),
        });
        for value in values.filter(|_| operands.iter().any(is_effect)) {
            if let Expr::Literal(LiteralValue::String(word)) = &value.expr {
                let class = serde_json::from_value::<EffectClass>(word.inner().into());
                class.map_err(|error| format!("invalid `effect`: {error}"))?;
            }
        }
        Ok(())
    }

    fn visit_select(&mut self, mut select: SelectExpr) -> Result<Expr, String> {
        let is_spent =
            matches!(&select.operand.expr, Expr::Ident(name) if name == "spent" && !self.is_bound(name));
        if is_spent && !SPENT_FIELDS.contains(&select.field.as_str()) {
            let field = select.field;
            let known = SPENT_FIELDS.join(", ");
            return Err(format!("unknown field `spent.{field}`; use one of {known}"));
        }
        self.visit(&mut select.operand)?;
        self.steps += select.field.len() / BYTES_PER_STEP;
        if select.test {
            return Ok(Expr::Select(select));
        }
        // Rewrite `a.b` as `a["b"]`. Otherwise the interpreter would first build and look up the qualified
        // name "a.b".
        let key = node(Expr::Literal(LiteralValue::String(select.field.into())));
        Ok(call(operators::INDEX, vec![*select.operand, key]))
    }

    fn visit_call(&mut self, call: &mut CallExpr) -> Result<(), String> {
        let name = call.func_name.as_str();
        if name == "matches" {
            return self.visit_matches(call);
        }
        let strict = COMPARISONS.iter().find(|(operator, ..)| *operator == name);
        let has_plain_key = matches!(
            call.args.last().map(|key| &key.expr),
            Some(Expr::Literal(LiteralValue::String(_) | LiteralValue::Int(_)))
        );
        if strict.is_some() || LOGICAL.contains(&name) || (name == operators::INDEX && has_plain_key) {
            if let Some((_, replacement, _)) = strict {
                self.check_effect(&call.args)?;
                (*replacement).clone_into(&mut call.func_name);
            }
            return call.args.iter_mut().try_for_each(|arg| self.visit(arg));
        }
        let is_operator = !name
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "_.".contains(letter));
        let is_known = match (&call.target, call.args.len()) {
            (None, 1) if FUNCTIONS.contains(&name) => true,
            (None, _) => is_operator,
            (Some(_), 0) => name == "size",
            (Some(_), count) => count == 1 && METHODS.contains(&name),
        };
        if !is_known {
            return Err(format!(
                "unknown function `{name}`, or wrong arguments; use has(x.y), f(x) with {}, x.f(y) with {} or matches, or \
                 x.f(item, y) with all, exists, exists_one, filter or map",
                FUNCTIONS.join(", "),
                METHODS.join(", ")
            ));
        }
        let mut operands = call.target.as_deref_mut().into_iter().chain(&mut call.args);
        operands.try_for_each(|operand| self.visit_operand(operand))
    }

    fn visit_matches(&mut self, call: &mut CallExpr) -> Result<(), String> {
        if let Some(target) = call.target.take() {
            call.args.insert(0, *target);
        }
        let remedy = || "`matches` needs a literal pattern; write `text.matches(\"PATTERN\")`".to_owned();
        let [text, pattern] = call.args.as_mut_slice() else {
            return Err(remedy());
        };
        let Expr::Literal(LiteralValue::String(source)) = &pattern.expr else {
            return Err(remedy());
        };
        let left = self.patterns_left.checked_sub(1);
        *self.patterns_left = left.ok_or("the file has too many patterns; combine some with `|`")?;
        let name = format!("{PATTERN_PREFIX}{}", self.patterns.len());
        self.patterns.push(Pattern::compile(source.inner())?);
        pattern.expr = Expr::Ident(name);
        MATCHES.clone_into(&mut call.func_name);
        self.visit(text)
    }

    /// Meters a comprehension. Its initial value, loop condition and result come from the parser's macros, and have a
    /// constant cost.
    fn visit_comprehension(&mut self, comprehension: &mut ComprehensionExpr) -> Result<(), String> {
        self.visit_wrapped(&mut comprehension.iter_range)?;
        let outer = self.bound.len();
        let before = self.steps;
        self.bound
            .extend([comprehension.iter_var.clone(), comprehension.accu_var.clone()]);
        self.visit(&mut comprehension.loop_step)?;
        self.bound.truncate(outer);
        let cost = i64::try_from(self.steps - before).unwrap_or(i64::MAX);
        let cost = node(Expr::Literal(LiteralValue::Int(cost.into())));
        let range = &mut comprehension.iter_range;
        range.expr = call(LOOP, vec![mem::take(range), cost]);
        Ok(())
    }
}

/// Returns the problem and remedy for an expression beyond [`DEPTH_MAX`].
pub(super) fn too_deep_message() -> String {
    "`when` is nested too deeply; split the rule".to_owned()
}

fn node(expr: Expr) -> IdedExpr {
    IdedExpr { id: 0, expr }
}

fn call(name: &str, args: Vec<IdedExpr>) -> Expr {
    Expr::Call(CallExpr {
        func_name: name.to_owned(),
        target: None,
        args,
    })
}
