//! `doctor` on healthy, stopped and hanging gateways. Planted faults and the bundle are beside it.

mod bundle;
mod faults;
mod other_user;

use std::fs;
use std::io::{ErrorKind, Read};
use std::net::TcpListener;
use std::path::Path;
use std::process::Output;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::Value;
use test_support::gateway::{Gateway, Setup, command_on};
use test_support::gateways::Network;
use test_support::mqtt::SOON;
use test_support::sensor::serial_line;
use test_support::{assert_contains, assert_contains_all, scratch, tools, wait_until};

/// Doors that leave the customary ports of this machine alone.
const NO_PORTS: &str = "[[mqtt.listener]]\naddress = \"127.0.0.1:0\"\n\
                        [[kafka.listener]]\naddress = \"\"\n[admin]\nhttp = \"\"\n";

/// The lines of one run of `doctor --json`.
struct Findings(Vec<Value>);

impl Findings {
    /// Runs the command on a folder, with more flags.
    fn of(dir: &Path, flags: &[&str]) -> Findings {
        Findings::parse(&command_on(dir, &[&["doctor", "--json"], flags].concat()))
    }

    /// The same with a configuration file of this text beside the folder.
    fn with(dir: &Path, text: &str) -> Findings {
        let file = dir.with_extension("toml");
        fs::write(&file, text).unwrap();
        Findings::of(dir, &["--config", file.to_str().unwrap()])
    }

    /// Insists that the exit code is that of the worst line, and that every fault has a remedy.
    fn parse(out: &Output) -> Findings {
        let all: Value = serde_json::from_slice(&out.stdout).unwrap_or_else(|_| panic!("{out:?}"));
        let found = Findings(all["lines"].as_array().unwrap().clone());
        let has = |outcome| found.0.iter().any(|line| line["outcome"] == outcome);
        let code = if has("fail") {
            2
        } else {
            i32::from(has("warn"))
        };
        assert_eq!(out.status.code(), Some(code), "{all:#}");
        assert!(found.faults().all(|line| line["fix"] != ""), "{all:#}");
        found
    }

    fn faults(&self) -> impl Iterator<Item = &Value> {
        let is_fault = |line: &&Value| line["outcome"] == "warn" || line["outcome"] == "fail";
        self.0.iter().filter(is_fault)
    }

    fn failures(&self) -> Vec<&str> {
        let failed = self.0.iter().filter(|line| line["outcome"] == "fail");
        failed.map(|line| line["check"].as_str().unwrap()).collect()
    }

    /// The one line of a check that has these words. It must have this outcome.
    #[track_caller]
    fn line(&self, outcome: &str, check: &str, words: &str) -> &Value {
        let has_words = |line: &&Value| line["detail"].as_str().unwrap().contains(words);
        let lines = self.0.iter().filter(|line| line["check"] == check);
        let lines: Vec<&Value> = lines.filter(has_words).collect();
        let is_it = lines.len() == 1 && lines[0]["outcome"] == outcome;
        assert!(is_it, "no one {outcome} {check} {words:?} in:\n{self}");
        lines[0]
    }
}

impl std::fmt::Display for Findings {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.iter().try_for_each(|line| writeln!(out, "{line}"))
    }
}

/// Runs the command at the end of a remedy in a shell, as it is printed. The tests are root.
fn follow(line: &Value) {
    let fix = line["fix"].as_str().unwrap();
    let command = fix.rsplit(": ").next().unwrap().replace("sudo ", "");
    let program = test_support::gateway::program();
    let program = program.get_program().to_str().unwrap();
    let command = command.replacen("edge-broker ", &format!("{program} "), 1);
    let folder = scratch();
    let mut shell = std::process::Command::new("sh");
    tools::stdout_of(shell.args(["-c", &command]).current_dir(folder.path()));
}

/// Every name below a folder, with its size, mode and the time of its last change.
fn listing(dir: &Path) -> String {
    tools::output_of(
        "find",
        &[dir.to_str().unwrap(), "-printf", r"%p %s %m %C@\n"],
    )
}

#[test]
fn a_healthy_gateway_gets_every_check_and_no_failure() {
    let dir = scratch();
    let gateway = Gateway::start(dir.path());
    let found = Findings::of(dir.path(), &[]);
    assert!(found.failures().is_empty(), "{found}");
    let checks: Vec<&str> = found
        .0
        .iter()
        .map(|it| it["check"].as_str().unwrap())
        .collect();
    let all = "gateway, configuration, data folder, room, filesystem, sync, writes, wear, power, \
               heat, clock, ports, doors, files, certificate, serial, uplink, site, open files, \
               memory, backup";
    assert_eq!(checks.join(", "), all);
    // Only the gateway knows the flags that it was started with.
    found.line("ok", "ports", &format!("mqtt {}", gateway.mqtt()));
    let text = String::from_utf8(gateway.run(&["doctor"]).stdout).unwrap();
    assert_contains_all(
        &text,
        &[
            "\nok          ports ",
            "\nwarn        backup ",
            "\n0 failures",
        ],
    );

    follow(found.line("warn", "backup", "no backup yet"));
    Findings::of(dir.path(), &[]).line("ok", "backup", "the last one is");
}

#[test]
fn a_file_that_differs_from_what_runs_and_an_open_door_are_named() {
    let top = scratch();
    let (dir, file) = (top.path().join("data"), top.path().join("gateway.toml"));
    fs::write(&file, "").unwrap();
    let flags = ["--config", file.to_str().unwrap()];
    let _gateway = Setup::on(&dir).args(&flags).start();
    Findings::of(&dir, &[]).line("ok", "configuration", "runs with");
    fs::write(&file, "[log]\nlevel = \"warn\"\n").unwrap();
    follow(Findings::of(&dir, &flags).line("warn", "configuration", "in log.level"));
    Findings::of(&dir, &flags).line("ok", "configuration", "runs with");

    let open = NO_PORTS.replace("\"127.0.0.1:0\"", "\":0\"\nallow_anonymous = \"yes\"");
    Findings::with(&top.path().join("other"), &open).line("warn", "doors", "without a login");
}

#[test]
fn a_mistake_in_an_acl_file_is_not_blamed_on_its_mode() {
    let top = scratch();
    let acl = top.path().join("acl");
    fs::write(&acl, "topik read #\n").unwrap();
    let text = format!("mqtt.acl_file = {acl:?}\n{NO_PORTS}");
    let found = Findings::with(&top.path().join("data"), &text);
    let fix = found.line("fail", "files", "acl:1:")["fix"].to_string();
    assert_contains_all(&fix, &["correct the file"]);
}

#[test]
fn a_stopped_gateway_is_examined_and_nothing_is_changed_or_opened() {
    let (top, network) = (scratch(), Network::new());
    let (dir, referee) = (top.path().join("data"), network.referee());
    Findings::with(&dir, NO_PORTS).line("ok", "data folder", "the first start makes");
    assert!(!dir.exists());

    Gateway::start(&dir).stop();
    let (mut line, port) = serial_line();
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = other.local_addr().unwrap();
    let text = format!(
        "{NO_PORTS}[site]\nreferee = \"{}\"\n[device]\nlistener = \"{taken}\"\n\
         [[device.serial]]\npath = \"{port}\"\n",
        referee.address
    );
    let state = || listing(&dir) + &listing(network.data(1).parent().unwrap());
    let before = state();
    let found = Findings::with(&dir, &text);
    assert_eq!(state(), before);
    found.line("warn", "gateway", "none runs");
    found.line("ok", "referee", "it answers");
    found.line("ok", "serial", &port);
    found.line("fail", "ports", &format!("(pid {})", std::process::id()));
    assert_eq!(found.failures(), ["ports"]);
    // This end would be hung up if the port had been opened and closed.
    assert_eq!(
        line.read(&mut [0]).unwrap_err().kind(),
        ErrorKind::WouldBlock
    );

    let found = Findings::with(&dir, "[storage]\nbyte_max = 5\n[mqtt]\nacl_file = 7\n");
    let line = found.line(
        "fail",
        "configuration",
        ":2: unknown key storage.byte_max (and 1 more)",
    );
    assert_contains(
        line["fix"].as_str().unwrap(),
        "did you mean storage.bytes_max?",
    );
    found.line("ok", "data folder", "can use");
    assert_eq!(found.failures(), ["configuration"]);
}

/// A broker that takes the user name for the client id would throw the gateway out.
#[test]
fn an_mqtt_broker_is_called_only_while_the_gateway_is_stopped() {
    let (top, broker) = (scratch(), Gateway::fresh());
    let dir = top.path().join("data");
    let uplink = format!(
        "[[uplink]]\nname = \"cloud\"\nmqtt = \"mqtt://{}\"\n",
        broker.mqtt()
    );
    let gateway = Setup::on(&dir).config(&uplink).start();
    wait_until("the uplink connects", SOON, || {
        gateway.status()["uplinks"][0]["forward"]["reachable"] == true
    });
    Findings::of(&dir, &[]).line("ok", "uplink", "cloud: connected");
    let was_called = || broker.command("clients --gone").contains("-check");
    assert!(!was_called());
    gateway.stop();
    Findings::with(&dir, &format!("{NO_PORTS}{uplink}")).line("ok", "uplink", "at-least-once");
    wait_until("the broker saw the check", SOON, was_called);
}

#[test]
fn long_it_ends_within_20_s_whatever_hangs() {
    let top = scratch();
    let (dir, pipe) = (top.path().join("data"), top.path().join("pipe"));
    let gateway = Gateway::start(&dir);
    gateway.signal(Signal::STOP);
    tools::output_of("mkfifo", &["-m", "600", pipe.to_str().unwrap()]);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let text = format!(
        "[mqtt]\nacl_file = {pipe:?}\n[central]\nbootstrap = [\"{}\"]\n",
        silent.local_addr().unwrap()
    );
    let (file, bundle) = (
        top.path().join("hangs.toml"),
        top.path().join("bundle.tar.gz"),
    );
    fs::write(&file, text).unwrap();
    let begun = Instant::now();
    let [file, bundle_flag, pipe] = [&file, &bundle, &pipe].map(|it| it.to_str().unwrap());
    let (found, unread) = std::thread::scope(|scope| {
        let unread = scope.spawn(|| Findings::of(&dir, &["--config", pipe]));
        let found = Findings::of(&dir, &["--config", file, "--bundle", bundle_flag]);
        (found, unread.join().unwrap())
    });
    let took = begun.elapsed();
    assert!(took < Duration::from_secs(20), "{took:?}");
    found.line("fail", "gateway", "it hangs");
    found.line("fail", "files", "hangs");
    found.line("fail", "uplink", "central: ");
    found.line("ok", "data folder", "can use");
    unread.line("fail", "configuration", "hangs");
    assert!(bundle.exists());
    test_support::proved!(
        "doctor ends after {took:.1?} with a gateway, files and central that hang"
    );
}

#[test]
fn a_webhook_that_knows_no_head_is_a_warning_until_it_has_taken_a_message() {
    use test_support::http_server::{Response, serve};
    let hook = serve(|request| Response::of(if request.method == "POST" { 200 } else { 404 }));
    let dir = scratch();
    let uplink = format!("[[uplink]]\nname = 'hook'\nhttp = 'http://{hook}/in'");
    let gateway = Setup::on(dir.path()).config(&uplink).start();
    Findings::of(dir.path(), &[]).line("warn", "uplink", "HEAD gets");
    gateway.command("publish a/b 1");
    wait_until("the message is delivered", SOON, || {
        gateway.status()["uplinks"][0]["forward"]["forwarded"] == 1
    });
    Findings::of(dir.path(), &[]).line("ok", "uplink", "hook");
}
