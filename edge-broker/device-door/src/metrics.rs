//! The metrics of the device door since the start.

use serde::{Deserialize, Serialize};

door::counters! {
    /// The counters of the door.
    pub struct Counters;
    /// A snapshot of the device door's metrics.
    pub struct DeviceCounts {
        received: "device_door_messages", "Messages received from devices with firmware-client";
        refused: "device_door_refused", "Messages of such devices that were refused for ever";
        repeats: "device_door_repeats", "Messages of such devices that came again";
        damaged: "device_door_damaged_frames",
            "Frames of such devices that were damaged on the line";
    }
}

/// The errors of a line, as its sessions have counted them.
#[derive(Clone, Copy, Default)]
pub struct Errors {
    pub repeats: u64,
    pub damaged: u64,
}

/// The metrics of the door for the status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceStats {
    /// Devices that are connected.
    pub connected: u64,
    /// The counters since the start.
    #[serde(flatten)]
    pub counts: DeviceCounts,
}

impl Counters {
    /// Adds what the sessions of a line have counted since `before`.
    pub fn add(&self, before: Errors, now: Errors) {
        self.repeats.add(now.repeats - before.repeats);
        self.damaged.add(now.damaged - before.damaged);
    }
}
