//! Support for Azure IoT Hub, which has fixed topics and SAS tokens and is not a general MQTT
//! broker.
//!
//! A device may publish only to `devices/ID/messages/events/` and subscribe only to
//! `devices/ID/messages/devicebound/#`. Properties follow in the topic, encoded like the query of a
//! URL. The MQTT topic of a message travels as one of them, in both directions.

use base::{percent_decode, percent_encode as encode};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use mqtt_door::codec::packet::{Publish, PublishProperties};
use ring::hmac;

use crate::config::OutConfig;

/// What is wrong with a file in which [`parse_key`] finds nothing.
pub(super) const NO_KEY: &str = "holds neither a device's key in Base64 nor its connection string";

/// The property that holds the MQTT topic.
const TOPIC: &[u8] = b"mqtt-topic";
/// The system property for the content type.
const CONTENT_TYPE: &[u8] = b"$.ct";
/// The system property for the content encoding.
const CONTENT_ENCODING: &[u8] = b"$.ce";
/// The topic for a cloud-to-device message without the `mqtt-topic` property.
const DEFAULT_TOPIC: &[u8] = b"devicebound";

/// The topics of one device.
pub(super) struct IotHub {
    events: String,
    devicebound: String,
}

/// The content type and encoding that an `out` line gives to messages without their own.
#[derive(Default)]
pub(super) struct Content {
    pub(super) r#type: Option<Bytes>,
    encoding: Option<Bytes>,
}

impl Content {
    pub(super) fn of(line: &OutConfig) -> Content {
        let non_empty = |text: &String| (!text.is_empty()).then(|| text.clone().into());
        Content {
            r#type: non_empty(&line.content_type),
            encoding: non_empty(&line.content_encoding),
        }
    }

    /// Appends the content type and encoding to an events topic, unless it already has them.
    fn add_to(&self, topic: &mut String, properties: &PublishProperties) {
        let user_property = |name: &[u8]| {
            properties
                .user
                .iter()
                .find(|it| it.0 == name)
                .map(|it| &it.1[..])
        };
        let own_type = properties
            .content_type
            .as_deref()
            .or(user_property(CONTENT_TYPE));
        let format_encoding = (properties.payload_format == Some(1)).then_some(&b"utf-8"[..]);
        let own_encoding = user_property(CONTENT_ENCODING).or(format_encoding);
        for (name, value) in [
            ("$.ct=", own_type.or(self.r#type.as_deref())),
            ("$.ce=", own_encoding.or(self.encoding.as_deref())),
        ] {
            let is_named = |pair: &str| percent_decode(pair.as_bytes()).starts_with(name);
            if let Some(value) = value.filter(|_| !topic.split(['/', '&']).any(is_named)) {
                let separator = if topic.ends_with('/') { "" } else { "&" };
                *topic += &format!("{separator}{name}{}", encode(value));
            }
        }
    }
}

/// Whether a topic or filter is already one of the hub's own, and so is used as it is.
pub(super) fn is_native(topic: &[u8]) -> bool {
    let mut levels = topic.split(|byte| *byte == b'/');
    match levels.next() {
        Some(b"$iothub") => true,
        Some(b"devices") => {
            levels.nth(1) == Some(b"messages")
                && matches!(levels.next(), Some(b"events" | b"devicebound"))
        }
        _ => false,
    }
}

impl IotHub {
    pub(super) fn new(device: &str) -> IotHub {
        IotHub {
            events: format!("devices/{device}/messages/events/"),
            devicebound: format!("devices/{device}/messages/devicebound/"),
        }
    }

    /// The filter for all messages from the cloud.
    pub(super) fn filter(&self) -> Bytes {
        format!("{}#", self.devicebound).into()
    }

    /// Encodes the MQTT topic, the content type and encoding, and the user properties into the
    /// device's events topic. A message that already has an events topic gets only the type and
    /// encoding.
    pub(super) fn wrap(&self, publish: &mut Publish, content: &Content) {
        let properties = publish.properties.take().unwrap_or_default();
        if is_native(&publish.topic) {
            if publish.topic.starts_with(self.events.as_bytes()) {
                let mut topic = String::from_utf8_lossy(&publish.topic).into_owned();
                content.add_to(&mut topic, &properties);
                publish.topic = topic.into();
            }
            return;
        }
        let mut topic = format!(
            "{}{}={}",
            self.events,
            encode(TOPIC),
            encode(&publish.topic)
        );
        content.add_to(&mut topic, &properties);
        // A client must not set the hub's other system properties, or another topic.
        let is_allowed = |name: &[u8]| !name.is_empty() && !name.starts_with(b"$") && name != TOPIC;
        for (name, value) in properties.user.iter().filter(|(name, _)| is_allowed(name)) {
            topic += &format!("&{}={}", encode(name), encode(value));
        }
        publish.topic = topic.into();
    }

    /// Decodes the MQTT topic and the properties of a cloud-to-device message from its IoT Hub
    /// topic.
    pub(super) fn unwrap(&self, publish: &mut Publish) {
        let Some(property_bag) = publish.topic.strip_prefix(self.devicebound.as_bytes()) else {
            return;
        };
        let mut topic = Bytes::from_static(DEFAULT_TOPIC);
        let mut properties = PublishProperties::default();
        for pair in property_bag
            .split(|byte| *byte == b'&')
            .filter(|pair| !pair.is_empty())
        {
            let mut parts = pair
                .splitn(2, |byte| *byte == b'=')
                .map(|part| Bytes::from(percent_decode(part)));
            let (name, value) = (
                parts.next().unwrap_or_default(),
                parts.next().unwrap_or_default(),
            );
            match &name[..] {
                TOPIC => topic = value,
                CONTENT_TYPE => properties.content_type = Some(value),
                _ => properties.user.push((name, value)),
            }
        }
        properties.keep_accepted();
        (publish.topic, publish.properties) = (topic, Some(Box::new(properties)));
    }
}

/// The user name that the hub expects of a device.
pub(super) fn user(host: &str, device: &str) -> String {
    format!("{host}/{device}/?api-version=2021-04-12")
}

/// Extracts the key from `text`, which is either the key alone or the device's connection string.
pub(super) fn parse_key(text: &str) -> Option<Vec<u8>> {
    let mut fields = text.trim().split(';');
    let key_field = fields.find_map(|field| field.strip_prefix("SharedAccessKey="));
    let key = STANDARD.decode(key_field.unwrap_or(text.trim())).ok()?;
    (!key.is_empty()).then_some(key)
}

/// A token that is valid until `expires_s`, in seconds since 1970.
pub(super) fn token(host: &str, device: &str, key: &[u8], expires_s: i64) -> String {
    let resource = encode(format!("{host}/devices/{device}").as_bytes());
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    let signature = hmac::sign(&key, format!("{resource}\n{expires_s}").as_bytes());
    let signature = encode(STANDARD.encode(signature).as_bytes());
    format!("SharedAccessSignature sr={resource}&sig={signature}&se={expires_s}")
}
