//! Renders the fleet as an HTML page in the style of the dashboard. The page has no script, and
//! reloads itself. That would close an opened row, so a narrow screen shows all cells with labels.

use std::fmt::Write;

use host::table::cell;
use host::units::{show_age, show_bytes, show_count};

use super::{AlarmText, Progress, Row, State};
use crate::status_record::ALARMS_MAX;

const REFRESH_S: u32 = 10;

/// The heading, the class and the text of each column after the first two.
type Column = (&'static str, &'static str, fn(&Row) -> String);

const COLUMNS: [Column; 10] = [
    ("Alarms", "text", Row::remarks),
    ("Seen", "number", Row::seen),
    ("Devices", "number", Row::devices),
    ("Settings", "", Row::settings),
    ("Waiting", "number", |row| show_count(row.record.waiting)),
    ("Oldest", "number", |row| match row.record.oldest_s {
        0 => String::new(),
        seconds => show_age(seconds.saturating_mul(1000)),
    }),
    ("Lost", "number", |row| show_count(row.record.lost)),
    ("Expired", "number", |row| show_count(row.record.expired)),
    ("This month", "number", |row| {
        show_bytes(row.record.month_bytes)
    }),
    ("Version", "", |row| cell(&row.record.version)),
];

pub(super) fn page(rows: &[Row], progress: &Progress, warning: Option<&str>) -> String {
    let (tone, lead, mut sentence) = verdict(rows, progress);
    sentence.extend(warning.map(|warning| format!(" {warning}")));
    let stale = if matches!(progress, Progress::Current) {
        ""
    } else {
        " stale"
    };
    let table = if rows.is_empty() {
        String::new()
    } else {
        table(rows)
    };
    let alarms: String = rows.iter().map(alarms).collect();
    format!(
        r#"<!doctype html><html lang="en"><head><meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark"><meta http-equiv="refresh" content="{REFRESH_S}">
<title>{lead} · fleet</title><link rel="icon" href="icon.svg">
<link rel="stylesheet" href="style.css"></head><body>
<header><div class="bar"><div class="brand"><img src="icon.svg" alt=""><strong>Fleet</strong>
</div></div></header><main><div class="verdict large {tone}">{}<div><h1>{lead}</h1><p>{}</p></div>
</div><div class="content{stale}">{table}{alarms}</div></main>
<footer><span>The same in a terminal: <code>edge-broker fleet</code></span></footer>
</body></html>"#,
        icon(tone),
        text(&sentence),
    )
}

fn verdict(rows: &[Row], progress: &Progress) -> (&'static str, &'static str, String) {
    match (progress, rows.first().map(|worst| worst.state)) {
        (Progress::Failed(failure), _) => {
            let sentence = format!("{}. This page keeps trying.", failure.message);
            ("idle", "No answer from central", sentence)
        }
        (Progress::Reading(_), _) => ("idle", "Reading…", String::new()),
        (_, None) => ("idle", "No gateways", Row::summary(rows)),
        (_, Some(State::Ok)) => ("ok", "All is well", Row::summary(rows)),
        (_, Some(worst)) => (tone(worst), "Needs attention", Row::summary(rows)),
    }
}

fn table(rows: &[Row]) -> String {
    let mut html =
        r#"<div class="card table"><table class="labelled"><thead><tr><th>Gateway<th>State"#
            .to_owned();
    for (heading, class, _) in COLUMNS {
        let _ = write!(html, r#"<th class="{class}">{heading}"#);
    }
    html += "<tbody>";
    for row in rows {
        let (name, state, tone) = (text(&row.record.name), row.state, tone(row.state));
        let badge = format!(r#"<span class="badge {tone}">{}{state}</span>"#, icon(tone));
        let _ = write!(html, "\n<tr><td class=\"name\">{name}<td>{badge}");
        for (heading, class, value) in COLUMNS {
            let mut value = text(&value(row));
            if heading == "Settings" && row.settings_differ {
                value = format!(r#"<span class="badge warn">{}{value}</span>"#, icon("warn"));
            }
            let _ = write!(
                html,
                r#"<td class="{class}" data-label="{heading}">{value}"#
            );
        }
    }
    html + "</table></div>"
}

/// A card with the texts of a gateway's alarms, or nothing if it has sent none.
fn alarms(row: &Row) -> String {
    if row.record.alarm_texts.is_empty() {
        return String::new();
    }
    let (name, icon) = (text(&row.record.name), icon(tone(row.state)));
    let mut html = r#"<ul class="card">"#.to_owned();
    for AlarmText { code, message, fix } in row.record.alarm_texts.iter().take(ALARMS_MAX) {
        let (code, message) = (text(code), text(message));
        let _ = write!(html, r#"<li class="alarm">{icon}<div>"#);
        let _ = write!(html, r#"<p class="message">{name}: {message}</p>"#);
        if !fix.is_empty() {
            let label = r#"<span class="label">What to do</span>"#;
            let _ = write!(html, r#"<p class="fix">{label}{}</p>"#, text(fix));
        }
        let _ = write!(
            html,
            r#"<p class="meta">{code} · reported {}</p></div>"#,
            row.seen()
        );
    }
    html + "</ul>"
}

fn tone(state: State) -> &'static str {
    match state {
        State::NotStoring | State::Silent => "bad",
        State::Clone | State::Degraded => "warn",
        State::Ok => "ok",
    }
}

/// The icons of the dashboard's `parts.js`.
fn icon(tone: &str) -> String {
    let path = match tone {
        "ok" => "M12 3a9 9 0 1 0 0 18a9 9 0 0 0 0-18zM8.2 12.4l2.6 2.6 5-5.6",
        "warn" => "M12 3.8l9.2 16H2.8zM12 10v4.2M12 17v.1",
        "bad" => "M8.3 3h7.4L21 8.3v7.4L15.7 21H8.3L3 15.7V8.3zM9.2 9.2l5.6 5.6M14.8 9.2l-5.6 5.6",
        _ => "M12 3a9 9 0 1 0 0 18a9 9 0 0 0 0-18zM8.5 12h7",
    };
    let attributes = r#"viewBox="0 0 24 24" aria-hidden="true""#;
    format!(r#"<svg class="icon {tone}" {attributes}><path d="{path}"/></svg>"#)
}

/// Escapes text that any writer of the status topic can control. Quotes need no escaping, because
/// the text never appears in an attribute.
fn text(text: &str) -> String {
    base::escape(text)
        .replace('&', "&amp;")
        .replace('<', "&lt;")
}
