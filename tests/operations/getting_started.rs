//! Getting started, block by block, with the sensor and the browser in a second network namespace.
//!
//! Variables move root's file and data folder into a scratch folder, so `sudo` is dropped. The
//! tested program stands in for the install, and the group `package` runs the block for systemd.

use std::fs;
use std::path::Path;

use serde_json::json;
use test_support::gateway::{Setup, ask_on, program};
use test_support::lan::{CLIENTS, Lan};
use test_support::process::{Process, TIMEOUT};
use test_support::{assert_contains, assert_contains_all, proved, scratch, wait_until};

use crate::dashboard::browser;

const PAGE: &str = include_str!("../../docs/getting-started.md");
const GATEWAY: u8 = 1;
const HUB: u8 = 2;

fn blocks(language: &str) -> Vec<&'static str> {
    let fenced = PAGE.split("```").skip(1).step_by(2);
    fenced
        .filter_map(|it| it.strip_prefix(language))
        .map(str::trim)
        .collect()
}

/// A person who types the page, with their own addresses and password.
struct Reader<'a> {
    lan: &'a Lan,
    home: &'a Path,
    password: String,
}

impl Reader<'_> {
    fn filled(&self, text: &str) -> String {
        text.replace("192.168.1.20", &Lan::address(GATEWAY).to_string())
            .replace("hub.example.com", &Lan::address(HUB).to_string())
            .replace("-P PASSWORD", &format!("-P {}", self.password))
            .replace("\"PASSWORD\"", &format!("{:?}", self.password))
            .replace("/etc/edge-broker", self.home.to_str().unwrap())
            .replace("sudo ", "")
    }

    fn types(&self, place: u8, block: &str) -> Process {
        let mut shell = self.lan.command(place, "bash");
        shell
            .args(["-ec", &self.filled(block)])
            .current_dir(self.home);
        let path = std::env::var("PATH").unwrap();
        shell.env("PATH", format!("{}:{path}", self.home.display()));
        shell.env("EDGE_BROKER_CONFIG", self.home.join("edge-broker.toml"));
        Process::merged(shell.env("STATE_DIRECTORY", self.home.join("data")))
    }

    fn serves(&self, block: &str) -> Process {
        let mut gateway = self.types(GATEWAY, &format!("exec {block}"));
        gateway.until("its start", |said| said.concat().find("ready in"));
        gateway
    }

    /// Runs the file that the block copies to a board.
    fn flashes(&self, block: &str) -> Process {
        let file = block.split(' ').find(|it| it.ends_with(".py")).unwrap();
        let code = self.filled(&fs::read_to_string(Path::new("..").join(file)).unwrap());
        let mut board = self.lan.command(CLIENTS, "python3");
        board.args(["-Buc", &code.replace("INTERVAL_S = 10", "INTERVAL_S = 2")]);
        Process::merged(board.env("PYTHONPATH", "../tests/operations/getting_started"))
    }
}

#[test]
fn the_page_leads_from_the_program_to_a_sensor_on_the_dashboard_of_another_machine() {
    let [_install, init, serve, publish, flash, forward, _boot] = blocks("sh")[..] else {
        panic!("the page has other steps");
    };
    let (lan, folder) = (&Lan::new(2), scratch());
    let (home, password) = (folder.path(), String::new());
    std::os::unix::fs::symlink(program().get_program(), home.join("edge-broker")).unwrap();
    let mut reader = Reader {
        lan,
        home,
        password,
    };

    let on_terminal = format!("printf '\\n\\n\\n\\n' | script -qec '{init}' /dev/null");
    let said = reader.types(GATEWAY, &on_terminal).finish().join("\n");
    assert_eq!(said.matches("] ").count(), 4, "{said}");
    let after = |words: &str| {
        said.split_once(words)
            .expect(&said)
            .1
            .lines()
            .next()
            .unwrap()
    };
    reader.password = after("user sensor, password ").to_owned();
    for line in reader
        .filled(&[blocks("text")[0], serve, publish].join("\n"))
        .lines()
    {
        assert_contains(&said, line.trim_end_matches('…'));
    }
    let gateway = reader.serves(serve);
    reader.types(CLIENTS, publish).finish();
    for stranger in [
        "pub -t a -m 1",
        "sub -t '#' -W 20",
        "sub -t '#' -W 20 -u sensor -P guess",
    ] {
        let line = format!("! mosquitto_{stranger} -h 192.168.1.20");
        assert_contains(
            &reader.types(CLIENTS, &line).finish().concat(),
            "Connection Refused",
        );
    }

    let mut sensor = reader.flashes(flash);
    sensor.until("a reading", |said| said.concat().find("sent 23.2"));
    let input = json!({ "url": after("Dashboard  "), "password": after("user admin, password ") });
    lan.run_at(CLIENTS, || browser::run("first_reading.js", &input));

    let hub = Setup::fresh().usual_ports().under(&lan.at(HUB));
    let hub = hub.args(&["--mqtt", ":1883", "--allow-anonymous"]).start();
    reader.types(GATEWAY, forward).finish();
    wait_until("a reading at the hub", TIMEOUT, || {
        hub.command("tail # -e").contains("kitchen/temp q1 23.2")
    });

    gateway.terminate();
    sensor.until("the outage", |said| said.concat().find("reconnecting"));
    let _gateway = reader.serves(serve);
    sensor.until("a reading after it", |said| said.last()?.find("sent"));
    let retained = || ask_on(&home.join("data"), &["retained", "home/#"]);
    assert_contains_all(&retained(), &["home/kitchen/status", "online"]);
    drop(sensor);
    wait_until("the will", TIMEOUT, || retained().contains("offline"));
    proved!("three commands bring a reading from another machine onto the dashboard there");
}
