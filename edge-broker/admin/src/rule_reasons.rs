//! Says why a rule has passed messages on unchanged or dropped them. This module does no I/O.

use host::table::counted;
use rules::Counts;

/// One sentence for each cause that has occurred, with its number of messages.
pub fn rule_reasons(counts: &Counts) -> Vec<String> {
    let with_cause =
        counts.skipped_unparsed + counts.skipped_incomplete + counts.skipped_over_limit;
    let causes = [
        (
            counts.unreadable,
            "passed unchanged: not JSON (see plain_text), too deep, too large, or without the \
             fields of deadband, key or each",
        ),
        (
            counts.without_room,
            "passed unchanged: more keys than keys_max",
        ),
        (
            counts.skipped_unparsed,
            "skipped: not JSON (see plain_text), too deep or too large",
        ),
        (
            counts.skipped_incomplete,
            "skipped: without the fields of deadband, key or each",
        ),
        (
            counts.skipped_over_limit,
            "skipped: more keys than keys_max, too long a list, or too large a value for a window",
        ),
        (
            counts.skipped.saturating_sub(with_cause),
            "skipped: not JSON (see plain_text), too large, a NULL result, a forbidden MQTT \
             topic, or more keys than keys_max",
        ),
        (
            counts.expired,
            "expired: older than expiry_s, or dated by a wrong clock",
        ),
        (
            counts.superseded,
            "skipped: late from a gateway's spool, after a newer reading",
        ),
    ];
    let none_passed = counts.read > 0 && counts.excluded == counts.read;
    let occurred = causes.into_iter().filter(|(count, _)| *count > 0);
    occurred
        .map(|(count, cause)| format!("{} {cause}", counted(count, "message")))
        .chain(none_passed.then(|| "no message has passed where".to_owned()))
        .collect()
}
