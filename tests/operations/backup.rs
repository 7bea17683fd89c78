//! Backups and their restoration, with the clients that have to go on afterwards.

mod central;
mod faults;
mod files;
mod fixture;
mod folders;
mod load;
mod site;

use std::convert::identity;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use kafka_wire::protocol::ErrorCode;
use serde_json::Value;
use test_support::clock::HOUR;
use test_support::gateway::{Gateway, Setup, ask_on, command_on, make_certificates, program};
use test_support::gateways::Network;
use test_support::machines::Machines;
use test_support::mqtt::Hello;
use test_support::process::{Process, run};
use test_support::raw_kafka::groups::initing;
use test_support::raw_kafka::topics::batch;
use test_support::sensor::{KEY_HEX, Sensor};
use test_support::{assert_contains, assert_contains_all, eventually, reserved_address, scratch};

const JUMP: i64 = 1 << 32;

/// The places of one test: the old card, the backup, and the new card.
struct Folders {
    top: tempfile::TempDir,
    old: PathBuf,
    file: String,
    new: PathBuf,
    machines: Machines,
}

impl Folders {
    fn new() -> Folders {
        let top = scratch();
        let [old, file, new] = ["old", "gw7.ebk", "new"].map(|name| top.path().join(name));
        let file = file.to_str().unwrap().to_owned();
        Folders {
            top,
            old,
            file,
            new,
            machines: Machines::new(),
        }
    }

    /// Starts the gateway of the old card, and lets it run for eight days.
    fn start_old(&self, more: impl FnOnce(Setup) -> Setup) -> Gateway {
        let setup = more(Setup::on(&self.old)).clock(self.machines.clocks(1));
        let [gateway] = self.machines.aged(|| [setup.start()]);
        gateway
    }

    /// The gateway of the new card, on a machine that has been up for months longer.
    fn on_new_card(&self) -> Setup {
        Setup::on(&self.new).clock(self.machines.clocks(2))
    }

    /// Backs the old card up, and returns what the command says as JSON.
    fn back_up(&self, flags: &[&str]) -> Value {
        json_on(&self.old, &[&["backup", &self.file], flags].concat())
    }

    /// Restores the backup to the new card, and returns the text of the command.
    fn restore(&self) -> String {
        ask_on(&self.new, &["restore", &self.file])
    }

    /// A backup of a stopped gateway that has the messages `one` and `two`.
    fn with_small_backup() -> Folders {
        let folders = Folders::new();
        let gateway = folders.start_old(identity);
        gateway.command("publish --mqtt a one");
        gateway.command("publish --mqtt a two");
        gateway.stop();
        folders.back_up(&[]);
        folders
    }
}

fn json_on(dir: &Path, args: &[&str]) -> Value {
    serde_json::from_str(&ask_on(dir, &[args, &["--json"]].concat())).unwrap()
}

/// The standard error of a command that has ended with this code.
#[track_caller]
fn ended(out: &Output, code: i32) -> String {
    let said = String::from_utf8_lossy(&out.stderr).into_owned();
    assert_eq!(out.status.code(), Some(code), "{said}");
    said
}

/// The status of a gateway that has just started, which has to be without trouble.
#[track_caller]
fn healthy_status(gateway: &Gateway) -> Value {
    let status = eventually("the first write", Duration::from_secs(60), || {
        Some(gateway.status()).filter(|it| it["verdict"]["degree"] != "not-storing")
    });
    assert_eq!(status["verdict"]["degree"], "ok", "{status:#}");
    status
}

/// The names in a folder, in order.
fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).unwrap().map(Result::unwrap);
    let mut names: Vec<_> = entries
        .map(|it| it.file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

fn mode(path: impl AsRef<Path>) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

/// Runs `mosquitto_pub` or `mosquitto_sub` as the user `panel`.
fn mosquitto(tool: &str, gateway: &Gateway, password: &str, words: &str) -> Vec<String> {
    let mut command = Command::new(format!("mosquitto_{tool}"));
    command.args(["-h", "127.0.0.1", "-p", &gateway.mqtt().port().to_string()]);
    command.args(["-u", "panel", "-P", password, "-q", "1"]);
    run(command.args(words.split(' ')))
}

/// Reads `orders` to its end with kcat, as the group `billing`.
fn consume(gateway: &Gateway, without_offset: &str) -> Vec<String> {
    let mut kcat = Command::new("kcat");
    kcat.args(["-b", &gateway.kafka_address().to_string(), "-G", "billing"]);
    kcat.args(["-X", &format!("auto.offset.reset={without_offset}")]);
    run(kcat.args(["-X", "fetch.wait.max.ms=20", "-e", "-q", "orders"]))
}

/// Backs up a gateway with a user, a session, a retained message and a group, which then goes on.
fn move_clients(flags: &[&str]) -> (Folders, Gateway, String) {
    let folders = Folders::new();
    let gateway = folders.start_old(Setup::local_anonymous);
    gateway.command("topic create orders --partitions 1");
    gateway
        .kafka()
        .produce("orders", &batch(&["read"]))
        .unwrap();
    assert_eq!(consume(&gateway, "earliest"), ["read"]);
    gateway
        .kafka()
        .produce("orders", &batch(&["unread"]))
        .unwrap();
    let password = gateway.add_user("panel", "--publish # --subscribe #");
    mosquitto("sub", &gateway, &password, "-c -i panel -t jobs/# -E");
    mosquitto("pub", &gateway, &password, "-t jobs/1 -m waited");
    mosquitto("pub", &gateway, &password, "-t lamp -r -m on");
    let node = folders.back_up(flags)["node"].clone();
    mosquitto("pub", &gateway, &password, "-t lamp -r -m later");
    gateway
        .kafka()
        .produce("orders", &batch(&["later"]))
        .unwrap();
    gateway.kill9();

    assert_contains(&folders.restore(), "its old SD card must stay off");
    let gateway = folders.on_new_card().local_anonymous().start();
    let status = healthy_status(&gateway);
    assert_eq!((&status["node"], &status["site"]), (&node, &node));
    let offset = gateway.kafka().produce("orders", &batch(&["new"])).unwrap();
    assert!(offset > JUMP && offset % JUMP == 2, "{offset}");
    mosquitto("pub", &gateway, &password, "-t jobs/2 -m new");
    assert_eq!(
        mosquitto("sub", &gateway, &password, "-t lamp -C 1"),
        ["on"]
    );
    (folders, gateway, password)
}

#[test]
fn real_clients_go_on_after_a_restore() {
    let (_places, gateway, password) = move_clients(&[]);
    let jobs = mosquitto("sub", &gateway, &password, "-c -i panel -t other -C 2");
    assert_eq!(jobs, ["waited", "new"]);
    assert_eq!(consume(&gateway, "error"), ["unread", "new"]);
}

#[test]
fn real_clients_go_on_after_a_restore_of_the_state_alone() {
    let (_places, gateway, password) = move_clients(&["--state"]);
    let jobs = mosquitto("sub", &gateway, &password, "-c -i panel -t other -C 1");
    assert_eq!(jobs, ["new"]);
    assert_eq!(consume(&gateway, "error"), ["new"]);
    assert_eq!(gateway.values("mqtt"), ["new"]);
    gateway.expect_counted("removed_unread", 1);
}

/// The default retention keeps what central lacks at any age, so the topic has one of its own.
#[test]
fn a_backlog_of_several_slices_outlives_a_restore_on_a_machine_that_is_up_for_months() {
    const PICTURES: u32 = 40;
    let (folders, address) = (Folders::new(), reserved_address().to_string());
    let forwarding = |setup: Setup| {
        let setup = setup.config("[storage]\nslice_bytes = '1MiB'");
        setup.config(central::QUICK).central(&address)
    };
    let gateway = folders.start_old(forwarding);
    gateway.command("topic set mqtt retention.ms=600000000");
    let picture = |number| test_support::load::value(0, number, 200_000);
    let pictures = Vec::from_iter((0..PICTURES).map(picture));
    let mut camera = gateway.connect(&Hello::v3("camera"));
    for picture in &pictures {
        camera.publish_acked("pictures", picture.as_bytes());
    }
    folders.back_up(&[]);
    gateway.kill9();
    let config = folders.top.path().join("small.toml");
    fs::write(&config, "[storage]\nslice_bytes = '1MiB'").unwrap();
    let config = config.to_str().unwrap();
    ask_on(
        &folders.new,
        &["restore", &folders.file, "--config", config],
    );
    assert!(names(&folders.new.join("slices")).len() > 3);

    let gateway = forwarding(folders.on_new_card()).start();
    // Retention looks at the log twice a second.
    folders.machines.run_for(HOUR, [&gateway]);
    std::thread::sleep(Duration::from_secs(2));
    let central = Setup::fresh().args(&["--kafka", &address]);
    let central = central.clock(folders.machines.clocks(3)).start();
    central::wait_until_sent(&gateway);
    let arrived = central.values("mqtt");
    assert!(arrived == pictures, "{} arrived", arrived.len());
}

#[test]
fn a_backup_has_the_configuration_and_the_keys_and_names_what_it_lacks() {
    let folders = Folders::new();
    make_certificates(&folders.old, &["press"]);
    let (inside, outside) = (
        folders.old.join("acl"),
        folders.top.path().join("passwords"),
    );
    fs::write(&inside, "topic readwrite #\n").unwrap();
    fs::write(&outside, "").unwrap();
    let config = format!("[mqtt]\nacl_file = {inside:?}\npassword_file = {outside:?}\n");
    let gateway = folders.start_old(|setup| setup.config(&config));
    gateway.command("publish --mqtt a one");
    let out = gateway.run(&["backup", &folders.file]);
    assert_contains_all(&ended(&out, 0), &["backing up: ", "keep it secret"]);
    assert_eq!(mode(&folders.file), 0o600);

    let lacks = format!("the file {} (mqtt.password_file)", outside.display());
    let flag = "mqtt.listener[0].address = 127.0.0.1:0 (a flag";
    let checked = ask_on(&folders.new, &["backup", "--check", &folders.file]);
    assert_contains_all(
        &checked,
        &[&lacks, flag, "1 message,", "tls/server.key", "intact"],
    );
    assert_contains(&String::from_utf8(out.stdout).unwrap(), &lacks);
    let saved = folders.new.join("backup.toml");
    let step = format!("install -D -m 644 {}", saved.display());
    assert_contains_all(&folders.restore(), &[&lacks, &step]);
    assert_eq!(fs::read_to_string(saved).unwrap(), config + "\n");
    assert_eq!(
        names(&folders.new.join("tls")),
        names(&folders.old.join("tls"))
    );
    for name in ["acl", "tls/server.key"] {
        let [old, new] = [&folders.old, &folders.new].map(|dir| fs::read(dir.join(name)).unwrap());
        assert_eq!((old, mode(folders.new.join(name))), (new, 0o600), "{name}");
    }
}

#[test]
fn a_backup_goes_through_a_pipe_and_its_age_survives_a_restart() {
    let folders = Folders::new();
    let gateway = folders.start_old(identity);
    gateway.command("publish --mqtt a one");
    let age = |gateway: &Gateway| {
        gateway
            .get("/metrics")
            .1
            .contains("\nedge_backup_age_seconds ")
    };
    assert_contains(
        &ended(&gateway.run(&["backup", "/dev/full"]), 74),
        "no space left",
    );
    assert!(!age(&gateway) && gateway.status()["backup"].is_null());

    let mut backup = program();
    backup
        .args(["backup", "-", "--json", "--data"])
        .arg(&folders.old);
    let mut backup = backup.stdout(std::process::Stdio::piped()).spawn().unwrap();
    let mut restore = program();
    restore
        .args(["restore", "-", "--json", "--data"])
        .arg(&folders.new);
    let out = restore
        .stdin(backup.stdout.take().unwrap())
        .output()
        .unwrap();
    assert!(backup.wait().unwrap().success());
    assert_contains(&ended(&out, 0), "restoring: ");
    let restored: Value = serde_json::from_slice(&out.stdout).unwrap();
    assert_eq!(folders.on_new_card().start().values("mqtt"), ["one"]);

    gateway.kill9();
    let gateway = Setup::on(&folders.old);
    let gateway = gateway.clock(folders.machines.clocks(1)).start();
    assert_eq!(
        gateway.status()["backup"]["time_ms"],
        restored["backup"]["time_ms"]
    );
    assert!(age(&gateway));
    assert_contains(&gateway.command("status"), "\nbackup ");
}

/// Has a device carry out commands until one has this payload, and returns them all.
fn commands_until(sensor: &mut Sensor, gateway: &Gateway, last: &str) -> Vec<String> {
    let mut done: Vec<String> = Vec::new();
    sensor.drive_until(gateway.device(), |sensor| {
        let command = sensor.client.command();
        done.extend(command.map(|it| String::from_utf8_lossy(it.payload).into_owned()));
        sensor.client.command_done();
        done.last().is_some_and(|it| it == last)
    });
    done
}

#[test]
fn a_device_and_a_producer_that_have_counted_on_go_on() {
    let folders = Folders::new();
    let with_devices = |setup: Setup| setup.args(&["--device", "127.0.0.1:0"]);
    let gateway = folders.start_old(with_devices);
    gateway.ask(&["device", "add", "valve", "--key", KEY_HEX]);
    let mut sensor = Sensor::new("valve");
    sensor.client.subscribe("dev/valve/set").unwrap();
    let topic = sensor.client.topic("dev/valve/state").unwrap();
    let id = gateway.kafka().ask(4, &initing(None)).producer_id;
    gateway.command("topic create orders --partitions 1");
    let send = |sensor: &mut Sensor, gateway: &Gateway, number: i32| -> Result<i64, ErrorCode> {
        sensor.publish(gateway.device(), topic, &format!("state {number}"));
        sensor.drive_until(gateway.device(), |sensor| sensor.client.is_empty());
        let numbered = batch(&["order"]).with_producer(id, 0, number);
        gateway.kafka().produce("orders", &numbered)
    };
    send(&mut sensor, &gateway, 0).unwrap();
    gateway.command("publish dev/valve/set before");
    folders.back_up(&[]);
    gateway.command("publish dev/valve/set after");
    assert_eq!(
        commands_until(&mut sensor, &gateway, "after"),
        ["before", "after"]
    );
    send(&mut sensor, &gateway, 1).unwrap();
    gateway.kill9();

    folders.restore();
    let gateway = with_devices(folders.on_new_card()).start();
    gateway.command("publish dev/valve/set first");
    gateway.command("publish dev/valve/set second");
    assert_eq!(
        commands_until(&mut sensor, &gateway, "second"),
        ["first", "second"]
    );
    assert!(send(&mut sensor, &gateway, 2).unwrap() > JUMP);
    let stored = ["state 0", "before", "first", "second", "state 2"];
    assert_eq!(gateway.values("mqtt"), stored);
}

#[test]
fn as_new_makes_gateways_of_their_own_that_leave_the_backlog_alone() {
    let (folders, central) = (Folders::new(), Gateway::fresh());
    let away = reserved_address().to_string();
    let gateway = folders.start_old(|setup| setup.central(&away));
    gateway.command("publish --mqtt lamp on --retain");
    let password = gateway.add_user("panel", "--publish #");
    let mut nodes = vec![folders.back_up(&[])["node"].clone()];
    for name in ["one", "two"] {
        let data = folders.top.path().join(name);
        let restored = json_on(&data, &["restore", &folders.file, "--as-new"]);
        let address = central.kafka_address().to_string();
        let setup = Setup::on(&data).config(central::QUICK).central(&address);
        let gateway = setup.start();
        let status = gateway.status();
        assert!(status["node"] == restored["node"] && !nodes.contains(&status["node"]));
        assert!(status["backup"].is_null());
        nodes.push(status["node"].clone());
        let mut panel = gateway.connect(&Hello::v5("panel").login("panel", &password));
        panel.publish_acked("a", name.as_bytes());
        assert_eq!(gateway.values("mqtt"), ["on", name]);
        central::wait_until_sent(&gateway);
    }
    assert_eq!(central.values("mqtt"), ["one", "two"]);
}

#[test]
fn a_member_of_a_site_is_not_restored_but_the_only_one_is() {
    let (folders, network) = (Folders::new(), Network::new());
    let [alone] = network.singles("");
    test_support::gateways::invite(&alone, "gw1");
    alone.command("publish --mqtt a one");
    alone.ask(&["backup", &folders.file]);
    alone.stop();
    fs::remove_dir_all(network.data(1)).unwrap();
    ask_on(&network.data(1), &["restore", &folders.file]);

    let [first, second] = [1, 2].map(|number| network.start(number, ""));
    test_support::gateways::found([&first, &second]);
    test_support::gateways::has(&second, &["one"]);
    assert_contains(
        &first.ask(&["backup", &folders.file]),
        "site join --replaces",
    );
    let out = command_on(&folders.new, &["restore", &folders.file]);
    assert_contains(
        &ended(&out, 1),
        "edge-broker site join TOKEN --replaces gw1",
    );
    assert_eq!(names(folders.top.path()), ["gw7.ebk"]);
}

/// Starts a backup at this rate, and returns once it has begun.
fn slow_backup(folders: &Folders, mbit: &str) -> Process {
    let mut command = program();
    command.args(["backup", &folders.file, "--mbit", mbit, "--data"]);
    let mut backup = Process::merged(command.arg(&folders.old));
    let has_begun = |line: &String| line.starts_with("backing up");
    backup.until("progress", |lines| {
        lines.iter().any(has_begun).then_some(())
    });
    backup
}

#[test]
fn central_gets_nothing_twice_after_adoption() {
    central::nothing_comes_twice_after_adoption(&Gateway::fresh());
}

#[test]
fn central_drops_nothing_new_without_adoption() {
    central::nothing_new_is_dropped_without_adoption(&Gateway::fresh());
}
