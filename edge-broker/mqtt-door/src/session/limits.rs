//! The limits of persistent sessions. They are read with each delivery, and a reload changes them.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::config::MqttConfig;
use crate::position::backlog::BacklogLimits;

/// The keys of `[mqtt]` that are about sessions.
#[derive(Default)]
pub(crate) struct SessionLimits {
    count_max: AtomicU64,
    expiry_s_max: AtomicU64,
    messages_max: AtomicU64,
    bytes_max: AtomicU64,
}

impl SessionLimits {
    pub(super) fn of(mqtt: &MqttConfig) -> SessionLimits {
        let limits = SessionLimits::default();
        limits.set(mqtt);
        limits
    }

    /// Applies new settings.
    pub(crate) fn set(&self, mqtt: &MqttConfig) {
        let expiry_s_max = mqtt.session_expiry_s_max.into();
        self.count_max.store(mqtt.sessions_max as u64, Relaxed);
        self.expiry_s_max.store(expiry_s_max, Relaxed);
        self.messages_max.store(mqtt.session_messages_max, Relaxed);
        self.bytes_max.store(mqtt.session_bytes_max as u64, Relaxed);
    }

    /// The maximum number of persistent sessions.
    pub(super) fn count_max(&self) -> usize {
        self.count_max.load(Relaxed) as usize
    }

    /// The maximum session expiry in seconds.
    pub(super) fn expiry_s_max(&self) -> u64 {
        self.expiry_s_max.load(Relaxed)
    }

    /// The limits on the queued messages of one session.
    pub(crate) fn backlog(&self) -> BacklogLimits {
        BacklogLimits {
            messages_max: self.messages_max.load(Relaxed),
            bytes_max: self.bytes_max.load(Relaxed),
        }
    }
}
