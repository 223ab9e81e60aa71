//! Variable expansion for `.mcp.json`: `${NAME}`, `${NAME:-DEFAULT}`, and the `${env:NAME}` form that editors use.

/// Replaces each variable with the result of calling `value` with its name and default. All other text is unchanged.
pub fn expand<E>(
    template: &str,
    mut value: impl FnMut(&str, Option<&str>) -> Result<String, E>,
) -> Result<String, E> {
    let mut text = String::new();
    let mut rest = template;
    while let Some((before, opened)) = rest.split_once("${")
        && let Some((inner, after)) = opened.split_once('}')
    {
        let (name, default) = inner
            .split_once(":-")
            .map_or((inner, None), |(name, default)| (name, Some(default)));
        text.push_str(before);
        text.push_str(&value(name.strip_prefix("env:").unwrap_or(name), default)?);
        rest = after;
    }
    Ok(text + rest)
}

/// Returns the names of the variables in a text.
pub fn names(template: &str) -> Vec<String> {
    let mut names = Vec::new();
    let Ok(_) = expand(template, |name, _| {
        names.push(name.to_owned());
        Ok::<_, std::convert::Infallible>(String::new())
    });
    names
}

#[cfg(test)]
mod tests;
