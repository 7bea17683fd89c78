//! The meaning of a stored record: its MQTT topic, its sender, its origin, and who may read it.
//!
//! ```text
//! batch of         first header   the record is                    subscribers   MQTT bridge
//! a Kafka client   any            a message, by header or route    yes           yes
//! the gateway      mqtt.topic     a message that was published     yes           yes
//! the gateway      edge-rule      the output of a rule             no            yes
//! the gateway      edge-origin    a copy from before a join        no            yes
//! the gateway      another        a plain record, or a receipt     no            no
//! ```
//! Every reader uses this module, so a record means the same to all of them. A Kafka client can
//! write any header, so its headers never mark a record as retained, as a rule's output, or as
//! already read by a rule.
//!
//! A consumer's copy of a message may be withheld from subscribers and bridges (`copies`). It keeps
//! its MQTT topic for all other readers. A dead letter without `mqtt.topic` is also guarded by the
//! MQTT topic that it had in its original topic.
//!
//! Imported history has the header `edge-imported`. It keeps its MQTT topic, but is for no
//! subscriber or bridge. The header only restricts, so it counts in a Kafka client's record too.
//!
//! The output row of a window has the origin `Uplink` only if all its messages came through
//! uplinks.

use std::borrow::Cow;

use door::rights::{Resource, is_history_name};
use edge_site::headers::{
    CLIENT_ID, ClientMarks, EXPIRY_S, IMPORTED, INPUT_TOPIC, ONLY_FOR, ORIGIN, QOS, READ_BY,
    RETAIN, RULE, TOPIC, TopicRules, WITHHELD, marks_of_backfill, topic_header,
};
use edge_site::{COMMANDS_SENDER, RecordBatch, RecordParts, RecordView};

use crate::copies::Misfit;
use crate::record::mqtt_topic;
use crate::{MqttTopics, RULE_SENDER_PREFIX, Routes};

/// The client id of a message that came in through an uplink is this prefix followed by the
/// uplink's name. No real client can have such an id.
pub const UPLINK_SENDER_PREFIX: &str = "\0uplink/";

/// The sender id for messages from Kafka clients. No MQTT client has it, so No Local never applies.
pub const KAFKA_SENDER: &[u8] = b"\0kafka";

/// How a message entered the site. The output of a rule inherits the origin of its input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// An MQTT client, a device or the gateway itself.
    Local,
    /// A Kafka client or an imported file. Either can set any header.
    Kafka,
    /// An MQTT bridge.
    Uplink,
    /// A command from central.
    Central,
}

/// The kind of a record, as in the table in the module documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The record of a Kafka client.
    Produced,
    /// A message in the form that the MQTT door writes.
    Published,
    /// The output of a rule of this site.
    Output,
    /// The record of a Kafka client that a gateway backfilled when it joined the site.
    Copied,
    /// Any other record that the gateway wrote.
    Other,
}

/// Interprets the records of one batch.
pub struct Viewer<'t> {
    routes: &'t Routes,
    topic: &'t str,
    /// The lookup of MQTT topics, if a Kafka client wrote the batch.
    produced: Option<MqttTopics<'t>>,
    marks: ClientMarks,
}

/// A record, with its kind and its MQTT topic.
#[derive(Clone, Debug)]
pub struct View<'r> {
    /// The record itself.
    pub record: RecordView<'r>,
    kind: Kind,
    topic: Option<Cow<'r, [u8]>>,
    rules: TopicRules,
    is_withheld_copy: bool,
    /// Whether it needs `edge-withheld` to stay withheld in another log.
    needs_header: bool,
    /// A further topic that guards a copy, such as its [`Routes::original_mqtt_topic`].
    original_topic: Option<Box<[u8]>>,
}

impl Routes {
    /// The viewer for a batch in a topic of the log.
    pub fn viewer_of<'t>(&'t self, topic: &'t str, batch: &RecordBatch) -> Viewer<'t> {
        self.viewer(topic, batch.client_marks())
    }

    /// The viewer for a reader that no longer has the batch. Only that of a Kafka client has marks.
    pub fn viewer<'t>(&'t self, topic: &'t str, marks: Option<ClientMarks>) -> Viewer<'t> {
        Viewer {
            routes: self,
            topic,
            produced: marks.map(|marks| self.mqtt_topics(topic, marks.rules)),
            marks: marks.unwrap_or_default(),
        }
    }
}

impl Viewer<'_> {
    /// Interprets one record of the batch.
    #[inline]
    pub fn view<'r>(&'r self, record: RecordView<'r>) -> View<'r> {
        if let Some(topics) = &self.produced {
            let (topic, rules) = (topics.including_copies(&record), self.marks.rules);
            let view = View {
                record,
                kind: Kind::Produced,
                rules,
                is_withheld_copy: (topic.is_some() || topics.withholds(&record))
                    && self.routes.withholds_copy(self.topic, &record, self.marks),
                needs_header: false,
                topic: topic.or_else(|| dollar_topic(&record, rules)),
                original_topic: self.routes.original_mqtt_topic(&record),
            };
            return self.with_misfit(view, self.marks);
        }
        let mut view = View::of_own(record);
        if view.kind == Kind::Copied {
            let marks = marks_of_backfill(record.header(ORIGIN));
            view.is_withheld_copy = self.routes.withholds_copy(self.topic, &record, marks);
            view.original_topic = self.routes.original_mqtt_topic(&record);
            view.topic = view
                .topic
                .or_else(|| self.by_route(&record, marks.rules).map(Cow::Owned));
            return self.with_misfit(view, marks);
        }
        view
    }

    /// A copy under another key lies among the true messages of its header's topic. Rules and
    /// uplinks must not take it for one of them. The denials of both topics cover it.
    fn with_misfit<'r>(&self, mut view: View<'r>, marks: ClientMarks) -> View<'r> {
        if view.is_withheld_copy
            && let Some(misfit) = self.routes.misfit(self.topic, &view.record, marks)
        {
            view.needs_header = misfit.needs_header(&view.record, marks);
            if let Misfit::Key(by_key) = misfit {
                (view.topic, view.original_topic) = (None, Some(by_key));
            }
        }
        view
    }

    fn by_route(&self, record: &RecordView<'_>, rules: TopicRules) -> Option<Vec<u8>> {
        let topics = self.routes.mqtt_topics(self.topic, rules);
        topics.including_copies(record).map(Cow::into_owned)
    }

    /// Whether any record of its batch can be withheld.
    pub fn may_withhold(&self) -> bool {
        self.produced.is_some() && self.routes.withholds_misrouted
    }
}

/// Returns the MQTT topic in the record's header if it begins with `$`. A gateway that acts as
/// central receives such messages from other gateways, and shows them with that topic.
fn dollar_topic<'r>(record: &RecordView<'r>, rules: TopicRules) -> Option<Cow<'r, [u8]>> {
    let topic = topic_header(record, rules)?.filter(|it| it.starts_with(b"$"));
    topic.map(Cow::Borrowed)
}

fn named_topic<'r>(record: &RecordView<'r>, rules: TopicRules) -> Option<Cow<'r, [u8]>> {
    mqtt_topic(record, rules, || None).or_else(|| dollar_topic(record, rules))
}

impl<'r> View<'r> {
    /// Interprets a record that the gateway wrote, as far as possible without the routes.
    #[inline]
    pub fn of_own(record: RecordView<'r>) -> View<'r> {
        let mut rules = TopicRules::FirstHeader;
        let (kind, topic) = match record.headers().next() {
            Some((TOPIC, Some(topic))) => (Kind::Published, Some(Cow::Borrowed(topic))),
            Some((RULE, _)) => (Kind::Output, named_topic(&record, rules)),
            Some((ORIGIN, origin)) => {
                rules = marks_of_backfill(origin).rules;
                (Kind::Copied, named_topic(&record, rules))
            }
            _ => (Kind::Other, named_topic(&record, rules)),
        };
        View {
            record,
            kind,
            topic,
            rules,
            is_withheld_copy: false,
            needs_header: false,
            original_topic: None,
        }
    }

    /// The record's kind.
    #[inline]
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The record's MQTT topic.
    #[inline]
    pub fn topic(&self) -> Option<&[u8]> {
        self.topic.as_deref()
    }

    /// Returns the MQTT topic with the lifetime of the record.
    #[inline]
    pub fn into_topic(self) -> Option<Cow<'r, [u8]>> {
        self.topic
    }

    /// The client id of the record's publisher. A Kafka client, such as a forwarding gateway, may
    /// claim any id.
    pub fn sender(&self) -> Option<&'r [u8]> {
        self.record.header(CLIENT_ID)
    }

    /// How the record entered the site.
    pub fn origin(&self) -> Origin {
        if self.has_foreign_headers() {
            return Origin::Kafka;
        }
        match self.sender() {
            Some(COMMANDS_SENDER) => Origin::Central,
            Some(id) if id.starts_with(UPLINK_SENDER_PREFIX.as_bytes()) => Origin::Uplink,
            _ => Origin::Local,
        }
    }

    fn has_foreign_headers(&self) -> bool {
        match self.kind {
            Kind::Published => false,
            Kind::Output => matches!(self.record.headers().nth(1), Some((ORIGIN, _))),
            Kind::Produced | Kind::Copied | Kind::Other => true,
        }
    }

    /// The name of the rule that produced the record, if it is a rule's output.
    pub fn rule(&self) -> Option<&'r [u8]> {
        (self.kind == Kind::Output).then(|| self.record.header(RULE))?
    }

    /// Whether a rule of this site has published the message.
    pub fn is_published_by_rule(&self) -> bool {
        let is_rule = |id: &[u8]| id.starts_with(RULE_SENDER_PREFIX.as_bytes());
        self.kind == Kind::Published && self.sender().is_some_and(is_rule)
    }

    /// Whether the message, or the message that it was derived from, was published with the retain
    /// flag.
    pub fn is_retained(&self) -> bool {
        self.trusted_header(RETAIN).is_some()
    }

    /// The NUL-separated ids of the MQTT clients that may receive the message, or `None` if all
    /// may.
    pub fn only_for(&self) -> Option<&'r [u8]> {
        self.trusted_header(ONLY_FOR)
    }

    /// The QoS at which a client of this site has published the message. It is 1 for all others.
    pub fn qos(&self) -> u8 {
        let mut after_sender = self.record.headers().skip_while(|it| it.0 != CLIENT_ID);
        match after_sender.nth(1).filter(|_| self.kind == Kind::Published) {
            Some((QOS, Some(b"0"))) => 0,
            Some((QOS, Some(b"2"))) => 2,
            _ => 1,
        }
    }

    /// The message's expiry interval. It only restricts, so it counts in a Kafka client's record.
    pub fn expiry_s(&self) -> Option<u32> {
        let text = match self.kind {
            Kind::Published => self.trusted_header(EXPIRY_S),
            _ => self.record.header(EXPIRY_S),
        };
        str::from_utf8(text?).ok()?.parse().ok()
    }

    /// Returns a header that the gateway itself has set. Those precede the client id header.
    fn trusted_header(&self, wanted: &[u8]) -> Option<&'r [u8]> {
        let mut ours = self.record.headers().take_while(|it| it.0 != CLIENT_ID);
        let value = ours.find(|(name, _)| *name == wanted)?.1;
        value.filter(|_| !self.has_foreign_headers())
    }

    /// Whether the rule with this cursor had already read the record before its gateway joined the
    /// site.
    pub fn was_read_by(&self, cursor: &str) -> bool {
        let mark = (READ_BY, Some(cursor.as_bytes()));
        self.kind != Kind::Produced && self.record.headers().any(|header| header == mark)
    }

    /// Whether the record is kept from MQTT as a copy, or by [`Routes::withholding_misrouted`].
    pub fn is_withheld(&self) -> bool {
        self.is_withheld_copy
            || self.topic.is_none() && named_topic(&self.record, self.rules).is_some()
    }

    /// The value of the header `edge-withheld`, if the record has to get it when it leaves its log.
    pub fn withheld_header(&self) -> Option<&[u8]> {
        let by_key = self.original_topic.as_deref();
        self.needs_header.then(|| by_key.unwrap_or_default())
    }

    /// The record's key, value and headers, as they leave its log.
    pub fn outgoing_parts(&self) -> RecordParts<'_, impl Iterator<Item = (&[u8], Option<&[u8]>)>> {
        let view: &View<'_> = self;
        let added = view.withheld_header().map(|value| (WITHHELD, Some(value)));
        view.record.parts().followed_by(added)
    }

    /// Whether the record is imported history, or was made of that.
    pub fn is_history(&self) -> bool {
        self.kind != Kind::Published && self.record.headers().any(|it| it.0 == IMPORTED)
    }

    /// Whether an MQTT bridge may send the record.
    #[inline]
    pub fn is_for_bridges(&self) -> bool {
        match self.kind {
            // Earlier versions have stored messages under the prefixes of history.
            Kind::Published => !self.topic().is_some_and(is_history_name),
            Kind::Other => false,
            _ if self.is_withheld_copy => false,
            _ => self.topic().is_some_and(|it| !it.starts_with(b"$")) && !self.is_history(),
        }
    }

    /// Whether the record is delivered to the subscribers and devices of the site.
    #[inline]
    pub fn is_for_subscribers(&self) -> bool {
        matches!(self.kind, Kind::Published | Kind::Produced) && self.is_for_bridges()
    }

    /// Whether the record is a part of its MQTT topic's history. That has what subscribers get, and
    /// also what was imported, or copied at a join.
    #[inline]
    pub fn is_remembered(&self) -> bool {
        match self.kind {
            Kind::Published => {
                self.is_for_bridges() && self.only_for().is_none_or(<[u8]>::is_empty)
            }
            Kind::Produced | Kind::Copied => {
                !self.is_withheld_copy && self.topic().is_some_and(|it| !it.starts_with(b"$"))
            }
            Kind::Output | Kind::Other => false,
        }
    }

    /// Whether the message was imported, or copied at a join, and so is older than its frame.
    pub fn is_backdated(&self) -> bool {
        self.kind == Kind::Copied || self.only_for().is_some() || self.is_history()
    }

    /// Whether a search by MQTT filter matches the record. A rule's output could be mistaken for a
    /// measurement from its device, so it matches only if the search also names its log topic.
    pub fn fits(&self, filter: &str, is_topic_named: bool) -> bool {
        let fits = |topic| door::fits(filter.as_bytes(), topic, |_| ());
        (is_topic_named || self.kind != Kind::Output) && self.topic().is_some_and(fits)
    }

    /// The other MQTT topics or filters of the messages that the record was derived from. They can
    /// only restrict access, so they are honoured even in forwarded or imported outputs.
    pub fn input_topics(&self) -> impl Iterator<Item = &'r [u8]> + use<'r> {
        let named = self.record.headers().filter(|it| it.0 == INPUT_TOPIC);
        named.filter_map(|(_, topic)| topic)
    }

    /// The MQTT topics or filters that guard the record. A user who is denied any of them may not
    /// read it.
    pub fn covered_by(&self) -> impl Iterator<Item = &[u8]> {
        let view: &View<'_> = self;
        let own = view
            .topic()
            .or_else(|| topic_header(&view.record, view.rules)?);
        let original = view.original_topic.as_deref();
        own.into_iter().chain(original).chain(view.input_topics())
    }

    /// Whether a user may read the record. `may_read` checks the user's rights. `may_read_topic` is
    /// true if the user may read the record's log topic. If not, the user needs access to its MQTT
    /// topics.
    pub fn may_be_read(
        &self,
        may_read_topic: bool,
        may_read: &dyn Fn(Resource<'_>) -> bool,
    ) -> bool {
        let subscribes = || {
            let reads_inputs = || self.input_topics().all(|it| may_read(Resource::Filter(it)));
            self.topic().is_some_and(|it| may_read(Resource::Topic(it)))
                && (self.kind != Kind::Output || reads_inputs())
        };
        self.covered_by().all(|it| may_read(Resource::Records(it)))
            && (may_read_topic || subscribes())
    }
}

#[cfg(test)]
mod tests;
