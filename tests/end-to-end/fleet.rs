//! What the office sees in `fleet`: devices, differing settings and the texts of alarms.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};
use test_support::clock::wall_ms;
use test_support::gateway::{Gateway, Setup, get, program};
use test_support::http_server::{self, Response};
use test_support::mqtt::Hello;
use test_support::process::Process;
use test_support::{assert_contains, assert_contains_all, eventually, reserved_address, scratch};

const TIME: Duration = Duration::from_secs(60);

/// What a gateway of version 0.7 has sent.
const RECORD_OF_0_7: &str = concat!(
    r#"{"name":"old","run":"5f0c21aa","version":"0.7.0","time_ms":1798434000123,"interval_s":300,"#,
    r#""verdict":"degraded","alarms":["central.unreachable"],"alarm_count":1,"waiting":1,"#,
    r#""oldest_s":3,"lost":0,"expired":0,"perhaps_twice":0,"month_bytes":1742}"#
);

/// A gateway that stands in for central, and the flags with which `fleet` reads from it.
struct Office {
    central: Gateway,
    flags: [String; 2],
    folder: tempfile::TempDir,
}

impl Office {
    fn with_kafka() -> Office {
        let central = Gateway::fresh();
        let flags = ["--central".into(), central.kafka_address().to_string()];
        let folder = scratch();
        Office {
            central,
            flags,
            folder,
        }
    }

    /// An office at whose MQTT broker these records are retained.
    fn with_records(records: &[&str]) -> Office {
        let mut office = Office::with_kafka();
        office.flags = [
            "--uplink".into(),
            format!("mqtt://{}", office.central.mqtt()),
        ];
        let mut client = office.central.connect(&Hello::v5("sites"));
        for (number, record) in records.iter().enumerate() {
            client.retain_acked(&format!("edge-status/{number}"), record.as_bytes());
        }
        office
    }

    /// Writes the file of a site. `more` continues the section `[central]`.
    fn write(&self, name: &str, more: &str) -> PathBuf {
        let (file, central) = (self.folder.path().join(name), &self.flags[1]);
        let text = format!(
            "[site]\nname = '{name}'\n[admin]\nhttp = ''\n[[mqtt.listener]]\n\
             address = '127.0.0.1:0'\n[[kafka.listener]]\naddress = '127.0.0.1:0'\n\
             [central]\nbootstrap = ['{central}']\nstatus_interval_s = 2\n{more}"
        );
        fs::write(&file, text).unwrap();
        file
    }

    fn start(&self, name: &str, more: &str) -> Gateway {
        Setup::fresh().file(&self.write(name, more)).start()
    }

    /// The exit code and all that `fleet` prints.
    fn fleet(&self, flags: &[&str]) -> (i32, String) {
        let mut fleet = program();
        let out = fleet
            .arg("fleet")
            .args(&self.flags)
            .args(flags)
            .output()
            .unwrap();
        let text = String::from_utf8([out.stdout, out.stderr].concat()).unwrap();
        (out.status.code().unwrap(), text)
    }

    /// Waits until a field of a gateway has this value, and returns the gateway's JSON.
    #[track_caller]
    fn sees(&self, name: &str, field: &str, value: &Value) -> Value {
        eventually(&format!("{field} of {name} is {value}"), TIME, || {
            let row: Value = self.fleet(&["--show", name, "--json"]).1.parse().ok()?;
            (row[field] == *value).then_some(row)
        })
    }

    /// The page and the metrics.
    fn served(&self) -> [String; 2] {
        let address = reserved_address();
        let listen = ["fleet", "--listen", &address.to_string()];
        let _server = Process::start(program().args(listen).args(&self.flags));
        let metrics = eventually("metrics", TIME, || {
            get(address, "/metrics").ok().filter(|it| it.0 == 200)
        });
        [get(address, "/").unwrap().1, metrics.1]
    }
}

#[test]
fn devices_and_differing_settings_show_and_change_no_state() {
    let office = Office::with_kafka();
    let [a, _b, c] = ["a", "b", "c"].map(|name| office.start(name, ""));
    let pumps = ["p1", "p2"].map(|id| a.connect(&Hello::v5(id)));
    let usual = office.sees("a", "devices", &json!(2))["settings"].clone();
    office.sees("b", "settings", &usual);
    office.sees("c", "settings", &usual);

    office.write("c", "[mqtt]\nwill_after_s = 7");
    c.command("reload");
    let changed = office.sees("c", "settings_differ", &json!(true));
    let digest = changed["settings"].as_str().unwrap();
    let (code, list) = office.fleet(&[]);
    assert_eq!((code, list.matches("differs").count()), (0, 1), "{list}");
    let (summary, mark) = (
        "3 ok. The settings of 1 gateway differ.",
        format!("{digest} differs"),
    );
    assert_contains_all(&list, &[summary, "DEVICES", &mark]);
    let [page, metrics] = office.served();
    assert_contains_all(&page, &["All is well", summary, "Devices", &mark]);
    let series = [
        r#"edge_fleet_devices{gateway="a"} 2"#,
        r#"edge_fleet_settings_differ{gateway="a"} 0"#,
        r#"edge_fleet_settings_differ{gateway="c"} 1"#,
        &format!(r#"edge_fleet_settings{{gateway="c",digest="{digest}"}} 1"#),
    ];
    assert_contains_all(&metrics, &series);

    drop(pumps);
    office.sees("a", "devices", &json!(0));
    assert_eq!(office.fleet(&["--show", "a"]).0, 0);
}

#[test]
fn the_digest_is_that_of_the_settings_in_force() {
    let office = Office::with_kafka();
    let site = office.start("a", "");
    let before = office.sees("a", "state", &json!("ok"))["settings"].clone();
    assert!(before.is_string());
    for (edit, alarm) in [
        ("password = 'hunter2'", "config.rejected"),
        ("[storage]\nslice_bytes = '8MiB'", "config.pending"),
    ] {
        office.write("a", edit);
        site.run(&["reload"]);
        let row = office.sees("a", "alarms", &json!([alarm]));
        assert_eq!(row["settings"], before);
        assert!(!row.to_string().contains("hunter2"), "{row}");
    }
    let (code, shown) = office.fleet(&["--show", "a"]);
    assert_eq!(code, 1);
    assert_contains_all(
        &shown,
        &["restart: storage.slice_bytes", "restart the gateway"],
    );
}

#[test]
fn the_text_of_an_alarm_has_no_payload_and_no_secret() {
    let office = Office::with_kafka();
    let hook = http_server::serve(|request| match request.text() {
        text if text.contains("1234-pin") => Response(400, "", text.into()),
        _ => Response::of(200),
    });
    let site = office.start(
        "a",
        &format!(
            "[[uplink]]\nname = 'hook'\nhttp = 'http://{hook}/a-secret-path'\nlinger_ms = 0\n\
             [[uplink]]\nname = 'cloud'\nkafka = '{}'\nsasl.mechanism = 'OAUTHBEARER'\n\
             sasl.token_command = ['sh', '-c', 'echo $((1234 * 2))-token >&2; exit 3']",
            office.central.kafka_address()
        ),
    );
    site.command("publish plant/door 1234-pin");
    let has_text_of = |code: &str, private: &str, public: &str| {
        let own = eventually(code, TIME, || site.alarm(code));
        assert_contains(&own.to_string(), private);
        eventually(&format!("the text of {code}"), TIME, || {
            let row = office.fleet(&["--show", "a", "--json"]).1;
            row.contains(public).then_some(())
        });
    };
    has_text_of("central.degraded", "1234-pin", "400 Bad Request [left out]");
    has_text_of("central.auth", "2468-token", "from the command [left out]");
    site.command("publish plant/door open");
    has_text_of("letters.unseen", "1234-pin", "_dead_letter [left out]");
    for record in office.central.values("edge-status") {
        let private = ["1234-pin", "2468-token", "secret-path"];
        assert!(!private.iter().any(|it| record.contains(it)), "{record}");
        assert!(record.len() < 1500, "{record}");
    }
}

#[test]
fn a_record_of_0_7_has_no_devices_and_does_not_differ() {
    let now = wall_ms().to_string();
    let old = RECORD_OF_0_7.replace("1798434000123", &now);
    let new = json!({"name": "new", "time_ms": wall_ms(), "interval_s": 300, "settings": "1"});
    let office = Office::with_records(&[&old, &new.to_string()]);
    assert_contains(&office.fleet(&[]).1, "2 gateways: 1 degraded, 1 ok.\n");
    let (code, shown) = office.fleet(&["--show", "old"]);
    assert_eq!(code, 1);
    let parts = [
        "0.7.0",
        "not reported",
        "central.unreachable",
        "status at the site",
    ];
    assert_contains_all(&shown, &parts);
    assert_eq!(office.fleet(&["--show", "new"]).0, 0);
    assert_contains(&office.fleet(&["--show", "olt"]).1, "did you mean old?");
    assert_contains(&office.fleet(&["--show", "x", "--expect", "x"]).1, "never");
    let [_, metrics] = office.served();
    assert_contains(&metrics, r#"edge_fleet_waiting_records{gateway="old"} 1"#);
    for name in ["devices", "settings_differ"] {
        let series = format!(r#"edge_fleet_{name}{{gateway="old"}}"#);
        assert!(!metrics.contains(&series), "{metrics}");
    }
}

#[test]
fn texts_from_a_site_stay_text() {
    let text = format!(
        "<b>\u{1b}[2J\u{9b}\u{202e}\"\\\nState ok{}",
        "x".repeat(400)
    );
    let record = json!({
        "name": "a", "version": text, "settings": text, "alarms": [text], "devices": u64::MAX,
        "alarm_texts": [
            {"code": text, "message": text, "fix": text},
            {"code": "storage.full", "message": text, "fix": text},
        ],
        "interval_s": u64::MAX,
    });
    let office = Office::with_records(&[&record.to_string()]);
    let [list, shown, json] =
        [&[][..], &["--show", "a"], &["--show", "a", "--json"]].map(|it| office.fleet(it).1);
    let [page, metrics] = office.served();
    for output in [&list, &shown, &json, &page, &metrics] {
        assert_contains(output, "[2J");
        assert!(
            !output.contains(['\u{1b}', '\u{9b}', '\u{202e}']),
            "{output}"
        );
        assert!(!output.contains("\nState ok"), "{output}");
    }
    assert!(!page.contains("<b>"), "{page}");
    assert_eq!(page.matches("&lt;b>").count(), 7, "{page}");
    assert_contains(
        &metrics,
        r#"digest="<b>\\u{1b}[2J\\u{9b}\\u{202e}\"\\\\nState"#,
    );
    assert!(list.lines().all(|line| line.len() < 300), "{list}");
    assert!(
        shown.lines().all(|line| line.chars().count() <= 100),
        "{shown}"
    );
    assert_eq!(
        json.parse::<Value>().unwrap()["alarm_texts"],
        record["alarm_texts"]
    );
}
