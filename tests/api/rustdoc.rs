//! The libraries of one version as rustdoc describes them in JSON, made for all of them at once.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// The flags with which cargo-semver-checks would call rustdoc.
const FLAGS: &str = "-Z unstable-options --output-format=json --cap-lints=allow \
    --document-private-items --document-hidden-items";

/// Only rustdoc gets the variable. Build scripts watch it, so cargo would build everything again.
const RUSTDOC: &str = "#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc \"$@\"\n";

/// The file in a version's folder that names its internal libraries, one on each line.
const INTERNAL: &str = "internal.txt";

pub struct Libraries {
    folder: PathBuf,
    /// These promise nothing, and are read only for the items that the others re-export.
    internal: String,
    by_name: BTreeMap<String, Value>,
}

impl Libraries {
    pub fn of_checkout() -> Libraries {
        let folder = work_folder().join("checkout");
        document(&root(), &folder);
        Libraries::read(folder)
    }

    /// The result is kept for later runs with the same compiler.
    pub fn of_commit(commit: &str) -> Libraries {
        let compiler = output_of(Command::new("rustdoc").arg("--version"));
        let version = compiler.split(' ').nth(1).unwrap();
        let folder = work_folder().join(format!("{commit}-{version}"));
        if !folder.exists() {
            document(source_of(commit).path(), &folder);
        }
        Libraries::read(folder)
    }

    fn read(folder: PathBuf) -> Libraries {
        let library = |file: PathBuf| {
            let name = file.file_stem().unwrap().to_str().unwrap().to_owned();
            (
                name,
                serde_json::from_slice(&fs::read(file).unwrap()).unwrap(),
            )
        };
        let files = fs::read_dir(&folder).unwrap();
        let files = files.map(|file| file.unwrap().path());
        let files = files.filter(|file| !file.ends_with(INTERNAL));
        Libraries {
            by_name: files.map(library).collect(),
            internal: fs::read_to_string(folder.join(INTERNAL)).unwrap_or_default(),
            folder,
        }
    }

    /// The libraries whose items this version promises to keep.
    pub fn public_names(&self) -> impl Iterator<Item = &str> {
        let names = self.by_name.keys().map(String::as_str);
        names.filter(|name| !self.internal.lines().any(|line| line == *name))
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.join(format!("{name}.json"))
    }

    /// The top module of a library.
    pub fn root(&self, name: &str) -> Option<Item<'_>> {
        let library = self.by_name.get(name)?;
        Item::of(library, &library["root"])
    }

    /// The item that a `use` names, also in another of these libraries.
    pub fn target_of<'l>(&'l self, import: Item<'l>) -> Option<Item<'l>> {
        let id = &import.inner()["id"];
        Item::of(import.library, id).or_else(|| {
            let wanted = &import.library["paths"][id.to_string()];
            let library = self.by_name.get(wanted["path"][0].as_str()?)?;
            let is_it =
                |known: &Value| known["path"] == wanted["path"] && known["kind"] == wanted["kind"];
            let (id, _) = library["paths"]
                .as_object()?
                .iter()
                .find(|it| is_it(it.1))?;
            Item::of(library, &id.parse().ok()?)
        })
    }

    /// The public structs or enums of this name in a library.
    pub fn types_named(&self, library: &str, name: &str) -> Vec<Item<'_>> {
        let library = &self.by_name[library];
        let all = library["index"].as_object().unwrap().values();
        let all = all.map(|json| Item { library, json });
        let types = all.filter(|item| ["struct", "enum"].contains(&item.kind()));
        types
            .filter(|item| item.is_public() && item.name() == name)
            .collect()
    }
}

/// A module, type, function, field or the like.
#[derive(Clone, Copy)]
pub struct Item<'l> {
    library: &'l Value,
    json: &'l Value,
}

impl<'l> Item<'l> {
    fn of(library: &'l Value, id: &Value) -> Option<Item<'l>> {
        let json = library["index"].get(id.to_string())?;
        Some(Item { library, json })
    }

    pub fn name(self) -> &'l str {
        let name = self.json["name"].as_str();
        name.or(self.inner()["name"].as_str()).unwrap_or_default()
    }

    pub fn kind(self) -> &'l str {
        let inner = self.json["inner"].as_object();
        inner.map_or("", |inner| inner.keys().next().unwrap())
    }

    /// The facts that depend on its kind.
    pub fn inner(self) -> &'l Value {
        &self.json["inner"][self.kind()]
    }

    pub fn is_public(self) -> bool {
        self.json["visibility"] == "public"
    }

    pub fn is_hidden(self) -> bool {
        self.json["attrs"].to_string().contains("doc(hidden)")
    }

    /// The items whose ids are listed at this place of [`Item::inner`].
    pub fn items(self, pointer: &str) -> Vec<Item<'l>> {
        let ids = self.inner().pointer(pointer).and_then(Value::as_array);
        let ids = ids.into_iter().flatten();
        ids.filter_map(|id| Item::of(self.library, id)).collect()
    }

    /// The names of its traits, without those that every type has by a blanket implementation.
    /// rustdoc also lists `impl From<This> for Other` here, which is a trait of the other type.
    pub fn traits(self) -> impl Iterator<Item = &'l str> {
        let blocks = self.items("/impls").into_iter().map(Item::inner);
        let own = blocks.filter(|it| it["blanket_impl"].is_null() && it["is_negative"] == false);
        let own = own.filter(move |it| it["for"]["resolved_path"]["id"] == self.json["id"]);
        own.filter_map(|it| it["trait"]["path"].as_str()?.rsplit("::").next())
    }

    pub fn implements(self, name: &str) -> bool {
        self.traits().any(|one| one == name)
    }
}

pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn work_folder() -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("api");
    fs::create_dir_all(&folder).unwrap();
    folder
}

/// The files of a commit. Its packages get version 0.0.0, so that cargo tells them from today's.
fn source_of(commit: &str) -> tempfile::TempDir {
    let source = tempfile::tempdir().unwrap();
    let archive = source.path().join("source.tar");
    let mut git = Command::new("git");
    output_of(
        git.current_dir(root())
            .args(["archive", commit, "-o"])
            .arg(&archive),
    );
    output_of(
        Command::new("tar")
            .arg("-xmf")
            .arg(archive)
            .current_dir(&source),
    );
    let mut sed = Command::new("sed");
    sed.args(["-i", r#"s/^version = .*/version = "0.0.0"/"#, "Cargo.toml"]);
    output_of(sed.current_dir(&source));
    source
}

/// Documents a workspace in today's build folder, which has its dependencies already.
fn document(workspace: &Path, into: &Path) {
    let (rustdoc, part) = (work_folder().join("rustdoc"), into.with_extension("part"));
    fs::write(&rustdoc, RUSTDOC).unwrap();
    fs::set_permissions(&rustdoc, fs::Permissions::from_mode(0o755)).unwrap();
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap();
    // With the examples, the libraries have the features that the tests give them.
    let mut cargo = Command::new("cargo");
    cargo.args(["doc", "--workspace", "--no-deps", "--lib", "--examples"]);
    cargo
        .arg("--manifest-path")
        .arg(workspace.join("Cargo.toml"));
    cargo.arg("--target-dir").arg(target).current_dir(root());
    // Build scripts also watch the variables that cargo gave this test.
    for (name, _) in std::env::vars() {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(name);
        }
    }
    output_of(cargo.env("RUSTDOC", rustdoc).env("RUSTDOCFLAGS", FLAGS));
    fs::create_dir_all(&part).unwrap();
    let mut internal = Vec::new();
    for package in packages(workspace) {
        let mut targets = package["targets"].as_array().unwrap().iter();
        let Some(library) = targets.find(|target| target["kind"][0] == "lib") else {
            continue;
        };
        let name = library["name"].as_str().unwrap();
        let file = format!("{name}.json");
        fs::rename(target.join("doc").join(&file), part.join(file)).unwrap();
        internal.extend(is_internal(&package).then(|| name.to_owned()));
    }
    fs::write(part.join(INTERNAL), internal.join("\n")).unwrap();
    let _ = fs::remove_dir_all(into);
    fs::rename(part, into).unwrap();
}

fn packages(workspace: &Path) -> Vec<Value> {
    let mut cargo = Command::new("cargo");
    cargo.args(["metadata", "--no-deps", "--format-version=1"]);
    let metadata: Value = output_of(cargo.current_dir(workspace)).parse().unwrap();
    metadata["packages"].as_array().unwrap().clone()
}

fn is_internal(package: &Value) -> bool {
    let description = package["description"].as_str().unwrap_or_default();
    description.starts_with("Internal:") || package["name"] == "test-support"
}

fn output_of(command: &mut Command) -> String {
    let out = command.output().unwrap();
    let errors = String::from_utf8_lossy(&out.stderr);
    assert!(out.status.success(), "{command:?}: {errors}");
    String::from_utf8(out.stdout).unwrap()
}
