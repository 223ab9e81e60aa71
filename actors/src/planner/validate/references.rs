//! Validates references to other nodes' outputs: lists to map over, conditions and tool arguments.

use anthill_bundle::parse_file::hint;
use anthill_contracts::job::bundle::{PARAMS, RoleInput, TEXT};
use anthill_contracts::job::plan::{
    ArgumentSource, Constant, ITEMS_MAX, ListSource, NodeKind, PlanNode, ROUNDS_MAX,
};
use serde_json::Value;

use super::{PlanValidator, calls, quote_name};

/// Maximum length of a literal item.
pub(super) const ITEM_BYTES_MAX: usize = 1024;

impl<'a> PlanValidator<'a> {
    /// Checks the list that a `map` fans out over or that a `list` produces.
    pub(super) fn check_list(&mut self, node: &PlanNode) {
        let id = quote_name(&node.id);
        if !matches!(node.kind, NodeKind::Map | NodeKind::List) {
            if node.over.is_some() || !node.items.is_empty() || node.at.is_some() {
                self.report(format!(
                    "{id} has `over`, `at` or `items`, which only a `map` or a `list` can have"
                ));
            }
            return;
        }
        if node.over.is_none() && node.at.is_some() {
            self.report(format!("{id} has `at`, but no `over` for it to point into"));
        }
        let kind = node.kind.as_str();
        match (&node.over, node.items.is_empty()) {
            (None, true) if node.kind == NodeKind::Map => {
                self.report(format!("{id} is a map without `over` and without `items`"));
            }
            (None, true) => {}
            (Some(_), false) => self.report(format!("{id} is a {kind} with both `over` and `items`")),
            (Some(over), true) => self.check_over(node, over),
            (None, false) => self.check_items(node),
        }
        self.check_reader(node);
    }

    fn check_over(&mut self, node: &PlanNode, over: &str) {
        let id = quote_name(&node.id);
        let list = quote_name(over);
        if !node.deps.iter().any(|dep| dep == over) {
            self.report(format!("{id} maps over {list}, which is not among its deps"));
        }
        if node.kind == NodeKind::Map && node.role.is_none() {
            self.report(format!(
                "{id} maps over {list} without a role that works on its items"
            ));
        }
        let Some(target) = self.nodes.get(over).copied() else {
            // The deps check reports a missing node.
            return;
        };
        match target.kind {
            NodeKind::List if node.kind == NodeKind::List => {
                self.report(format!("{id} duplicates the list {list}: map over {list}"));
            }
            NodeKind::List if node.at.is_some() => self.report(format!(
                "{id} has `at`, which points into an output, but maps over {list}, which is a `list`"
            )),
            NodeKind::List => {}
            NodeKind::Map => self.report(format!(
                "{id} maps over {list}, which is itself a map with one output per item: combine them in a `reduce`"
            )),
            NodeKind::Join => self.report(format!("{id} maps over {list}, which produces no output")),
            NodeKind::Agent
            | NodeKind::Reduce
            | NodeKind::Tool
            | NodeKind::Check
            | NodeKind::Subplan
            | NodeKind::Ask => self.check_array(node, target),
        }
    }

    /// Checks that the producer's contract allows an array at `at`.
    fn check_array(&mut self, node: &PlanNode, maker: &PlanNode) {
        let at = node.at.as_deref().unwrap_or_default();
        if !self.check_pointer(node, at) {
            return;
        }
        if let Some(flaw) = self.output_mismatch(maker, at, "array") {
            let id = quote_name(&node.id);
            let maker = quote_name(&maker.id);
            self.report(format!(
                "{id} maps over a list that {maker} does not produce: {flaw}"
            ));
        }
    }

    fn check_pointer(&mut self, node: &PlanNode, at: &str) -> bool {
        let is_pointer = at.is_empty() || at.starts_with('/');
        if !is_pointer {
            let id = quote_name(&node.id);
            let at = quote_name(at);
            self.report_with(
                "start it with `/`, such as `/cities`",
                format!("{id} has the invalid path {at}: expected a JSON pointer, which starts with `/`"),
            );
        }
        is_pointer
    }

    /// Returns why `maker`'s output cannot have a value of type `wanted` at `at`, or `None` if its contract does not
    /// rule that out.
    fn output_mismatch(&self, maker: &PlanNode, at: &str, wanted: &str) -> Option<String> {
        let maker = self.find_producer(maker);
        let output = match maker.kind {
            NodeKind::Ask => TEXT,
            _ => self.node_role(maker)?.output.as_str(),
        };
        if output == TEXT {
            let is_whole = at.is_empty() && matches!(wanted, "" | "string");
            return (!is_whole).then(|| "it produces text, which has no fields".to_owned());
        }
        self.contract_mismatch(output, at, wanted)
    }

    /// Like [`Self::output_mismatch`], for a named contract of the bundle.
    fn contract_mismatch(&self, name: &str, at: &str, wanted: &str) -> Option<String> {
        let mut here: &Value = self.roles.bundle().contracts.get(name)?;
        for token in at.split('/').skip(1) {
            let key = token.replace("~1", "/").replace("~0", "~");
            let properties = here.get("properties")?;
            here = match properties.get(&key) {
                Some(property) => property,
                None if here.get("additionalProperties") == Some(&Value::Bool(false)) => {
                    return Some(format!("its contract `{name}` has no {}", quote_name(&key)));
                }
                None => return None,
            };
        }
        let found = here.get("type")?.as_str()?;
        let is_number = |kind: &str| matches!(kind, "integer" | "number");
        let fits = wanted.is_empty() || found == wanted || (is_number(found) && is_number(wanted));
        (!fits).then(|| {
            let place = quote_name(if at.is_empty() { "/" } else { at });
            format!("{place} of its contract `{name}` is of type `{found}`")
        })
    }

    /// Returns the node that actually produces `node`'s output, following `check` and `subplan` nodes.
    pub(super) fn find_producer<'b>(&self, node: &'b PlanNode) -> &'b PlanNode
    where
        'a: 'b,
    {
        let deps = node
            .deps
            .iter()
            .filter(|dep| !node.after.contains(dep))
            .filter_map(|dep| self.nodes.get(dep.as_str()).copied());
        let behind = match node.kind {
            NodeKind::Check => deps
                .into_iter()
                .find(|dep| dep.produces_output() && dep.kind != NodeKind::Ask),
            NodeKind::Subplan => deps.into_iter().next_back(),
            _ => None,
        };
        // The recursion terminates, because cyclic and self-containing plans were rejected earlier.
        behind.map_or(node, |behind| self.find_producer(behind))
    }

    /// Checks the keys that only a `subplan` may have.
    pub(super) fn check_subplan(&mut self, node: &PlanNode) {
        let id = quote_name(&node.id);
        if node.kind != NodeKind::Subplan {
            if node.plan.is_some() || node.until.is_some() || node.rounds_max.is_some() {
                self.report(format!(
                    "{id} has `plan`, `until` or `rounds_max`, which only a `subplan` can have"
                ));
            }
            return;
        }
        let Some(until) = &node.until else {
            if node.rounds_max.is_some() {
                self.report(format!("{id} has `rounds_max`, but no `until` condition"));
            }
            return;
        };
        if until.comparisons() != 1 {
            self.report(format!(
                "`until` of {id} must have exactly one of `is`, `not`, `above` and `below`"
            ));
        }
        if !until.of.is_empty() {
            self.report_with(
                "remove `of`",
                format!("`until` of {id} has `of`, but always tests the subplan's result"),
            );
        }
        let at = until.at.as_deref().unwrap_or_default();
        if self.check_pointer(node, at)
            && let Some(flaw) = self.output_mismatch(node, at, "")
        {
            self.report(format!(
                "`until` of {id} tests a value that its result never has: {flaw}"
            ));
        }
        if let Some(rounds) = node
            .rounds_max
            .filter(|rounds| !(1..=ROUNDS_MAX).contains(rounds))
        {
            self.report_with(
                "choose another number of rounds",
                format!("{id} has `rounds_max = {rounds}`: expected 1 to {ROUNDS_MAX}"),
            );
        }
    }

    /// Checks that a map whose role reads documents maps over documents.
    fn check_reader(&mut self, node: &PlanNode) {
        let composes = self.node_role(node).is_some_and(|role| role.compose.is_some());
        let is_list = node.kind == NodeKind::Map && (node.over.is_some() || !node.items.is_empty());
        if composes && is_list && self.plan.source_of(node) != ListSource::Inputs {
            let id = quote_name(&node.id);
            self.report(format!(
                "the role of {id} reads documents: set `over` to a `list` of documents"
            ));
        }
    }

    fn check_items(&mut self, node: &PlanNode) {
        let id = quote_name(&node.id);
        if node.items.len() > ITEMS_MAX {
            self.report(format!(
                "{id} has {} items; at most {ITEMS_MAX} are allowed",
                node.items.len()
            ));
        }
        let is_wrong = |item: &String| item.is_empty() || item.len() > ITEM_BYTES_MAX;
        if node.items.iter().any(is_wrong) {
            self.report(format!(
                "{id} has an item that is empty or longer than {ITEM_BYTES_MAX} bytes"
            ));
        }
    }

    /// Checks a node's `when` condition.
    pub(super) fn check_condition(&mut self, node: &PlanNode) {
        let Some(when) = &node.when else { return };
        let id = quote_name(&node.id);
        let of = quote_name(&when.of);
        if when.comparisons() != 1 {
            self.report(format!(
                "the condition of {id} must have exactly one of `is`, `not`, `above` and `below`"
            ));
        }
        if when.of.is_empty() {
            self.report_with(
                "set `of = \"NODE\"` to one of its deps",
                format!("the condition of {id} does not specify which node's output it tests"),
            );
            return;
        }
        if !node.deps.contains(&when.of) {
            self.report(format!(
                "{id} has a condition on {of}, which is not among its deps"
            ));
        }
        let at = when.at.as_deref().unwrap_or_default();
        let Some(maker) = self.nodes.get(when.of.as_str()).copied() else {
            return;
        };
        if !has_single_output(maker.kind) {
            let kind = maker.kind.as_str();
            self.report(format!(
                "{id} has a condition on {of}, but a node of kind `{kind}` produces no single output"
            ));
        } else if self.check_pointer(node, at)
            && let Some(flaw) = self.output_mismatch(maker, at, "")
        {
            self.report(format!(
                "{id} has a condition on a value that {of} never has: {flaw}"
            ));
        }
        let wanted = when.is.as_ref().or(when.not.as_ref());
        let is_offered = |wanted: &Constant| {
            let mut choices = maker.choices.iter();
            choices.any(|choice| matches!(wanted, Constant::Text(text) if text == choice))
        };
        if !maker.choices.is_empty() && !wanted.is_some_and(is_offered) {
            self.report_with(
                "compare it with one of the choices",
                format!("{id} has a condition on an answer that {of} does not offer"),
            );
        }
    }

    /// Checks a `tool` node's tool and the sources of its arguments.
    pub(super) fn check_tool(&mut self, node: &PlanNode) {
        let id = quote_name(&node.id);
        if node.kind != NodeKind::Tool {
            if node.tool.is_some() || !node.given.is_empty() || !node.take.is_empty() {
                self.report_with(
                    "remove them, or set `kind = \"tool\"`",
                    format!("{id} has `tool`, `given` or `take`, which only a `tool` can have"),
                );
            }
            return;
        }
        let Some(name) = &node.tool else {
            return self.report(format!("{id} does not specify which tool it calls"));
        };
        let Some(tool) = self.roles.tool(name) else {
            let known: Vec<&str> = self.roles.callable().map(|tool| tool.name.as_str()).collect();
            let hint = hint(name, &known);
            let name = quote_name(name);
            return self.report(format!(
                "{id} calls {name}, which neither the bundle nor anthill has{hint}"
            ));
        };
        if !self.roles.callable().any(|callable| callable.name == *name) {
            return self.report_with(
                "let an agent call it",
                format!("{id} calls {}, which only agents can call", quote_name(name)),
            );
        }
        for flaw in calls::violations(node, tool) {
            self.report(format!("{id} calls {} {flaw}", quote_name(name)));
        }
        for (argument, source) in &node.take {
            let wanted = calls::argument_type(tool, argument);
            if let Some(flaw) = self.source_mismatch(node, ArgumentSource::read(source), wanted) {
                let argument = quote_name(argument);
                let source = quote_name(source);
                self.report_with(
                    "use `NODE#/POINTER` with one of its deps, or `params#/POINTER`",
                    format!("{id} takes {argument} from {source}: {flaw}"),
                );
            }
        }
    }

    /// Returns why `source` cannot supply an argument of type `wanted`, or `None` if the contracts do not rule that
    /// out.
    fn source_mismatch(&self, node: &PlanNode, source: ArgumentSource<'_>, wanted: &str) -> Option<String> {
        let ArgumentSource { of, at } = source;
        if !at.is_empty() && !at.starts_with('/') {
            let at = quote_name(at);
            return Some(format!(
                "expected a JSON pointer, which starts with `/`, found {at}"
            ));
        }
        let Some(of) = of else {
            return self.contract_mismatch(PARAMS, at, wanted);
        };
        if !node.deps.iter().any(|dep| dep == of) {
            return Some(format!("{} is not among its deps", quote_name(of)));
        }
        // The deps check reports a missing node.
        let maker = self.nodes.get(of).copied()?;
        if has_single_output(maker.kind) {
            self.output_mismatch(maker, at, wanted)
        } else {
            let kind = maker.kind.as_str();
            Some(format!("a node of kind `{kind}` produces no single output"))
        }
    }

    /// Whether `node` only reads a value from `dep`'s output (for `over`, `when` or `take`), without its agent
    /// receiving that output.
    pub(super) fn only_references(&self, node: &PlanNode, dep: &str) -> bool {
        let looks = node.over.as_deref() == Some(dep)
            || node.when.as_ref().is_some_and(|when| when.of == dep)
            || node.takes_from().any(|of| of == dep);
        looks && !self.receives_output(node, dep)
    }

    /// Whether `node`'s agent receives `dep`'s output.
    pub(super) fn receives_output(&self, node: &PlanNode, dep: &str) -> bool {
        let builds = self
            .node_role(node)
            .is_some_and(|role| role.input == RoleInput::Outputs);
        builds
            && self
                .nodes
                .get(dep)
                .is_some_and(|maker| node.receives_output_of(maker))
    }
}

/// Whether a node of this kind produces a single output that others can reference.
const fn has_single_output(kind: NodeKind) -> bool {
    matches!(
        kind,
        NodeKind::Agent
            | NodeKind::Reduce
            | NodeKind::Tool
            | NodeKind::Check
            | NodeKind::Subplan
            | NodeKind::Ask
    )
}
