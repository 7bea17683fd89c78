//! The settings of presence: which clients have it, under which topics, and for how long.

use bytes::Bytes;
use door::stands_for;
use settings::{Piece, pieces};

use crate::codec::text::is_accepted;
use crate::config::MqttConfig;

const CLIENT: &str = "{client}";

/// The maximum length of the template. It keeps a topic far below MQTT's limit, even with the
/// longest percent-encoded client id.
const TEMPLATE_BYTES_MAX: usize = 256;

/// The settings, while presence is on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Policy {
    /// The topic with a `+` for the client.
    filter: String,
    clients: Vec<String>,
    pub(super) delay_ms: u64,
    pub(super) keep_ms: u64,
    pub(super) offline_max: usize,
}

impl Policy {
    /// Returns `None` if presence is off. An error states the rule that `mqtt.presence_topic`
    /// breaks.
    pub(crate) fn of(mqtt: &MqttConfig, site: &str) -> Result<Option<Policy>, &'static str> {
        if mqtt.presence_topic.is_empty() {
            return Ok(None);
        }
        Ok(Some(Policy {
            filter: filter_of(&mqtt.presence_topic, site)?,
            clients: mqtt.presence_clients.clone(),
            delay_ms: mqtt.presence_delay_s * 1000,
            keep_ms: mqtt.presence_keep_s * 1000,
            offline_max: mqtt.presence_offline_max,
        }))
    }

    /// The filter that matches all presence topics.
    pub(crate) fn filter(&self) -> &str {
        &self.filter
    }

    /// The topic of a client, if it has presence.
    pub(super) fn topic_of(&self, client: &[u8]) -> Option<Bytes> {
        let mut patterns = self.clients.iter();
        patterns.find(|pattern| stands_for(pattern, client))?;
        let (before, after) = self.filter.split_once('+')?;
        let mut topic = String::with_capacity(self.filter.len() + client.len());
        topic.push_str(before);
        push_encoded(&mut topic, &String::from_utf8_lossy(client));
        topic.push_str(after);
        Some(topic.into())
    }
}

fn filter_of(template: &str, site: &str) -> Result<String, &'static str> {
    if template.len() > TEMPLATE_BYTES_MAX {
        return Err("has at most 256 bytes");
    }
    if template.contains(['+', '#']) || !is_accepted(template.as_bytes()) {
        return Err("is a topic without +, # and control characters, as in \"presence/{client}\"");
    }
    if template.starts_with('$') {
        return Err("must not begin with $, because subscribers of # would miss it");
    }
    let levels = template.split('/').filter(|level| *level == CLIENT).count();
    if levels != 1 || template.matches(CLIENT).count() != 1 || template == CLIENT {
        return Err("needs {client} as one whole level beside others, as in \"presence/{client}\"");
    }
    let unknown_name = "knows only {client} and {site} between braces";
    let mut filter = String::new();
    for piece in pieces(template).ok_or(unknown_name)? {
        match piece {
            Piece::Text(text) => filter.push_str(text),
            Piece::Name("client") => filter.push('+'),
            Piece::Name("site") => push_encoded(&mut filter, site),
            Piece::Name(_) => return Err(unknown_name),
        }
    }
    Ok(filter)
}

/// Appends a name to a topic, percent-encoded so that it is a single level that every subscriber
/// accepts.
fn push_encoded(topic: &mut String, name: &str) {
    for letter in name.chars() {
        let mut buffer = [0; 4];
        let bytes = letter.encode_utf8(&mut buffer).as_bytes();
        let hides_topic = letter == '$' && topic.is_empty();
        if "/+#%".contains(letter) || hides_topic || !is_accepted(bytes) {
            topic.push_str(&base::percent_encode(bytes));
        } else {
            topic.push(letter);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(template: &str) -> Result<Option<Policy>, &'static str> {
        let mqtt = MqttConfig {
            presence_topic: template.into(),
            ..MqttConfig::default()
        };
        Policy::of(&mqtt, "hall7")
    }

    #[test]
    fn a_client_id_stays_one_level() {
        let topic = |template, client: &str| {
            let policy = policy(template).unwrap().unwrap();
            policy.topic_of(client.as_bytes()).unwrap()
        };
        assert_eq!(topic("{site}/up/{client}", "größe 7"), "hall7/up/größe 7");
        assert_eq!(
            topic("p/{client}", "$a/+#%2F\n\u{85}\u{ffff}"),
            "p/$a%2F%2B%23%252F%0A%C2%85%EF%BF%BF"
        );
        assert_eq!(topic("{client}/up", "$SYS$"), "%24SYS$/up");
    }

    #[test]
    fn a_topic_that_cannot_work_is_refused() {
        assert_eq!(policy(""), Ok(None));
        let long = format!("{}/{{client}}", "a".repeat(250));
        for bad in [
            "presence",
            "{client}",
            "p/dev-{client}",
            "{client}/{client}",
            "p/{client}/x{client}",
            "p/+/{client}",
            "p/{client}/#",
            "$SYS/{client}",
            "p/{user}/{client}",
            "p/{client}/{",
            "p\n/{client}",
            &long,
        ] {
            assert!(policy(bad).is_err(), "{bad}");
        }
    }
}
