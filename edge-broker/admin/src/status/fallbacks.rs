//! Raises an alarm if a message that missed the topic of its route misses an uplink for that.

use alarm_codes::AlarmCode;
use edge_site::{CursorConfig, Site};
use mqtt_door::{Broker, RouteFallback};

use crate::report::Alarm;

/// One alarm for each route that is affected. `uplinks` lists the cursors of the uplinks.
pub fn alarms(
    site: &Site,
    broker: &Broker,
    uplinks: impl Fn() -> Vec<CursorConfig>,
    now_ms: i64,
) -> Vec<Alarm> {
    let alarm = |fallback: &RouteFallback| {
        let effect = effect(site, broker, &uplinks(), fallback)?;
        let message = format!(
            "{:?} goes to the topic {} instead of {}, so {effect}: {}",
            fallback.mqtt_topic, fallback.topic, fallback.template, fallback.reason
        );
        let fix = "remove the cause, and restart the gateway; or add a [[route]] to an existing \
                   topic for it above that route, and run edge-broker reload";
        Some(Alarm::new(AlarmCode::RouteFallback, now_ms, message, fix).about(&fallback.template))
    };
    broker.route_fallbacks().iter().filter_map(alarm).collect()
}

/// Describes how the fallback defeats the owner's choice of what is forwarded, if it does.
fn effect(
    site: &Site,
    broker: &Broker,
    uplinks: &[CursorConfig],
    fallback: &RouteFallback,
) -> Option<String> {
    let actual = site.topics().get(&fallback.topic)?.clone();
    let settings = broker.routes_at(u64::MAX).values_of(&fallback.template);
    let mut intended = site.current_config().topic_defaults.clone();
    intended.set_all(&settings).ok()?;
    // The intended topic has no valid name, but a pattern such as `iot.*` matches the template.
    let name = fallback.template.replace("{site}", &site.name());
    uplinks.iter().find_map(|uplink| {
        let is_missed =
            !uplink.takes(&actual.name, &actual.config) && uplink.takes(&name, &intended);
        is_missed.then(|| format!("it does not reach {}", uplink.name))
    })
}
