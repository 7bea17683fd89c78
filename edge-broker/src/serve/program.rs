//! Implements `Program`, through which the admin server gets the running settings and the results
//! of `doctor`.

use admin::Program;
use admin::api::Setting;
use admin::report::Report;
use serde_json::Value;

use super::reload::StatusPart;
use crate::examination;

impl Program for StatusPart {
    fn settings(&self) -> Vec<Setting> {
        self.running().settings()
    }

    fn explain(&self, report: &mut Report) {
        self.explain_rejection(report);
    }

    fn doctor(&self, report: Report, request: Value) -> Value {
        let found = examination::examine_running(&self.running(), self.reader(), report, request);
        serde_json::json!(found)
    }
}
