//! Says why a rule has passed messages on unchanged or dropped them. This module does no I/O.

use host::table::counted;
use rules::Counts;

/// One sentence for each cause that has occurred, with its number of messages.
pub fn rule_reasons(counts: &Counts) -> Vec<String> {
    let with = |outcome| move |(count, cause)| (count, outcome, cause);
    let passed = counts.unreadable_by.occurred();
    let passed = passed.chain([(counts.without_room, "more keys than keys_max")]);
    let late = "late from a spool or a window, after a newer reading";
    let skipped = counts.skipped_by.occurred();
    let skipped = skipped.chain([(counts.superseded, late)]);
    let old = "older than expiry_s, or dated by a wrong clock";
    let none_passed = counts.read > 0 && counts.excluded == counts.read;
    passed
        .map(with("passed unchanged"))
        .chain(skipped.map(with("skipped")))
        .chain([(counts.expired, "expired", old)])
        .filter(|(count, ..)| *count > 0)
        .map(|(count, outcome, cause)| format!("{} {outcome}: {cause}", counted(count, "message")))
        .chain(none_passed.then(|| "no message has passed where".to_owned()))
        .collect()
}
