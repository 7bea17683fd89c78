//! Public paths with the types of their fields, functions and constants, whichever crate has them.
//!
//! cargo-semver-checks compares no types: to it, a parameter may change from `u32` to `&str`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::rustdoc::{Item, Libraries};

/// The signature at each public path.
type Signatures = BTreeMap<String, Value>;

/// A line for each path that is gone or has another signature. Its members are not listed again.
pub fn changes(old: &Libraries, new: &Libraries) -> Vec<String> {
    let aliases = aliases(new);
    let mut old = signatures(old, |_| true);
    let mut new = signatures(new, |_| true);
    for signature in old.values_mut().chain(new.values_mut()) {
        use_aliases(signature, &aliases);
    }
    println!(
        "proved api: {} public paths compared by their types",
        old.len()
    );
    let change = |(path, signature): (&String, &Value)| match new.get(path) {
        None if !new.contains_key(path.rsplit_once("::").map_or(&path[..], |it| it.0)) => None,
        None => Some(format!("{path} is gone")),
        Some(today) => (today != signature).then(|| format!("{path} has another type")),
    };
    old.iter().filter_map(change).collect()
}

/// The paths that are new and not hidden. The members of a new item are not listed again.
pub fn additions(old: &Libraries, new: &Libraries) -> Vec<String> {
    let old = signatures(old, |_| true);
    let is_new = |path: &String| {
        let owner = path.rsplit_once("::").map(|(owner, _)| owner);
        !old.contains_key(path) && owner.is_none_or(|owner| old.contains_key(owner))
    };
    let shown = signatures(new, |item| !item.is_hidden());
    shown.into_keys().filter(is_new).collect()
}

/// Maps the name of each item that is exported under another one to that name.
fn aliases(libraries: &Libraries) -> BTreeMap<String, String> {
    let mut aliases = BTreeMap::new();
    let roots = libraries
        .public_names()
        .map(|name| libraries.root(name).unwrap());
    let mut modules: Vec<Item> = roots.collect();
    while let Some(module) = modules.pop() {
        for member in members(module) {
            let target = libraries
                .target_of(member)
                .filter(|_| member.kind() == "use");
            let item = target.unwrap_or(member);
            if item.kind() == "module" {
                modules.push(item);
            } else if item.name() != member.name() {
                aliases.insert(item.name().to_owned(), member.name().to_owned());
            }
        }
    }
    aliases
}

/// Names each type by its alias, so that it stays the same if the alias and the definition swap.
fn use_aliases(types: &mut Value, aliases: &BTreeMap<String, String>) {
    match types {
        Value::Array(items) => items.iter_mut().for_each(|it| use_aliases(it, aliases)),
        Value::Object(fields) => fields.values_mut().for_each(|it| use_aliases(it, aliases)),
        Value::String(name) => {
            if let Some(alias) = aliases.get(name) {
                name.clone_from(alias);
            }
        }
        _ => {}
    }
}

/// Decides whether an item counts, and its members with it.
type Filter = fn(Item) -> bool;

fn signatures(libraries: &Libraries, counts: Filter) -> Signatures {
    let mut all = Signatures::new();
    for name in libraries.public_names() {
        let root = libraries.root(name).unwrap();
        add(&mut all, libraries, counts, name, root);
    }
    all
}

fn add(all: &mut Signatures, libraries: &Libraries, counts: Filter, path: &str, item: Item) {
    if !counts(item) {
        return;
    }
    // A function may have the name of a field or of a module.
    let mark = if item.kind() == "function" { "()" } else { "" };
    all.insert(format!("{path}{mark}"), signature(item));
    for member in members(item).into_iter().filter(|member| counts(*member)) {
        let own_path = format!("{path}::{}", member.name());
        if member.kind() != "use" {
            add(all, libraries, counts, &own_path, member);
            continue;
        }
        match (
            libraries.target_of(member),
            member.inner()["is_glob"] == true,
        ) {
            (Some(target), true) => add(all, libraries, counts, path, target),
            (Some(target), false) => add(all, libraries, counts, &own_path, target),
            (None, _) => drop(all.insert(own_path, "of another project".into())),
        }
    }
}

fn members(item: Item<'_>) -> Vec<Item<'_>> {
    let places = [
        "/items",
        "/variants",
        "/kind/plain/fields",
        "/kind/struct/fields",
        "/kind/tuple",
    ];
    let mut members: Vec<Item> = places.iter().flat_map(|place| item.items(place)).collect();
    // Variants, their fields, and the items of a trait are as public as their owner.
    members
        .retain(|member| member.is_public() || ["enum", "variant", "trait"].contains(&item.kind()));
    let blocks = item.items("/impls").into_iter();
    let inherent = blocks.filter(|block| block.inner()["trait"].is_null());
    members.extend(
        inherent
            .flat_map(|block| block.items("/items"))
            .filter(|it| it.is_public()),
    );
    members
}

fn signature(item: Item) -> Value {
    let inner = item.inner();
    let types = match item.kind() {
        "function" => {
            let inputs = inner["sig"]["inputs"].as_array().unwrap().iter();
            let inputs: Vec<&Value> = inputs.map(|name_and_type| &name_and_type[1]).collect();
            json!([inputs, inner["sig"]["output"], inner["header"]["is_async"]])
        }
        "struct_field" => inner.clone(),
        _ => inner["type"].clone(),
    };
    by_names(&types)
}

/// The same types without what differs from build to build: ids, and the modules in paths.
fn by_names(types: &Value) -> Value {
    match types {
        Value::Array(items) => items.iter().map(by_names).collect(),
        Value::Object(fields) => {
            let fields = fields.iter().filter(|(name, _)| *name != "id");
            fields
                .map(|(name, field)| (name, by_names(field)))
                .collect()
        }
        Value::String(path) => path.rsplit("::").next().into(),
        other => other.clone(),
    }
}
