//! Decides which messages cross the link and under which topic, according to the uplink's `out` and
//! `in` lines (its `[[uplink.out]]` and `[[uplink.in]]` sections).

use bytes::Bytes;
use door::{filter_matches, filters_overlap};
use mqtt_door::codec::packet::{Publish, QoS, RetainHandling, SubscribeFilter};
use mqtt_door::message::Message;
use routes::TopicTemplate;

use crate::config::{InConfig, OutConfig, Profile, UpstreamConfig, with_site};
use crate::iot_hub::{Content, IotHub, is_native};

/// Incoming messages have this prefix and the uplink's name as their sender. No client can have
/// such an id.
const SENDER_PREFIX: &str = routes::UPLINK_SENDER_PREFIX;
/// The user property that lists the sites which a message has left, with commas between them.
pub(super) const VIA: &[u8] = edge_site::headers::VIA;

/// All lines of an uplink, with the name of the site filled in.
pub(super) struct Mapping {
    site: Bytes,
    /// The sender of the messages that this uplink brings in.
    pub(super) sender: Bytes,
    relay: bool,
    hub: Option<IotHub>,
    pub(super) outs: Vec<Line>,
    pub(super) ins: Vec<Line>,
}

/// One `out` or `in` line, which maps topics on the `from` side to topics on the `to` side.
pub(super) struct Line {
    pub(super) from: Side,
    pub(super) to: Side,
    template: Option<TopicTemplate>,
    content: Content,
    pub(super) qos: QoS,
    /// For an `out` line: the greatest age of the messages that it sends, if it has one.
    pub(super) age_ms_max: Option<u64>,
    /// The same for messages that were published at QoS 0.
    pub(super) qos0_age_ms_max: Option<u64>,
    /// For an `in` line: the first `out` line whose messages the broker could echo back through it.
    pub(super) echoes: Option<usize>,
    /// For an `in` line: the group with which it shares its subscription.
    pub(super) group: Option<String>,
}

/// The local or the remote topics of a line.
pub(super) struct Side {
    prefix: Bytes,
    pub(super) filter: Bytes,
}

/// A filter to subscribe to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Subscription {
    /// The number of its `in` line.
    pub(super) line: usize,
    pub(super) filter: Bytes,
    pub(super) qos: QoS,
    /// The filter matches messages that this uplink sends.
    pub(super) echoes: bool,
}

impl Subscription {
    pub(super) fn is_shared(&self) -> bool {
        self.filter.starts_with(b"$share/")
    }

    pub(super) fn request(&self, retain_handling: RetainHandling) -> SubscribeFilter {
        SubscribeFilter {
            filter: self.filter.clone(),
            qos: self.qos,
            // No Local is a protocol error in a shared subscription.
            no_local: !self.is_shared(),
            retain_as_published: true,
            retain_handling,
        }
    }
}

impl Side {
    fn new(prefix: &str, filter: &str, site: &str) -> Side {
        let prefix = with_site(prefix, site);
        Side {
            filter: format!("{prefix}{}", with_site(filter, site)).into(),
            prefix: prefix.into(),
        }
    }
}

impl Line {
    fn out(config: &OutConfig, site: &str) -> Line {
        let from = Side::new(&config.local_prefix, &config.filter, site);
        let mut to = Side::new(&config.remote_prefix, &config.filter, site);
        let filter = String::from_utf8_lossy(&from.filter);
        let template = TopicTemplate::compile(&config.remote_topic, &filter, site).ok();
        let template = template.filter(|_| !config.remote_topic.is_empty());
        let pattern = template.as_ref().map(TopicTemplate::with_wildcards);
        to.filter = widened(&pattern.unwrap_or(to.filter));
        let qos = QoS::from_bits(config.qos.min(1)).unwrap_or_default();
        let limit_ms = |age_s: u64| (age_s > 0).then(|| age_s.saturating_mul(1000));
        Line {
            from,
            to,
            template,
            content: Content::of(config),
            qos,
            age_ms_max: limit_ms(config.age_s_max),
            qos0_age_ms_max: limit_ms(config.qos0_age_s_max).or(limit_ms(config.age_s_max)),
            echoes: None,
            group: None,
        }
    }

    fn r#in(config: &InConfig, site: &str) -> Line {
        let (group, config) = config.split_group();
        Line {
            from: Side::new(&config.remote_prefix, &config.filter, site),
            to: Side::new(&config.local_prefix, &config.filter, site),
            template: None,
            content: Content::default(),
            qos: QoS::from_bits(config.qos.min(1)).unwrap_or_default(),
            age_ms_max: None,
            qos0_age_ms_max: None,
            echoes: None,
            group: group.map(|group| with_site(group, site)),
        }
    }

    /// The filter that an `in` line subscribes to.
    fn subscribe_filter(&self) -> Bytes {
        match &self.group {
            Some(group) => [b"$share/", group.as_bytes(), b"/", &self.from.filter]
                .concat()
                .into(),
            None => self.from.filter.clone(),
        }
    }

    /// Maps a matching topic to the topic on the other side.
    fn topic(&self, topic: &Bytes, client_id: &Bytes) -> Bytes {
        if let Some(template) = &self.template {
            return template.expand(topic, client_id);
        }
        let prefix = &self.to.prefix;
        match topic.strip_prefix(&self.from.prefix[..]) {
            Some(rest) if prefix.is_empty() => topic.slice_ref(rest),
            Some(rest) => [prefix, rest].concat().into(),
            // The filter `a/#` also matches `a`, which is shorter than the prefix `a/`.
            None if prefix.is_empty() => topic.clone(),
            None => prefix.slice(..prefix.len() - usize::from(prefix.ends_with(b"/"))),
        }
    }
}

/// Widens a pattern with wildcards inside its levels to a valid filter, such as `a/x+/b` to
/// `a/+/b`.
fn widened(pattern: &[u8]) -> Bytes {
    let mut levels: Vec<&[u8]> = Vec::new();
    for level in pattern.split(|byte| *byte == b'/') {
        if level.contains(&b'#') {
            levels.push(b"#");
            break;
        }
        levels.push(if level.contains(&b'+') { b"+" } else { level });
    }
    levels.join(&b'/').into()
}

fn overlap(one: &[u8], other: &[u8]) -> bool {
    one.starts_with(b"$") == other.starts_with(b"$") && filters_overlap(one, other)
}

impl Mapping {
    pub(super) fn new(config: &UpstreamConfig, name: &str, site: &str) -> Mapping {
        let mut outs: Vec<_> = config.out.iter().map(|out| Line::out(out, site)).collect();
        let mut ins: Vec<_> = config
            .r#in
            .iter()
            .map(|one| Line::r#in(one, site))
            .collect();
        if outs.is_empty() && ins.is_empty() {
            outs.push(Line::out(&OutConfig::default(), site));
        }
        let is_hub = config.profile == Profile::AzureIotHub;
        for line in ins.iter_mut().filter(|_| !is_hub) {
            line.echoes = outs
                .iter()
                .position(|out| overlap(&out.to.filter, &line.from.filter));
        }
        Mapping {
            site: Bytes::copy_from_slice(site.as_bytes()),
            sender: format!("{SENDER_PREFIX}{name}").into(),
            relay: config.relay,
            hub: is_hub.then(|| IotHub::new(&with_site(&config.client_id, site))),
            outs,
            ins,
        }
    }

    /// The filters to subscribe to, each once.
    pub(super) fn subscriptions(&self) -> Vec<Subscription> {
        let mut all: Vec<Subscription> = Vec::new();
        for (number, line) in self.ins.iter().enumerate() {
            let hub = self.hub.as_ref().filter(|_| !is_native(&line.from.filter));
            let filter = hub.map_or_else(|| line.subscribe_filter(), IotHub::filter);
            match all.iter_mut().find(|existing| existing.filter == filter) {
                Some(existing) => existing.qos = existing.qos.max(line.qos),
                None => all.push(Subscription {
                    line: number,
                    filter,
                    qos: line.qos,
                    echoes: line.echoes.is_some(),
                }),
            }
        }
        all
    }

    /// Whether the messages of a sender may go out.
    pub(super) fn sends_from(&self, sender: &[u8]) -> bool {
        !sender.starts_with(SENDER_PREFIX.as_bytes()) || self.relay && sender != self.sender
    }

    /// The line that sends a message of this topic and this sender, if one does.
    pub(super) fn out_line(&self, topic: &[u8], sender: &[u8]) -> Option<&Line> {
        if !self.sends_from(sender) {
            return None;
        }
        self.outs
            .iter()
            .find(|line| filter_matches(&line.from.filter, topic))
    }

    /// Converts a local message into the one to send to the broker.
    pub(super) fn outgoing(&self, line: &Line, message: Message) -> Publish {
        let mut publish = message.publish;
        publish.topic = line.topic(&publish.topic, &message.client_id);
        publish.qos = line.qos;
        if let Some(properties) = &mut publish.properties {
            properties.keep_accepted();
        }
        if let Some(hub) = &self.hub {
            hub.wrap(&mut publish, &line.content);
            return publish;
        }
        self.add_site(&mut publish);
        if let Some(content_type) = &line.content.r#type {
            let message_type = &mut publish.properties.get_or_insert_default().content_type;
            message_type.get_or_insert_with(|| content_type.clone());
        }
        publish
    }

    /// Puts a message into the form that the service demands, if it demands one.
    pub(super) fn wrap(&self, publish: &mut Publish) {
        if let Some(hub) = &self.hub {
            hub.wrap(publish, &Content::default());
        }
    }

    fn add_site(&self, publish: &mut Publish) {
        let user = &mut publish.properties.get_or_insert_default().user;
        let has_space = |sites: &Bytes| sites.len() + self.site.len() < usize::from(u16::MAX);
        match user
            .iter_mut()
            .find(|(name, sites)| name == VIA && has_space(sites))
        {
            Some((_, sites)) => *sites = [sites, &b","[..], &self.site].concat().into(),
            None => user.push((Bytes::from_static(VIA), self.site.clone())),
        }
    }

    /// Whether a message has left this site before, and so has come back in a ring of brokers.
    pub(super) fn has_looped(&self, publish: &Publish) -> bool {
        let user = publish.properties.iter().flat_map(|all| &all.user);
        let lists = user.filter(|(name, _)| name == VIA);
        let mut sites = lists.flat_map(|(_, sites)| sites.split(|byte| *byte == b','));
        sites.any(|site| site == self.site)
    }

    /// Whether an `in` line matches this remote topic.
    pub(super) fn matches_in_line(&self, topic: &[u8]) -> bool {
        self.ins
            .iter()
            .any(|line| filter_matches(&line.from.filter, topic))
    }

    /// Rewrites the topic of an incoming message to its local topic. Returns the matching `in`
    /// line, if any.
    pub(super) fn incoming(&self, publish: &mut Publish) -> Option<&Line> {
        let find = |topic: &[u8], wants: fn(&[u8]) -> bool| {
            let mut lines = self.ins.iter().filter(|line| wants(&line.from.filter));
            lines.find(|line| filter_matches(&line.from.filter, topic))
        };
        let line = match &self.hub {
            None => find(&publish.topic, |_| true),
            Some(hub) => find(&publish.topic, is_native).or_else(|| {
                hub.unwrap(publish);
                find(&publish.topic, |_| true)
            }),
        }?;
        publish.topic = line.topic(&publish.topic, &self.sender);
        Some(line)
    }
}
