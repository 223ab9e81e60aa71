//! A fast path that evaluates the most common conditions without the interpreter, which spends most of its time finding
//! functions by name.
//!
//! It covers `&&`, `||`, `!`, comparisons and string tests on literals, variables and their fields. For any other
//! expression, and for every error, it returns `None`, and the interpreter evaluates the whole condition.

use cel::IdedExpr;
use cel::common::ast::{CallExpr, Expr, operators};
use cel::common::types::{CelBool, CelString};
use cel::common::value::{CowVal, Val};

use super::facts::Variables;
use super::functions::{COMPARISONS, USE, charge_for_value};

/// Returns whether a rewritten expression is true, or `None` if it needs the interpreter.
pub(super) fn try_evaluate<'a>(node: &'a IdedExpr, variables: &'a Variables<'a>) -> Option<bool> {
    let Expr::Call(CallExpr {
        func_name,
        target,
        args,
    }) = &node.expr
    else {
        return as_bool(value(node, variables)?);
    };
    let text = |node| Some(value(node, variables)?.downcast_ref::<CelString>()?.inner());
    match (func_name.as_str(), target, args.as_slice()) {
        (operators::LOGICAL_AND, None, [left, right]) => {
            Some(try_evaluate(left, variables)? && try_evaluate(right, variables)?)
        }
        (operators::LOGICAL_OR, None, [left, right]) => {
            Some(try_evaluate(left, variables)? || try_evaluate(right, variables)?)
        }
        (operators::LOGICAL_NOT, None, [inner]) => Some(!try_evaluate(inner, variables)?),
        (operators::INDEX, ..) => as_bool(value(node, variables)?),
        ("startsWith", Some(whole), [part]) => Some(text(whole)?.starts_with(text(part)?)),
        ("endsWith", Some(whole), [part]) => Some(text(whole)?.ends_with(text(part)?)),
        ("contains", Some(whole), [part]) => Some(text(whole)?.contains(text(part)?)),
        (name, None, [left, right]) => {
            let (.., compare) = COMPARISONS.iter().find(|(_, strict, _)| *strict == name)?;
            let operands = [value(left, variables)?, value(right, variables)?];
            as_bool(&*compare(operands.map(CowVal::Borrowed).into()).ok()?)
        }
        _ => None,
    }
}

fn value<'a>(node: &'a IdedExpr, variables: &'a Variables<'a>) -> Option<&'a dyn Val> {
    let found = match &node.expr {
        Expr::Literal(literal) => literal.to_val(),
        Expr::Ident(name) => return variables.get(name),
        Expr::Call(call) => match (call.func_name.as_str(), call.args.as_slice()) {
            (USE, [inner]) => {
                return value(inner, variables).filter(|found| charge_for_value(*found).is_ok());
            }
            (operators::INDEX, [whole, key]) => value(whole, variables)?
                .as_indexer()?
                .get(value(key, variables)?)
                .ok()?,
            _ => return None,
        },
        _ => return None,
    };
    match found {
        CowVal::Borrowed(found) => Some(found),
        CowVal::Owned(_) => None,
    }
}

fn as_bool(value: &dyn Val) -> Option<bool> {
    value.downcast_ref::<CelBool>().map(|flag| *flag.inner())
}
