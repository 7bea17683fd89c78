//! Certificates as people have them, made by the usual commands of OpenSSL, with Mosquitto, its
//! clients, kcat and `openssl s_client` on the other side.

use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use tempfile::TempDir;
use test_support::gateway::{Gateway, Setup, ask_on, command_on, import_mosquitto, program};
use test_support::mosquitto::Mosquitto;
use test_support::mqtt::SOON;
use test_support::{assert_contains, assert_contains_all, eventually, reserved_address, scratch};

const TIMEOUT: Duration = Duration::from_secs(20);
const EC: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
const NAMED: &str = "subjectAltName=DNS:localhost";
const OWN: &str = "cert_file = \"HERE/server.crt\"\nkey_file = \"HERE/server.key\"\n";

/// A folder with the authority `ca`. `HERE` stands for it in all texts.
struct Plant(TempDir);

impl Plant {
    fn new(key: &str) -> Plant {
        let plant = Plant(scratch());
        plant.self_signed("ca", "plant", key);
        plant
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    fn fill(&self, text: &str) -> String {
        text.replace("HERE", self.0.path().to_str().unwrap())
    }

    fn run(&self, line: &str) -> Output {
        let mut command = Command::new("timeout");
        command.arg("30").args(line.split_whitespace());
        command
            .current_dir(&self.0)
            .stdin(Stdio::null())
            .output()
            .unwrap()
    }

    #[track_caller]
    fn succeed(&self, line: &str) -> String {
        let out = self.run(line);
        assert!(out.status.success(), "{line}: {}", said(&out));
        said(&out)
    }

    fn self_signed(&self, file: &str, name: &str, key: &str) {
        self.succeed(&format!(
            "openssl req -x509 -days 365 -newkey {key} -nodes -subj /CN={name} \
             -keyout {file}.key -out {file}.crt"
        ));
    }

    /// Signs a certificate as `man mosquitto-tls` does. Without an extension it is of version 1.
    fn issue(&self, file: &str, name: &str, by: &str, key: &str, extension: &str) {
        self.succeed(&format!(
            "openssl req -newkey {key} -nodes -subj /CN={name} -keyout {file}.key -out request"
        ));
        fs::write(self.path("extension"), extension).unwrap();
        // From 3.2 on, OpenSSL has to be asked for version 1.
        let how = match extension {
            "" if self.succeed("openssl req -help").contains("-x509v1") => {
                "req -x509v1 -config /dev/null"
            }
            "" => "x509 -req -CAcreateserial",
            _ => "x509 -req -CAcreateserial -extfile extension",
        };
        self.succeed(&format!(
            "openssl {how} -in request -CA {by}.crt -CAkey {by}.key -days 365 -out {file}.crt"
        ));
    }

    /// A gateway with a plain MQTT listener, and one with TLS for each of these texts.
    fn serve(&self, listeners: &[&str], rest: &str) -> Gateway {
        let head = "[[mqtt.listener]]\naddress = \"127.0.0.1:0\"\n";
        let more: String = listeners
            .iter()
            .map(|it| format!("{head}{OWN}{it}\n"))
            .collect();
        Setup::fresh()
            .listeners(&self.fill(&format!("{head}{more}{rest}")))
            .start()
    }

    /// Whether `mosquitto_pub` gets a message through, trusting only the root.
    fn publishes(&self, to: SocketAddr, flags: &str) -> bool {
        let (port, rest) = (to.port(), "--cafile ca.crt -q 1 -t a -m 1");
        let out = self.run(&format!(
            "mosquitto_pub -h localhost -p {port} {rest} {flags}"
        ));
        out.status.success()
    }

    /// The size of the largest record that `s_client` gets in its handshake.
    fn largest_record(&self, from: SocketAddr, flags: &str) -> usize {
        let line = format!("openssl s_client -connect {from} -msg -verify_return_error {flags}");
        let text = self.succeed(&line);
        let lines: Vec<&str> = text.lines().collect();
        let is_header = |it: &str| it.starts_with("<<<") && it.contains("RecordHeader");
        let headers = lines.windows(2).filter(|pair| is_header(pair[0]));
        let length = |header: &str| usize::from_str_radix(&header.replace(' ', "")[6..], 16);
        headers
            .map(|pair| 5 + length(pair[1]).unwrap())
            .max()
            .unwrap()
    }

    /// The exit code and the words of `check-config`.
    fn check(&self, config: &str) -> (Option<i32>, String) {
        fs::write(self.path("gateway.toml"), self.fill(config)).unwrap();
        let mut check = program();
        let out = check
            .arg("check-config")
            .arg(self.path("gateway.toml"))
            .output()
            .unwrap();
        (out.status.code(), said(&out))
    }

    /// The words of `central check` about the TLS of an uplink to this server.
    fn dial(&self, port: u16, is_kafka: bool, keys: &str) -> String {
        let head = match is_kafka {
            true => "[central]\nbootstrap = [\"localhost:PORT\"]\n[central.tls]\nenabled = true",
            false => "[[uplink]]\nname = \"hub\"\nmqtt = \"mqtts://localhost:PORT\"\n[uplink.tls]",
        };
        let config = format!("{}\n{keys}", head.replace("PORT", &port.to_string()));
        fs::write(self.path("gateway.toml"), self.fill(&config)).unwrap();
        let mut check = program();
        check
            .args(["central", "check", "--config"])
            .arg(self.path("gateway.toml"));
        said(&check.arg("--data").arg(self.path("data")).output().unwrap())
    }

    fn set_mode(&self, file: &str, mode: u32) {
        fs::set_permissions(self.path(file), Permissions::from_mode(mode)).unwrap();
    }
}

fn said(out: &Output) -> String {
    String::from_utf8_lossy(&[&out.stdout[..], &out.stderr].concat()).into_owned()
}

#[test]
fn version_1_is_served_and_lets_clients_in_where_the_key_says_so() {
    let plant = Plant::new("rsa:2048");
    plant.issue("server", "localhost", "ca", "rsa:2048", "");
    plant.issue("press", "press-7", "ca", "rsa:2048", "");
    plant.self_signed("other", "elsewhere", EC);
    plant.issue("stranger", "press-7", "other", EC, "");
    let strict = "client_ca_file = \"HERE/ca.crt\"\nallow_anonymous = \"no\"\n";
    let legacy = format!("{strict}legacy_certificates = true\n");
    let kafka = format!("[[kafka.listener]]\naddress = \"127.0.0.1:0\"\n{OWN}{legacy}");
    let gateway = plant.serve(&["", strict, &legacy], &kafka);
    let [open, strict, legacy] = [0, 1, 2].map(|nth| gateway.listener("mqtts", nth));
    assert!(plant.publishes(open, ""));
    let press = "--cert press.crt --key press.key";
    assert!(!plant.publishes(strict, press));
    gateway.wait_for_line("version 1: set legacy_certificates = true", TIMEOUT);
    assert!(plant.publishes(legacy, press));
    assert!(!plant.publishes(legacy, "--cert stranger.crt --key stranger.key"));
    gateway.wait_for_line("from no authority in client_ca_file", TIMEOUT);
    plant.largest_record(
        legacy,
        "-tls1_2 -CAfile ca.crt -cert press.crt -key press.key",
    );
    let read = plant.succeed(&format!(
        "kcat -b localhost:{} -C -t mqtt -e -q -X security.protocol=ssl -X ssl.ca.location=ca.crt \
         -X ssl.certificate.location=press.crt -X ssl.key.location=press.key -f %s,",
        gateway.kafka_address().port()
    ));
    assert_contains(&read, "1,1,");
}

#[test]
fn an_uplink_takes_a_broker_with_only_a_common_name_by_a_key_or_a_pin() {
    let plant = Plant::new(EC);
    plant.issue("middle", "hall", "ca", EC, "basicConstraints=CA:true");
    plant.issue("server", "localhost", "ca", EC, "");
    plant.issue("site", "north", "middle", EC, "");
    plant.self_signed("alone", "localhost", EC);
    let both = ["ca.crt", "middle.crt"].map(|file| fs::read(plant.path(file)).unwrap());
    fs::write(plant.path("both.crt"), both.concat()).unwrap();
    let lines = "allow_anonymous true\ncafile HERE/ca.crt\nrequire_certificate true\n\
                 certfile HERE/server.crt\nkeyfile HERE/server.key\n";
    let broker = Mosquitto::without_accounts(plant.0.path(), &plant.fill(lines));
    let dial = |keys: &str| plant.dial(broker.address.port(), false, keys);
    let trusting = "ca_file = \"HERE/both.crt\"\n";
    let hint = "set uplink.hub.tls.legacy_certificates = true";
    assert_contains_all(&dial(trusting), &["X.509 version 1", hint]);
    let legacy = format!("{trusting}legacy_certificates = true\n");
    assert_contains(&dial(&legacy), "set uplink.hub.tls.cert_file");
    let url = format!("mqtts://localhost:{}", broker.address.port());
    let uplink = format!("[[uplink]]\nname = 'hub'\nmqtt = '{url}'\n[uplink.tls]\n{legacy}");
    let gateway = Setup::fresh().config(&plant.fill(&uplink)).start();
    let alarm = eventually("the alarm", SOON, || gateway.alarm("central.tls"));
    assert_contains(&alarm["fix"].to_string(), "set uplink.hub.tls.cert_file");
    // The broker knows only the root, so the uplink has to send the issuer from ca_file.
    let own = "cert_file = \"HERE/site.crt\"\nkey_file = \"HERE/site.key\"\n";
    assert_contains(&dial(&format!("{legacy}{own}")), "ok      login");
    let misnamed = dial(&format!("{legacy}server_name = \"other\""));
    assert_contains(&misnamed, "is for localhost, not for other");

    let kafka = "[[kafka.listener]]\naddress = \"127.0.0.1:0\"\n\
                 cert_file = \"HERE/alone.crt\"\nkey_file = \"HERE/alone.key\"\n";
    let central = plant.serve(&[], kafka);
    let dial = |keys: &str| plant.dial(central.kafka_address().port(), true, keys);
    let nameless = dial("ca_file = \"HERE/alone.crt\"");
    assert_contains_all(
        &nameless,
        &["no subject alternative name", "pinned_cert_file"],
    );
    assert_contains(
        &dial("pinned_cert_file = \"HERE/alone.crt\""),
        "ok      login",
    );
    assert_contains(
        &dial("pinned_cert_file = \"HERE/server.crt\""),
        "another key",
    );
}

#[test]
fn a_listener_sends_its_issuer_and_keeps_to_its_version() {
    let plant = Plant::new(EC);
    plant.issue("middle", "hall", "ca", EC, "basicConstraints=CA:true");
    plant.issue("server", "localhost", "middle", EC, NAMED);
    let chained = "chain_file = \"HERE/middle.crt\"\ntls_version_min = \"1.3\"";
    let gateway = plant.serve(&["", chained], "");
    let [bare, chained] = [0, 1].map(|nth| gateway.listener("mqtts", nth));
    assert!(!plant.publishes(bare, "") && plant.publishes(chained, ""));
    let old = plant.run(&format!("openssl s_client -connect {chained} -tls1_2"));
    assert!(!old.status.success());
    gateway.wait_for_line("no version of TLS in common", TIMEOUT);
}

#[test]
fn files_from_an_editor_and_from_systemd_are_served() {
    let plant = Plant::new(EC);
    plant.issue("server", "localhost", "ca", EC, NAMED);
    for (file, head) in [
        ("server.crt", &b"\xef\xbb\xbf"[..]),
        ("server.key", b"K\xfcche\n"),
    ] {
        let text = fs::read(plant.path(file)).unwrap();
        fs::write(plant.path(file), [head, &text].concat()).unwrap();
    }
    plant.set_mode("server.key", 0o440);
    let head = "[[mqtt.listener]]\naddress = \"127.0.0.1:0\"\n";
    let setup = Setup::fresh().listeners(&plant.fill(&format!("{head}{head}{OWN}")));
    let gateway = setup
        .env("CREDENTIALS_DIRECTORY", &plant.fill("HERE"))
        .start();
    assert!(plant.publishes(gateway.listener("mqtts", 0), ""));
}

#[test]
fn check_config_names_each_file_that_serve_could_not_use() {
    let plant = Plant::new(EC);
    plant.issue("server", "localhost", "ca", EC, NAMED);
    plant.succeed("openssl pkey -in server.key -aes128 -passout pass:1234 -out locked.key");
    plant.succeed("openssl genrsa -out short.key 1024");
    plant
        .succeed("openssl pkcs12 -export -in server.crt -inkey server.key -passout pass: -out p12");
    plant.succeed("install -m 640 server.key shared.key");
    let sections = [
        "[[mqtt.listener]]\n",
        "[[mqtt.listener]]\naddress = \":9001\"\nwebsocket = true\n",
        "[[kafka.listener]]\n",
        "[central]\nbootstrap = [\"localhost:9\"]\n[central.tls]\nenabled = true\n",
        "[[uplink]]\nname = \"a\"\nkafka = \"localhost:9\"\n[uplink.tls]\nenabled = true\n",
        "[[uplink]]\nname = \"b\"\nmqtt = \"mqtts://localhost\"\n[uplink.tls]\n",
    ];
    let check = |file: &str| {
        let own = OWN.replace("HERE/server.key", file);
        plant.check(&sections.map(|section| format!("{section}{own}")).concat())
    };
    assert_eq!(check("HERE/server.key").0, Some(0));
    for (file, cause) in [
        ("absent", "there is no such file"),
        ("shared.key", "chmod 600"),
        ("ca.key", "does not belong to cert_file"),
        ("locked.key", "passphrase"),
        ("short.key", "RSA with 2048"),
        ("p12", "PKCS #12"),
    ] {
        let (code, text) = check(&format!("HERE/{file}"));
        assert_eq!((code, text.matches(cause).count()), (Some(78), 6), "{text}");
        assert_contains(&text, "gateway.toml:3: mqtt.listener[0].key_file");
    }
    // The service has to be restarted before such a file exists.
    let (code, text) = check("/run/credentials/absent.service/key");
    assert!(
        code == Some(0) && text.contains("systemd puts it there"),
        "{text}"
    );
}

/// Tasmota has one cipher and one curve, and a buffer of 1,024 bytes.
#[test]
fn a_small_device_gets_rsa_and_small_records() {
    let plant = Plant(scratch());
    let out = ["certificate", "--out", plant.0.path().to_str().unwrap()];
    let tasmota = "-CAfile ca.crt -tls1_2 -cipher ECDHE-RSA-AES128-GCM-SHA256 -groups P-256 \
                   -sigalgs RSA+SHA256";
    ask_on(plant.0.path(), &[&out[..], &["--rsa"]].concat());
    let gateway = plant.serve(&["", "tls_record_bytes_max = 512"], "");
    let [usual, small] = [0, 1].map(|nth| gateway.listener("mqtts", nth));
    assert!(plant.largest_record(usual, tasmota) > 1024);
    assert!(plant.largest_record(usual, &format!("{tasmota} -maxfraglen 1024")) <= 5 + 1024);
    assert!(plant.largest_record(small, tasmota) <= 512);
    assert!(plant.largest_record(small, "-CAfile ca.crt -maxfraglen 4096") <= 512);
}

#[test]
fn the_output_of_certificate_is_a_configuration_and_a_renewal_has_a_new_number() {
    let plant = Plant(scratch());
    let make = |args: &[&str]| ask_on(plant.0.path(), &[&["certificate"], args].concat());
    let serial = || plant.succeed("openssl x509 -in tls/server.crt -noout -serial");
    let (made, first) = (make(&[]), serial());
    let (renewed, second) = (make(&["--rsa"]), serial());
    make(&[]);
    assert!(first != second && second != serial(), "{first}");
    assert_contains(&renewed, "signs with ECDSA");
    plant.succeed("openssl rsa -in tls/server.key -noout");
    plant.succeed("openssl verify -CAfile tls/ca.crt tls/server.crt");
    for config in [made + &make(&["client", "press-7"]), renewed] {
        let (code, text) = plant.check(&config);
        assert!(code == Some(0) && config.contains("\ncert_file"), "{text}");
    }
    let wrong = command_on(plant.0.path(), &["certificate", "--name", "gateway:8883"]);
    assert_eq!(wrong.status.code(), Some(64));
}

#[test]
fn a_kafka_client_is_sent_back_to_the_name_in_the_certificate() {
    let plant = Plant::new(EC);
    plant.issue("server", "gateway", "ca", EC, NAMED);
    let gateway = plant.serve(
        &[],
        &format!("[[kafka.listener]]\naddress = \"127.0.0.1:0\"\n{OWN}"),
    );
    gateway.ask(&["publish", "plant/temp", "71.3"]);
    let (port, trust) = (gateway.kafka_address().port(), "-X ssl.ca.location=ca.crt");
    let read = plant.succeed(&format!(
        "kcat -b localhost:{port} -C -t mqtt -e -X security.protocol=ssl {trust} \
         -X ssl.endpoint.identification.algorithm=https"
    ));
    assert_contains(&read, "71.3");
}

/// The first listener is from `man mosquitto-tls`, and the second has an intermediate certificate.
#[test]
fn clients_of_mosquitto_get_in_after_the_import() {
    let plant = Plant::new(EC);
    plant.issue("server", "localhost", "ca", EC, "");
    plant.issue("press", "press-7", "ca", EC, "");
    plant.issue("middle", "hall", "ca", EC, "basicConstraints=CA:true");
    plant.issue("lower", "localhost", "middle", EC, NAMED);
    plant.succeed("install -D -t hashed ca.crt middle.crt");
    plant.succeed("openssl rehash hashed");
    let asks = "require_certificate true\nuse_identity_as_username true\n";
    let more = [reserved_address(), reserved_address()];
    let lines = format!(
        "cafile HERE/ca.crt\ncertfile HERE/server.crt\nkeyfile HERE/server.key\n{asks}\
         listener {} 127.0.0.1\ncafile HERE/middle.crt\ncertfile HERE/lower.crt\n\
         keyfile HERE/lower.key\ntls_version tlsv1.3\n\
         listener {} 127.0.0.1\ncapath HERE/hashed\ncertfile HERE/lower.crt\n\
         keyfile HERE/lower.key\n{asks}allow_anonymous true\n",
        more[0].port(),
        more[1].port()
    );
    let mosquitto = Mosquitto::without_accounts(plant.0.path(), &plant.fill(&lines));
    let doors = [mosquitto.address, more[0], more[1]];
    let outcomes = || {
        doors.map(|door| {
            let own = "-cert press.crt -key press.key";
            let old = plant.run(&format!("openssl s_client -connect {door} -tls1_2 {own}"));
            let certified = plant.publishes(door, "--cert press.crt --key press.key");
            [certified, plant.publishes(door, ""), old.status.success()]
        })
    };
    let expected = [
        [true, false, true],
        [true, true, false],
        [true, false, true],
    ];
    assert_eq!(outcomes(), expected, "at Mosquitto");
    let made = import_mosquitto(&mosquitto.config);
    mosquitto.stop();
    assert_contains(
        &made,
        "server.crt is X.509 version 1, so legacy_certificates is set",
    );
    let plain = "[[mqtt.listener]]\naddress = \"127.0.0.1:0\"\n";
    let _gateway = Setup::fresh().listeners(&(made.clone() + plain)).start();
    assert_eq!(outcomes(), expected, "{made}");
}

#[test]
fn the_import_looks_at_the_files_of_a_bridge() {
    let plant = Plant::new(EC);
    plant.issue("site", "north", "ca", EC, "");
    plant.set_mode("site.key", 0o640);
    let file = plant.path("mosquitto.conf");
    let lines = "connection hub\naddress localhost:8883\ntopic # out 1\nbridge_cafile HERE/ca.crt\n\
                 bridge_certfile HERE/site.crt\nbridge_keyfile HERE/site.key\n\
                 bridge_tls_version tlsv1.3\n";
    fs::write(&file, plant.fill(lines)).unwrap();
    let made = import_mosquitto(&file);
    let keys = ["\nlegacy_certificates = true", "\nversion_min = \"1.3\""];
    assert_contains_all(&made, &keys);
    assert_contains(&made, "others may read it (mode 640)");
    plant.set_mode("site.key", 0o600);
    assert_eq!(plant.check(&made).0, Some(0));
}
