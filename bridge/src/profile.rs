//! Resolves the effective limits of an uplink. Omitted settings default to the documented limits of
//! the service that its profile names.

use crate::config::{MqttVersion, Profile, UpstreamConfig};

/// The effective values of the settings that depend on the profile. A limit of 0 means no limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Limits {
    pub(super) version: MqttVersion,
    pub(super) try_private: bool,
    pub(super) session_expiry_s: u32,
    /// If `None`, the default depends on the connection's MQTT version.
    pub(super) in_flight_max: Option<u16>,
    pub(super) in_flight_bytes_max: usize,
    pub(super) messages_per_s_max: u64,
    pub(super) bytes_per_s_max: u64,
    pub(super) packet_bytes_max: u64,
    pub(super) topic_levels_max: u16,
    pub(super) topic_bytes_max: u16,
    pub(super) retain: bool,
    pub(super) state_local_only: bool,
    /// The shortest and the longest keep-alive that the service accepts.
    pub(super) keep_alive_s: (u16, u16),
    pub(super) subscriptions_max: usize,
}

const ANY_BROKER: Limits = Limits {
    version: MqttVersion::Auto,
    try_private: true,
    session_expiry_s: 604_800,
    in_flight_max: None,
    in_flight_bytes_max: 4 << 20,
    messages_per_s_max: 0,
    bytes_per_s_max: 0,
    packet_bytes_max: 0,
    topic_levels_max: 0,
    topic_bytes_max: 0,
    retain: true,
    state_local_only: false,
    keep_alive_s: (1, u16::MAX),
    subscriptions_max: 1000,
};

const AWS_IOT: Limits = Limits {
    try_private: false,
    session_expiry_s: 3600,
    in_flight_max: Some(100),
    messages_per_s_max: 100,
    bytes_per_s_max: 512 << 10,
    packet_bytes_max: 128 << 10,
    topic_levels_max: 8,
    topic_bytes_max: 256,
    keep_alive_s: (30, 1200),
    subscriptions_max: 50,
    ..ANY_BROKER
};

const AZURE_IOT_HUB: Limits = Limits {
    version: MqttVersion::V311,
    try_private: false,
    messages_per_s_max: 100,
    packet_bytes_max: 256 << 10,
    state_local_only: true,
    keep_alive_s: (1, 1177),
    ..ANY_BROKER
};

const AZURE_EVENT_GRID: Limits = Limits {
    try_private: false,
    session_expiry_s: 8 * 3600,
    in_flight_max: Some(100),
    in_flight_bytes_max: 64_000,
    messages_per_s_max: 100,
    packet_bytes_max: 512 << 10,
    topic_levels_max: 8,
    topic_bytes_max: 256,
    retain: false,
    state_local_only: true,
    keep_alive_s: (1, 1160),
    ..ANY_BROKER
};

impl UpstreamConfig {
    /// Whether messages keep their retain flag, by the key `retain` or else by the profile.
    pub fn retains(&self) -> bool {
        Limits::of(self).retain
    }
}

impl Limits {
    pub(super) fn of(config: &UpstreamConfig) -> Limits {
        let base = match config.profile {
            Profile::None => ANY_BROKER,
            Profile::AwsIot => AWS_IOT,
            Profile::AzureIotHub => AZURE_IOT_HUB,
            Profile::AzureEventGrid => AZURE_EVENT_GRID,
        };
        Limits {
            version: config.version.unwrap_or(base.version),
            try_private: config.try_private.unwrap_or(base.try_private),
            session_expiry_s: config.session_expiry_s.unwrap_or(base.session_expiry_s),
            in_flight_max: config.in_flight_max.or(base.in_flight_max),
            messages_per_s_max: config.messages_per_s_max.unwrap_or(base.messages_per_s_max),
            bytes_per_s_max: config.bytes_per_s_max.unwrap_or(base.bytes_per_s_max),
            packet_bytes_max: config.packet_bytes_max.unwrap_or(base.packet_bytes_max),
            topic_levels_max: config.topic_levels_max.unwrap_or(base.topic_levels_max),
            topic_bytes_max: config.topic_bytes_max.unwrap_or(base.topic_bytes_max),
            retain: config.retain.unwrap_or(base.retain),
            state_local_only: config.state_local_only.unwrap_or(base.state_local_only),
            ..base
        }
    }
}
