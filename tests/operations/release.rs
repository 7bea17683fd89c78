//! The release script, in a small repository of its own.
//!
//! The scripts, dpkg, buildah, the registry and ssh-keygen are real. The compiler, the emulators,
//! the program and the tests of that repository, and the build of the C library, have stand-ins,
//! which are in `tests/package/stand-ins`.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::gateway::make_certificates;
use test_support::mqtt::SOON;
use test_support::process::Process;
use test_support::{assert_contains, assert_contains_all, reserved_address, scratch, wait_until};

const CHANGELOG: &str = "# Changelog\n\n## 1.2.3\n\n### What an update changes\n\n\
    - [The port](docs/install.md#update) is closed. There is no way\n  back.\n\n\
    ### New\n\n- A dashboard.\n\n## 1.1.0\n\n- An old change.\n";

const FILES: [(&str, &str); 10] = [
    (
        "Cargo.toml",
        "[package]\nname = \"edge-broker\"\nversion = \"1.2.3\"\nedition = \"2024\"\n\
         license = \"MIT\"\n[workspace]\n",
    ),
    ("src/main.rs", ""),
    (".gitignore", "/target\n"),
    ("CHANGELOG.md", CHANGELOG),
    ("docs/install.md", ""),
    ("configs/monitoring/alerts.yml", ""),
    ("tests/fixtures/gateway-1.1.tar.xz", ""),
    ("tests/fixtures/gateway-1.2.tar.xz", ""),
    (
        "tests/end-to-end/old_data.rs",
        "unpack(\"gateway-1.1\") unpack(\"gateway-1.2\")",
    ),
    (
        "edge-broker/host/src/machine.rs",
        "const BUILT_AT_MS: i64 = 1_799_900_000_000;",
    ),
];

fn project() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// A tagged commit in `source`, with a key and the stand-ins beside it.
struct Repository(TempDir);

impl Repository {
    fn new() -> Repository {
        let it = Repository(scratch());
        let stand_ins = project().join("tests/package/stand-ins");
        for (name, text) in FILES {
            let file = it.path("source").join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        fs::create_dir(it.path("bin")).unwrap();
        let tools = "cargo-zigbuild pip python3 rustup dpkg qemu-aarch64 qemu-arm qemu-x86_64";
        for name in tools.split(' ') {
            symlink(&stand_ins, it.path("bin").join(name)).unwrap();
        }
        it.ask(&format!(
            "(cd {} && cp -r --parents edge-broker/package edge-broker/admin/page/uplot \
               LICENSE-* $OLDPWD)
             mkdir .ci && cp {} .ci/run && cp .ci/run tests/run
             cp .ci/run edge-broker/package/c-library
             echo 'from version 1.2.3.' >edge-broker/package/order.ld
             ssh-keygen -q -t ed25519 -N '' -f ../key && cargo generate-lockfile --offline
             git init -q && git add . && git commit -qm One && git tag v1.2.3",
            project().display(),
            stand_ins.display()
        ));
        it
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn run(&self, script: &str) -> Output {
        let (bin, path) = (self.path("bin"), std::env::var("PATH").unwrap());
        let mut shell = Command::new("bash");
        shell.args(["-euo", "pipefail", "-c", script]);
        shell.current_dir(self.path("source"));
        shell.env("PATH", format!("{}:{path}", bin.display()));
        shell.env("EDGE_PACKAGE_TOOLS", self.0.path());
        shell.env("CALLS", self.path("calls"));
        shell.env_remove("CARGO_TARGET_DIR");
        shell.env("GIT_CONFIG_GLOBAL", "/dev/null");
        for who in ["AUTHOR", "COMMITTER"] {
            shell.env(format!("GIT_{who}_NAME"), "test");
            shell.env(format!("GIT_{who}_EMAIL"), "test@example.com");
            shell.env(format!("GIT_{who}_DATE"), "@1800000000 +0000");
        }
        shell.output().unwrap()
    }

    #[track_caller]
    fn ask(&self, script: &str) -> String {
        let out = self.run(script);
        let said = String::from_utf8_lossy(&out.stderr);
        assert!(out.status.success(), "{script}\n{said}");
        String::from_utf8(out.stdout).unwrap()
    }

    /// The words of a script that has to fail, and to leave no release.
    #[track_caller]
    fn refusal(&self, script: &str) -> String {
        let out = self.run(script);
        assert_eq!(out.status.code(), Some(1), "{script}\n{out:?}");
        assert!(!self.path("source/target/cross/edge-broker-1.2.3").exists());
        String::from_utf8(out.stderr).unwrap()
    }
}

#[test]
fn a_commit_that_is_not_fit_is_refused_before_anything_is_built() {
    let commit = "git add -A && git commit -qm Two && git tag -f v1.2.3";
    let edit = |what: &str, file: &str| format!("sed -i '{what}' {file} && {commit}");
    let cases = [
        ("touch stray".into(), "?? stray"),
        ("echo >>Cargo.toml".into(), "M Cargo.toml"),
        ("git tag -d v1.2.3".into(), "v1.2.3, but it has none"),
        ("git commit -qm Two --allow-empty".into(), "it has none"),
        (edit("s/1.2.3/1.2.4/", "Cargo.toml"), "but it has v1.2.3"),
        (edit("s/1.2.3/Unreleased/", "CHANGELOG.md"), "'Unreleased'"),
        (edit("s/There is no way//", "CHANGELOG.md"), "'way back'"),
        (
            edit("s/1_799/1_800/", "edge-broker/host/src/machine.rs"),
            "set it to 1799971200000",
        ),
        (
            format!("rm tests/fixtures/*1.1* && {commit}"),
            "no data folder of version 1.1",
        ),
        (
            edit("s/-1.2//", "tests/end-to-end/old_data.rs"),
            "no data folder of version 1.2",
        ),
        (
            edit("s/1.2.3/1.1.0/", "edge-broker/package/order.ld"),
            "run edge-broker/package/order",
        ),
        ("export FAILS=old_data::".into(), "of data and interface"),
        ("export FAILS=fixtures".into(), "recording fixtures failed"),
        ("export FAILS=.ci/run".into(), "the run of all tests failed"),
    ];
    let repository = Repository::new();
    let first = repository.ask("git rev-parse HEAD");
    for (change, words) in cases {
        let script = format!("{change}\nedge-broker/package/release --key ../key");
        assert_contains(&repository.refusal(&script), words);
        repository.ask(&format!(
            "git reset -q --hard {first} git clean -qf && git tag -f v1.2.3"
        ));
    }
    for (flags, words) in [
        ("", "--key FILE"),
        ("--key Cargo.toml", "Cargo.toml cannot sign"),
        ("--unsigned --programs ..", "is for a trial"),
        ("--unsigned --step files", "the step upgrade has not passed"),
        ("--unsigned --step arm64", "there are: upgrade tests amd64"),
        ("--only amd64 --step tests", "is for a release"),
        ("--only arm64", "there are: amd64 aarch64"),
    ] {
        let script = format!("edge-broker/package/release {flags}");
        assert_contains(&repository.refusal(&script), words);
    }
    let calls = fs::read_to_string(repository.path("calls")).unwrap();
    assert!(!calls.contains("zigbuild"), "{calls}");
}

#[test]
fn a_release_has_all_its_files_and_the_manual_verifies_them() {
    let repository = Repository::new();
    let said = repository.ask("umask 077; EDGE_RECORD=1 edge-broker/package/release --key ../key");
    assert_contains(&said, "both builds gave the same bytes");
    let calls = fs::read_to_string(repository.path("calls")).unwrap();
    assert_eq!(calls.matches("zigbuild").count(), 8, "{calls}");
    assert_contains_all(&calls, &[".ci/run --full", "tests/run package"]);
    let ask =
        |script: &str| repository.ask(&format!("cd target/cross/edge-broker-1.2.3\n{script}"));
    assert_eq!(ask("ls").lines().count(), 4 + 3 + 4 + 7);
    assert_eq!(ask("sha256sum --check SHA256SUMS").lines().count(), 15);
    assert_eq!(
        ask("cat NOTES.md"),
        "## Before you update\n\n- The port (docs/install.md#update) is closed. There is no way\n  \
         back.\n\n## New\n\n- A dashboard.\n\n"
    );
    check_packages(&ask);
    check_images(&ask);

    let page = fs::read_to_string(project().join("CONTRIBUTING.md")).unwrap();
    let section = page.split_once("## Verify a release").unwrap().1;
    let verify = section.split("```").nth(1).unwrap().replacen("sh", "", 1);
    ask("cp ../../../../key.pub release.pub");
    assert_contains(&ask(&verify), "edge-broker_1.2.3_armhf.deb: OK");
    let sign = "$OLDPWD/edge-broker/package/release --sign . --key $OLDPWD/../key";
    for script in [
        format!("echo >>NOTES.md\n{verify}"),
        sign.to_owned(),
        format!("sed -i '$d' NOTES.md; echo >>provenance.json\n{verify}"),
    ] {
        let out = repository.run(&format!("cd target/cross/edge-broker-1.2.3\n{script}"));
        assert!(!out.status.success(), "{script}");
    }
    ask(&format!("{sign}\n{verify}"));
}

fn check_packages(ask: &impl Fn(&str) -> String) {
    for architecture in ["amd64", "arm64", "armhf"] {
        let files = ask(&format!("dpkg-deb --contents *_{architecture}.deb"));
        let wanted = [
            "man/man1/edge-broker.1.gz",
            "bash-completion/completions/edge-broker",
            "zsh/vendor-completions/_edge-broker",
            "fish/vendor_completions.d/edge-broker.fish",
            "doc/edge-broker/copyright",
            "doc/edge-broker/monitoring/alerts.yml",
        ];
        assert_contains_all(&files, &wanted);
        assert!(!files.contains("------ root"), "{files}");
    }
    assert_eq!(
        ask("tar --list --file edge-broker_1.2.3_armv6.tar.xz"),
        "LICENCES.txt\nedge-broker\n"
    );
}

fn check_images(ask: &impl Fn(&str) -> String) {
    for (target, architecture, variant) in [
        ("amd64", "amd64", None),
        ("aarch64", "arm64", None),
        ("armv7", "arm", Some("v7")),
        ("armv6", "arm", Some("v6")),
    ] {
        let part = |name: &str| format!("tar -xOf edge-broker-image_1.2.3_{target}.tar.xz {name}");
        let manifest: Value = serde_json::from_str(&ask(&part("manifest.json"))).unwrap();
        assert_eq!(manifest[0]["RepoTags"][0], "edge-broker:1.2.3");
        let config = ask(&part(manifest[0]["Config"].as_str().unwrap()));
        let config: Value = serde_json::from_str(&config).unwrap();
        assert_eq!(config["architecture"], architecture);
        assert_eq!(config["variant"].as_str(), variant);
        assert_eq!(config["config"]["User"], "65532:65532");
        assert_eq!(config["config"]["Healthcheck"]["Test"][3], "--alive");
        let layer = part(manifest[0]["Layers"][0].as_str().unwrap());
        assert_eq!(
            ask(&format!(
                "{layer} | tar --list | grep -v -e /$ -e zoneinfo/"
            )),
            "etc/ssl/certs/ca-certificates.crt\nusr/bin/edge-broker\n"
        );
        let zone = "usr/share/zoneinfo/Europe/Berlin";
        assert_eq!(
            ask(&format!("{layer} | tar -xO {zone} | head -c 4")),
            "TZif"
        );
    }
}

#[test]
fn a_trial_is_marked_and_two_builds_that_differ_are_refused() {
    let repository = Repository::new();
    let said = repository.ask("git tag -d v1.2.3; edge-broker/package/release --only amd64");
    assert_contains(&said, "a TRIAL and no release");
    let marks = repository.ask(
        "cd target/cross/edge-broker-1.2.3~trial
         dpkg-deb --field *.deb Version; head -1 NOTES.md; grep buildType provenance.json",
    );
    assert_contains_all(&marks, &["1.2.3~trial\n", "no release", ":trial:"]);
    let calls = fs::read_to_string(repository.path("calls")).unwrap();
    assert!(!calls.contains("/run"), "{calls}");
    let said = repository.refusal("VARIES=1 edge-broker/package/release --only amd64 --twice");
    assert_contains_all(&said, &["gave other bytes", "trial_amd64.deb differ"]);
}

#[test]
fn a_program_over_its_budget_stops_a_release_and_only_warns_a_user() {
    let repository = Repository::new();
    let said = repository.refusal("GROWS=30M edge-broker/package/release --only aarch64");
    assert_contains_all(&said, &["aarch64: the program has 3", "make it smaller"]);
    assert_eq!(repository.ask("find target -name '*.deb'"), "");
    let said = repository.ask("GROWS=30M edge-broker/package/build --only aarch64 2>&1");
    assert_contains_all(&said, &["warning: aarch64: the program has 3", "arm64.deb"]);
}

#[test]
fn a_release_is_made_in_steps_that_hand_on_only_their_folders() {
    let repository = Repository::new();
    let step = |name: &str| format!("edge-broker/package/release --unsigned --step {name}\n");
    for name in ["upgrade", "tests", "amd64", "aarch64", "armv7", "armv6"] {
        repository.ask(&format!("{}mv target/cross/steps/* ../", step(name)));
    }
    // The next machine has no tools yet, and an artifact on GitHub keeps no permissions.
    repository.ask(
        "rm -r target ../installed && mkdir -p target/cross/steps
         cp -r --no-preserve=mode ../{upgrade,tests,a*} target/cross/steps",
    );
    repository.ask(&step("files"));
    let calls = fs::read_to_string(repository.path("calls")).unwrap();
    assert_eq!(calls.matches("zigbuild").count(), 8, "{calls}");
    let runs = ["run fixtures", ".ci/run --full", "tests/run package"];
    assert_contains_all(&calls, &runs);
    let ask =
        |script: &str| repository.ask(&format!("cd target/cross/edge-broker-1.2.3\n{script}"));
    assert_eq!(ask("sha256sum --check SHA256SUMS").lines().count(), 15);
    assert_contains_all(&ask("cat provenance.json"), &[":release:", "ziglang="]);
    repository.ask("rm -r target/cross/edge-broker-1.2.3");

    for (fault, name, words) in [
        ("VARIES=1", "armv7", "gave other bytes"),
        ("FAILS=.ci/run", "tests", "the run of all tests failed"),
    ] {
        let said = repository.refusal(&format!("{fault} {}", step(name)));
        assert_contains(&said, words);
        let said = repository.refusal(&step("files"));
        assert_contains(&said, &format!("the step {name} has not passed"));
    }
    repository.ask("git commit -qm Two --allow-empty && git tag -f v1.2.3");
    assert_contains(&repository.refusal(&step("files")), "the step upgrade has");
}

/// A container registry, whose certificate is signed by `tls/ca.crt`.
fn registry(repository: &Repository) -> (Process, SocketAddr) {
    make_certificates(repository.0.path(), &[]);
    let address = reserved_address();
    let tls = json!({ "certificate": "tls/server.crt", "key": "tls/server.key" });
    let http = json!({ "addr": address, "tls": tls });
    let config = json!({ "version": "0.1", "storage": { "inmemory": {} }, "http": http });
    fs::write(repository.path("registry.yml"), config.to_string()).unwrap();
    let mut command = Command::new("docker-registry");
    command.current_dir(repository.0.path());
    let process = Process::merged(command.args(["serve", "registry.yml"]));
    wait_until("it listens", SOON, || TcpStream::connect(address).is_ok());
    (process, address)
}

#[test]
fn one_image_for_all_architectures_is_pushed_or_none() {
    let repository = Repository::new();
    let (_registry, address) = registry(&repository);
    let targets = "--only amd64 --only aarch64 --only armv7 --only armv6";
    repository.ask(&format!("edge-broker/package/release {targets}"));
    let push = format!(
        "SSL_CERT_FILE=../tls/ca.crt EDGE_PACKAGE_VERSION=1.2.3~trial \
         edge-broker/package/push ../files {address}/Owner/Edge-Broker"
    );
    let get = |path: &str| -> Value {
        let kind = "application/vnd.docker.distribution.manifest";
        let answer = repository.ask(&format!(
            "curl -sS --cacert ../tls/ca.crt -H 'Accept: {kind}.list.v2+json, {kind}.v2+json' \
             https://{address}/v2/owner/edge-broker/{path}"
        ));
        serde_json::from_str(&answer).unwrap()
    };
    let download = "rm -rf ../files; cp -r target/cross/*~trial ../files";
    for (damage, words) in [
        ("rm", "has no edge-broker-image"),
        ("truncate -s 9", "SUMS"),
    ] {
        let script = format!("{download}; {damage} ../files/*image*armv6*; {push}");
        assert_contains(&repository.refusal(&script), words);
        assert_eq!(get("tags/list")["tags"], Value::Null);
    }
    repository.ask(&format!("{download}; {push}"));
    assert_eq!(get("tags/list")["tags"], json!(["1.2.3-trial"]));
    repository.ask(&format!("{push} --latest"));
    let list = get("manifests/latest");
    assert_eq!(list, get("manifests/1.2.3-trial"));

    let mut platforms = Vec::new();
    for entry in list["manifests"].as_array().unwrap() {
        let manifest = get(&format!("manifests/{}", entry["digest"].as_str().unwrap()));
        let digest = manifest["config"]["digest"].as_str().unwrap();
        let config = get(&format!("blobs/{digest}"));
        assert_eq!(config["config"]["Healthcheck"]["Test"][3], "--alive");
        let platform = |of: &Value| json!([of["os"], of["architecture"], of["variant"]]);
        assert_eq!(platform(&entry["platform"]), platform(&config));
        platforms.push(platform(&config));
    }
    let wanted = [
        json!(["linux", "amd64", null]),
        json!(["linux", "arm64", null]),
        json!(["linux", "arm", "v7"]),
        json!(["linux", "arm", "v6"]),
    ];
    assert_eq!(platforms, wanted);
}

/// It reads the real crates, so a new one without the text of its licence fails here.
#[test]
fn the_licences_of_all_parts_are_found() {
    let mut parts = Command::new("python3");
    parts.arg(project().join("edge-broker/package/parts.py"));
    let out = parts.arg("licences").output().unwrap();
    assert!(out.status.success(), "{out:?}");
    let text = String::from_utf8(out.stdout).unwrap();
    let names = ["uPlot 1.", "libzstd 1.", "libmimalloc 3.", "musl", "sled "];
    assert_contains_all(&text, &names);
    let holders = [
        "Leon Sorokin",
        "Meta Platforms",
        "Daan Leijen",
        "Rich Felker",
    ];
    assert_contains_all(&text, &holders);
    assert!(!text.contains("\n  proptest "), "only the tests use it");
}
