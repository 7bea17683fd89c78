//! The profiles for hosted services, against stand-ins with the limits and logins that the
//! documents of these services state. No test reaches a real service.

mod busy;
mod checks;
mod fleet;
mod lines;
mod websocket;

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::time::SystemTime;

use tempfile::TempDir;
use test_support::bridged::{
    IN, OUT, Subscriber, Upstream, dead_letters, publish_numbers, publisher,
};
use test_support::gateway::{Gateway, Setup, make_certificates};
use test_support::gateways::raises;
use test_support::scratch;

use super::sas;
use super::stand_in::{LENIENT, Login, Service, StandIn};

fn is_short_and_flat(topic: &str) -> bool {
    topic.len() <= 256 && topic.matches('/').count() <= 7 && !topic.starts_with('$')
}

/// AWS IoT Core as on port 443. Its CONNACK announces more bytes than it takes in a payload.
const AWS_IOT: Service = Service {
    accepts_login: |login| {
        login.has_certificate
            && login.server_name.is_some()
            && login.alpn.as_deref() == Some(b"x-amzn-mqtt-ca")
    },
    keep_alive_s: 30..=1200,
    accepts_topic: is_short_and_flat,
    accepts_filter: is_short_and_flat,
    filters_per_packet_max: 8,
    subscriptions_max: 50,
    packet_bytes_max: 149_504,
    payload_bytes_max: 128 << 10,
    in_flight_max: Some(100),
    messages_per_s_max: 100.0,
    bytes_per_s_max: 512.0 * 1024.0,
    ..LENIENT
};

const EVENTS: &str = "devices/north/messages/events/";

const IOT_HUB: Service = Service {
    levels: &[4],
    accepts_login: is_device_of_hub,
    keep_alive_s: 1..=1177,
    accepts_topic: |topic| {
        topic
            .strip_prefix(EVENTS)
            .is_some_and(|it| !it.contains('/'))
    },
    accepts_filter: |filter| filter == "devices/north/messages/devicebound/#",
    packet_bytes_max: 256 << 10,
    messages_per_s_max: 100.0,
    ..LENIENT
};

fn is_device_of_hub(login: &Login) -> bool {
    let now_s = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let token = login.password.as_deref().unwrap_or_default();
    login.client_id == "north"
        && login.user.as_deref() == Some("localhost/north/?api-version=2021-04-12")
        && sas::is_valid(token, "localhost/devices/north", now_s)
}

const EVENT_GRID: Service = Service {
    accepts_login: |login| login.has_certificate && login.user.as_deref() == Some("north"),
    keep_alive_s: 1..=1160,
    accepts_topic: is_short_and_flat,
    accepts_filter: is_short_and_flat,
    has_wills: false,
    has_one_session: true,
    has_retain: false,
    packet_bytes_max: 512 << 10,
    in_flight_max: Some(100),
    messages_per_s_max: 100.0,
    ..LENIENT
};

const CERTIFICATE: &str = "cert_file = \"DIR/tls/north.crt\"\nkey_file = \"DIR/tls/north.key\"\n";

/// A stand-in, and a gateway of the site `north` with an uplink to it.
struct Cloud {
    stand_in: StandIn,
    gateway: Gateway,
    _files: TempDir,
}

impl Cloud {
    /// `keys` are those of `[[uplink]]`, and `rest` continues `[uplink.tls]`. In both, `DIR` is
    /// a folder with certificates and the key for IoT Hub.
    fn start(service: Service, keys: &str, rest: &str) -> Cloud {
        let files = scratch();
        make_certificates(files.path(), &["north"]);
        let key_file = files.path().join("sas.key");
        fs::write(&key_file, sas::connection_string()).unwrap();
        fs::set_permissions(&key_file, Permissions::from_mode(0o600)).unwrap();
        let stand_in = StandIn::start(service, Some(&files.path().join("tls")));
        let settings = format!(
            "[site]\nname = \"north\"\n[[uplink]]\nname = \"cloud\"\n\
             mqtt = \"mqtts://localhost:{}\"\n{keys}\n\
             [uplink.tls]\nca_file = \"DIR/tls/ca.crt\"\n{rest}",
            stand_in.address.port()
        );
        let settings = settings.replace("DIR", files.path().to_str().unwrap());
        Cloud {
            gateway: Setup::fresh().config(&settings).start(),
            stand_in,
            _files: files,
        }
    }

    /// Publishes more than the service takes in a second, with messages in between that it never
    /// takes. Each of these must be one dead letter, and all others arrive over one connection.
    fn check_limits(&self, refused: &[(&str, usize)]) {
        let address = self.gateway.mqtt();
        publish_numbers(address, "plant/count", 0..50, 0);
        for (topic, bytes) in refused {
            publish_numbers(address, topic, 0..1, *bytes);
        }
        publish_numbers(address, "plant/count", 50..400, 0);
        (self.stand_in).wait_for("the rest", |it| it.payloads("count").len() >= 400);
        let expected = Vec::from_iter((0..400).map(|number| number.to_string()));
        assert_eq!(self.stand_in.record().payloads("count"), expected);
        let letters = dead_letters(&self.gateway, refused.len());
        let letters = letters.iter().map(|it| (it.key.as_str(), it.value.len()));
        assert_eq!(Vec::from_iter(letters), refused);
        assert_eq!(self.stand_in.record().logins.len(), 1);
    }

    /// The service sends a message, which a client here gets, and which is acknowledged.
    fn check_message_in(&self, remote_topic: &str, local_topic: &str) {
        let mut here = Subscriber::new(self.gateway.mqtt(), &[local_topic]);
        (self.stand_in).wait_for("a subscription", |it| !it.filters.is_empty());
        self.stand_in.send(remote_topic, b"21");
        assert_eq!(here.receive(), format!("{local_topic} 21"));
        self.stand_in.wait_for("the PUBACK", |it| it.acks == 1);
    }
}

/// aws-greengrass-nucleus#852, thin-edge.io#4216 and aws-iot-device-sdk-js-v2#535: a message with
/// eight slashes, or a little over 128 KiB, ends every connection.
#[test]
fn aws_iot_core_gets_only_what_it_takes() {
    let line = |n| format!("[[uplink.in]]\nfilter = \"set/{n}\"\nremote_prefix = \"north/\"\n");
    let ins: String = (0..10).map(line).collect();
    let rest = format!("{CERTIFICATE}alpn = \"x-amzn-mqtt-ca\"\n{OUT}{ins}");
    let cloud = Cloud::start(AWS_IOT, "profile = \"aws-iot\"", &rest);
    let long = format!("plant/{}", "x".repeat(245));
    cloud.check_limits(&[
        ("plant/2/3/4/5/6/7/8", 1),
        (&long, 1),
        ("plant/picture", (128 << 10) + 1),
    ]);
    assert_eq!(cloud.stand_in.record().filters.len(), 10);
    cloud.check_message_in("north/set/9", "set/9");
    // These are just within the limits, and together more than the bytes of a second.
    publish_numbers(cloud.gateway.mqtt(), "plant/2/3/4/5/6/film", 0..30, 130_000);
    (cloud.stand_in).wait_for("the film", |it| it.payloads("film").len() == 30);
}

#[test]
fn azure_iot_hub_gets_a_token_and_the_topic_as_a_property() {
    let keys = "profile = \"azure-iot-hub\"\nsas_key_file = \"DIR/sas.key\"";
    let lines = "[[uplink.out]]\nfilter = \"plant/#\"\n[[uplink.in]]\nfilter = \"set/#\"\n";
    let cloud = Cloud::start(IOT_HUB, keys, lines);
    cloud.check_limits(&[("plant/picture", 256 << 10)]);
    let topic = "plant/hall 2/a&b=100%/ü";
    publisher(cloud.gateway.mqtt()).publish_acked(topic, b"odd");
    (cloud.stand_in).wait_for("the odd topic", |it| it.messages.len() == 401);
    let (sent, _) = cloud.stand_in.record().messages.pop().unwrap();
    let mut properties = sent.strip_prefix(EVENTS).unwrap().split('&');
    let named = properties.find_map(|property| property.strip_prefix("mqtt-topic="));
    assert_eq!(named.map(sas::url_decoded).as_deref(), Some(topic));
    let command = "devices/north/messages/devicebound/%24.mid=7&mqtt-topic=set%2Fgoal";
    cloud.check_message_in(command, "set/goal");
}

#[test]
fn azure_event_grid_gets_no_will_and_no_retain_flag() {
    let keys = "profile = \"azure-event-grid\"\nstate_topic = \"uplink/state\"";
    let cloud = Cloud::start(EVENT_GRID, keys, &format!("{CERTIFICATE}{OUT}{IN}"));
    cloud.check_limits(&[("plant/2/3/4/5/6/7/8", 1), ("plant/picture", 512 << 10)]);
    let mut device = publisher(cloud.gateway.mqtt());
    device.retain_acked("plant/door", b"open");
    // It is larger than all that may be in flight together.
    publish_numbers(cloud.gateway.mqtt(), "plant/film", 0..1, 500_000);
    (cloud.stand_in).wait_for("the film", |it| !it.payloads("film").is_empty());
    assert_eq!(cloud.stand_in.record().payloads("door"), ["open"]);
    cloud.check_message_in("north/plant/goal", "plant/goal");
}

#[test]
fn a_broker_that_would_echo_is_not_subscribed_to_but_gets_its_messages() {
    let plain = Service {
        levels: &[4],
        ..LENIENT
    };
    let stand_in = StandIn::start(plain, None);
    let (_relay, uplink) = Upstream::at(stand_in.address, "auto").relay();
    let settings = format!("{uplink}{OUT}{IN}[[uplink.in]]\nfilter = \"set/#\"\n");
    let gateway = Setup::fresh().config(&settings).start();
    publisher(gateway.mqtt()).publish_acked("plant/temp", b"71");
    stand_in.wait_for("the message", |it| it.payloads("temp") == ["71"]);
    assert_eq!(stand_in.record().filters, ["set/#"]);
    raises(&gateway, "uplink.loop");
}
