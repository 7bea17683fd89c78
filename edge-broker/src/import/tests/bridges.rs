//! Bridges as people configure them.

use admin::uplinks::Target;
use bridge::UpstreamConfig;

use super::*;

/// The names and keys of the uplinks that a gateway would run with.
fn uplinks(made: &str) -> Vec<(String, UpstreamConfig)> {
    let uplinks = accepted(made).uplinks.into_iter();
    let uplinks = uplinks.filter_map(|uplink| match uplink.target {
        Target::Mqtt(keys) => Some((uplink.settings.name, *keys)),
        _ => None,
    });
    uplinks.collect()
}

/// The keys of the one uplink for a bridge with these options.
fn only(options: &str) -> UpstreamConfig {
    let made = import(&format!("connection up\n{options}"), &[]);
    let [(_, keys)] = uplinks(&made).try_into().expect(&made);
    keys
}

/// The `out` and then the `in` lines, each as `out|filter|local prefix|remote prefix|QoS`.
fn topics(lines: &str) -> Vec<String> {
    let keys = only(&format!("address a\n{lines}"));
    let outs = keys.out.iter().map(|it| {
        let (filter, local, remote) = (&it.filter, &it.local_prefix, &it.remote_prefix);
        format!("out|{filter}|{local}|{remote}|{}", it.qos)
    });
    let ins = keys.r#in.iter().map(|it| {
        let (filter, local, remote) = (&it.filter, &it.local_prefix, &it.remote_prefix);
        format!("in|{filter}|{local}|{remote}|{}", it.qos)
    });
    outs.chain(ins).collect()
}

#[test]
fn a_bridge_with_the_defaults_of_mosquitto_keeps_them() {
    let keys = only("address broker.example.com\ntopic plant/#\n");
    let client_id = format!("{}.up", host_name());
    assert_eq!(keys.mqtt, ["mqtt://broker.example.com:1883"]);
    assert_eq!(keys.client_id, client_id);
    assert_eq!(keys.version.unwrap().as_str(), "3.1.1");
    let state_topic = format!("$SYS/broker/connection/{client_id}/state");
    assert_eq!(keys.state_topic, state_topic);
    assert_eq!((keys.out[0].qos, keys.r#in.len()), (0, 0));
}

#[test]
fn the_import_says_that_mosquitto_has_the_same_client_id() {
    let made = import("connection up\naddress a # of me@b\ntopic a\n", &[]);
    assert_eq!(uplinks(&made).len(), 1, "{made}");
    check(&made, &["[[uplink]]", "has the client id of its bridge"]);
}

#[test]
fn each_option_with_a_counterpart_becomes_its_key() {
    let keys = only(
        "addresses a.example:8883 2001:db8::1:8884 b.example # spare\nround_robin true\n\
         topic # out 1\nclientid north 1\nusername north\npassword a # b\ncleansession true\n\
         bridge_protocol_version mqttv50\nkeepalive_interval 2\nbridge_max_packet_size 5000\n\
         bridge_outgoing_retain false\nbridge_session_expiry_interval 60\n\
         notification_topic state/north\nnotifications_local_only true\n\
         bridge_cafile /c/ca.crt\nbridge_certfile /c/n.crt\nbridge_keyfile /c/n.key\n\
         bridge_alpn mqtt\nmax_inflight_messages 10\n",
    );
    let urls = ["a.example:8883", "[2001:db8::1]:8884", "b.example:1883"];
    assert_eq!(keys.mqtt, urls.map(|it| format!("mqtts://{it}")));
    assert_eq!((&*keys.client_id, &*keys.user), ("north 1", "north"));
    assert_eq!(keys.password_file, "/secrets/up.password");
    assert_eq!(keys.version.unwrap().as_str(), "5");
    assert_eq!((keys.keep_alive_s, keys.session_expiry_s), (5, Some(60)));
    assert_eq!(keys.packet_bytes_max, Some(5000));
    assert_eq!((keys.clean_session, keys.retain), (true, Some(false)));
    assert_eq!(keys.state_topic, "state/north");
    assert_eq!(keys.state_local_only, Some(true));
    assert_eq!(keys.in_flight_max, Some(10));
    let tls = [
        keys.tls.ca_file,
        keys.tls.cert_file,
        keys.tls.key_file,
        keys.tls.alpn,
    ];
    assert_eq!(tls, ["/c/ca.crt", "/c/n.crt", "/c/n.key", "mqtt"]);
}

#[test]
fn a_topic_line_is_read_as_mosquitto_reads_it() {
    let cases: [(&str, &[&str]); 9] = [
        ("a/#", &["out|a/#|||0"]),
        ("a/+ IN 2", &["in|a/+|||1"]),
        ("# both 1 l/ r/", &["out|#|l/|r/|1", "in|#|l/|r/|1"]),
        ("a out 1 \"\" r/", &["out|a||r/|1"]),
        ("a in 1 l/ # r/", &["in|a|l/||1"]),
        ("a out # 1 l/ r/", &["out|a|||0"]),
        ("\"\" out 1 here there", &["out||here|there|1"]),
        ("\"hall 2/#\"  out\t1", &["out|hall 2/#|||1"]),
        ("a out l/ r/", &["out|a|r/||0"]),
    ];
    for (line, expected) in cases {
        assert_eq!(topics(&format!("topic {line}\n")), expected, "{line}");
    }
    let overlapping = "topic # out 0\ntopic alarm/# out 1\ntopic b/# out 0 a/ r/\n";
    let expected = ["out|b/#|a/|r/|0", "out|alarm/#|||1", "out|#|||0"];
    assert_eq!(topics(overlapping), expected);
}

#[test]
fn a_hosted_service_gets_its_profile_and_no_echo() {
    let aws = only(
        "address a1-ats.iot.eu-west-1.amazonaws.com:8883\nbridge_capath /etc/ssl/certs/\n\
         topic both_ways both 1\nkeepalive_interval 10\n",
    );
    assert_eq!(aws.profile.as_str(), "aws-iot");
    assert_eq!(aws.version.unwrap().as_str(), "auto");
    assert_eq!((aws.keep_alive_s, aws.state_local_only), (30, Some(true)));
    let hub = only(
        "address h.azure-devices.net:8883\nbridge_tls_use_os_certs true\nremote_clientid d\n\
         try_private false\nnotifications false\ntopic devices/d/messages/events/# out 1\n",
    );
    assert_eq!(hub.profile.as_str(), "azure-iot-hub");
    assert_eq!(hub.mqtt, ["mqtts://h.azure-devices.net:8883"]);
    assert_eq!((hub.try_private, &*hub.state_topic), (Some(false), ""));
}

#[test]
fn several_bridges_get_names_of_their_own_and_pass_messages_on() {
    let made = import(
        "connection central\naddress a\ntopic cmd/# in 1\ninclude_dir HERE/d\ntopic x in 1\n",
        &[
            (
                "d/1.conf",
                "connection ../Hall.2\naddress b\ntopic # out 1\n",
            ),
            ("d/2.conf", "connection hall-2\naddress c\ntopic t out 1\n"),
            ("d/3.conf", "topic stray out 1\n"),
        ],
    );
    let uplinks = uplinks(&made);
    let found = uplinks.iter().map(|(name, keys)| (&**name, keys.relay));
    let expected = [("central-2", false), ("hall-2", true), ("hall-2-2", false)];
    assert_eq!(Vec::from_iter(found), expected);
    assert_eq!((uplinks[0].1.r#in.len(), uplinks[2].1.out.len()), (2, 1));
    check(&made, &["need you", "3.conf:1: topic stray out 1"]);
}

#[test]
fn a_bridge_that_would_trust_or_send_more_is_off() {
    let cases = [
        ("address a\ntopic a\nbridge_psk 00ff\n", "pre-shared keys"),
        ("address a\ntopic a\nbridge_require_ocsp true\n", "revoked"),
        ("address a\ntopic a sideways\n", "no valid line `topic`"),
        ("address a\ntopic # out 1 a b\n", "no valid line `topic`"),
        ("address a\ntopic {site}/#\n", "in the place of {site}"),
        ("topic a\n", "no address"),
        ("address me:secret@a\ntopic a\n", "takes no login"),
        ("address a:70000\ntopic a\n", "mqtt needs a host and a port"),
    ];
    for (options, reason) in cases {
        let made = import(&format!("connection up\n{options}"), &[]);
        assert!(uplinks(&made).is_empty(), "{made}");
        let start = "# start = \"oldest\"";
        check(
            &made,
            &["# [[uplink]]", start, "need you", "is off", reason],
        );
    }
}

#[test]
fn only_a_folder_of_its_own_becomes_the_authorities_of_a_bridge() {
    let ca_file = |folder| {
        only(&format!("address a\ntopic a\nbridge_capath {folder}\n"))
            .tls
            .ca_file
    };
    assert_eq!([ca_file("/c"), ca_file("/etc/ssl/certs/")], ["/c", ""]);
}

#[test]
fn options_without_a_counterpart_are_named() {
    let options = [
        "address a b",
        "start_type lazy",
        "bridge_insecure true",
        "bridge_protocol_version mqttv31",
        "bridge_bind_address 10.0.0.1",
        "local_username me",
        "topic $SYS/# out 1",
        "topic a out 2",
        "topic b out 3",
        "keepalive_interval soon",
        "cleansession yes",
        "bridge_keyfile /c/n.key",
        "bridge_novelty 1",
    ];
    let tls = "bridge_cafile /c/ca.crt\nbridge_certfile /c/n.crt\nrestart_timeout 5";
    let text = format!("connection up\n{}\n{tls}\n", options.join("\n"));
    let made = import(&text, &[]);
    assert_eq!(uplinks(&made).len(), 1, "{made}");
    for option in options {
        check(
            &made,
            &["need you", option, "not needed", "restart_timeout"],
        );
    }
}

#[test]
fn no_password_is_printed_wherever_it_stands() {
    let bridge = "connection up\naddress a\ntopic a\n";
    let texts = [
        format!("{bridge}remote_username me\nremote_password hunter2\n"),
        format!("{bridge}remote_password hunter2\nlocal_password hunter2\nbridge_psk hunter2\n"),
        format!("{bridge}remote_passwd hunter2\nremote_password=hunter2\nPassword hunter2\n"),
        format!("remote_password hunter2\n{bridge}"),
        format!("{bridge}password hunter2\n").replace('\n', "\r"),
        "connection up\naddress mqtt://me:hunter2@a:1883\ntopic a\n".to_owned(),
        format!("{bridge}addresses a b me:hunter2@c\n"),
        format!("{bridge}address me:hunter2 x@c\nadress me:hunter2@c\n"),
        format!("address me:hunter2@c\n{bridge}"),
    ];
    for text in texts {
        let made = import(&text, &[]);
        assert!(!made.contains("hunter2"), "{made}");
    }
}

#[test]
fn a_file_from_another_editor_reads_like_a_clean_one() {
    let clean = "connection up\naddress a:1884\ntopic # both 1 \"\" r/\nusername me\npassword p\n";
    let expected = uplinks(&import(clean, &[]));
    let variants = [
        format!("\u{feff}{}", clean.replace('\n', "\r\n")),
        clean.replace('\n', " \t\n\n  "),
        clean.replace(' ', "\t"),
        clean.replace(' ', "   "),
        clean.trim_end().to_owned(),
    ];
    for text in variants {
        assert_eq!(uplinks(&import(&text, &[])), expected, "{text:?}");
    }
}
