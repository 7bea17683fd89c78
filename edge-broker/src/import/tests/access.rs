//! The import never grants more than the file did.

use super::{accepted, check, import};

const TLS: &str = "certfile /c/s.crt\nkeyfile /c/s.key\n";
const NEED_YOU: &str = "These lines have no counterpart, or need you:";

/// The open listeners, each as its address and whom it lets in without a name.
fn doors(made: &str) -> Vec<String> {
    let listeners = accepted(made).mqtt.listener.into_iter();
    let door = |one: mqtt_door::ListenerConfig| {
        let certificate = if one.client_ca_file.is_empty() {
            ""
        } else {
            " certificate"
        };
        format!(
            "{} {}{certificate}",
            one.address,
            one.allow_anonymous.as_str()
        )
    };
    listeners.map(door).collect()
}

#[test]
fn only_the_first_word_of_a_flag_or_a_number_counts() {
    let made = import(
        &format!(
            "\u{feff}per_listener_settings 1 # yes\nlistener 8883 # devices\n{TLS}cafile /c/ca\n\
             require_certificate true # devices only\nuse_identity_as_username 1\n\
             listener 1883 127.0.0.1 # local\nallow_anonymous 1\nprotocol websockets # web\n\
             max_packet_size 2000 # small\n"
        ),
        &[],
    );
    assert_eq!(doors(&made), [":8883 no certificate", "127.0.0.1:1883 yes"]);
    let mqtt = accepted(&made).mqtt;
    assert!(mqtt.listener[1].websocket && mqtt.refuse_control_characters);
    assert_eq!(mqtt.packet_bytes_max, 2000);
}

#[test]
fn a_listener_keeps_its_own_word_about_anonymous_clients() {
    let text = "listener 1\nlistener_allow_anonymous false\nlistener 2\nallow_anonymous true\n";
    assert_eq!(doors(&import(text, &[])), [":1 no", ":2 yes"]);
}

#[test]
fn without_a_listener_only_this_machine_connects() {
    for text in ["max_connections 9\n", "per_listener_settings true\n"] {
        let made = import(&format!("{text}allow_anonymous true\n"), &[]);
        assert_eq!(doors(&made), ["localhost:1883 loopback"]);
    }
}

#[test]
fn a_restriction_without_a_counterpart_closes_its_listener_and_is_named() {
    let certificate = format!("{TLS}cafile /c/ca\nrequire_certificate true\n");
    let named = format!("{certificate}use_identity_as_username true\n");
    let guarded = format!("{certificate}listener_allow_anonymous false\n");
    for (before, line) in [
        ("", "protocol http_api"),
        ("", "bind_interface eth1"),
        ("", "mount_point tenant/"),
        ("", "psk_hint plant"),
        ("", "websockets_origin https://hmi.example.com"),
        ("", "accept_protocol_versions 5 # not 4"),
        ("", "enable_proxy_protocol 2"),
        ("", "use_username_as_clientid true"),
        ("", "socket_domain ipv6"),
        ("", "listener_allow_anonymous no"),
        ("", "require_certificate true"),
        ("", "cafile /c/ca"),
        ("plugin_load auth /lib/auth.so\n", "plugin_use auth"),
        (TLS, "require_certificate yes"),
        (TLS, "require_certificate true"),
        (TLS, "tls_version tlsv1.4"),
        (TLS, "use_identity_as_username true"),
        (&named, "crlfile /c/crl"),
        (&guarded, "require_certificate true"),
    ] {
        let text = format!("allow_anonymous true\nlistener 1\nlistener 2\n{before}{line}\n");
        let made = import(&text, &[]);
        assert_eq!(doors(&made), [":1 yes"], "{made}");
        check(&made, &["# address = \":2\"", NEED_YOU, line, "is closed"]);
    }
}

#[test]
fn a_line_about_access_that_is_not_understood_closes_every_door() {
    for line in [
        "plugin /usr/lib/mosquitto_dynamic_security.so",
        "global_plugin /lib/auth.so",
        "auth_plugin /lib/go-auth.so",
        "clientid_prefixes secure-",
        "acl_file",
        "alc_file /etc/acl",
        "allow_anonymous False",
        "allow_anonymous=false",
        "Password_file /etc/passwords",
        "require_second_factor true",
        "topic read public/#",
    ] {
        let text = format!(
            "listener 1\nallow_anonymous true\npassword_file HERE/passwd\n{line}\n\
             auth_opt_db_password hunter2\n"
        );
        let made = import(&text, &[("passwd", "")]);
        assert_eq!(doors(&made), ["localhost:1883 no"], "{made}");
        let config = accepted(&made);
        assert_eq!(config.mqtt.password_file, "");
        assert_eq!(config.kafka.listener[0].address, "");
        check(&made, &["# password_file = ", NEED_YOU, line, "is closed"]);
        assert!(!made.contains("hunter2"), "{made}");
    }
}

#[test]
fn a_file_without_line_feeds_is_not_taken_for_one_comment() {
    let made = import("# plant\rallow_anonymous false\r", &[]);
    assert_eq!(doors(&made), ["localhost:1883 no"]);
    check(&made, &[NEED_YOU, "carriage return"]);
}

#[test]
fn the_kafka_door_is_open_only_where_anybody_could_use_every_topic() {
    let address = |text: &str| {
        accepted(&import(text, &[])).kafka.listener[0]
            .address
            .clone()
    };
    assert_eq!(address(""), "localhost:9092");
    assert_eq!(address("port 1\nallow_anonymous true\n"), "localhost:9092");
    for text in [
        "allow_anonymous false\n",
        "listener 1\n",
        "listener 1\nallow_anonymous true\nacl_file /acl\n",
        "listener 0 /run/mqtt.sock\nallow_anonymous true\n",
    ] {
        assert_eq!(address(text), "", "{text}");
    }
}

/// The password file and the access file of each open listener.
fn files(made: &str) -> Vec<String> {
    let mqtt = accepted(made).mqtt;
    let files = |listener| mqtt.files_of(listener).join(" ");
    mqtt.listener.iter().map(files).collect()
}

#[test]
fn each_listener_keeps_its_own_files() {
    let made = import(
        "per_listener_settings true\n\
         listener 1\npassword_file /old\npassword_file /p\nacl_file /a\n\
         listener 2\npassword_file none\nacl_file /a\n\
         listener 3\npassword_file /p\nacl_file /other\n\
         listener 4\n\
         listener 5\nallow_anonymous true\n",
        &[],
    );
    assert_eq!(files(&made), ["/p /a", "./none /a", "/p /other", " ", " "]);
    assert!(!made.contains("trust_user_names"), "{made}");
}

#[test]
fn each_listener_keeps_its_own_plugins() {
    let made = import(
        "plugin_load a /lib/mosquitto_acl_file.so\nplugin_opt_acl_file /a\n\
         plugin_load b /lib/mosquitto_acl_file.so\nplugin_opt_acl_file /b\n\
         plugin_load p /lib/mosquitto_password_file.so\nplugin_opt_password_file /p\n\
         plugin_load s /lib/mosquitto_sparkplug_aware.so\n\
         listener 1\nplugin_use a\nplugin_use p\nlistener 2\nplugin_use b # yard\nplugin_use p\n\
         listener 3\nlistener_allow_anonymous true\nplugin_use s\n\
         listener 4\nplugin_use a\nplugin_use b\n",
        &[],
    );
    assert_eq!(files(&made), ["/p /a", "/p /b", " "]);
    assert_eq!(doors(&made), [":1 no", ":2 no", ":3 yes"]);
    assert!(!made.contains("acl_slashes_in_names"), "{made}");
}

#[test]
fn a_key_that_trusts_clients_is_set_only_where_mosquitto_did_and_is_named() {
    let keys = |more: &str, rights: &str| {
        let text = format!("listener 1\nacl_file HERE/a\n{more}");
        let made = import(&text, &[("a", rights)]);
        let (_, remarks) = made.split_once("is different here").unwrap();
        let mqtt = accepted(&made).mqtt;
        let keys = [mqtt.listener[0].trust_user_names, mqtt.acl_slashes_in_names];
        let named = ["trust_user_names", "acl_slashes_in_names"].map(|key| remarks.contains(key));
        assert_eq!(keys, named, "{made}");
        keys
    };
    let open = "allow_anonymous true\n";
    assert_eq!(keys(open, "pattern dev/%c\n"), [true, true]);
    assert_eq!(keys("", "pattern a\ntopic dev/%c\n"), [false, false]);
    let guarded = format!("{open}password_file /p\n");
    assert_eq!(keys(&guarded, "pattern %u\n"), [false, true]);
}

#[test]
fn the_plugins_for_passwords_and_rights_bring_their_files() {
    let made = import(
        "plugin_load acl /usr/lib/mosquitto_acl_file.so\nplugin_opt_acl_file /a\n\
         global_plugin /usr/lib/mosquitto_password_file.so\nplugin_opt_password_file /p\n\
         plugin /usr/lib/mosquitto_persist_sqlite.so\nlistener 1\nplugin_use acl\n",
        &[],
    );
    assert_eq!(doors(&made), [":1 no"]);
    let mqtt = accepted(&made).mqtt;
    assert_eq!((&*mqtt.password_file, &*mqtt.acl_file), ("/p", "/a"));
}

#[test]
fn an_option_belongs_to_a_listener_of_its_own_file() {
    let made = import(
        "per_listener_settings true\nlistener 1\nallow_anonymous true\ninclude_dir HERE/d\n",
        &[
            ("d/a.conf", "listener 2\n"),
            ("d/b.conf", "allow_anonymous true\n"),
        ],
    );
    assert_eq!(doors(&made), [":1 yes", ":2 no"]);
    check(&made, &[NEED_YOU, "b.conf:1: allow_anonymous true"]);
    let text = "per_listener_settings true\nlistener 1\ninclude_dir HERE/d\nallow_anonymous true\n";
    let made = import(text, &[("d/a.conf", "listener 2\n")]);
    assert_eq!(doors(&made), [":2 no"]);
    let text = "listener 1\nport 2\nlistener_allow_anonymous true\n";
    assert_eq!(doors(&import(text, &[])), ["localhost:1883 no"]);
}

#[test]
fn included_files_count_in_the_order_of_mosquitto() {
    for (early, late) in [("d/A2.conf", "d/a1.conf"), ("d/z.conf", "d/_.conf")] {
        let files = [
            (early, "allow_anonymous true\n"),
            (late, "allow_anonymous false\n"),
        ];
        let made = import("listener 1\ninclude_dir HERE/d\n", &files);
        assert_eq!(doors(&made), [":1 no"]);
    }
}

#[test]
fn no_name_of_a_file_and_no_value_becomes_a_setting() {
    let name = "d/x\n[[mqtt.listener]]\naddress = ':9'\n#.conf";
    let files = [(name, "listener 1\nacl_file /a\u{202e}\u{7f}\"\u{1b}b\n")];
    let made = import("include_dir HERE/d\n", &files);
    assert_eq!(doors(&made), [":1 no"]);
    let acl_file = accepted(&made).mqtt.acl_file;
    assert_eq!(acl_file, "/a\u{202e}\u{7f}\"\u{1b}b");
    assert!(!made.contains(['\u{202e}', '\u{7f}', '\u{1b}']), "{made}");
}
