//! Certificates and tokens of uplinks that end soon. No server answers: the files alone tell it.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use test_support::clock::{Clocks, DAY, wall_ms};
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::raises;
use test_support::{assert_contains, eventually, reserved_address, scratch, wait_until};

const TIME: Duration = Duration::from_secs(60);
const ALARM: &str = "uplink.certificate";

fn in_days(days: u64) -> u64 {
    wall_ms() as u64 / 1000 + days * DAY.as_secs()
}

fn private(path: PathBuf, text: &str) -> PathBuf {
    fs::write(&path, text).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    path
}

fn certificate(key: &KeyPair, end_s: u64) -> String {
    let mut params = CertificateParams::new(["gateway".to_owned()]).unwrap();
    params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(end_s);
    params.self_signed(key).unwrap().pem()
}

/// Writes the files of an uplink, whose certificates end at these times, and gives its TLS keys.
fn tls(dir: &Path, name: &str, chain: &[u64], authorities: &[u64]) -> String {
    let key = KeyPair::generate().unwrap();
    let file = |ending: &str, text: &str| private(dir.join(format!("{name}.{ending}")), text);
    let pem = |ends: &[u64]| String::from_iter(ends.iter().map(|end| certificate(&key, *end)));
    format!(
        "cert_file = {:?}\nkey_file = {:?}\nca_file = {:?}\n",
        file("crt", &pem(chain)),
        file("key", &key.serialize_pem()),
        file("ca", &pem(authorities))
    )
}

fn mqtt_uplink(name: &str, rest: &str) -> String {
    let address = reserved_address();
    format!("[[uplink]]\nname = '{name}'\nmqtt = ['mqtts://{address}']\n{rest}")
}

/// The keys that the alarms name, once there are so many.
fn named(gateway: &Gateway, count: usize) -> Vec<String> {
    eventually("the alarms", TIME, || {
        let status = gateway.status();
        let alarms = status["alarms"].as_array()?.iter();
        let texts = alarms.filter(|it| it["code"] == ALARM);
        let words = texts.flat_map(|it| it["message"].as_str().unwrap().split(' '));
        let keys = words.filter(|word| word.ends_with("_file"));
        let mut keys: Vec<String> = keys.map(String::from).collect();
        keys.sort();
        (keys.len() == count).then_some(keys)
    })
}

#[test]
fn a_certificate_that_ends_soon_is_an_alarm_and_a_metric_until_it_is_renewed() {
    let (dir, soon, late) = (scratch(), in_days(3), in_days(300));
    let of = |name, chain: &[u64], authorities: &[u64]| {
        let keys = tls(dir.path(), name, chain, authorities);
        mqtt_uplink(name, &format!("[uplink.tls]\n{keys}"))
    };
    let central = tls(dir.path(), "central", &[soon], &[late]);
    let gateway = Setup::fresh()
        .central(&reserved_address().to_string())
        .config(&format!("[central.tls]\nenabled = true\n{central}"))
        .config(&of("own", &[soon], &[late]))
        .config(&of("issuer", &[late, soon], &[late]))
        .config(&of("authority", &[late], &[soon]))
        .config(&of("rotated", &[late], &[soon, late]))
        .start();
    let keys = [
        "central.tls.cert_file",
        "uplink.authority.tls.ca_file",
        "uplink.issuer.tls.cert_file",
        "uplink.own.tls.cert_file",
    ];
    assert_eq!(named(&gateway, 4), keys);
    let metrics = gateway.get("/metrics").1;
    for (name, end_s) in [("central", soon), ("own", soon), ("rotated", late)] {
        let labels = format!("uplink=\"{name}\",key=\"tls.cert_file\"");
        let line = format!("edge_uplink_certificate_end_seconds{{{labels}}} {end_s}");
        assert_contains(&metrics, &line);
    }
    tls(dir.path(), "central", &[late], &[late]);
    assert_eq!(named(&gateway, 3), keys[1..]);
}

#[test]
fn a_short_lived_certificate_is_an_alarm_only_in_the_last_quarter_of_its_life() {
    let (dir, key) = (scratch(), KeyPair::generate().unwrap());
    let key_file = private(dir.path().join("key"), &key.serialize_pem());
    // Both certificates last 45 days, a quarter of which is 11.25 days.
    let sections = |name: &str, days_left: u64| {
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(in_days(days_left));
        params.not_before = params.not_after - 45 * DAY;
        let pem = params.self_signed(&key).unwrap().pem();
        let cert_file = private(dir.path().join(name), &pem);
        let files = format!("cert_file = {cert_file:?}\nkey_file = {key_file:?}\n");
        let address = reserved_address();
        let listener = format!("[[mqtt.listener]]\naddress = '{address}'\n{files}");
        let uplink = mqtt_uplink(name, &format!("[uplink.tls]\n{files}"));
        (listener + &uplink, address.to_string())
    };
    let (early, _) = sections("early", 12);
    let (late, late_address) = sections("late", 11);
    let clock = Clocks::showing(&dir.path().join("clock"), wall_ms());
    let plain = "[[mqtt.listener]]\naddress = '127.0.0.1:0'\n";
    let setup = Setup::fresh().listeners(plain).config(&early).config(&late);
    let gateway = setup.clock(&clock).start();
    assert_eq!(named(&gateway, 1), ["uplink.late.tls.cert_file"]);
    let status = gateway.status();
    let alarms = status["alarms"].as_array().unwrap().iter();
    let alarms = Vec::from_iter(alarms.filter(|it| it["code"] == "mqtt.certificate"));
    assert_eq!(alarms.len(), 1, "{alarms:?}");
    assert_contains(alarms[0]["message"].as_str().unwrap(), &late_address);
}

#[test]
fn a_token_is_an_alarm_in_the_last_tenth_of_its_life() {
    let dir = scratch();
    let token = format!("SharedAccessSignature sr=hub&sig=c2ln&se={}", in_days(20));
    let file = private(dir.path().join("token"), &token);
    let clock = Clocks::showing(&dir.path().join("clock"), wall_ms());
    let uplink = mqtt_uplink("hub", &format!("user = 'a'\npassword_file = {file:?}"));
    let gateway = Setup::fresh().config(&uplink).clock(&clock).start();
    wait_until("the metric", TIME, || {
        gateway.get("/metrics").1.contains("key=\"password_file\"")
    });
    assert_eq!(gateway.alarm(ALARM), None);
    clock.step(19 * DAY.as_millis() as i64);
    let alarm = raises(&gateway, ALARM).to_string();
    assert_contains(&alarm, "uplink.hub.password_file ends at");
}
