//! A template that makes one MQTT topic from another, with the placeholders of a route.

use bytes::Bytes;

use crate::RULE_SENDER_PREFIX;
use crate::template::{Template, Values, capture};

/// A compiled template, with the filter whose wildcards it refers to.
pub struct TopicTemplate {
    template: Template,
    filter: Bytes,
    site: Bytes,
}

impl TopicTemplate {
    /// Compiles a template. The error says what is allowed.
    pub fn compile(source: &str, filter: &str, site: &str) -> Result<TopicTemplate, String> {
        Ok(TopicTemplate {
            template: Template::compile(source, filter)?,
            filter: Bytes::copy_from_slice(filter.as_bytes()),
            site: Bytes::copy_from_slice(site.as_bytes()),
        })
    }

    /// Expands the template for a message. An MQTT topic that does not match the filter is returned
    /// unchanged.
    pub fn expand(&self, mqtt_topic: &Bytes, client: &Bytes) -> Bytes {
        let Some(wildcards) = capture(&self.filter, mqtt_topic) else {
            return mqtt_topic.clone();
        };
        // The sender of a rule's message has a NUL, which no MQTT topic may have.
        let rule = client.strip_prefix(RULE_SENDER_PREFIX.as_bytes());
        let rule = rule.map(|name| Bytes::from([b"rule-", name].concat()));
        self.template.expand_key(Values {
            site: &self.site,
            client: rule.as_ref().unwrap_or(client),
            mqtt_topic,
            wildcards: &wildcards,
        })
    }

    /// The template with `+` for each placeholder of one level, and `#` for each of several.
    pub fn with_wildcards(&self) -> Bytes {
        self.template.with_wildcards(&self.site).into()
    }
}
