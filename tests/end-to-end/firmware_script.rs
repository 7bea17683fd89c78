//! `examples/firmware/run` finds a gateway, or builds one, whichever builds a clone has.
//!
//! The compilers and the emulator are stand-ins. The group `device` runs the real ones.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use test_support::scratch;

/// This cargo makes an empty gateway, and a trial that prints its arguments.
const CARGO: &str = r#"case "$*" in
  *"-p edge-broker") install -D /dev/null "$CARGO_TARGET_DIR/release/edge-broker" ;;
  *"-p trial"*) mkdir -p "$5/debug" && printf '#!/bin/sh\necho "$@"\n' >"$5/debug/trial" &&
    chmod +x "$5/debug/trial" ;;
esac"#;

/// The gateway that the script chooses when these profiles are built, the newest first.
fn chosen(built: &[&str]) -> String {
    let folder = scratch();
    let (tools, target) = (folder.path(), folder.path().join("target"));
    for (name, script) in [
        ("cargo", CARGO),
        ("rustup", "echo thumbv7m-none-eabi"),
        ("qemu-system-arm", ""),
    ] {
        fs::write(tools.join(name), format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(tools.join(name), Permissions::from_mode(0o755)).unwrap();
    }
    for (minutes, profile) in (1..).zip(built) {
        fs::create_dir_all(target.join(profile)).unwrap();
        let program = File::create(target.join(profile).join("edge-broker")).unwrap();
        program
            .set_modified(SystemTime::now() - Duration::from_secs(60 * minutes))
            .unwrap();
    }
    let mut run =
        Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/firmware/run"));
    run.env("PATH", format!("{}:/usr/bin:/bin", tools.display()));
    let out = run.env("CARGO_TARGET_DIR", &target).output().unwrap();
    assert!(out.status.success(), "{built:?}: {out:?}");
    let said = String::from_utf8(out.stdout).unwrap();
    let below = said.strip_prefix(&format!("--gateway {}/", target.display()));
    below.expect(&said).split(' ').next().unwrap().to_owned()
}

#[test]
fn the_newest_gateway_is_taken_and_a_fresh_clone_builds_one() {
    assert_eq!(chosen(&[]), "release/edge-broker");
    assert_eq!(chosen(&["release"]), "release/edge-broker");
    assert_eq!(chosen(&["debug"]), "debug/edge-broker");
    assert_eq!(chosen(&["debug", "release"]), "debug/edge-broker");
    assert_eq!(chosen(&["release", "debug"]), "release/edge-broker");
    assert_eq!(chosen(&["checked", "debug"]), "checked/edge-broker");
}
