//! The script `provision` at one gateway, with files as they may arrive there.

use std::sync::Arc;

use tempfile::TempDir;
use test_support::clock::{Clocks, wall_ms};
use test_support::lan::{CLIENTS, Lan};
use test_support::mqtt::{Client, Hello};
use test_support::{assert_contains, assert_contains_all, scratch};

use super::NAMES;
use super::site::Site;
use crate::guide::{self, Guide};

/// Makes the folder of the site.
const FILES: &str = "edge-broker certificate --out tls
    mkdir -p sites/pumps-east/passwords
    cd sites/pumps-east
    cp ../../tls/ca.crt kafka-ca.crt
    for file in central.password passwords/p1 passwords/p2; do echo first > $file; done
    chmod 600 passwords/*";

/// What the script installs.
const INSTALLED: &str = "cat /etc/edge-broker/kafka-ca.crt /etc/edge-broker/edge-broker.toml \
                         /var/lib/edge-broker/central.password";

/// A gateway on which the script has run once. Its Kafka never answers.
struct Provisioned {
    site: Site,
    _clock_files: TempDir,
}

impl Provisioned {
    fn new() -> Provisioned {
        let lan = Arc::new(Lan::new(1));
        lan.entrance(CLIENTS)();
        let _clock_files = scratch();
        let clocks = Clocks::showing(&_clock_files.path().join("site"), wall_ms());
        let guide = Arc::new(Guide::read("fleet"));
        guide.replace("kafka.example.com", "localhost");
        let mut site = Site::new(NAMES[0], 1, &lan, &guide, &clocks);
        site.link_down();
        site.machine.start();
        site.machine.run(FILES);
        site.machine.follow("as often as you like");
        site.machine.run("mkdir good && cp -a sites examples good");
        Provisioned { site, _clock_files }
    }

    /// Changes the good files by some commands in the site's folder, and runs the script. Returns
    /// what that printed on stderr, and its exit code.
    fn provision(&mut self, change: &str) -> String {
        self.site.machine.run(&format!(
            "rm -r sites examples && cp -a good/* .
             (settings=$PWD/examples/fleet/pumps.toml; cd sites/pumps-east; {change})
             examples/fleet/provision pumps-east 2>&1 >/dev/null && echo exit 0 || echo exit $?"
        ))
    }

    fn logs_in(&self, user: &str, password: &str) -> bool {
        let hello = Hello::v3("test").login(user, password);
        Client::connack_code(self.site.door(), &hello) == 0
    }
}

#[test]
fn the_script_has_the_steps_of_the_manual() {
    let script = guide::recipe("docs/install.md", "sh", "passwords/*").replace("presses", "pumps");
    for (first, last) in [("if ! grep", "fi\n"), ("user=", "done\n")] {
        let steps = &script[script.find(first).unwrap()..];
        let steps = &steps[..steps.find(last).unwrap() + last.len()];
        guide::assert_has_recipe("examples/fleet/provision", steps);
    }
}

#[test]
fn a_broken_file_replaces_nothing() {
    let mut gateway = Provisioned::new();
    let installed = gateway.site.machine.run(INSTALLED);
    for (change, words) in [
        ("truncate -s 300 kafka-ca.crt", "cut off or damaged"),
        ("rm kafka-ca.crt", "kafka-ca.crt"),
        (": > central.password", "central.password is empty"),
        (r"printf '\xef\xbb\xbf\r\n' > central.password", "is empty"),
        (r"printf 'a\0b\0' > central.password", "UTF-8"),
        ("echo second >> central.password", "on one line"),
        ("echo 'second ' > passwords/p2", "p2 must have only"),
        (": > passwords/p2", "p2 is empty"),
        ("cp passwords/p1 passwords/p1~", "cannot be a pump"),
        ("cp passwords/p1 passwords/admin", "cannot be a pump"),
        ("sed -i '/^.central.tls/,$d' $settings", "cut off"),
        ("echo 'no_such = 1' >> $settings", "no_such"),
        (
            r#"printf '[[mqtt.listener]]\naddress = "127.0.0.1:9093"\n' >> $settings"#,
            "keeps its previous settings",
        ),
    ] {
        // The relay of the link takes the port that the last change asks for.
        gateway.site.link_up();
        let printed = gateway.provision(&format!("echo second > passwords/p1; {change}"));
        assert_contains_all(&printed, &[words, "exit 1"]);
        assert_eq!(gateway.site.machine.run(INSTALLED), installed, "{change}");
        assert!(gateway.logs_in("p1", "first"), "{change}");
    }
}

#[test]
fn files_from_windows_repair_a_gateway_whose_authority_is_damaged() {
    let mut gateway = Provisioned::new();
    let printed = gateway.provision(
        r"truncate -s 300 /etc/edge-broker/kafka-ca.crt
          echo second > passwords/p1
          chmod 644 passwords/*
          sed -i '1s/^/\xef\xbb\xbf/; s/$/\r/' $settings kafka-ca.crt central.password passwords/*",
    );
    assert_eq!(printed, "exit 0");
    assert!(gateway.logs_in("p1", "second"));
    gateway.site.machine.run("edge-broker check-config");
}

#[test]
fn a_setting_that_needs_a_restart_does_not_keep_a_new_pump_out() {
    let mut gateway = Provisioned::new();
    let printed = gateway.provision(
        r#"printf '[storage]\nslice_bytes = "8MiB"\n' >> $settings; cp passwords/p1 passwords/p3"#,
    );
    assert_contains(&printed, "exit 0");
    assert!(gateway.logs_in("p3", "first"));
    // It would exit with 1 if the restart were still due.
    gateway.site.machine.run("edge-broker reload");
}

#[test]
fn a_pump_without_a_file_is_named_until_it_is_locked() {
    let mut gateway = Provisioned::new();
    let printed = gateway.provision("rm passwords/*");
    assert_contains_all(&printed, &["p1 has no file", "p2 has no file", "exit 0"]);
    let printed = gateway.provision("rm passwords/p2");
    assert_eq!(printed.matches("has no file").count(), 1, "{printed}");
    assert!(gateway.logs_in("p2", "first"));
    let (_, command) = printed.split_once("To lock it: ").unwrap();
    gateway.site.machine.run(command.lines().next().unwrap());
    assert!(!gateway.logs_in("p2", "first"));
    assert_eq!(gateway.provision("rm passwords/p2"), "exit 0");
}
