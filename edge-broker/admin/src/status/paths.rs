//! Keeps the paths of the configuration file and the data folder from other machines that have not
//! logged in. This module does no I/O.
//!
//! A path has many spellings, so a text that may have one is replaced whole.

use std::path::Path;

use super::public;
use crate::api::LEFT_OUT;
use crate::report::Report;

/// Returns the report without paths. `data` is the data folder, if the gateway has started.
pub fn hide(mut report: Report, data: Option<&Path>) -> Report {
    let file = report
        .config
        .as_mut()
        .map(|it| std::mem::replace(&mut it.source, LEFT_OUT.into()));
    let tells =
        |text: &str| has_path(text, data) || file.as_ref().is_some_and(|file| text.contains(file));
    if !report.doors.socket.is_empty() {
        report.doors.socket = LEFT_OUT.to_owned();
    }
    for address in report.doors.mqtt.iter_mut().filter(|it| it.contains('/')) {
        *address = LEFT_OUT.to_owned();
    }
    let mut is_changed = false;
    for alarm in &mut report.alarms {
        if tells(&alarm.message) || tells(&alarm.fix) {
            public::conceal(alarm, public::meaning(&alarm.code));
            is_changed = true;
        }
    }
    if is_changed {
        public::renew_verdict(&mut report);
    }
    report
}

/// Returns the reason for a failed health check, unless it may have a path.
pub fn hide_in_reason(reason: String, data: &Path) -> String {
    if has_path(&reason, Some(data)) {
        return "the storage has a fault; for the cause, run: edge-broker status".to_owned();
    }
    reason
}

/// Whether a text has an absolute path, or names the data folder.
fn has_path(text: &str, data: Option<&Path>) -> bool {
    let mut words = text.split([' ', '\'', '"', '(', '=']);
    words.any(|word| word.starts_with('/'))
        || data.is_some_and(|data| text.contains(&*data.to_string_lossy()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Alarm;

    #[test]
    fn only_the_alarms_with_a_path_are_replaced() {
        let texts = [
            ("open store/slices/7: no access", "fix it"),
            ("it is read-only", "chown -R '/srv/my store'"),
            ("mqtts://[::]:8883 gets 5 messages/s", "wait"),
        ];
        let alarms = texts.map(|(text, fix)| Alarm::new("storage.readonly", 0, text, fix));
        let report = Report {
            alarms: alarms.to_vec(),
            ..Report::default()
        };
        let shown = hide(report, Some(Path::new("store")));
        assert_eq!(shown.alarms[2], alarms[2]);
        let shown = serde_json::to_string(&shown).unwrap();
        assert!(
            !shown.contains("slices/7") && !shown.contains("srv"),
            "{shown}"
        );
    }
}
