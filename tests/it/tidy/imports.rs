//! Checks that the files of a crate have no import cycles.
//!
//! Test programs are exempt, because the simulator is a single machine split across files.

use std::collections::{BTreeMap, BTreeSet};

use syn::visit::{self, Visit};
use syn::{Attribute, Item, UseTree};

use super::workspace::rust_sources;
use super::{Flaw, Source, demand_none, told};

/// A module by the names that lead to it from the root of its crate.
type Module = Vec<String>;

/// A file of a crate.
pub(super) struct File<'a> {
    pub(super) source: &'a Source,
    pub(super) tree: syn::File,
}

/// The files of one crate that are in its product, by their modules.
pub(super) type Crate<'a> = BTreeMap<Module, File<'a>>;

/// Whether an item is compiled for tests alone.
fn is_for_tests(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        attribute.path().is_ident("cfg")
            && attribute
                .parse_args::<syn::Ident>()
                .is_ok_and(|name| name == "test")
    })
}

/// Follows the modules of a crate from its root file.
fn gather<'a>(sources: &BTreeMap<&str, &'a Source>, path: &str, module: Module, found: &mut Crate<'a>) {
    let Some(source) = sources.get(path) else { return };
    let tree = source.parse();
    let folder = match path.rsplit_once('/') {
        Some((folder, "lib.rs")) => folder.to_owned(),
        _ => path.trim_end_matches(".rs").to_owned(),
    };
    for item in &tree.items {
        if let Item::Mod(item) = item
            && item.content.is_none()
            && !is_for_tests(&item.attrs)
        {
            let name = item.ident.to_string();
            let below = module.iter().cloned().chain([name.clone()]).collect();
            gather(sources, &format!("{folder}/{name}.rs"), below, found);
        }
    }
    found.insert(module, File { source, tree });
}

/// Collects every path that begins in the crate itself.
#[derive(Default)]
struct Paths(Vec<Vec<String>>);

impl Paths {
    fn of_use(&mut self, tree: &UseTree, mut before: Vec<String>) {
        match tree {
            UseTree::Path(path) => {
                before.push(path.ident.to_string());
                self.of_use(&path.tree, before);
            }
            UseTree::Name(name) => {
                before.push(name.ident.to_string());
                self.0.push(before);
            }
            UseTree::Rename(name) => {
                before.push(name.ident.to_string());
                self.0.push(before);
            }
            UseTree::Group(group) => {
                for tree in &group.items {
                    self.of_use(tree, before.clone());
                }
            }
            UseTree::Glob(_) => self.0.push(before),
        }
    }
}

impl<'ast> Visit<'ast> for Paths {
    fn visit_item(&mut self, item: &'ast Item) {
        let attributes = match item {
            Item::Use(item) => &item.attrs,
            Item::Mod(item) => &item.attrs,
            Item::Fn(item) => &item.attrs,
            Item::Impl(item) => &item.attrs,
            _ => return visit::visit_item(self, item),
        };
        if !is_for_tests(attributes) {
            visit::visit_item(self, item);
        }
    }

    fn visit_item_use(&mut self, item: &'ast syn::ItemUse) {
        self.of_use(&item.tree, Vec::new());
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let names = path.segments.iter().map(|segment| segment.ident.to_string());
        self.0.push(names.collect());
        visit::visit_path(self, path);
    }
}

/// The module that a path leads to from another one; `None` where it leads out of the crate.
fn target(files: &Crate<'_>, from: &Module, path: &[String]) -> Option<Module> {
    let (mut module, mut rest) = match path.first()?.as_str() {
        "crate" => (Module::new(), &path[1..]),
        "super" | "self" => (from.clone(), path),
        // Without a keyword it may be a child.
        child => {
            let below: Module = from.iter().cloned().chain([child.to_owned()]).collect();
            return files.contains_key(&below).then_some(below);
        }
    };
    while let Some((first, after)) = rest.split_first() {
        match first.as_str() {
            "super" => drop(module.pop()),
            "self" => {}
            _ => break,
        }
        rest = after;
    }
    for name in rest {
        let below: Module = module.iter().cloned().chain([name.clone()]).collect();
        if !files.contains_key(&below) {
            break;
        }
        module = below;
    }
    Some(module)
}

/// Which files import which. What a file takes of those that it lies in is left out: a parent and its own children are
/// one subject.
fn imports(files: &Crate<'_>) -> BTreeMap<Module, BTreeSet<Module>> {
    let of = |(module, file): (&Module, &File<'_>)| {
        let mut paths = Paths::default();
        paths.visit_file(&file.tree);
        let targets = paths.0.iter().filter_map(|path| target(files, module, path));
        let outside = targets.filter(|target| !module.starts_with(target));
        (module.clone(), outside.collect())
    };
    files.iter().map(of).collect()
}

/// One circle through a file, if there is any: the files in their order.
fn circle(imports: &BTreeMap<Module, BTreeSet<Module>>, start: &Module) -> Option<Vec<Module>> {
    let mut came_from: BTreeMap<&Module, &Module> = BTreeMap::new();
    let mut open = vec![start];
    while let Some(module) = open.pop() {
        for next in &imports[module] {
            if next == start {
                let mut circle = vec![module.clone()];
                let mut at = module;
                while at != start {
                    at = came_from[at];
                    circle.push(at.clone());
                }
                circle.reverse();
                return Some(circle);
            }
            if !came_from.contains_key(next) {
                came_from.insert(next, module);
                open.push(next);
            }
        }
    }
    None
}

fn circles(files: &Crate<'_>) -> Vec<Flaw> {
    let imports = imports(files);
    let mut seen: BTreeSet<Module> = BTreeSet::new();
    let mut flaws = Vec::new();
    for module in imports.keys() {
        if seen.contains(module) {
            continue;
        }
        if let Some(circle) = circle(&imports, module) {
            let names: Vec<String> = circle.iter().map(|module| module.join("::")).collect();
            let what = format!("imports itself by way of {}", names.join(", "));
            flaws.push(Flaw::in_file(&files[module].source.path, what));
            seen.extend(circle);
        }
    }
    flaws
}

/// Every crate of ours that is a library.
pub(super) fn crates(sources: &[Source]) -> Vec<Crate<'_>> {
    let by_path: BTreeMap<&str, &Source> = sources
        .iter()
        .map(|source| (source.path.as_str(), source))
        .collect();
    let roots = sources.iter().filter(|source| source.path.ends_with("/lib.rs"));
    roots
        .map(|root| {
            let mut files = Crate::new();
            gather(&by_path, &root.path, Module::new(), &mut files);
            files
        })
        .collect()
}

#[test]
fn no_files_import_each_other() {
    let sources = rust_sources();
    demand_none(
        crates(&sources).iter().flat_map(circles),
        "move what both need into a file that knows neither, or let one be handed what it asks the other for",
    );
}

#[test]
fn import_cycles_are_detected() {
    let sources = [
        Source::new(
            "a/lib.rs",
            "mod one;\nmod two;\nmod three;\n#[cfg(test)]\nmod tests;\nstruct A;\n",
        ),
        Source::new(
            "a/one.rs",
            "use crate::{A, two::Two};\npub struct One;\nimpl A { fn a() {} }\n",
        ),
        Source::new(
            "a/two.rs",
            "pub struct Two;\nimpl crate::A { fn b() -> super::three::Three {} }\n",
        ),
        Source::new(
            "a/three.rs",
            "use super::one;\npub struct Three;\nimpl crate::A { fn c() {} }\n",
        ),
        Source::new("a/tests.rs", "use super::one::One;\n"),
    ];
    let crates = crates(&sources);
    assert_eq!(
        told(crates.iter().flat_map(circles)),
        ["a/one.rs: imports itself by way of one, two, three"]
    );
}
