//! The bridge to another MQTT broker, which is the module [`upstream`].
//!
//! This package is also where programs find the gateway's own MQTT broker: [`start`] opens its
//! listeners, and returns it as a [`Bridge`].

pub mod upstream;

pub use mqtt_door::{
    AckTimes, Anonymous, Bridge, BridgeConfig, BridgeStats, ClientDoor, ClientInfo, ClientOrder,
    Concerned, Ends, Listed, ListenerConfig, MqttConfig, MqttTopics, NotPermitted, Numbered,
    Numbers, PreparedBridge, Published, RetainedContent, RetainedInfo, RouteConfig, RouteSetting,
    Routes, SessionInfo, SessionState, StartError, StoredMessage, SubscriptionInfo, TakenOver,
    WhenDiskFails, command_record, start,
};
// This type was released under another name.
pub use mqtt_door::InFlightAppend as UnderWay;
pub use mqtt_door::{InFlightAppend, MqttCounts, OfflineReason, Online, RouteFallback};
