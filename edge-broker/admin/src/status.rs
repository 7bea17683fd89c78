//! Pure rules that turn the state of the parts into rates, alarms and a verdict.

pub mod alarm_log;
pub mod alarms;
pub mod backlog;
pub mod drift;
pub mod forecast;
pub mod members;
pub mod peers;
pub mod rates;
pub mod uplink_alarms;
pub mod verdict;
