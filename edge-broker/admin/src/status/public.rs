//! Words a report for readers who have not logged in. This module does no I/O.
//!
//! A server or a command may repeat what it was sent, such as a payload or a token, and its words
//! end up in alarms, reasons and notes. Searching those texts for the quotation would miss the next
//! kind of it. So a text is kept only if it is known to have none, and is otherwise replaced whole.

use alarm_codes::AlarmCode;

use super::uplink_alarms::SIGNED_LOGIN;
use super::verdict::verdict;
use crate::api::LEFT_OUT;
use crate::report::{Alarm, Degree, Report};

const ASK_FOR_CAUSE: &str = "for the cause and the remedy, log in or run: edge-broker status";
const ASK_FOR_NOTES: &str = "to read the notes on this uplink, log in or run: edge-broker status";

/// Returns the report without any text that came from a server, a command or a payload.
pub fn report(mut report: Report) -> Report {
    for alarm in &mut report.alarms {
        if let Some(meaning) = replacement(&alarm.code, &alarm.message) {
            conceal(alarm, meaning);
        }
    }
    let leave_out = |text: &mut Option<String>| *text = text.take().map(|_| LEFT_OUT.to_owned());
    for uplink in &mut report.uplinks {
        if !uplink.notes.is_empty() {
            uplink.notes = vec![ASK_FOR_NOTES.to_owned()];
        }
        for topic in &mut uplink.topics {
            leave_out(&mut topic.reason);
        }
    }
    for topic in &mut report.topics {
        leave_out(&mut topic.reason);
    }
    if let Some(letters) = &mut report.letters {
        leave_out(&mut letters.newest);
    }
    renew_verdict(&mut report);
    report
}

/// Replaces an alarm's cause and remedy.
pub(super) fn conceal(alarm: &mut Alarm, meaning: String) {
    alarm.message = match alarm.about.as_str() {
        "" => meaning,
        about => format!("{about}: {meaning}"),
    };
    alarm.fix = ASK_FOR_CAUSE.to_owned();
}

/// Words the verdict anew, because it repeats alarms and reasons.
pub(super) fn renew_verdict(report: &mut Report) {
    report.verdict.text = verdict(report, report.verdict.degree != Degree::NotStoring).text;
}

/// What the manual says about an alarm's code.
pub(super) fn meaning(code: &str) -> String {
    match AlarmCode::parse(code) {
        Some(known) => as_phrase(known.texts()[0]),
        None => format!("the alarm {code} is raised"),
    }
}

/// The text to show in place of an alarm's message, or `None` if the gateway words such an alarm
/// all by itself.
pub fn replacement(code: &str, message: &str) -> Option<String> {
    let Some(known) = AlarmCode::parse(code) else {
        return Some(meaning(code));
    };
    let is_own = match known {
        AlarmCode::SiteReferee => false,
        // It names clients.
        AlarmCode::AccountsRefused => false,
        // It may stand for a refused login.
        AlarmCode::ClockUnsynced => !message.starts_with(SIGNED_LOGIN),
        AlarmCode::CentralPerhapsTwice
        | AlarmCode::ClockRefused
        | AlarmCode::ClockWrong
        | AlarmCode::RuleClock
        | AlarmCode::UplinkAbandoned
        | AlarmCode::UplinkAtRisk
        | AlarmCode::UplinkCertificate
        | AlarmCode::UplinkMissing
        | AlarmCode::UplinkStopped => true,
        _ => LOCAL_PARTS.split(' ').any(|part| code.starts_with(part)),
    };
    (!is_own).then(|| meaning(code))
}

/// The parts of a gateway whose alarms quote no other program.
const LOCAL_PARTS: &str =
    "accounts. config. device. link. memory. messages. mqtt. retained. route. site. storage.";

/// Turns a sentence of the manual into the style of an alarm, without Markdown.
fn as_phrase(sentence: &str) -> String {
    let mut pieces = sentence.split("](");
    let mut text = pieces.next().unwrap_or_default().to_owned();
    text.extend(pieces.filter_map(|piece| Some(piece.split_once(')')?.1)));
    let mut text = text.trim_end_matches('.').replace(['[', '`'], "");
    if let Some(first) = text.get_mut(..1).filter(|_| !sentence.starts_with("Kafka")) {
        first.make_ascii_lowercase();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Letters, Topic, Uplink, UplinkTopic};

    #[test]
    fn no_text_of_an_uplink_is_left() {
        let quote = || "pin=1234".to_owned();
        let mut full = Report::default();
        let codes = AlarmCode::ALL.iter().map(|code| code.as_str());
        let codes = codes.filter(|code| replacement(code, "").is_some());
        let alarms = codes.chain(["of.a_later_version"]);
        full.alarms = Vec::from_iter(alarms.map(|code| Alarm::new(code, 0, quote(), quote())));
        full.uplinks.push(Uplink {
            notes: vec![quote()],
            topics: vec![UplinkTopic {
                reason: Some(quote()),
                ..UplinkTopic::default()
            }],
            ..Uplink::default()
        });
        full.topics.push(Topic {
            reason: Some(quote()),
            ..Topic::default()
        });
        full.letters = Some(Letters {
            newest: Some(quote()),
            ..Letters::default()
        });
        full.verdict.text = quote();
        let shown = serde_json::to_string(&report(full)).unwrap();
        assert!(!shown.contains("1234") && !shown.contains(".md"), "{shown}");
    }
}
