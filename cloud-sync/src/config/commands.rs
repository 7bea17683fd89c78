//! The settings of `[central.commands]` and their validation.

use edge_site::{CursorConfig, CursorKind, check_topic_name};
use uplink::WrongKey;

settings::settings! {
    /// `[central.commands]`.
    pub struct CommandsConfig {
        allow: Vec<String> = Vec::new(), Texts,
            "Filters for the MQTT topics to which the cluster may send commands, such as \
             [\"dev/+/set\"]. If the list is empty, no commands are fetched.";
        topic: String = "{site}.commands".into(), Text,
            "The topic in the cluster from which this site fetches its commands. It must have one \
             partition. {site} stands for site.name.";
        expiry_s: u32 = 300, Int(1, 2_592_000),
            "A command is no longer delivered once its timestamp is older than this. A command can \
             set its own limit with the header mqtt.expiry_s.";
    }
}

impl CommandsConfig {
    /// Whether commands are fetched.
    pub fn is_on(&self) -> bool {
        !self.allow.is_empty()
    }

    /// The settings of the cursor for the commands of an uplink.
    pub fn cursor(uplink: &str) -> CursorConfig {
        let mut cursor = CursorConfig::new(format!("commands:{uplink}"), CursorKind::Commands);
        cursor.topics.clear();
        cursor
    }

    pub(crate) fn validate(&self) -> Result<(), WrongKey> {
        let invalid = |key, why: String| Err(WrongKey::new(format!("commands.{key}"), why));
        if !self.is_on() && *self != Self::default() {
            let why =
                r#"is empty, so no command would pass: name MQTT topics, as in ["dev/+/set"]"#;
            return invalid("allow", why.into());
        }
        for filter in &self.allow {
            if let Err(why) = door::check_filter(filter) {
                return invalid("allow", format!("has no MQTT filter in {filter:?}, {why}"));
            }
        }
        if check_topic_name(&self.topic.replace("{site}", "site")).is_err() {
            let why = "may have letters, digits, . _ - and {site}";
            return invalid("topic", format!("{why}: {:?}", self.topic));
        }
        Ok(())
    }
}
