//! Configurations as people have them.

mod access;
mod bridges;

use std::fs;
use std::path::Path;

use super::*;
use crate::cli::ServeArgs;
use crate::config::{Config, Source};
use crate::import::bridges::Machine;

fn folders() -> Folders<'static> {
    Folders {
        secrets: Path::new("/secrets"),
        data: Path::new("/data"),
        names_data: false,
    }
}

/// The translation of `mosquitto.conf` in a folder that also has these files.
fn import(text: &str, files: &[(&str, &str)]) -> String {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().display().to_string();
    let write = |name: &str, text: &str| {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text.replace("HERE", &place)).unwrap();
    };
    files.iter().for_each(|(name, text)| write(name, text));
    write("mosquitto.conf", text);
    let made = mosquitto(&folder.path().join("mosquitto.conf"), &folders()).unwrap();
    made.text.replace(&place, "HERE")
}

fn accepted(made: &str) -> Config {
    let config = Config::from_text(made, &Source::BuiltIn, &ServeArgs::default());
    config.unwrap_or_else(|refused| panic!("{refused:?}\n{made}"))
}

/// Each of these lines has to be in the text, and in this order.
fn check(made: &str, lines: &[&str]) {
    let mut rest = made;
    for line in lines {
        let at = rest.find(line);
        rest = &rest[at.unwrap_or_else(|| panic!("{line:?} is not there:\n{made}"))..];
    }
}

#[test]
fn the_configuration_of_debian_serves_this_machine() {
    let made = import(
        "pid_file /run/mosquitto/mosquitto.pid\n\npersistence true\n\
         persistence_location /var/lib/mosquitto/\n\nlog_dest file /var/log/mosquitto.log\n\n\
         include_dir HERE/conf.d\n",
        &[("conf.d/README", "no configuration")],
    );
    let config = accepted(&made);
    let listener = &config.mqtt.listener[0];
    assert_eq!(listener.address, "localhost:1883");
    assert_eq!(listener.allow_anonymous.as_str(), "loopback");
    check(
        &made,
        &[
            "edge-broker import mosquitto-db /var/lib/mosquitto/mosquitto.db --data /data",
            "These lines are not needed",
            "mosquitto.conf:3: persistence true",
        ],
    );
}

#[test]
fn a_house_with_users_keeps_its_port_and_its_rights() {
    let made = import(
        "# House\nlistener 1883\nallow_anonymous false\npassword_file HERE/passwd\n\
         acl_file HERE/acl\nmax_packet_size 200000\nlog_type error\nlog_type warning\n",
        &[
            ("passwd", "anna:$7$101$c2FsdA==$x\n"),
            (
                "acl",
                "user anna\ntopic readwrite house/#\npattern deny house/%u/secret\n",
            ),
        ],
    );
    let config = accepted(&made);
    let mqtt = &config.mqtt;
    assert_eq!(mqtt.listener[0].address, ":1883");
    assert_eq!(mqtt.listener[0].allow_anonymous.as_str(), "no");
    assert_eq!(
        (mqtt.password_file.as_str(), mqtt.acl_file.as_str()),
        ("HERE/passwd", "HERE/acl")
    );
    assert_eq!(mqtt.not_permitted.as_str(), "ignore");
    assert_eq!(mqtt.packet_bytes_max, 200_000);
    assert_eq!(config.log.level, "warn");
    let remedies = ["Fix its line 1: ", "`pattern deny house/%u/secret` wins"];
    check(&made, &remedies);
}

#[test]
fn a_plant_keeps_its_listeners() {
    let made = import(
        "per_listener_settings true\nlistener 1883 127.0.0.1\nallow_anonymous true\n\
         listener 8883\ncafile /c/ca.crt\ncertfile /c/server.crt\nkeyfile /c/server.key\n\
         require_certificate true\nuse_identity_as_username true\ncrlfile /c/crl.pem\n\
         listener 9001 10.0.0.1\nprotocol websockets\nmount_point web/\n\
         listener 0 /run/mosquitto.sock\nallow_anonymous true\n",
        &[],
    );
    check(
        &made,
        &[
            "address = \"127.0.0.1:1883\"",
            "allow_anonymous = \"yes\"",
            "address = \":8883\"",
            "cert_file = \"/c/server.crt\"",
            "key_file = \"/c/server.key\"",
            "client_ca_file = \"/c/ca.crt\"",
            "allow_anonymous = \"no\"",
            "address = \"10.0.0.1:9001\"",
            "websocket = true",
            "allow_anonymous = \"no\"",
            "socket = \"/run/mosquitto.sock\"",
            "allow_anonymous = \"yes\"",
            "These lines have no counterpart",
            "mosquitto.conf:10: crlfile /c/crl.pem",
            "mosquitto.conf:13: mount_point web/",
        ],
    );
}

#[test]
fn an_old_configuration_keeps_its_port_and_its_bridge() {
    let made = import(
        "port 1884\nbind_address 192.168.7.2\nallow_anonymous true\nmax_connections 100\n\
         include_dir HERE/conf.d\n",
        &[
            (
                "conf.d/b.conf",
                "connection cloud\naddress mqtt.example.com:8883\ntopic # out 1\n\
                 remote_username me\nbridge_cafile /c/ca.crt\ncleansession false\n",
            ),
            ("conf.d/A.conf", "retain_available true\nno_such_option 1\n"),
        ],
    );
    let config = accepted(&made);
    assert_eq!(config.mqtt.listener[0].address, "192.168.7.2:1884");
    assert_eq!(config.mqtt.connections_max, 100);
    check(
        &made,
        &[
            "mqtts://mqtt.example.com:8883",
            "A.conf:2: no_such_option 1",
            "bridge_cafile: there is no such file: /c/ca.crt",
        ],
    );
    for word in ["remote_username", "retain_available"] {
        assert!(!made.contains(word), "{word}: {made}");
    }
}

#[test]
fn a_remark_behind_any_value_changes_nothing() {
    let text = "listener 1\nmax_connections 9\nmax_packet_size 2000\npassword_file HERE/p\n\
                include_dir HERE/d\npersistence true\npersistence_location HERE\n";
    let files = [("p", ""), ("d/a.conf", "allow_anonymous true\n")];
    let settings = |text: &str| accepted(&import(text, &files)).effective();
    for remark in [" # false\n", "\t#0\r\n"] {
        assert_eq!(settings(&text.replace('\n', remark)), settings(text));
    }
    let tight = text.replace("9\n", "9#few\n").replace(" 1\n", " 1#\n");
    assert_eq!(settings(&tight), settings(text));
    let made = import("acl_file HERE/a #1\n", &[("a #1", "")]);
    assert_eq!(accepted(&made).mqtt.acl_file, "HERE/a #1");
}

#[test]
fn a_slip_in_the_configuration_is_named() {
    for (line, words) in [
        ("max_packet_size 1MB", "without a unit"),
        ("allow_anonymous\u{a0}true", "no-break space"),
        ("accept_protocol_versions 4,5", "takes MQTT 3.1"),
    ] {
        let made = import(&format!("listener 1\n{line}\n"), &[]);
        check(&made, &["need you", "mosquitto.conf:2: ", words]);
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, b"\xff\xfep\0o\0r\0t\0").unwrap();
    let error = mosquitto(file.path(), &folders()).err().unwrap();
    assert!(error.to_string().contains("UTF-16"), "{error}");
}

#[test]
fn limits_keep_their_meaning() {
    let in_flight = |count: &str| {
        let made = import(&format!("max_inflight_messages {count}\n"), &[]);
        accepted(&made).mqtt.in_flight_max
    };
    assert_eq!(["20", "1000", "0"].map(in_flight), [64, 1000, 65_535]);
    let made = import("max_packet_size 2000\nmessage_size_limit 0\n", &[]);
    assert_eq!(accepted(&made).mqtt.packet_bytes_max, 2000);
    assert!(!made.contains("need you"), "{made}");
}

#[test]
fn whatever_stands_in_a_configuration_becomes_a_file_that_can_be_read() {
    let options = "listener port bind_address protocol max_connections allow_anonymous acl_file \
                   password_file log_type max_packet_size memory_limit per_listener_settings topic \
                   connection address remote_clientid sys_interval \"";
    let options: Vec<&str> = options.split(' ').collect();
    let values = [
        "",
        "1883",
        "0",
        "-1",
        "true",
        "websockets",
        "a\"b\\",
        "ä\u{1}",
        "::1",
        "9 x",
    ];
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..2000 {
        let lines = (0..random.usize(..8)).map(|_| {
            let option = options[random.usize(..options.len())];
            format!("{option} {}\n", values[random.usize(..values.len())])
        });
        let lines = source::parse("x", &lines.collect::<String>());
        let made = mosquitto::translate(&lines, &Machine::default()).text("");
        if let Err(refused) = Config::from_text(&made, &Source::BuiltIn, &ServeArgs::default()) {
            let is_value = |problem: &crate::config::Problem| problem.message.contains("cannot be");
            let known = refused.problems.iter().all(|problem| {
                let text = &problem.message;
                is_value(problem) || text.contains("is the address of")
            });
            assert!(known, "{lines:?}\n{made}\n{:?}", refused.problems);
        }
    }
    assert!(mosquitto(Path::new("/nowhere/mosquitto.conf"), &folders()).is_err());
}

#[test]
fn cipher_suites_that_the_gateway_lacks_need_somebody() {
    let bridge = "connection c\naddress localhost:1\ntopic # out\nbridge_";
    for (line, finding) in [
        (
            "ciphers AES128-SHA:ECDHE-RSA-AES128-SHA256",
            "none of these",
        ),
        ("ciphers AES128-GCM-SHA256", "none of these"),
        ("ciphers HIGH:!AESGCM:-CHACHA20", "none of these"),
        ("ciphers_tls1.3 TLS_AES_128_CCM_SHA256", "none of these"),
        ("ciphers EECDH+AESGCM:AES256-SHA", "but not AES256-SHA."),
        ("ciphers DEFAULT@SECLEVEL=2:!aNULL:!RSA", ""),
        ("ciphers ECDHE-RSA-AES128-GCM-SHA256", ""),
        ("ciphers_tls1.3 TLS_AES_256_GCM_SHA384", ""),
    ] {
        for above in ["listener 8883\n", bridge] {
            let made = import(&format!("{above}{line}\n"), &[]);
            check(&made, &[line, finding]);
            assert_eq!(made.contains("not CBC"), !finding.is_empty(), "{made}");
        }
    }
}
