//! Files of another user in the data folder, as one run by hand with sudo leaves them: the start is
//! refused with the command that helps, and nothing is lost by it. And secrets of root.

use std::fs;
use std::path::Path;

use crate::lost_nothing;
use test_support::gateway::{Gateway, Setup, program_under};
use test_support::mqtt::Hello;
use test_support::{assert_contains_all, proved, scratch, tools};

const MESSAGES: usize = 300;

/// Root that may not pass over permissions, so as any user.
const LIMITED: [&str; 2] = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"];

/// Gives what a later run writes anew to another user: the identity, checkpoints, newest slices.
fn give_away(dir: &Path, owner: &str) {
    let mut slices: Vec<u64> = fs::read_dir(dir.join("slices"))
        .unwrap()
        .filter_map(|entry| entry.unwrap().file_name().to_str()?.parse().ok())
        .collect();
    slices.sort_unstable();
    let newest = slices.iter().rev().take(2);
    let newest = newest.map(|number| dir.join("slices").join(number.to_string()));
    for path in newest.chain([dir.join("identity"), dir.join("checkpoint")]) {
        tools::output_of("chown", &["-R", owner, path.to_str().unwrap()]);
    }
}

#[test]
fn files_of_another_user_refuse_the_start_and_cost_nothing() {
    assert!(tools::may_mount(), "needs root; start it through tests/run");
    let dir = scratch();
    let config = "[storage]\nslice_bytes = \"1MiB\"\nwear_gb_per_day = 0\n";
    let setup = || Setup::on(dir.path()).config(config).under(&LIMITED);
    let gateway = setup().start();
    let mut device = gateway.connect(&Hello::v5("device"));
    let mut rng = fastrand::Rng::with_seed(1);
    let payload: String = (0..10_000).map(|_| rng.alphanumeric()).collect();
    (0..MESSAGES).for_each(|_| drop(device.publish_acked("a", payload.as_bytes())));
    let node = |gateway: &Gateway| gateway.status()["node"].clone();
    let before = node(&gateway);
    gateway.stop();

    let folder = dir.path().to_str().unwrap();
    let refuses = |named: &str| {
        let ended = setup().try_start().err().expect("refused");
        assert_eq!(ended.status.code(), Some(74), "{ended:#?}");
        let said = ended.said.join("\n");
        let remedy = format!("sudo chown -R root {folder}");
        assert_contains_all(&said, &[named, "it belongs to", remedy.as_str()]);
    };
    give_away(dir.path(), "65534");
    refuses("identity");
    // Now nobody else can look into it.
    tools::output_of("chmod", &["700", folder]);
    tools::output_of("chown", &["65534", folder]);
    refuses("slices");

    tools::output_of("chown", &["-R", "root", folder]);
    let gateway = setup().start();
    assert_eq!(gateway.log("mqtt").len(), MESSAGES);
    lost_nothing(&gateway);
    assert_eq!(node(&gateway), before);
    proved!(
        "files of another user: the start is refused with the chown that helps, 0 lost after it"
    );
}

#[test]
fn a_secret_is_taken_as_kubernetes_mounts_it() {
    assert!(tools::may_mount(), "needs root; start it through tests/run");
    let dir = scratch();
    let config = "[[uplink]]\nname = 'up'\nmqtt = 'mqtt://localhost'\nuser = 'north'\n";
    let secret = dir.path().join("secret");
    fs::write(&secret, "hunter").unwrap();
    fs::write(
        dir.path().join("gw.toml"),
        format!("{config}password_file = {secret:?}"),
    )
    .unwrap();
    for (owner, mode, mount, remedy) in [
        ("0:2000", 440, "rw", None),
        ("0:2000", 640, "ro", None),
        ("1000:2000", 640, "ro", None),
        ("0:2000", 644, "ro", Some("defaultMode: 0440")),
        ("0:2001", 440, "ro", Some("fsGroup")),
        ("0:2000", 660, "rw", Some("chmod 600")),
        ("1000:2000", 640, "rw", Some("chmod 600")),
    ] {
        let script = format!(
            "chown {owner} secret && chmod {mode} secret && mount -o bind,{mount} secret secret && \
             exec setpriv --groups 2000 \"$@\" 2>&1"
        );
        let mut check =
            program_under(&["unshare", "-m", "sh", "-c", &script, "sh"].map(String::from));
        check.args(["check-config", "--config", "gw.toml"]);
        let out = check.current_dir(dir.path()).output().unwrap();
        let said = String::from_utf8_lossy(&out.stdout);
        let is_taken = out.status.success() && !said.contains("others may read");
        assert!(
            remedy.map_or(is_taken, |it| said.contains(it)),
            "{script}: {out:?}"
        );
    }
}
