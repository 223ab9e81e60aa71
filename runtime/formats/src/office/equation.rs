//! Writes an Office equation on one line, such as `(a+b)/2` or `x^2`.

use super::run::{self, RunFormat, is_on};
use super::xml::Element;

pub(super) fn linearize(element: &Element) -> String {
    let name = element.name.as_str();
    let part = |name: &str| element.at(&[name]).map_or_default(linearize);
    let operand = |name: &str| parenthesize(part(name));
    let script = |mark: &str, name: &str| {
        Some(operand(name))
            .filter(|text| !text.is_empty())
            .map_or_default(|text| format!("{mark}{text}"))
    };
    let scripts = || script("_", "sub") + &script("^", "sup");
    let sign = |key: &str, default: &str| {
        element
            .value(&[&format!("{name}Pr"), key])
            .unwrap_or_else(|| default.to_owned())
    };
    let list = |name: &str, separator: &str| {
        element
            .children_named(name)
            .map(linearize)
            .collect::<Vec<_>>()
            .join(separator)
    };
    match name {
        "sym" => run::symbol(element).into(),
        "br" | "tab" => " ".to_owned(),
        "phant" if ["0", "off", "false"].contains(&&*sign("show", "")) => String::new(),
        "r" if element
            .children_named("rPr")
            .any(|style| is_on(style.at(&["vanish"]))) =>
        {
            String::new()
        }
        "del" | "moveFrom" => String::new(),
        "f" => [operand("num"), operand("den")].join(if sign("type", "") == "noBar" {
            " above "
        } else {
            "/"
        }),
        "sSub" | "sSup" | "sSubSup" => operand("e") + &scripts(),
        "sPre" => format!("({}){}", scripts(), operand("e")),
        "rad" => match part("deg") {
            degree if degree.is_empty() => format!("√({})", part("e")),
            degree => format!("{}^(1/{})", operand("e"), parenthesize(degree)),
        },
        "nary" => format!("{}{} {}", sign("chr", "∫"), scripts(), operand("e")),
        "d" => [
            sign("begChr", "("),
            list("e", &sign("sepChr", "|")),
            sign("endChr", ")"),
        ]
        .concat(),
        "func" => format!("{} {}", part("fName"), operand("e")),
        "limLow" => operand("e") + &script("_", "lim"),
        "limUpp" => operand("e") + &script("^", "lim"),
        "acc" => operand("e") + &sign("chr", "\u{302}"),
        "bar" => {
            operand("e")
                + if sign("pos", "") == "top" {
                    "\u{305}"
                } else {
                    "\u{332}"
                }
        }
        // A slide wraps each equation in an element that is also named `m`.
        "m" if element.at(&["mr"]).is_some() => format!("[{}]", list("mr", "; ")),
        "mr" => list("e", ", "),
        "eqArr" => list("e", "; "),
        "oMathPara" => list("oMath", "; "),
        _ => join_children(element),
    }
}

/// Joins an element's children. A space keeps a fraction or an exponent apart from its neighbors.
fn join_children(element: &Element) -> String {
    let mut line = String::new();
    let mut follows_run = true;
    for child in &element.children {
        if child.name == "t" {
            RunFormat::from_element(element).push(&child.text, &mut line);
            continue;
        }
        let is_divisor = child.name == "f" && line.trim_end().ends_with(['÷', '/', ':']);
        let text = if is_divisor {
            parenthesize(linearize(child))
        } else {
            linearize(child)
        };
        if text.is_empty() {
            continue;
        }
        let is_run = ["r", "sym", "d"].contains(&child.name.as_str());
        if !line.is_empty() && (!is_run || !follows_run) {
            line.push(' ');
        }
        line += &text;
        follows_run = is_run;
    }
    line
}

/// Parenthesizes the text, unless it is a number or a single letter.
fn parenthesize(text: String) -> String {
    let is_enclosed = text
        .strip_prefix('(')
        .and_then(|rest| rest.strip_suffix(')'))
        .is_some_and(|inner| !inner.contains(')'));
    if is_enclosed
        || text.chars().count() < 2
        || text
            .chars()
            .all(|letter| letter.is_ascii_digit() || letter == '.')
    {
        text
    } else {
        format!("({text})")
    }
}

/// Returns an inline equation, padded with spaces so that it does not merge with an adjacent digit.
pub(super) fn linearize_padded(element: &Element) -> String {
    format!(" {} ", linearize(element))
}
