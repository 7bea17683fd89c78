//! Applies the defaults of an uplink that depend on its other keys, such as those of a profile for
//! a hosted Kafka service. This module does no I/O.

use toml::{Table, Value};

use super::schema::UPLINK;

/// Applies each uplink's dependent defaults to the keys that are not set explicitly.
pub fn overlay(values: &mut Table, is_given: &dyn Fn(&str) -> bool) {
    if let Some(Value::Table(central)) = values.get_mut("central") {
        overlay_one(central, &|key| is_given(&format!("central.{key}")));
    }
    let uplinks = values.get_mut(UPLINK).and_then(Value::as_array_mut);
    for (position, uplink) in uplinks.into_iter().flatten().enumerate() {
        if let Value::Table(uplink) = uplink {
            overlay_one(uplink, &|key| {
                is_given(&format!("{UPLINK}[{position}].{key}"))
            });
        }
    }
}

fn overlay_one(uplink: &mut Table, is_given: &dyn Fn(&str) -> bool) {
    let number = |key| uplink.get(key).and_then(Value::as_integer);
    let shorter_ms = number("retry_ms_max").min(number("refused_retry_ms_max"));
    if let Some(ms) = shorter_ms.filter(|_| is_given("retry_ms_max")) {
        set(uplink, "refused_retry_ms_max", ms.into(), is_given);
    }
    if uplink.get("profile").and_then(Value::as_str) != Some("azure-event-hubs") {
        return;
    }
    set(uplink, "compression", "none".into(), is_given);
    set(uplink, "create_topics", false.into(), is_given);
    // Azure drops a connection that has been idle for 240 s.
    set(uplink, "idle_s_max", 180.into(), is_given);
    // Azure closes the connection if a request, including its header, exceeds 1,046,528 bytes.
    set(uplink, "message_bytes_max", 1_046_000.into(), is_given);
    set(uplink, "acks_timeout_s", 60.into(), is_given);
    set(uplink, "tls.enabled", true.into(), is_given);
    set(uplink, "sasl.mechanism", "PLAIN".into(), is_given);
    let mechanism = uplink.get("sasl").and_then(|sasl| sasl.get("mechanism"));
    if mechanism.and_then(Value::as_str) == Some("PLAIN") {
        set(uplink, "sasl.user", "$ConnectionString".into(), is_given);
    }
}

fn set(uplink: &mut Table, key: &str, default: Value, is_given: &dyn Fn(&str) -> bool) {
    let value = match key.split_once('.') {
        Some((section, name)) => uplink.get_mut(section).and_then(|it| it.get_mut(name)),
        None => uplink.get_mut(key),
    };
    if let Some(value) = value.filter(|_| !is_given(key)) {
        *value = default;
    }
}
