//! Gives the admin server the facts that only this package knows: settings, and the examination.

use admin::Program;
use admin::api::Setting;
use admin::report::Report;
use serde_json::Value;

use super::reload::StatusPart;

impl Program for StatusPart {
    fn settings(&self) -> Vec<Setting> {
        self.running().settings()
    }

    fn doctor(&self, _: Report, _: Value) -> Value {
        Value::Null
    }
}
