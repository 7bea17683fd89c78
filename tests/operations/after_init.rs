//! The first steps after `init`: the address in a browser, a move of the data, and commands
//! with and without sudo. Needs root.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{OpenOptionsExt, chown};
use std::path::Path;
use std::process::{Command, Stdio};

use test_support::gateway::{Gateway, Setup, ask_on, program, program_under};
use test_support::lan::{CLIENTS, Lan};
use test_support::process::{Process, TIMEOUT};
use test_support::{assert_contains, assert_contains_all, scratch, tools, wait_until};

const FILE: &str = "edge-broker.toml";

/// Sets up a gateway with TLS in `home`, for the first place of a [`Lan`].
pub fn init(home: &Path) -> Setup {
    let (data, file) = (home.join("data"), home.join(FILE));
    ask_on(
        &data,
        &["init", "--yes", "--tls", "--config", file.to_str().unwrap()],
    );
    let address = Lan::address(1).to_string();
    ask_on(
        &data,
        &["certificate", "--name", &address, "--name", "barn.example"],
    );
    Setup::on(&data).file(&file)
}

/// Asks the gateway from a place, by whatever name. Returns the last status and the last URL.
fn curl(lan: &Lan, place: u8, data: &Path, words: &str) -> String {
    let mut curl = lan.command(place, "curl");
    curl.args([
        "-sL",
        "--noproxy",
        "*",
        "-o",
        "/dev/null",
        "-w",
        "%{http_code} %{url_effective}",
    ]);
    if place == CLIENTS {
        curl.args(["--connect-to", &format!("::{}:9883", Lan::address(1))]);
    }
    curl.arg("--cacert").arg(data.join("tls/ca.crt"));
    String::from_utf8(curl.args(words.split(' ')).output().unwrap().stdout).unwrap()
}

#[test]
fn other_machines_are_redirected_to_https_under_each_name_of_the_certificate() {
    let (lan, home) = (Lan::new(1), scratch());
    let _gateway = init(home.path()).under(&lan.at(1)).start();
    let ask = |place, words: &str| curl(&lan, place, &home.path().join("data"), words);
    let address = format!("{}:9883/", Lan::address(1));
    for rest in [
        &address,
        "barn.example:9883/status?a=%20",
        "barn.example:8080/",
        "[::1]:8000/metrics",
    ] {
        assert_eq!(
            ask(CLIENTS, &format!("http://{rest}")),
            format!("200 https://{rest}")
        );
    }
    for (place, words, expected) in [
        (1, "http://localhost:9883/", "200 http:"),
        (CLIENTS, "http://other.example:9883/", "421 http:"),
        (CLIENTS, "-k https://other.example:9883/", "421 https:"),
        (CLIENTS, "http://barn.example:9883/ready", "400 http:"),
        (CLIENTS, "http://barn.example/", "400 http:"),
        (
            CLIENTS,
            "-d {} http://barn.example:9883/api/login",
            "400 http:",
        ),
    ] {
        assert_contains(&ask(place, words), expected);
    }
}

#[test]
fn a_move_of_the_data_includes_the_certificate_or_names_the_keys_that_it_left_behind() {
    let (lan, home) = (Lan::new(1), scratch());
    init(home.path());
    let paths = ["data", "ssd", FILE].map(|it| home.path().join(it));
    let [old, new, file] = paths.each_ref().map(|it| it.to_str().unwrap());
    tools::copy_folder(old.as_ref(), new.as_ref());
    let text = fs::read_to_string(file).unwrap();
    fs::write(file, text.replace(&format!("{old:?}"), &format!("{new:?}"))).unwrap();
    let gateway = Setup::on(new.as_ref())
        .file(file.as_ref())
        .under(&lan.at(1))
        .start();
    let run = |words: &[&str]| {
        Process::merged(program().args(words).env("EDGE_BROKER_CONFIG", file)).all_said()
    };
    let renewal = run(&["certificate"]);
    assert!(!renewal.contains("renewed"), "{renewal}");
    let remedy = format!("set it to {new}/tls/server.crt");
    for said in [renewal, run(&["check-config"]), gateway.said().concat()] {
        assert_contains_all(
            &said,
            &["admin.cert_file", "mqtt.listener[0].key_file", &remedy],
        );
    }
    fs::remove_dir_all(old).unwrap();
    assert_contains(&run(&["check-config"]), &remedy);

    let mut manual = include_str!("../../docs/install.md").lines();
    let step = manual
        .find(|it| it.starts_with("sudo sed") && it.contains("/mnt/ssd"))
        .unwrap();
    let step = step
        .replace("sudo ", "")
        .replace("/var/lib/edge-broker", old)
        .replace("/mnt/ssd/edge-broker", new)
        .replace("/etc/edge-broker/edge-broker.toml", file);
    tools::output_of("sh", &["-c", &step]);
    gateway.command("reload");
    let renewal = run(&["certificate", "--name", "new.example"]);
    assert!(
        renewal.contains("picks it up") && !renewal.contains("warning"),
        "{renewal}"
    );
    wait_until("the renewed certificate", TIMEOUT, || {
        curl(&lan, CLIENTS, new.as_ref(), "https://new.example:9883/").starts_with("200")
    });
}

#[test]
fn a_user_without_root_is_led_to_the_file_of_init_and_to_the_gateway_of_root() {
    // Every user may enter the folders above this one.
    let home = tempfile::tempdir().unwrap();
    chown(home.path(), Some(65_534), None).unwrap();
    // A copy by this process could stay open in the child of another test, and then not start.
    tools::stdout_of(
        Command::new("cp")
            .arg(program().get_program())
            .arg(home.path().join("edge-broker")),
    );
    let types = |line: &str| {
        let mut command = Command::new("setpriv");
        command
            .args(["--reuid=65534", "./edge-broker"])
            .args(line.split(' '));
        command.env_clear().env("HOME", home.path());
        command.env("EDGE_BROKER_STORAGE__ALLOW_VOLATILE", "true");
        Process::merged(command.current_dir(home.path()))
    };
    let start = "edge-broker serve --config edge-broker.toml";
    types("init --yes").finish();
    let mut plain = types("serve --mqtt 127.0.0.1:0 --kafka 127.0.0.1:0 --admin 127.0.0.1:0");
    plain.until("its start", |said| said.concat().find("ready in"));
    let said = plain.interrupt().join("\n");
    assert_contains_all(&said, &["built-in defaults", start]);
    assert!(!said.contains("edge-broker init"), "{said}");
    assert_contains(&types("init --yes").all_said(), start);

    let _of_root = Gateway::fresh();
    let said = types("status").all_said();
    assert_contains_all(&said, &["another user runs a gateway", "with sudo", start]);
    assert!(!said.contains("start it"), "{said}");
}

#[test]
fn the_list_of_users_tells_an_administrator_from_a_sensor() {
    let gateway = Gateway::fresh();
    gateway.command("group set staff --subscribe $admin/view --subscribe # --publish #");
    gateway.add_user("anna", "--group staff");
    gateway.add_user(
        "ben",
        "--subscribe $admin/# --subscribe # --publish $admin/act --publish #",
    );
    gateway.add_user("sensor", "");
    let list = gateway.command("user list");
    let ends = Vec::from_iter(
        list.lines()
            .filter_map(|it| Some(it.trim_end().rsplit("  ").next()?.trim())),
    );
    assert_eq!(
        ends,
        ["DASHBOARD", "view", "view, messages, act", "every topic"],
        "{list}"
    );
}

/// Runs `init` on a host of this name. Returns the site's name.
fn init_on_host(host: &str, flags: &[&str], input: Stdio) -> String {
    let home = scratch();
    let script = r#"hostname "$0" && exec "$@""#;
    let mut init = program_under(&["unshare", "--uts", "sh", "-c", script, host].map(String::from));
    init.args(["init", "--data", "data", "--config", FILE])
        .args(flags);
    let out = init.current_dir(home.path()).stdin(input).output().unwrap();
    assert!(out.status.success(), "{out:?}");
    let text = fs::read_to_string(home.path().join(FILE)).unwrap();
    let name = text.lines().find_map(|it| it.strip_prefix("name = "));
    name.unwrap().replace('"', "")
}

#[test]
fn a_stock_host_name_is_made_unique_on_a_terminal_and_in_a_script() {
    let in_script = |host, flags| init_on_host(host, flags, Stdio::null());
    let first = in_script("raspberrypi", &["--yes"][..]);
    assert!(first.starts_with("raspberrypi-"), "{first}");
    assert_ne!(first, in_script("raspberrypi", &["--yes"]));
    assert_eq!(in_script("barn", &[]), "barn");
    assert_eq!(in_script("raspberrypi", &["--name", "pi"]), "pi");

    let on_terminal = |host| {
        let (mut keyboard, port) = test_support::sensor::serial_line();
        let mut options = fs::OpenOptions::new();
        options.custom_flags(rustix::fs::OFlags::NOCTTY.bits().cast_signed());
        let terminal = options.read(true).open(port).unwrap();
        keyboard.write_all(b"\n\n\n\n").unwrap();
        init_on_host(host, &[], terminal.into())
    };
    assert_eq!(on_terminal("barn"), "barn");
    let first = on_terminal("raspberrypi");
    assert!(first.starts_with("raspberrypi-"), "{first}");
    assert_ne!(first, on_terminal("raspberrypi"));
}
