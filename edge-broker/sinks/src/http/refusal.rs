//! Reads the bodies of error responses. This module does no I/O.

use serde_json::Value as Json;

/// InfluxDB 3 gives a reason for each bad line. At most this many different ones are shown.
const LINE_REASONS_MAX: usize = 3;

/// The server's reason, which is the whole body unless that is JSON of a known form.
pub(super) fn reason(body: &str) -> String {
    let json: Json = serde_json::from_str(body).unwrap_or_default();
    let Some(summary) = json["message"].as_str().or(json["error"].as_str()) else {
        return body.to_owned();
    };
    // With `accept_partial=false`, InfluxDB 3 has one line in place of the list.
    let data = &json["data"];
    let lines = data
        .as_array()
        .map_or(std::slice::from_ref(data), Vec::as_slice);
    let mut reasons = Vec::new();
    for reason in lines.iter().filter_map(|it| it["error_message"].as_str()) {
        if reasons.len() < LINE_REASONS_MAX && !reasons.contains(&reason) {
            reasons.push(reason);
        }
    }
    if reasons.is_empty() {
        return summary.to_owned();
    }
    format!("{summary}: {}", reasons.join("; "))
}

/// Parses the number of points that InfluxDB dropped for their time, by its retention or by its
/// write window. It reports this only if it has stored all other points of the request.
pub(super) fn expired_points(server_message: &str) -> Option<u64> {
    let (_, reason) = server_message.split_once("partial write: ")?;
    let count = match reason.strip_prefix("points beyond retention policy dropped=") {
        Some(rest) => leading_number(rest)?,
        None => outside_bounds(reason)?,
    };
    (count > 0).then_some(count)
}

/// Adds the numbers in `dropped 2 points outside retention policy of duration 24h0m0s and 1 points
/// outside write window (-10m0s) - oldest point …`. The second part may be missing.
fn outside_bounds(reason: &str) -> Option<u64> {
    // What follows the dash has the tags of two points, which a device chooses.
    let counts = reason.strip_prefix("dropped ")?.split(" - ").next()?;
    let (retention, rest) = counts.split_once(" points outside retention policy")?;
    let window = match rest.split_once(" points outside write window") {
        Some((before, _)) => leading_number(before.rsplit(' ').next()?)?,
        None => 0,
    };
    leading_number(retention)?.checked_add(window)
}

fn leading_number(text: &str) -> Option<u64> {
    text.split(|it: char| !it.is_ascii_digit())
        .next()?
        .parse()
        .ok()
}
