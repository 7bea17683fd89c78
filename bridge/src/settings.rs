//! The resolved configuration of one uplink, and the CONNECT and state messages that are built from
//! it.

use bytes::Bytes;
use mqtt_door::codec::client::{ServerConnAck, explain};
use mqtt_door::codec::packet::{Connect, ConnectProperties, Publish, QoS, Reason, Version, Will};
use uplink::{ConnectError, Label, Stage};

use crate::address::Address;
use crate::config::{MqttVersion, Profile, UpstreamConfig, with_site};
use crate::mapping::Mapping;
use crate::profile::Limits;

/// Messages that the broker may send before the first of them is acknowledged.
const RECEIVE_MAXIMUM: u16 = 256;
/// AWS IoT Core accepts one retained message per second for each topic.
const AWS_RETAINED_PAUSE_MS: u64 = 1100;

/// Everything about an uplink that stays the same while it runs.
pub(super) struct Settings {
    pub(super) label: Label,
    pub(super) config: UpstreamConfig,
    pub(super) limits: Limits,
    pub(super) mapping: Mapping,
    pub(super) addresses: Vec<Address>,
    pub(super) client_id: String,
    /// The id under which a Mosquitto queued messages for the bridge that this uplink replaces.
    pub(super) local_client_id: String,
    pub(super) site: String,
}

/// A variant of the MQTT protocol to use with a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    V5,
    /// MQTT 3.1.1 with protocol level 0x84, which Mosquitto's bridge uses to identify itself as a
    /// bridge.
    Broker,
    V311,
}

impl Dialect {
    pub(super) fn version(self) -> Version {
        match self {
            Dialect::V5 => Version::V5,
            Dialect::Broker | Dialect::V311 => Version::V4,
        }
    }

    /// Whether a CONNACK shows that the broker does not support this dialect.
    pub(super) fn is_refused_by(self, connack: &ServerConnAck) -> bool {
        let is_older = self == Dialect::V5 && connack.form == Version::V4;
        is_older || connack.reason == Reason::UNSUPPORTED_VERSION
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Dialect::V5 => "MQTT 5",
            Dialect::Broker => "MQTT 3.1.1 as a bridge",
            Dialect::V311 => "MQTT 3.1.1",
        }
    }
}

/// The user name and the password for one connection.
#[derive(Clone, Default)]
pub(super) struct Login {
    pub(super) user: Option<String>,
    pub(super) password: Option<String>,
    /// The password is a token, and the connection must be renewed after this time.
    pub(super) renew_after_ms: Option<u64>,
}

impl Settings {
    pub(super) fn new(config: UpstreamConfig, name: &str, site: &str) -> Settings {
        let addresses = config.mqtt.iter().flat_map(|url| Address::parse(url));
        let client_id = with_site(&config.client_id, site);
        let local_client_id = match config.local_client_id.as_str() {
            "" => format!("local.{client_id}"),
            id => id.to_owned(),
        };
        Settings {
            label: Label::mqtt(name),
            limits: Limits::of(&config),
            mapping: Mapping::new(&config, name, site),
            addresses: addresses.collect(),
            client_id,
            local_client_id,
            site: site.to_owned(),
            config,
        }
    }

    /// The dialects to try, the best one first.
    pub(super) fn dialects(&self) -> Vec<Dialect> {
        let version = self.limits.version;
        let is_allowed = |dialect: &Dialect| match dialect {
            Dialect::V5 => version != MqttVersion::V311,
            _ if version == MqttVersion::V5 => false,
            Dialect::Broker => self.limits.try_private && !self.mapping.ins.is_empty(),
            Dialect::V311 => true,
        };
        let all = [Dialect::V5, Dialect::Broker, Dialect::V311];
        all.into_iter().filter(is_allowed).collect()
    }

    /// Whether the broker may store retained messages. IoT Hub accepts the retain flag but stores
    /// nothing, so it would treat a resent message as a new event.
    pub(super) fn broker_may_retain(&self) -> bool {
        self.config.profile != Profile::AzureIotHub
    }

    /// The least time between two retained messages of one topic, if the service has one.
    pub(super) fn retained_pause_ms(&self) -> Option<u64> {
        (self.config.profile == Profile::AwsIot).then_some(AWS_RETAINED_PAUSE_MS)
    }

    /// The message for `state_topic` at this gateway, if there is such a topic.
    pub(super) fn local_state(&self, is_connected: bool) -> Option<Publish> {
        let topic = &self.config.state_topic;
        (!topic.is_empty()).then(|| Publish {
            qos: QoS::AtLeastOnce,
            retain: true,
            topic: with_site(topic, &self.site).into(),
            payload: Bytes::from_static(if is_connected { b"1" } else { b"0" }),
            ..Publish::default()
        })
    }

    /// The message for `status_topic`.
    pub(super) fn status(&self, payload: Bytes) -> Publish {
        let mut publish = Publish {
            topic: with_site(&self.config.status_topic, &self.site).into(),
            payload,
            ..Publish::default()
        };
        self.mapping.wrap(&mut publish);
        publish
    }

    /// The message for `state_topic` at the broker.
    pub(super) fn remote_state(&self, is_connected: bool) -> Option<Publish> {
        let state = self.local_state(is_connected);
        let mut publish = state.filter(|_| !self.limits.state_local_only)?;
        publish.retain = self.limits.retain;
        self.mapping.wrap(&mut publish);
        Some(publish)
    }

    pub(super) fn connect(&self, dialect: Dialect, login: &Login) -> Connect {
        let clean = self.config.clean_session;
        let will = |publish| Will {
            delay_s: 0,
            publish,
            owner: None,
            heard: None,
        };
        Connect {
            version: dialect.version(),
            is_bridge: dialect == Dialect::Broker,
            client_id: self.client_id.clone().into(),
            clean,
            keep_alive_s: self.config.keep_alive_s,
            will: self.remote_state(false).map(will),
            user: login.user.clone().map(Bytes::from),
            password: login.password.clone().map(Bytes::from),
            properties: ConnectProperties {
                session_expiry_s: if clean {
                    0
                } else {
                    self.limits.session_expiry_s
                },
                receive_maximum: RECEIVE_MAXIMUM,
                ..ConnectProperties::default()
            },
        }
    }

    /// Returns an error if a CONNACK refuses the connection or grants less than the uplink needs.
    pub(super) fn refusal(
        &self,
        address: &Address,
        dialect: Dialect,
        connack: &ServerConnAck,
    ) -> Option<ConnectError> {
        let mut description = match connack.reason {
            Reason::SUCCESS => self.shortfall(dialect, connack)?,
            reason => explain(reason),
        };
        if let Some(text) = &connack.properties.text {
            description += &format!(", {text}");
        }
        let key = |key| self.label.key(key);
        description.extend(match connack.reason {
            _ if dialect.is_refused_by(connack) => Some(format!("; see {}", key("version"))),
            Reason::CLIENT_ID_INVALID => Some(format!("; see {}", key("client_id"))),
            Reason::RETAIN_NOT_SUPPORTED => Some(format!("; set {} = false", key("retain"))),
            _ => None,
        });
        // Bad user name or password, not authorised, banned, or bad authentication method.
        let is_auth_failure = matches!(connack.reason, Reason(0x86 | 0x87 | 0x8a | 0x8c));
        let stage = if is_auth_failure {
            Stage::Sasl
        } else {
            Stage::Refused
        };
        let error = ConnectError::new(stage, &address.to_string(), description);
        Some(error.denied_if(is_auth_failure))
    }

    /// The reason why a connection that the broker has accepted is of no use, if there is one.
    fn shortfall(&self, dialect: Dialect, connack: &ServerConnAck) -> Option<String> {
        if dialect.is_refused_by(connack) {
            return Some("it answers MQTT 5 in the form of 3.1.1".to_owned());
        }
        let (mut outs, key) = (self.mapping.outs.iter(), self.label.key("out"));
        let lacks_qos_1 = connack.properties.only_qos_0 && outs.any(|it| it.qos != QoS::AtMostOnce);
        lacks_qos_1
            .then(|| format!("it acknowledges no messages; set qos = 0 in each line of {key}"))
    }
}
