//! The error responses of InfluxDB's versions, in the forms that their sources give them.

use serde_json::{Value, json};
use test_support::gateway::{Gateway, Setup};
use test_support::http_server::{Response, serve};
use test_support::{assert_contains, wait_until};

use super::{TIME, publish};

/// A gateway whose server gives this error to each request with the field `odd`.
fn answered_with(error: Value) -> Gateway {
    let address = serve(move |request| {
        if request.text().contains("odd=") {
            Response(400, "", error.to_string().into())
        } else {
            Response::of(204)
        }
    });
    let keys = format!("http = 'http://{address}/write?db=raw'\nformat = 'influx'\nlinger_ms = 0");
    Setup::fresh()
        .config(&format!("[[uplink]]\nname = 'history'\n{keys}"))
        .start()
}

#[test]
fn points_outside_the_retention_or_the_write_window_are_counted() {
    let duration = "points outside retention policy of duration 24h0m0s";
    let window = "points outside write window (-10m0s to 15m0s)";
    let points = "oldest point mqtt,topic=9 points outside write window";
    for (reason, count) in [
        (format!("dropped 0 {duration} and 1 {window} - {points}"), 1),
        (format!("dropped 2 {duration} and 3 {window} - {points}"), 5),
        (format!("dropped 1 {duration} - {points}"), 1),
        ("points beyond retention policy dropped=1".to_owned(), 1),
    ] {
        let gateway = answered_with(json!({ "error": format!("partial write: {reason}") }));
        publish(&gateway, &[r#"{"odd":1}"#]);
        gateway.expect_counted("expired", count);
    }
}

#[test]
fn a_dead_letter_has_the_reason_that_influxdb_3_gives_for_its_line() {
    let reason = "invalid column type for column 'odd'";
    let line = json!({ "error_message": reason, "line_number": 1, "original_line": "mqtt" });
    for (error, data) in [
        ("partial write of line protocol occurred", json!([line])),
        ("line protocol parsing error", line),
    ] {
        let gateway = answered_with(json!({ "error": error, "data": data }));
        publish(&gateway, &[r#"{"odd":1}"#, "21"]);
        wait_until("there is a dead letter", TIME, || {
            gateway
                .log_now("_dead_letter")
                .is_some_and(|it| !it.is_empty())
        });
        let letter = gateway.command("tail _dead_letter -o 0 -e --json");
        assert_contains(&letter, &format!("{error}: {reason}"));
    }
}

#[test]
fn a_bad_line_counts_once_however_often_it_is_sent() {
    let gateway = answered_with(json!({ "error": "unable to parse" }));
    publish(&gateway, &[r#"{"odd":1}"#, "air t=1\nair t=", "21"]);
    let status = || gateway.status().to_string();
    wait_until("the refused message is passed", TIME, || {
        let letters = gateway.log_now("_dead_letter");
        letters.is_some_and(|it| !it.is_empty()) && status().contains("bad line")
    });
    assert_contains(&status(), "left out 1 bad line of");
}
