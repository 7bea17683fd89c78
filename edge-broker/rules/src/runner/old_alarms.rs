//! Finds the retained alarms that nothing would end, because their rule has got another `key`.
//!
//! Two expressions may well give a sensor the same key, and its alarm then has to stand. So both
//! are tried on the stored input.

use std::collections::HashMap;
use std::sync::Arc;

use edge_site::{ReadError, Topic};
use history::{Filter, Found};
use kafka_wire::Bytes;
use routes::RULE_SENDER_PREFIX;

use super::{Interruption, Shared};
use crate::RuleConfig;
use crate::engine::Step;
use crate::trial::Context;

/// The keys are tried on this many of the newest records. The rule waits meanwhile.
const TRIED_RECORDS_MAX: i64 = 1_000_000;

/// A retained message of a rule with `alarm`.
pub struct Alarm {
    pub topic: Bytes,
    /// The MQTT topics that guard it.
    pub inputs: Vec<Vec<u8>>,
    is_raised: bool,
}

type Alarms = HashMap<Bytes, Alarm>;

/// The alarms to clear when a rule follows its `earlier` configuration.
pub async fn abandoned(
    shared: &Shared,
    from: &Arc<Topic>,
    earlier: &RuleConfig,
) -> Result<Vec<Alarm>, Interruption> {
    let config = &shared.config;
    let Some(prefix) = earlier.alarms_left_by(config) else {
        return Ok(Vec::new());
    };
    let mut alarms = retained(shared, prefix).await?;
    if config.is_alarm() {
        take_reached(&mut alarms, shared, from, config).await?;
    }
    if !config.is_alarm() || config.has_metric_key() {
        return Ok(alarms.into_values().collect());
    }
    let mut abandoned = take_reached(&mut alarms, shared, from, earlier).await?;
    // Nothing is known of the other sensors, and an alarm may be what reports their silence.
    for (topic, alarm) in alarms {
        if alarm.is_raised {
            let (name, topic) = (&config.name, topic.escape_ascii());
            log::warn!(
                "the rule {name} has another key and keeps the alarm {topic}, for which it finds \
                 no input: if that sensor has a new key, clear the retained message"
            );
        } else {
            abandoned.push(alarm);
        }
    }
    Ok(abandoned)
}

/// The rule's last values on the MQTT topics that begin with `prefix`.
async fn retained(shared: &Shared, prefix: String) -> Result<Alarms, ReadError> {
    let sender = format!("{RULE_SENDER_PREFIX}{}", shared.config.name);
    let own_alarm = move |found: &Found<'_>| {
        let view = found.view;
        let is_own = view.is_published_by_rule() && view.sender() == Some(sender.as_bytes());
        (is_own && !found.payload().is_empty()).then(|| Alarm {
            topic: Bytes::copy_from_slice(found.mqtt_topic()),
            inputs: view.input_topics().map(<[u8]>::to_vec).collect(),
            is_raised: found.payload() == b"true",
        })
    };
    let stopping = |_| ReadError::Stopping;
    let snapshot = shared.history.snapshot().await.map_err(stopping)?;
    let filter = Filter::new(move |topic| topic.starts_with(prefix.as_bytes()));
    let (mut values, mut alarms) = (snapshot.last_values(filter, Bytes::new()), Alarms::new());
    while !values.is_done() {
        let next = values.next(own_alarm.clone()).await.map_err(stopping)?;
        alarms.extend(next.into_iter().map(|it| (it.topic.clone(), it)));
    }
    Ok(alarms)
}

/// Takes out the alarms whose topics a configuration gives for the stored input.
async fn take_reached(
    alarms: &mut Alarms,
    shared: &Shared,
    from: &Arc<Topic>,
    config: &RuleConfig,
) -> Result<Vec<Alarm>, Interruption> {
    let mut reached = Vec::new();
    if alarms.is_empty() {
        return Ok(reached);
    }
    let context = Context {
        history: &shared.history,
        routes: (shared.routes)(),
        publisher: &shared.publisher,
        zone: shared.zone.clone(),
    };
    let rule = (config.raised_by_any()).compile_at(context.routes.site_name(), &context.zone)?;
    let newest = |partition| {
        let marks = shared.history.site().marks(from.partition(partition));
        let (start, end) = marks.map_or((0, 0), |it| (it.start, it.stable_end));
        start.max(end - TRIED_RECORDS_MAX / i64::from(from.partitions))..end
    };
    let ranges = Vec::from_iter((0..from.partitions).map(newest));
    let mut take = |step: Step| {
        reached.extend((step.messages.iter()).filter_map(|it| alarms.remove(&it.topic)));
    };
    (context.replay(rule, (from.clone(), &ranges), &mut take, &|_| {})).await?;
    Ok(reached)
}
