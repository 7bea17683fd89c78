//! Pure functions that derive rates, alarms and a verdict from the state of the gateway's parts.

pub mod alarm_log;
pub mod alarms;
pub mod backlog;
pub mod drift;
pub mod fallbacks;
pub mod forecast;
pub mod members;
pub mod paths;
pub mod peers;
pub mod public;
pub mod rates;
pub mod rule_clocks;
pub mod uplink_alarms;
pub mod verdict;
