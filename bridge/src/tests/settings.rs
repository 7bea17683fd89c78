//! Mistakes in the keys, and the topics that the lines make.

use bytes::Bytes;
use mqtt_door::codec::packet::{Publish, PublishProperties};
use mqtt_door::message::Message;
use uplink::Kind;

use crate::address::Address;
use crate::mapping::Mapping;
use crate::{InConfig, MqttVersion, OutConfig, Profile, UpstreamConfig, iot_hub};

fn config(change: impl FnOnce(&mut UpstreamConfig)) -> UpstreamConfig {
    let mut config = UpstreamConfig {
        mqtt: vec!["mqtts://broker".into()],
        ..Default::default()
    };
    change(&mut config);
    config
}

/// Asserts that a change is a mistake in this key and no other.
#[track_caller]
fn wrong(key: &str, change: impl FnOnce(&mut UpstreamConfig)) {
    let problems = config(change).wrong_keys().into_iter();
    assert_eq!(problems.map(|it| it.key).collect::<Vec<_>>(), [key]);
}

fn out(filter: &str, local_prefix: &str, remote_prefix: &str) -> OutConfig {
    let [filter, local_prefix, remote_prefix] =
        [filter, local_prefix, remote_prefix].map(Into::into);
    OutConfig {
        filter,
        local_prefix,
        remote_prefix,
        ..OutConfig::default()
    }
}

fn templated(filter: &str, remote_topic: &str) -> OutConfig {
    OutConfig {
        remote_topic: remote_topic.into(),
        ..out(filter, "", "")
    }
}

fn r#in(filter: &str, local_prefix: &str, remote_prefix: &str) -> InConfig {
    let [filter, local_prefix, remote_prefix] =
        [filter, local_prefix, remote_prefix].map(Into::into);
    InConfig {
        filter,
        local_prefix,
        remote_prefix,
        ..InConfig::default()
    }
}

fn publish(topic: &str) -> Publish {
    Publish {
        topic: topic.to_owned().into(),
        ..Publish::default()
    }
}

fn send(mapping: &Mapping, publish: Publish, sender: &'static [u8]) -> Option<Publish> {
    let line = mapping.out_line(&publish.topic, sender)?;
    let client_id = Bytes::from_static(sender);
    Some(mapping.outgoing(
        line,
        Message {
            publish,
            client_id,
            ..Message::default()
        },
    ))
}

#[test]
fn an_address_has_a_scheme_and_may_leave_out_its_port() {
    let shown = |url| Address::parse(url).map(|it| (it.to_string(), it.has_tls));
    assert_eq!(
        shown("mqtts://a.example"),
        Ok(("a.example:8883".into(), true))
    );
    assert_eq!(shown("mqtt://[::1]"), Ok(("[::1]:1883".into(), false)));
    assert_eq!(shown("mqtt://a:1/"), Ok(("a:1".into(), false)));
    for url in [
        "a:1883",
        "tcp://a",
        "wss://a/b c?token=secret",
        "ws://a/\r\nb:c",
        "ws:///mqtt",
        "mqtt://",
        "mqtt://a:0",
        "mqtt://a/b",
        "mqtt://u:secret@a",
    ] {
        assert!(
            shown(url).is_err_and(|why| !why.contains("secret")),
            "{url}"
        );
    }
}

#[test]
fn each_mistake_names_its_key() {
    assert_eq!(config(|_| {}).wrong_keys(), []);
    wrong("mqtt", |it| it.mqtt.push("http://a".into()));
    wrong("tls.cert_file", |it| it.tls.cert_file = "gw.crt".into());
    wrong("client_id", |it| it.client_id = "{host}".into());
    wrong("password_file", |it| it.password_file = "pw".into());
    wrong("sas_key_file", |it| it.sas_key_file = "key".into());
    wrong("keep_alive_s", |it| {
        (it.profile, it.keep_alive_s) = (Profile::AwsIot, 10)
    });
    wrong("state_topic", |it| it.state_topic = "a/+".into());
}

#[test]
fn a_mistake_in_a_line_names_that_line() {
    wrong("out[1].filter", |it| {
        it.out = vec![out("#", "", ""), out("a/#/b", "", "")]
    });
    wrong("out[0].remote_topic", |it| {
        it.out = vec![templated("a/+", "{2}")]
    });
    wrong("in[0].remote_prefix", |it| {
        it.r#in = vec![r#in("#", "", "sites")]
    });
    wrong("in[1].filter", |it| {
        (it.version, it.try_private) = (Some(MqttVersion::V311), Some(false));
        it.out = vec![templated("a/+", "s/{1}/data")];
        it.r#in = vec![r#in("s/+/set", "", ""), r#in("x/#", "", "s/")];
    });
}

#[test]
fn the_first_line_that_matches_gives_the_topic() {
    let lines = vec![
        out("", "one", "another"),
        templated("tele/+/#", "{site}/{2}/{1}/{client}"),
        out("#", "plant/", "sites/{site}/"),
    ];
    let mapping = Mapping::new(&config(|it| it.out = lines), "up", "north");
    for (here, there) in [
        ("one", Some("another")),
        ("tele/a/b/c", Some("north/b/c/a/dev7")),
        ("plant/press", Some("sites/north/press")),
        ("plant", Some("sites/north")),
        ("one/more", None),
    ] {
        let sent = send(&mapping, publish(here), b"dev7");
        assert_eq!(sent.map(|it| it.topic), there.map(Bytes::from));
    }
}

#[test]
fn a_message_that_came_in_leaves_only_by_another_uplink_that_relays() {
    for (relay, sender, leaves) in [
        (false, "\0uplink/b", false),
        (true, "\0uplink/b", true),
        (true, "\0uplink/a", false),
    ] {
        let mapping = Mapping::new(&config(|it| it.relay = relay), "a", "north");
        assert_eq!(
            send(&mapping, publish("t"), sender.as_bytes()).is_some(),
            leaves
        );
    }
}

#[test]
fn a_message_stops_where_it_has_gone_round_a_ring() {
    let [a, b, c] = ["a", "ab", "b"].map(|site| Mapping::new(&config(|_| {}), "up", site));
    let twice = send(&b, send(&a, publish("t"), b"").unwrap(), b"").unwrap();
    assert_eq!(
        twice.properties.as_ref().unwrap().user,
        [("edge-via".into(), "a,ab".into())]
    );
    assert_eq!(
        [a, b, c].map(|site| site.has_looped(&twice)),
        [true, true, false]
    );
}

#[test]
fn for_iot_hub_the_topic_travels_as_a_property() {
    let hub = config(|it| {
        it.profile = Profile::AzureIotHub;
        (it.out, it.r#in) = (vec![out("#", "", "")], vec![r#in("#", "cloud/", "")]);
    });
    let (mapping, mut message) = (Mapping::new(&hub, "up", "north"), publish("a b/c&d"));
    let user = vec![("$.to".into(), "x".into()), ("unit".into(), "°C".into())];
    let properties = PublishProperties {
        content_type: Some("text/plain".into()),
        user,
        ..Default::default()
    };
    message.properties = Some(Box::new(properties));
    let bag = "mqtt-topic=a%20b%2Fc%26d&$.ct=text%2Fplain&unit=%C2%B0C";
    assert_eq!(
        send(&mapping, message, b"").unwrap().topic,
        format!("devices/north/messages/events/{bag}")
    );
    assert_eq!(
        mapping.subscriptions()[0].filter,
        "devices/north/messages/devicebound/#"
    );
    for (bag, topic) in [(bag, "cloud/a b/c&d"), ("%24.mid=7", "cloud/devicebound")] {
        let mut incoming = publish(&format!("devices/north/messages/devicebound/{bag}"));
        assert!(mapping.incoming(&mut incoming).is_some());
        assert_eq!(incoming.topic, topic);
        assert_eq!(incoming.properties.unwrap().user.len(), 1);
    }
}

/// The signature was computed with the `hmac` module of Python.
#[test]
fn a_sas_token_signs_the_device_and_the_time() {
    let key = iot_hub::parse_key("HostName=h;DeviceId=d;SharedAccessKey=c2VjcmV0\n").unwrap();
    assert_eq!(iot_hub::parse_key("c2VjcmV0\n"), Some(key.clone()));
    assert_eq!(
        iot_hub::token("hub.example", "north", &key, 1_800_000_000),
        "SharedAccessSignature sr=hub.example%2Fdevices%2Fnorth&\
         sig=5fJk4s5%2BRu7fyIXw3qza16cZk3R33XQ%2BXiihGEPHVC0%3D&se=1800000000"
    );
}

#[test]
fn a_shared_subscription_needs_a_group_and_topics_that_are_not_sent() {
    for filter in [
        "$share/#",
        "$share//a",
        "$share/+/a",
        "$share/g",
        "$share/g/",
    ] {
        wrong("in[0].filter", |it| it.r#in = vec![r#in(filter, "", "")]);
    }
    wrong("in[0].remote_prefix", |it| {
        it.r#in = vec![r#in("a", "", "$share/g")]
    });
    wrong("out[0].filter", |it| {
        it.out = vec![out("$share/g/a", "", "")]
    });
    wrong("in[0].filter", |it| {
        it.out = vec![out("a/#", "", "")];
        it.r#in = vec![r#in("$share/g/a/b", "", "")];
    });
}
