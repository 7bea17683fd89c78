//! Root examines the gateway of another user, and a user examines that of root. Needs root.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};

use test_support::gateway::{Gateway, program_under};
use test_support::sensor::serial_line;
use test_support::tools;

use super::{Findings, NO_PORTS, follow};

const NOBODY: u32 = 65_534;

#[test]
fn root_judges_the_rights_of_the_user_that_runs_the_gateway() {
    // Every user may enter the folders above this one.
    let top = tempfile::tempdir().unwrap();
    fs::set_permissions(top.path(), Permissions::from_mode(0o755)).unwrap();
    let (dir, rules) = (top.path().join("data"), top.path().join("acl"));
    Gateway::start(&dir).stop();
    fs::write(&rules, "topic readwrite #\n").unwrap();
    fs::set_permissions(&rules, Permissions::from_mode(0o600)).unwrap();
    let (_line, port) = serial_line();
    let text =
        format!("[mqtt]\nacl_file = {rules:?}\n{NO_PORTS}[[device.serial]]\npath = \"{port}\"\n");
    let closed = |found: &Findings| {
        let failures = found.failures().into_iter();
        failures
            .filter(|check| *check != "filesystem")
            .collect::<Vec<_>>()
            .join(", ")
    };
    assert_eq!(
        closed(&Findings::with(&dir, &text)),
        "",
        "root may use everything"
    );

    // As after one start with sudo.
    tools::output_of(
        "chown",
        &["-R", &format!("{NOBODY}:{NOBODY}"), dir.to_str().unwrap()],
    );
    chown(dir.join("identity"), Some(0), Some(0)).unwrap();
    let found = Findings::with(&dir, &text);
    assert_eq!(closed(&found), "data folder, files, serial", "{found}");
    follow(found.line("fail", "data folder", "identity, which belongs to root"));
    follow(found.line("fail", "files", "may not read mqtt.acl_file"));
    follow(found.line("fail", "serial", "is closed to user"));
    assert_eq!(closed(&Findings::with(&dir, &text)), "");

    // Root without the right to pass over permissions is as any other user.
    let limited = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"];
    let mut doctor = program_under(&limited.map(String::from));
    let out = doctor
        .args(["doctor", "--json", "--data"])
        .arg(&dir)
        .output();
    let found = Findings::parse(&out.unwrap());
    found.line("not-checked", "gateway", "another user");
    assert_eq!(closed(&found), "", "{found}");
}
