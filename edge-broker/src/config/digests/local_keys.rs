//! Checks that somebody has decided for each key whether the gateways of a site compare it.

use super::{ARCHIVE_KEYS, HTTP_KEYS, KAFKA_KEYS, KEYS, MQTT_KEYS};
use crate::config::schema::{SECTIONS, UPLINKS};

/// The sections whose keys are all compared.
const COMPARED_SECTIONS: &str =
    "topics route rule central.commands uplink.commands uplink.out uplink.in";

/// The keys that `digests` compares by code of their own, and not from one of its lists.
const COMPARED_BY_CODE: [(&str, &str); 3] = [
    ("site", "referee time_zone"),
    ("central", "bootstrap"),
    (
        "uplink",
        "name topics hold mqtt kafka s3 http bad_message_statuses",
    ),
];

/// The sections that describe only the machine, its listeners or its secrets.
const LOCAL_SECTIONS: &str = "mqtt.listener device device.serial kafka.listener central.tls \
    central.sasl uplink.tls uplink.sasl admin memory log";

/// The other keys that may differ between the gateways of a site.
const LOCAL: [(&str, &str); 6] = [
    (
        "site",
        "name listen addresses spool_after_ms spool_bytes_max copy_mbit_max",
    ),
    (
        "storage",
        "dir bytes_max free_bytes_min compacted_percent_max wear_gb_per_day \
         commit_interval_ms_max commit_interval_ms_relaxed commit_bytes_max compression \
         queue_bytes_max slice_bytes slices_open_max cache_bytes raft_window_bytes \
         raft_memory_bytes_max allow_volatile",
    ),
    (
        "mqtt",
        "connections_max pre_auth_max connect_timeout_s connects_per_s_max \
         connections_per_address_max packet_bytes_max in_flight_max subscription_bytes_max \
         subscriptions_max topic_levels_max retained_index_bytes_max messages_per_s_max \
         bytes_per_s_max keep_alive_s_max sessions_max session_messages_max session_bytes_max \
         sys_interval_s hold_s_max presence_offline_max password_file acl_file puback_properties \
         when_disk_fails",
    ),
    (
        "kafka",
        "connections_max login_timeout_s idle_s_max member_timeout_s request_bytes_max \
         in_flight_bytes_max",
    ),
    ("central", LOCAL_OF_UPLINKS),
    ("uplink", LOCAL_OF_UPLINKS),
];

const LOCAL_OF_UPLINKS: &str = "start backlog_age_s_max profile proxy proxy_password_file \
    bytes_per_s_max link_gb_per_month_max retry_ms_min retry_ms_max status_interval_s \
    in_flight_max read_back_bytes_max park_after_s linger_ms linger_ms_high compression \
    request_bytes_max message_bytes_max acks_timeout_s drain_jitter_s idle_s_max client_id \
    local_client_id version user password_file sas_key_file keep_alive_s session_expiry_s \
    try_private \
    messages_per_s_max packet_bytes_max topic_levels_max topic_bytes_max state_local_only \
    aws_credentials_file aws_profile aws_region bucket_in_host interval_s object_bytes_max folder \
    folder_bytes_max headers_file allow_plaintext timeout_s refused_retry_ms_max tcp_keep_alive_s";

fn has(words: &str, word: &str) -> bool {
    words.split(' ').any(|it| it == word)
}

fn is_in(table: &[(&str, &str)], section: &str, key: &str) -> bool {
    let mut rows = table.iter();
    rows.any(|(name, keys)| *name == section && has(keys, key))
}

#[test]
fn every_key_is_either_compared_between_gateways_or_local() {
    let mut schemas = vec![(SECTIONS, KAFKA_KEYS)];
    for (kind, schema) in UPLINKS {
        let compared = match kind {
            "mqtt" => MQTT_KEYS,
            "kafka" => KAFKA_KEYS,
            "s3" | "folder" => ARCHIVE_KEYS,
            "http" => HTTP_KEYS,
            other => panic!("name the keys that are compared for an uplink with `{other}`"),
        };
        schemas.push((schema, compared));
    }
    let mut undecided = Vec::new();
    for (schema, compared_of_uplink) in schemas {
        for section in schema {
            let name = section.name;
            for key in section.keys().map(|key| key.name) {
                let path = format!("{name}.{key}");
                let is_compared = KEYS.contains(&path.as_str())
                    || has(COMPARED_SECTIONS, name)
                    || is_in(&COMPARED_BY_CODE, name, key)
                    || has("central uplink", name) && has(compared_of_uplink, key);
                let is_local = has(LOCAL_SECTIONS, name) || is_in(&LOCAL, name, key);
                if is_compared == is_local {
                    undecided.push(path);
                }
            }
        }
    }
    assert!(
        undecided.is_empty(),
        "{undecided:?} must be listed once: in digests.rs if they decide where a message goes, \
         what it looks like or who gets it, and otherwise as local in this file"
    );
}
