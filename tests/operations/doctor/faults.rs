//! Ten faults of real sites, each named by one line of `doctor` and by an alarm on the Overview.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;
use test_support::clock::{Clocks, wall_ms};
use test_support::gateway::{Gateway, Setup, certificate_lines, make_certificates};
use test_support::gateways::{Network, both_vote, raises};
use test_support::mqtt::{Hello, SOON};
use test_support::process::Process;
use test_support::sensor::serial_line;
use test_support::small_disk::SmallDisk;
use test_support::{assert_contains, proved, reserved_address, scratch, tools, wait_until};

use super::{Findings, follow};
use crate::dashboard::{link, overview_alarms};

/// The outcome, the check and words of a fault's line, and the code and words of its alarm.
type Fault = [&'static str; 5];

const AT_THE_PLANT: [Fault; 7] = [
    [
        "fail",
        "uplink",
        "central: login",
        "central.auth",
        "authentication refused",
    ],
    [
        "fail",
        "uplink",
        "cloud",
        "central.unreachable",
        "uplink cloud",
    ],
    [
        "warn",
        "certificate",
        "expires soon",
        "mqtt.certificate",
        "the certificate expires on",
    ],
    [
        "fail",
        "serial",
        "/dev/serial/by-id/gone does not exist",
        "device.port",
        "does not exist",
    ],
    [
        "fail",
        "serial",
        "is in use by sleep",
        "device.port",
        "locked by another program",
    ],
    ["fail", "files", "acl:2:", "accounts.file", "acl:2:"],
    [
        "fail",
        "configuration",
        "unknown key log.levl",
        "config.rejected",
        "log.levl",
    ],
];

const IN_THE_FIELD: [Fault; 2] = [
    [
        "fail",
        "room",
        "the filesystem is full",
        "storage.full",
        "the filesystem is full",
    ],
    [
        "fail",
        "clock",
        "it shows 1970-",
        "clock.unsynced",
        "it shows 1970-",
    ],
];

const IN_THE_PAIR: [Fault; 1] = [["fail", "referee", "no answer", "site.referee", "no answer"]];

#[test]
fn ten_faults_are_each_named_in_one_line_and_on_the_overview() {
    // The alarm of the referee takes 20 s, so it comes first and is looked at last.
    let network = Network::new();
    let referee = network.referee();
    let settings = format!("referee = \"{}\"\n", referee.address);
    let (first, second) = network.pair(&settings);
    both_vote(&first);
    Findings::of(&network.data(2), &[]).line("ok", "referee", "it answers");
    drop((referee, second));
    let second = network.start(2, &settings);

    let (top, disk) = (scratch(), SmallDisk::mount(48));
    let plant = Plant::start(top.path());
    let field = in_the_field(&disk, top.path());
    let all = [
        (&plant.gateway, plant.dir.clone(), &AT_THE_PLANT[..]),
        (&field, disk.at.join("data"), &IN_THE_FIELD),
        (&second, network.data(2), &IN_THE_PAIR),
    ];
    for (gateway, dir, faults) in &all {
        is_named(gateway, dir, faults);
    }
    let urls = all.iter().map(|it| link(it.0));
    let overviews = overview_alarms(&urls.collect::<Vec<_>>());
    for ((.., faults), shown) in all.iter().zip(overviews) {
        for [.., code, words] in *faults {
            // The page begins a message with a capital.
            let has = |line: &&String| line.contains(code) && line.contains(&words[1..]);
            let lines = shown.iter().filter(has);
            assert_eq!(lines.count(), 1, "{code} in {shown:#?}");
        }
    }
    proved!("ten planted faults: each has one line of doctor, and one on the Overview");
}

/// Each fault has its alarm and one line that stands for that alarm, and nothing else fails.
fn is_named(gateway: &Gateway, dir: &Path, faults: &[Fault]) {
    for [.., code, words] in faults {
        raises(gateway, code);
        wait_until(words, SOON, || {
            let status = gateway.status();
            let mut alarms = status["alarms"].as_array().unwrap().iter();
            alarms.any(|it| it["code"] == *code && it["message"].to_string().contains(words))
        });
    }
    let found = Findings::of(dir, &[]);
    for [outcome, check, words, code, _] in faults {
        assert_eq!(
            found.line(outcome, check, words)["alarms"][0],
            *code,
            "{found}"
        );
    }
    // The small disk is in memory on a machine without loop devices.
    let failures = found
        .failures()
        .into_iter()
        .filter(|check| *check != "filesystem");
    let planted = faults.iter().filter(|fault| fault[0] == "fail");
    assert_eq!(failures.count(), planted.count(), "{found}");
}

/// A gateway with seven faults, and all that has to stay alive for them.
struct Plant {
    gateway: Gateway,
    dir: PathBuf,
    _others: (Gateway, Process, File),
}

impl Plant {
    fn start(top: &Path) -> Plant {
        let (dir, central) = (top.join("data"), Gateway::fresh());
        central.add_user("edge", "");
        let [file, password, rules] = ["gateway.toml", "password", "acl"].map(|it| top.join(it));
        fs::write(&password, "the password of last year").unwrap();
        fs::set_permissions(&password, Permissions::from_mode(0o600)).unwrap();
        fs::write(&rules, "user press\ntopik write plant/#\n").unwrap();
        let (line, port) = serial_line();
        let holder = Process::start(Command::new("flock").args(["-F", &port, "sleep", "600"]));
        let name = format!("/proc/{}/comm", holder.pid());
        wait_until("the lock", SOON, || {
            fs::read_to_string(&name).unwrap() == "sleep\n"
        });
        let clock = near_the_end_of_a_certificate(&dir);
        let text = format!(
            "[mqtt]\nacl_file = {rules:?}\n[[mqtt.listener]]\naddress = \"127.0.0.1:0\"\n{}\
             [[kafka.listener]]\naddress = \"\"\n\
             [[device.serial]]\npath = \"/dev/serial/by-id/gone\"\n\
             [[device.serial]]\npath = \"{port}\"\n\
             [central]\nbootstrap = [\"{}\"]\n[central.sasl]\nmechanism = \"PLAIN\"\n\
             user = \"edge\"\npassword_file = {password:?}\n\
             [[uplink]]\nname = \"cloud\"\nmqtt = \"mqtt://{}\"\n",
            certificate_lines(&dir),
            central.kafka_address(),
            reserved_address(),
        );
        fs::write(&file, &text).unwrap();
        let flags = ["--config", file.to_str().unwrap()];
        let gateway = Setup::on(&dir)
            .usual_ports()
            .args(&flags)
            .clock(&clock)
            .start();
        gateway.command("publish plant/press1/temp 71.3");
        fs::write(&file, text + "[log]\nlevl = \"debug\"\n").unwrap();
        gateway.signal(Signal::HUP);
        let _others = (central, holder, line);
        Plant {
            gateway,
            dir,
            _others,
        }
    }
}

/// Makes a certificate, and a clock that shows the tenth day before its end.
fn near_the_end_of_a_certificate(dir: &Path) -> Clocks {
    let made = test_support::gateway::ask_on(dir, &["certificate", "--json"]);
    let made: serde_json::Value = serde_json::from_str(&made).unwrap();
    let day = format!("{} -10 days", made["until"].as_str().unwrap());
    let seconds: i64 = tools::output_of("date", &["-u", "+%s", "-d", &day])
        .trim()
        .parse()
        .unwrap();
    assert!(seconds * 1000 > wall_ms());
    Clocks::showing(&dir.with_extension("clock"), seconds * 1000)
}

/// A gateway without a clock, whose disk another program has filled.
fn in_the_field(disk: &SmallDisk, top: &Path) -> Gateway {
    let clock = Clocks::showing(&top.join("1970"), 86_400_000);
    let setup = Setup::on(&disk.at.join("data")).config("[storage]\nslice_bytes = \"1MiB\"");
    let gateway = setup.clock(&clock).start();
    let mut device = gateway.connect(&Hello::v5("press"));
    device.publish_acked("plant/press1/temp", b"71.3");
    disk.fill_up_to(100_000);
    device.publish("plant/press1/temp", b"71.4", 1, false);
    gateway
}

#[test]
fn the_remedy_for_a_certificate_with_a_missing_name_works_as_printed() {
    let top = scratch();
    let dir = top.path().join("my data");
    make_certificates(&dir, &[]);
    let text = format!(
        "[[mqtt.listener]]\naddress = \"127.0.0.1:0\"\n[admin]\nhttp = \"\"\n[[kafka.listener]]\n\
         address = \"127.0.0.1:0\"\nadvertised = \"gw7.example.com:9093\"\n{}",
        certificate_lines(&dir)
    );
    follow(Findings::with(&dir, &text).line("warn", "certificate", "lacks the advertised"));
    let found = Findings::with(&dir, &text);
    let line = found.line("ok", "certificate", "is valid until");
    assert_contains(line["detail"].as_str().unwrap(), "gw7.example.com");
}
