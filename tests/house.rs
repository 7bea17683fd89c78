//! House rules: what this project wants to stay true of its own source.
//!
//! Each rule says what to do instead. The lists at the top are meant to be read before they are
//! changed: an arrow between packages, a core module or an exception is a decision.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Which of our packages may depend on which; the program may depend on all. Think hard before
/// changing this list.
const ARROWS: &[(&str, &str)] = &[
    ("firmware-client", ""),
    ("kafka-wire", ""),
    ("payload", ""),
    ("fuzz", "base door kafka-wire payload"),
    ("heap", ""),
    ("settings", ""),
    ("alarm-codes", ""),
    ("durable", ""),
    ("base", "durable settings"),
    ("door", "base settings"),
    ("edge-log", "durable kafka-wire settings"),
    ("edge-site", "alarm-codes edge-log kafka-wire settings"),
    // Of the site it knows the line of a referee, and nothing else.
    ("peers", "base door durable edge-site"),
    ("routes", "base door edge-site settings"),
    ("uplink", "alarm-codes base edge-site kafka-wire settings"),
    (
        "mqtt-door",
        "base door edge-site history kafka-wire routes settings",
    ),
    (
        "bridge",
        "alarm-codes base door edge-site kafka-wire mqtt-door routes settings uplink",
    ),
    (
        "cloud-sync",
        "alarm-codes base door edge-site kafka-wire routes settings uplink",
    ),
    (
        "rules",
        "base door edge-site history kafka-wire payload routes settings uplink",
    ),
    (
        "sinks",
        "alarm-codes base durable edge-site host kafka-wire payload routes settings uplink",
    ),
    ("host", "base door edge-site settings"),
    (
        "history",
        "base door edge-log edge-site host kafka-wire payload routes",
    ),
    ("users", "base door edge-site"),
    (
        "membership",
        "base cloud-sync door edge-log edge-site host kafka-wire peers routes settings",
    ),
    // It knows the routes, but not the MQTT door.
    (
        "kafka-door",
        "base door edge-site host kafka-wire routes settings sinks",
    ),
    (
        "device-door",
        "base door edge-site firmware-client host mqtt-door routes settings users",
    ),
    ("backup", "base durable edge-log edge-site host membership"),
    (
        "admin",
        "alarm-codes backup base bridge cloud-sync device-door door edge-site history host \
         kafka-door kafka-wire membership mqtt-door payload routes rules settings sinks uplink \
         users",
    ),
    (
        "doctor",
        "admin alarm-codes backup base edge-site host membership settings",
    ),
    ("formats", "admin base edge-site host kafka-wire routes"),
    ("load-generator", "base"),
    ("demo", "admin base host kafka-wire load-generator settings"),
    // The tests of the doors use it, so it depends on none of them.
    (
        "test-support",
        "base edge-log edge-site firmware-client kafka-wire load-generator",
    ),
];

/// Modules that decide and never act: `now` and everything else is an argument.
const CORES: &[&str] = &[
    "edge-broker/history/src/answer/intervals",
    "edge-broker/history/src/answer/question",
    "edge-broker/history/src/answer/rows",
    "edge-broker/history/src/counter",
    "edge-broker/history/src/early/journal",
    "edge-broker/history/src/early/value",
    "edge-broker/history/src/feed/merge",
    "edge-broker/history/src/feed/sent",
    "edge-broker/history/src/index.rs",
    "edge-broker/history/src/index/",
    "edge-broker/history/src/kept/",
    "edge-broker/history/src/kept_copy",
    "edge-broker/history/src/last/table",
    "edge-broker/mqtt-door/src/codec",
    "edge-broker/mqtt-door/src/listener/http/chunks",
    "edge-broker/mqtt-door/src/listener/http/packet",
    "edge-broker/mqtt-door/src/listener/http/query",
    "edge-broker/mqtt-door/src/listener/http/request",
    "edge-broker/mqtt-door/src/order",
    "edge-broker/mqtt-door/src/position",
    "edge-broker/mqtt-door/src/presence/table",
    "edge-broker/mqtt-door/src/protocol",
    "edge-broker/mqtt-door/src/qos0/copying",
    "edge-broker/mqtt-door/src/retained/index",
    "edge-broker/mqtt-door/src/separation",
    "edge-broker/mqtt-door/src/session/replica",
    "bridge/src/arrivals",
    "bridge/src/iot_hub",
    "bridge/src/limits",
    "bridge/src/mapping",
    "bridge/src/session",
    "bridge/src/settings",
    "edge-broker/backup/src/coverage",
    "edge-broker/doctor/src/alarms",
    "edge-broker/membership/src/accounts/merge",
    "edge-broker/door/src/access",
    "edge-broker/base/src/certificate",
    "edge-broker/door/src/websocket/frames",
    "edge-broker/door/src/websocket/upgrade",
    "edge-broker/door/src/accounts/tables",
    "edge-broker/door/src/mosquitto",
    "edge-broker/door/src/passwords",
    "edge-broker/door/src/quota",
    "edge-broker/door/src/rights",
    "edge-broker/door/src/trie",
    "cloud-sync/src/check/topic",
    "cloud-sync/src/commands/judge",
    "cloud-sync/src/commands/position",
    "cloud-sync/src/fetch/table",
    "cloud-sync/src/forwarder",
    "cloud-sync/src/driver/resend/batching",
    "cloud-sync/src/referee/value",
    "cloud-sync/src/verify/compare",
    "edge-broker/kafka-wire/src",
    "edge-broker/payload/src",
    "edge-broker/routes/src",
    "edge-broker/rules/src/config",
    "edge-broker/rules/src/engine",
    "edge-broker/rules/src/expr",
    "edge-broker/rules/src/last_values/table",
    "edge-broker/rules/src/sparkplug",
    "edge-broker/sinks/src/archive/index/rows",
    "edge-broker/sinks/src/archive/name",
    "edge-broker/sinks/src/archive/object",
    "edge-broker/sinks/src/archive/reader/cache",
    "edge-broker/sinks/src/archive/s3/xml",
    "edge-broker/sinks/src/archive/writer",
    "edge-broker/sinks/src/http/body",
    "edge-broker/sinks/src/http/influx",
    "edge-broker/sinks/src/http/omissions",
    "edge-broker/sinks/src/http/poster",
    "edge-broker/sinks/src/line",
    "edge-broker/sinks/src/schedule",
    "edge-broker/site/src/core",
    "edge-broker/site/src/model/age",
    "edge-broker/site/src/model/clients",
    "edge-broker/site/src/model/coordinated",
    "edge-broker/site/src/model/ledger",
    "edge-broker/site/src/model/members",
    "edge-broker/site/src/model/sessions",
    "edge-broker/site/src/model/state",
    "edge-broker/site/src/model/topics",
    "edge-broker/uplink/src/aws",
    "edge-broker/uplink/src/meter/month",
    "edge-broker/uplink/src/pace",
    "edge-broker/uplink/src/retry",
    "edge-broker/uplink/src/token/msk",
    "edge-broker/uplink/src/token/response",
    "firmware-client/src/gateway",
];

/// Words that a core may not contain, and what it uses instead.
const BANNED_IN_CORES: [(&str, &str); 10] = [
    ("Instant::now", "take `now: Now`"),
    ("SystemTime::now", "take `now: Now`"),
    ("std::fs", "answer with an output that the shell acts on"),
    ("std::net", "answer with an output that the shell acts on"),
    (
        "std::thread",
        "answer with an output that the shell acts on",
    ),
    ("smol::", "cores are not async; answer with an output"),
    ("async fn", "cores are not async; answer with an output"),
    ("Rng::new()", "take a seed as an argument"),
    (
        "fastrand::u64(",
        "take the random number, or a seed, as an argument",
    ),
    ("Uuid::new_v4", "take the id as an argument"),
];

/// A dependency and the only place that names it.
const ONLY_IN: [(&str, &str); 9] = [
    ("sled::", "edge-broker/log/src/sled_disk"),
    ("rumqttd::", "edge-broker/mqtt-door/src/codec"),
    ("raft::", "edge-broker/site/src/core"),
    ("kacrab_protocol::", "edge-broker/kafka-wire/src/protocol"),
    ("toml::", "edge-broker/src/config"),
    ("hyper::", "edge-broker/admin edge-broker/uplink/src/http"),
    ("prometheus_client::", "edge-broker/admin/src/metrics"),
    ("rcgen::", "edge-broker/src/commands/certificate"),
    ("quinn::", "edge-broker/peers/src"),
];

/// Words that may not stand in any source, and what to do instead.
const NOWHERE: [(&str, &str); 6] = [
    (concat!("dbg", "!("), "use the log"),
    (concat!("FIX", "ME"), "fix it or write an issue"),
    (concat!("XX", "X"), "fix it or write an issue"),
    (concat!("to", "do!("), "build it or return an error"),
    (
        concat!("unimple", "mented!("),
        "build it or return an error",
    ),
    (
        concat!("#[ig", "nore]"),
        "say what it needs, or put it into a group of tests/run",
    ),
];

/// Words that may not stand in what ships (tests may), and what to do instead.
const NOT_IN_SHIPPED: [(&str, &str); 4] = [
    (
        ".unwrap()",
        "return an error, or `expect` with why it cannot fail",
    ),
    (
        "channel::unbounded",
        "use a bounded channel: every queue has a number",
    ),
    (
        "mpsc::channel(",
        "use mpsc::sync_channel: every queue has a number",
    ),
    (
        "rustix::fs::fdatasync",
        "use File::sync_data, which the crash tests can see",
    ),
];

const COLUMNS_MAX: usize = 100;
/// The longest function. Only downwards.
const FUNCTION_LINES_MAX: usize = 70;
/// Past this somebody asks whether a file is one thing.
const FILE_LINES_MAX: usize = 1000;

struct Source {
    path: String,
    text: String,
}

impl Source {
    /// Tests, benches and stand-ins: not part of what ships.
    fn is_test(&self) -> bool {
        let parts = ["/tests/", "/tests.rs", "/benches/", "/examples/"];
        self.path.starts_with("tests/")
            || self.path.starts_with("examples/")
            || self.path.contains("/simulation")
            || parts.iter().any(|p| self.path.contains(p))
    }

    /// Lines with their numbers, without comments.
    fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        let lines = self.text.lines().enumerate().map(|(i, line)| (i + 1, line));
        lines.filter(|(_, line)| !line.trim_start().starts_with("//"))
    }

    /// The same without the unit tests at the end of the file.
    fn shipped_code(&self) -> impl Iterator<Item = (usize, &str)> {
        self.code().take_while(|(_, line)| *line != "mod tests {")
    }
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("..")
        .canonicalize()
        .unwrap()
}

/// Every Rust file of the repository.
fn sources() -> Vec<Source> {
    let mut found = Vec::new();
    collect(&root(), &mut found);
    let top = root();
    let read = |path: PathBuf| Source {
        text: fs::read_to_string(&path).unwrap(),
        path: path
            .strip_prefix(&top)
            .unwrap()
            .to_str()
            .unwrap()
            .to_owned(),
    };
    let all: Vec<Source> = found.into_iter().map(read).collect();
    assert!(all.len() > 20, "the sources were not found");
    all
}

fn collect(dir: &Path, out: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).unwrap().flatten() {
        let (path, name) = (entry.path(), entry.file_name());
        let name = name.to_string_lossy();
        if path.is_dir() && !name.starts_with('.') && name != "target" {
            collect(&path, out);
        } else if name.ends_with(".rs") {
            out.push(path);
        }
    }
}

/// Fails with every finding and how to fix it.
fn none(rule: &str, findings: &[String]) {
    assert!(findings.is_empty(), "{rule}:\n  {}", findings.join("\n  "));
}

fn words<'s>(
    banned: &[(&str, &str)],
    source: &Source,
    code: impl Iterator<Item = (usize, &'s str)>,
) -> Vec<String> {
    let mut out = Vec::new();
    for (number, line) in code {
        for (word, instead) in banned.iter().filter(|(word, _)| line.contains(word)) {
            out.push(format!("{}:{number}: {word}: {instead}", source.path));
        }
    }
    out
}

#[test]
fn every_file_says_what_it_is() {
    let bare: Vec<String> = sources()
        .iter()
        .filter(|s| !s.text.starts_with("//! "))
        .map(|s| {
            format!(
                "{}: begin with `//! what it is, what it leaves to others`",
                s.path
            )
        })
        .collect();
    none("a file without a head", &bare);
}

#[test]
fn lines_fit_the_page() {
    let mut long = Vec::new();
    for source in sources() {
        let lines = source.text.lines().enumerate();
        let wide = lines.filter(|(_, line)| line.chars().count() > COLUMNS_MAX);
        long.extend(wide.map(|(i, _)| format!("{}:{}", source.path, i + 1)));
    }
    none("lines over 100 columns", &long);
}

#[test]
fn twins_of_conformance_tests_are_there() {
    let page =
        fs::read_to_string(root().join("edge-broker/mqtt-door/src/tests/conformance.md")).unwrap();
    let twins = page.lines().filter_map(|line| {
        let cell = line.strip_prefix('|')?.split('|').nth(1)?.trim();
        cell.strip_prefix('`')?.strip_suffix('`')
    });
    let twins: BTreeSet<&str> = twins.collect();
    assert!(twins.len() > 20, "the table was not found");
    let all = sources();
    let is_lost = |twin: &&str| {
        let test = format!("#[test]\nfn {twin}()");
        !all.iter().any(|source| source.text.contains(&test))
    };
    let lost: Vec<String> = twins
        .into_iter()
        .filter(is_lost)
        .map(str::to_owned)
        .collect();
    none(
        "edge-broker/mqtt-door/src/tests/conformance.md names a test that is not there",
        &lost,
    );
}

#[test]
fn each_line_of_the_full_tier_names_a_test_or_a_module() {
    let (list, all) = (
        fs::read_to_string(root().join("tests/full-only")).unwrap(),
        sources(),
    );
    let exists = |name: &str| match name.strip_suffix("::") {
        Some(module) => {
            let file = module.replace("::", "/") + ".rs";
            all.iter().any(|it| it.path.ends_with(&file))
        }
        None => {
            let head = format!("fn {name}(");
            all.iter().any(|it| it.text.contains(&head))
        }
    };
    let names = list
        .lines()
        .filter(|it| !it.is_empty() && !it.starts_with('#'));
    let stale = names.filter(|name| !exists(name)).map(str::to_owned);
    none(
        "rename or remove these in tests/full-only",
        &Vec::from_iter(stale),
    );
}

#[test]
fn nothing_is_left_behind() {
    let found: Vec<String> = sources()
        .iter()
        .flat_map(|s| words(&NOWHERE, s, s.code()))
        .collect();
    none("left in the code", &found);
}

#[test]
fn what_ships_does_not_unwrap_or_queue_without_bound() {
    let shipped = sources().into_iter().filter(|s| !s.is_test());
    let found: Vec<String> = shipped
        .flat_map(|s| words(&NOT_IN_SHIPPED, &s, s.shipped_code()))
        .collect();
    none("not in what ships", &found);
}

#[test]
fn cores_do_not_act() {
    let all = sources();
    let mut found = Vec::new();
    for core in CORES {
        let of_core = |s: &&Source| s.path.starts_with(core) && !s.is_test();
        let files: Vec<&Source> = all.iter().filter(of_core).collect();
        assert!(
            !files.is_empty(),
            "{core} is listed as a core and is not there"
        );
        found.extend(
            files
                .iter()
                .flat_map(|s| words(&BANNED_IN_CORES, s, s.shipped_code())),
        );
    }
    none("a core decides and never acts", &found);
}

#[test]
fn dependencies_have_one_door() {
    let mut found = Vec::new();
    for source in sources().iter().filter(|s| !s.is_test()) {
        for (name, only) in ONLY_IN
            .iter()
            .filter(|(_, only)| !only.split(' ').any(|it| source.path.starts_with(it)))
        {
            let named = |line: &str| {
                line.match_indices(name).any(|(i, _)| {
                    !line[..i].ends_with(|c: char| c.is_alphanumeric() || c == '_' || c == '"')
                })
            };
            let lines = source.code().filter(|(_, line)| named(line));
            found.extend(lines.map(|(n, _)| format!("{}:{n}: {name} only in {only}", source.path)));
        }
    }
    none("a dependency is named outside its module", &found);
}

#[test]
fn arrows_between_packages_are_as_listed() {
    let listed: BTreeMap<&str, BTreeSet<&str>> = ARROWS
        .iter()
        .map(|(name, to)| (*name, to.split_whitespace().collect()))
        .collect();
    for manifest in manifests() {
        let text = fs::read_to_string(&manifest).unwrap();
        let name = section(&text, "package").into_iter().find_map(|l| {
            Some(
                l.strip_prefix("name = \"")?
                    .trim_end_matches('"')
                    .to_owned(),
            )
        });
        let name = name.unwrap();
        if name == "edge-broker" {
            continue;
        }
        let allowed = listed.get(name.as_str());
        let allowed = allowed.unwrap_or_else(|| panic!("{name} is a new package: list its arrows"));
        for line in section(&text, "dependencies") {
            let to = line.split(['.', ' ', '=']).next().unwrap();
            let fine = !listed.contains_key(to) || allowed.contains(to);
            assert!(
                fine,
                "{name} → {to} is a new arrow: think, then list it in ARROWS"
            );
        }
    }
}

/// The top-level modules that each one imports, with a file that does so.
type Imports = BTreeMap<String, BTreeMap<String, String>>;

#[test]
fn modules_of_a_package_form_no_circle() {
    let (all, mut found) = (sources(), Vec::new());
    for manifest in manifests() {
        let folder = manifest.with_file_name("src");
        let folder = format!("{}/", folder.strip_prefix(root()).unwrap().display());
        let imports = imports(&all, &folder);
        for (from, targets) in &imports {
            let returning = targets.iter().filter(|(to, _)| reaches(&imports, to, from));
            found.extend(returning.map(|(to, file)| format!("{file}: {from} → {to}")));
        }
    }
    none(
        "a circle of imports: move what both need into a module of its own",
        &found,
    );
}

/// The imports between the modules in a package's `src`; a file and its folder are one module.
fn imports(all: &[Source], folder: &str) -> Imports {
    let code = |source: &Source| source.shipped_code().map(|line| line.1).collect::<String>();
    let library = all.iter().find(|s| s.path == format!("{folder}lib.rs"));
    let library = library.map(code).unwrap_or_default();
    // An item that `lib.rs` re-exports belongs to the module that it comes from.
    let owner = |name: &str| {
        let uses = library.split(';').filter_map(|it| it.split_once("use "));
        let mut uses = uses.map(|(_, path)| {
            path.trim_start_matches("self::")
                .trim_start_matches("crate::")
        });
        let exports = |path: &&str| {
            path.split([',', '}'])
                .any(|item| item.rsplit([':', '{', ' ']).next() == Some(name))
        };
        let is_module = library.contains(&format!("mod {name};"));
        let path = uses.find(exports).filter(|_| !is_module);
        path.map_or(name, first_word).to_owned()
    };
    let mut imports = Imports::new();
    for source in all.iter().filter(|s| !s.is_test()) {
        let Some(path) = source.path.strip_prefix(folder) else {
            continue;
        };
        let up = "super::".repeat(path.trim_end_matches("/mod.rs").split('/').count());
        let (from, code) = (first_word(path), code(source).replace(&up, "crate::"));
        let targets = code
            .split("crate::")
            .skip(1)
            .flat_map(first_segments)
            .map(owner);
        let targets = targets
            .filter(|to| to != from)
            .map(|to| (to, source.path.clone()));
        imports.entry(from.to_owned()).or_default().extend(targets);
    }
    imports
}

/// `a::B` gives `a`, and `{a::{B, C}, d}` gives `a` and `d`.
fn first_segments(path: &str) -> Vec<&str> {
    let (mut names, mut depth) = (vec![first_word(path)], 0);
    for (at, letter) in path.char_indices() {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        match (depth, letter) {
            (..=0, _) => break,
            (1, '{' | ',') => names.push(first_word(path[at + 1..].trim_start())),
            _ => {}
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

fn first_word(text: &str) -> &str {
    let mut words = text.split(|c: char| !c.is_alphanumeric() && c != '_');
    words.next().unwrap_or_default()
}

fn reaches(imports: &Imports, from: &str, goal: &str) -> bool {
    let (mut seen, mut next) = (BTreeSet::new(), vec![from]);
    while let Some(module) = next.pop() {
        if seen.insert(module) {
            next.extend(
                imports
                    .get(module)
                    .into_iter()
                    .flatten()
                    .map(|(to, _)| to.as_str()),
            );
        }
    }
    seen.contains(goal)
}

/// The manifests of the workspace's members.
fn manifests() -> Vec<PathBuf> {
    let text = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let members = text
        .split("members = [")
        .nth(1)
        .and_then(|t| t.split(']').next())
        .unwrap();
    let names = members.split('"').skip(1).step_by(2);
    names.map(|m| root().join(m).join("Cargo.toml")).collect()
}

fn section<'t>(toml: &'t str, name: &str) -> Vec<&'t str> {
    let head = format!("[{name}]");
    let lines = toml
        .lines()
        .map(str::trim)
        .skip_while(|l| *l != head)
        .skip(1);
    let lines = lines.take_while(|l| !l.starts_with('['));
    lines
        .filter(|l| !l.is_empty() && !l.starts_with('#'))
        .collect()
}

#[test]
fn no_file_is_outside_the_module_tree() {
    let all = sources();
    let texts: BTreeMap<PathBuf, &str> = all
        .iter()
        .map(|s| (root().join(&s.path), s.text.as_str()))
        .collect();
    let mut reached = BTreeSet::new();
    let mut next: Vec<PathBuf> = texts.keys().filter(|p| is_root(p)).cloned().collect();
    while let Some(path) = next.pop() {
        if reached.insert(path.clone()) {
            let text = texts
                .get(&path)
                .unwrap_or_else(|| panic!("{} is named", path.display()));
            next.extend(modules(&path, text, is_root(&path)));
        }
    }
    let lost = texts.keys().filter(|p| !reached.contains(*p));
    let lost: Vec<String> = lost
        .map(|p| format!("{}: nobody names it", p.display()))
        .collect();
    none("outside the module tree: delete it or name it", &lost);
}

/// Files that a manifest or cargo's conventions name.
fn is_root(path: &Path) -> bool {
    let name = path.file_name().unwrap().to_str().unwrap();
    let dir = path.parent().unwrap();
    let kind = dir.file_name().unwrap().to_str().unwrap();
    let of_package = |dir: Option<&Path>| dir.is_some_and(|d| d.join("Cargo.toml").is_file());
    let of_tests = |dir: &Path| ["tests", "benches"].iter().any(|t| dir.ends_with(t));
    let conventional = match kind {
        "src" => matches!(name, "lib.rs" | "main.rs") && of_package(dir.parent()),
        "tests" | "benches" | "examples" => of_package(dir.parent()),
        _ => name == "main.rs" && dir.parent().is_some_and(of_tests),
    };
    conventional || name == "build.rs" || is_named_by_a_manifest(path)
}

/// Whether a manifest above it, or the program's, gives its path.
fn is_named_by_a_manifest(path: &Path) -> bool {
    let program = Path::new(env!("CARGO_MANIFEST_DIR"))
        .canonicalize()
        .unwrap();
    let from_program = Path::new("..").join(path.strip_prefix(root()).unwrap());
    let names = |dir: &Path, relative: &Path| {
        let manifest = fs::read_to_string(dir.join("Cargo.toml")).unwrap_or_default();
        manifest.contains(&format!("\"{}\"", relative.display()))
    };
    names(&program, &from_program)
        || path
            .ancestors()
            .any(|dir| names(dir, path.strip_prefix(dir).unwrap()))
}

/// The files that a file's `mod` lines name.
fn modules(path: &Path, text: &str, is_root: bool) -> Vec<PathBuf> {
    let dir = path.parent().unwrap();
    let stem = path.file_stem().unwrap().to_str().unwrap();
    let home = if is_root || stem == "mod" {
        dir.to_path_buf()
    } else {
        dir.join(stem)
    };
    let mut out = Vec::new();
    let mut given: Option<&str> = None;
    for line in text.lines().map(str::trim) {
        if let Some(rest) = line.strip_prefix("#[path = \"") {
            given = rest.strip_suffix("\"]");
            continue;
        }
        let declared = line
            .trim_start_matches("pub")
            .trim_start_matches("(crate)")
            .trim_start();
        let name = declared
            .strip_prefix("mod ")
            .and_then(|m| m.strip_suffix(';'));
        if let Some(name) = name {
            out.push(match given.take() {
                Some(relative) => dir.join(relative).canonicalize().unwrap(),
                None if home.join(name).with_extension("rs").is_file() => {
                    home.join(name).with_extension("rs")
                }
                None => home.join(name).join("mod.rs"),
            });
        } else if !line.starts_with("#[") && !line.is_empty() {
            given = None;
        }
    }
    out
}

#[test]
fn functions_and_files_stay_small() {
    let mut too_long = Vec::new();
    for source in sources().iter().filter(|s| !s.is_test()) {
        let lines = source.text.lines().count();
        if lines > FILE_LINES_MAX {
            too_long.push(format!("{}: {lines} lines; is it one thing?", source.path));
        }
        for (name, line, len) in functions(&source.text) {
            let place = format!("{}:{line}: {name}: {len} lines", source.path);
            if len > FUNCTION_LINES_MAX {
                too_long.push(place);
            }
        }
    }
    none("too long", &too_long);
}

/// Name, line and length of each function with a body, by rustfmt's indentation.
fn functions(text: &str) -> Vec<(String, usize, usize)> {
    let lines: Vec<&str> = text.lines().collect();
    let mut out = Vec::new();
    for (start, line) in lines.iter().enumerate() {
        let code = line.trim_start();
        let head = code.split("fn ").next().unwrap_or_default();
        let modifiers = [
            "pub",
            "const",
            "async",
            "unsafe",
            "pub(crate)",
            "pub(super)",
            "extern",
        ];
        let is_function =
            code.contains("fn ") && head.split_whitespace().all(|w| modifiers.contains(&w));
        if !is_function || code.ends_with(['}', ';']) {
            continue;
        }
        let indent = &line[..line.len() - code.len()];
        let end = format!("{indent}}}");
        let none = format!("{indent});");
        let rest = lines[start + 1..].iter();
        let len = rest.take_while(|l| **l != end && **l != none).count();
        let name = code.split("fn ").nth(1).unwrap_or_default();
        let name = name.split(['(', '<']).next().unwrap_or_default();
        out.push((name.to_owned(), start + 1, len));
    }
    out
}

#[test]
fn every_configuration_that_ships_is_accepted() {
    let folder = root().join("configs");
    let files: Vec<PathBuf> = fs::read_dir(&folder)
        .unwrap()
        .flatten()
        .map(|e| e.path())
        .filter(|p| p.extension().is_some_and(|e| e == "toml"))
        .collect();
    assert!(
        !files.is_empty(),
        "no configuration in {}",
        folder.display()
    );
    // The examples name a password, which a user has to put there.
    let scratch = test_support::scratch();
    let password = scratch.path().join("password");
    fs::write(&password, "secret").unwrap();
    fs::set_permissions(&password, fs::Permissions::from_mode(0o600)).unwrap();
    let copy = scratch.path().join("edge-broker.toml");
    for file in files {
        let text = fs::read_to_string(&file).unwrap();
        let text = text.replace(
            "/etc/edge-broker/central.password",
            password.to_str().unwrap(),
        );
        fs::write(&copy, text).unwrap();
        let mut check = Command::new(env!("CARGO_BIN_EXE_edge-broker"));
        let out = check.arg("check-config").arg(&copy).output().unwrap();
        let said = String::from_utf8_lossy(&out.stderr).into_owned();
        assert!(out.status.success(), "{}: {said}", file.display());
    }
}

/// Otherwise `tests/run end-to-end` would build the program a second time.
#[test]
fn tests_change_no_feature_of_what_cargo_install_builds() {
    let packages = |edges: &str| {
        let mut tree = Command::new(env!("CARGO"));
        tree.args(["tree", "--locked", "-p", "edge-broker", "--edges", edges]);
        tree.args(["--prefix", "none", "--format", "{p} [{f}]"]);
        let lines = test_support::tools::stdout_of(tree.current_dir(root()));
        let lines = lines
            .lines()
            .map(|it| it.trim_end_matches(" (*)").to_owned());
        lines.collect::<BTreeSet<String>>()
    };
    let (installed, tested) = (packages("normal,build"), packages("normal,build,dev"));
    assert!(installed.len() > 100, "{installed:?}");
    let changed: Vec<String> = installed.difference(&tested).cloned().collect();
    none(
        "a dev-dependency adds features to these: do without, or add them for the program too",
        &changed,
    );
}
