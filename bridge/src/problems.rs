//! Validates the settings of an MQTT uplink, and reports each problem with the key that it
//! concerns. A *line* is one entry of its `in` or `out` setting.

use door::check_filter;
use mqtt_door::codec::text::is_accepted;
use routes::TopicTemplate;
use settings::{Piece, pieces};
use uplink::WrongKey;

use crate::address::Address;
use crate::config::{InConfig, MqttVersion, OutConfig, Profile, UpstreamConfig, UpstreamTls};
use crate::mapping::Mapping;
use crate::profile::Limits;

/// A placeholder for the name of the site, which is not known until the log is open.
const SITE: &str = "site";

/// The problems that were found so far.
#[derive(Default)]
struct Problems(Vec<WrongKey>);

impl Problems {
    /// Records a problem, unless its key already has one.
    fn add(&mut self, key: &str, reason: impl Into<String>) {
        if self.0.iter().all(|known| known.key != key) {
            self.0.push(WrongKey::new(key, reason));
        }
    }

    /// Checks a value that may contain `{site}` and is sent as an MQTT string.
    fn check_text(&mut self, key: &str, text: &str) {
        let is_word = |name: &str| name.bytes().all(|b| b.is_ascii_lowercase() || b == b'_');
        let is_unknown =
            |piece: &Piece| matches!(piece, Piece::Name(name) if *name != "site" && is_word(name));
        if pieces(text).unwrap_or_default().iter().any(is_unknown) {
            self.add(
                key,
                format!("may contain {{site}}, but no other placeholder: {text:?}"),
            );
        } else if !is_accepted(text.as_bytes()) {
            self.add(
                key,
                format!("must not contain control characters: {text:?}"),
            );
        } else if text.len() > 4096 {
            self.add(
                key,
                format!("may have 4096 bytes at most, and has {}", text.len()),
            );
        }
    }

    /// Like `check_text`, but for a topic or part of a topic, which must not contain wildcards.
    fn check_topic(&mut self, key: &str, text: &str) {
        self.check_text(key, text);
        if text.contains(['+', '#']) {
            self.add(
                key,
                format!("must not contain the wildcards + and #: {text:?}"),
            );
        }
    }

    /// Checks the destination prefix of an `in` or `out` line.
    fn check_target(&mut self, line: &str, filter: &str, (name, prefix): (&str, &str)) {
        let key = format!("{line}{name}");
        self.check_topic(&key, prefix);
        if filter.is_empty() && prefix.is_empty() {
            self.add(
                &format!("{line}filter"),
                format!("is empty, so {name} must name a topic"),
            );
        }
    }

    /// Checks the filter of an `in` or `out` line together with its source prefix.
    fn check_source(&mut self, line: &str, filter: &str, (name, prefix): (&str, &str)) {
        let (filter_key, prefix_key) = (format!("{line}filter"), format!("{line}{name}"));
        self.check_text(&filter_key, filter);
        self.check_topic(&prefix_key, prefix);
        let full_filter = format!("{prefix}{filter}");
        if full_filter.is_empty() {
            self.add(
                &filter_key,
                format!("is empty: set {name} to one topic, or use \"#\""),
            );
        } else if let Some(why) = check_filter(filter).err().filter(|_| !filter.is_empty()) {
            self.add(&filter_key, format!("is not an MQTT filter, {why}"));
        } else if check_filter(&full_filter).is_err() {
            self.add(
                &prefix_key,
                format!("must end with / before a wildcard: {full_filter:?}"),
            );
        } else if full_filter.starts_with("$share/") {
            let key = if prefix.is_empty() {
                filter_key
            } else {
                prefix_key
            };
            self.add(
                &key,
                format!("cannot be shared: leave out $share/GROUP/ from {full_filter:?}"),
            );
        }
    }
}

impl UpstreamConfig {
    /// Returns all problems with these settings.
    pub(super) fn problems(&self) -> Vec<WrongKey> {
        let mut found = Problems::default();
        self.check_addresses(&mut found);
        found.0.extend(self.wrong_link_keys());
        self.check_login(&mut found);
        self.check_state_topic(&mut found);
        self.check_limits(&mut found);
        let count_before_lines = found.0.len();
        self.check_lines(&mut found);
        if found.0.len() == count_before_lines {
            self.check_echoes(&mut found);
        }
        found.0
    }

    fn check_addresses(&self, found: &mut Problems) {
        if self.mqtt.is_empty() {
            found.add(
                "mqtt",
                "is empty: name a broker, as in \"mqtts://broker.example.com:8883\"",
            );
        }
        let mut has_tls = false;
        for url in &self.mqtt {
            match Address::parse(url) {
                Ok(address) => has_tls |= address.has_tls,
                Err(why) => found.add("mqtt", why),
            }
        }
        if !has_tls && self.tls != UpstreamTls::default() {
            found.add(
                "mqtt",
                "has no address with TLS, but keys of tls are set: write mqtts:// or wss://",
            );
        }
        if let bytes @ 256.. = self.tls.alpn.len() {
            let reason = format!("may have 255 bytes at most, and has {bytes}");
            found.add("tls.alpn", reason);
        }
    }

    fn check_login(&self, found: &mut Problems) {
        found.check_text("client_id", &self.client_id);
        found.check_text("user", &self.user);
        if self.client_id.is_empty() {
            found.add(
                "client_id",
                "is empty: the broker needs one for the session, as \"{site}\"",
            );
        }
        let is_azure = matches!(self.profile, Profile::AzureIotHub | Profile::AzureEventGrid);
        if !self.password_file.is_empty() && self.user.is_empty() && !is_azure {
            found.add("password_file", "needs a user name: set user, too");
        }
        if self.sas_key_file.is_empty() {
            return;
        }
        if self.profile != Profile::AzureIotHub {
            found.add(
                "sas_key_file",
                "is for Azure IoT Hub: set profile = \"azure-iot-hub\"",
            );
        } else if !self.password_file.is_empty() {
            found.add(
                "sas_key_file",
                "makes the password: remove it, or remove password_file",
            );
        }
    }

    fn check_limits(&self, found: &mut Problems) {
        let (limits, profile) = (Limits::of(self), self.profile);
        let ((min, max), value) = (limits.keep_alive_s, self.keep_alive_s);
        if !(min..=max).contains(&value) {
            found.add(
                "keep_alive_s",
                format!("must be {min} to {max} for {profile}: {value}"),
            );
        }
        if profile == Profile::AzureIotHub && limits.version == MqttVersion::V5 {
            found.add("version", format!("must be \"3.1.1\" for {profile}: \"5\""));
        }
        found.0.extend(self.wrong_retry_key());
        let max = limits.subscriptions_max;
        if self.r#in.len() > max {
            let reason = format!("is one too many: use wildcards to get by with {max} in lines");
            found.add(&format!("in[{max}].filter"), reason);
        }
    }

    fn check_state_topic(&self, found: &mut Problems) {
        found.check_topic("state_topic", &self.state_topic);
        found.check_topic("status_topic", &self.status_topic);
        let goes_to_aws = self.profile == Profile::AwsIot && !Limits::of(self).state_local_only;
        if goes_to_aws && self.state_topic.starts_with('$') {
            let reason = "begins with $, which AWS reserves: choose another topic, or set \
                          state_local_only = true";
            found.add("state_topic", reason);
        }
    }

    fn check_lines(&self, found: &mut Problems) {
        for (number, out) in self.out.iter().enumerate() {
            let line = format!("out[{number}].");
            self.check_content(found, &line, out);
            found.check_source(&line, &out.filter, ("local_prefix", &out.local_prefix));
            if out.remote_topic.is_empty() {
                found.check_target(&line, &out.filter, ("remote_prefix", &out.remote_prefix));
                continue;
            }
            let (key, text) = (format!("{line}remote_topic"), &out.remote_topic);
            if !out.remote_prefix.is_empty() {
                found.add(
                    &key,
                    "is the whole topic: remove it, or remove remote_prefix",
                );
            } else if text.contains(['+', '#']) || !is_accepted(text.as_bytes()) {
                found.add(
                    &key,
                    format!("must not contain +, # or control characters: {text:?}"),
                );
            } else if let Err(why) = TopicTemplate::compile(text, &out.filter, SITE) {
                found.add(&key, format!("{why}: {text:?}"));
            }
        }
        for (number, entry) in self.r#in.iter().enumerate() {
            let line = format!("in[{number}].");
            let entry = self.check_group(found, &line, entry);
            found.check_source(
                &line,
                &entry.filter,
                ("remote_prefix", &entry.remote_prefix),
            );
            found.check_target(&line, &entry.filter, ("local_prefix", &entry.local_prefix));
        }
    }

    fn check_content(&self, found: &mut Problems, line: &str, out: &OutConfig) {
        found.check_text(&format!("{line}content_type"), &out.content_type);
        let key = format!("{line}content_encoding");
        match &*out.content_encoding.to_ascii_lowercase() {
            "" => {}
            _ if self.profile != Profile::AzureIotHub => {
                found.add(&key, "is only for profile = \"azure-iot-hub\": remove it");
            }
            "utf-8" | "utf-16" | "utf-32" => {}
            other => found.add(&key, format!("must be utf-8, utf-16 or utf-32: {other:?}")),
        }
    }

    /// Checks the group of a shared subscription, and returns the line without it.
    fn check_group(&self, found: &mut Problems, line: &str, entry: &InConfig) -> InConfig {
        let (group, plain) = entry.split_group();
        let Some(group) = group else { return plain };
        let (key, text) = if plain.filter == entry.filter {
            (format!("{line}remote_prefix"), &entry.remote_prefix)
        } else {
            (format!("{line}filter"), &entry.filter)
        };
        found.check_text(&key, group);
        if group.is_empty() || group.contains(['+', '#']) || text.matches('/').count() < 2 {
            found.add(
                &key,
                format!("needs the name of a group, as in $share/GROUP/: {text:?}"),
            );
        } else if self.profile == Profile::AzureIotHub {
            let why = "cannot be shared at IoT Hub";
            found.add(
                &key,
                format!("{why}: leave out $share/GROUP/ from {text:?}"),
            );
        }
        plain
    }

    /// Finds `in` lines that would receive what an `out` line sends, if the settings rule out both
    /// ways of suppressing such echoes (MQTT 5 and `try_private`). Neither works for a shared
    /// subscription.
    fn check_echoes(&self, found: &mut Problems) {
        let limits = Limits::of(self);
        let is_plain = limits.version == MqttVersion::V311 && !limits.try_private;
        for (number, line) in Mapping::new(self, "", SITE).ins.iter().enumerate() {
            let Some(out) = line.echoes else { continue };
            let alternative = match line.group {
                Some(_) => "leave out $share/GROUP/",
                None if is_plain => "set version = \"5\" or try_private = true",
                None => continue,
            };
            let entry = &self.r#in[number];
            let filter = format!("{}{}", entry.remote_prefix, entry.filter);
            let reason = format!(
                "would loop: the broker would send the messages of out[{out}] back by {filter:?}. \
                 Give the two lines different topics there, or {alternative}"
            );
            found.add(&format!("in[{number}].filter"), reason);
        }
    }
}
