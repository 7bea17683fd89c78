//! History and last values by HTTP.

use serde_json::{Value, json};
use test_support::assert_contains_all;
use test_support::history::Asker;

use super::*;

const PAGE: &str = "Origin: https://panel.example.com\r\n";
const NOON_MS: i64 = 1_700_049_600_000;

fn start() -> (Gateway, Asker) {
    let listener = "[[mqtt.listener]]\naddress = '127.0.0.1:0'\nallow_anonymous = 'loopback'\n";
    let text =
        format!("{listener}{listener}http = true\nread_origins = ['https://panel.example.com']");
    let gateway = Setup::fresh().listeners(&text).start();
    let rights =
        "--publish # --subscribe # --subscribe $history/# --subscribe $last/# --deny secret";
    let app = asker(&gateway, "app", rights);
    (gateway, app)
}

fn asker(gateway: &Gateway, name: &str, rights: &str) -> Asker {
    Asker::new(
        gateway.listener("http", 0),
        name,
        &gateway.add_user(name, rights),
    )
}

/// One field of every row, following each cut to the end.
fn whole(app: &Asker, target: &str, field: &str) -> Vec<Value> {
    let mut rows = app.rows(target);
    while let Some(cut) = rows.pop_if(|last| last["next"].is_string()) {
        rows.extend(app.rows(cut["next"].as_str().unwrap()));
    }
    rows.iter().map(|row| row[field].clone()).collect()
}

#[test]
fn a_period_comes_as_json_or_as_csv_that_a_spreadsheet_does_not_run() {
    let (gateway, app) = start();
    let at = |minute: i64| NOON_MS + minute * 60_000;
    import(
        &gateway,
        &[
            (at(0), "p/a", "1"),
            (at(1), "p/b", "=1+1"),
            (at(2), "p/a", "3"),
        ],
    );
    let rows = app.rows(&format!(
        "/history/p/+?since={}&until=2023-11-15T13:02%2B01:00",
        at(0)
    ));
    let first = json!({
        "time": "2023-11-15T12:00:00.000Z", "time_ms": NOON_MS, "topic": "p/a",
        "payload": "1", "encoding": "text",
    });
    assert_eq!((rows.len(), &rows[0]), (2, &first));
    let csv = "time,topic,payload,encoding\r\n2023-11-15T12:01:00.000Z,p/b,'=1+1,text\r\n";
    assert_eq!(app.text("/history/p/b?since=0&format=csv"), csv);
    assert_eq!(app.text("/history/%23"), "[]\n");

    let mut device = gateway.connect(&Hello::v3("device"));
    device.publish_acked("p/raw", &[0, 255]);
    device.publish_acked("secret", b"1");
    assert_eq!(whole(&app, "/history/%23", "payload"), ["00ff"]);
    assert_eq!(whole(&app, "/last/%23", "payload"), ["3", "=1+1", "00ff"]);
    assert_contains(&app.text("/last/p/"), "write # as %23");
}

#[test]
fn intervals_have_the_mean_and_the_extremes_of_a_field_even_out_of_order() {
    let (gateway, app) = start();
    let readings = [(0, "a", 1), (6, "a", 7), (1, "a", 4), (2, "b", 5)];
    let readings = readings.map(|(minute, topic, value): (i64, _, i32)| {
        (
            NOON_MS + minute * 60_000,
            topic,
            format!(r#""{{""E"":{{""P"":{value}}}}}""#),
        )
    });
    import(
        &gateway,
        &readings
            .each_ref()
            .map(|(ms, topic, json)| (*ms, *topic, json.as_str())),
    );
    let csv = app.text("/history/+?since=0&field=E.P&every=5m&format=csv");
    let wanted = [
        "time,topic,mean,min,max,count",
        "2023-11-15T12:00:00.000Z,a,2.5,1.0,4.0,2",
        "2023-11-15T12:00:00.000Z,b,5.0,5.0,5.0,1",
        "2023-11-15T12:05:00.000Z,a,7.0,7.0,7.0,1",
    ];
    assert_eq!(Vec::from_iter(csv.lines()), wanted);
    assert_eq!(
        whole(
            &app,
            "/history/+?since=0&field=/E/P&every=5m&limit=2",
            "count"
        ),
        [2, 1, 1]
    );
    assert_eq!(whole(&app, "/last/+?field=E.P", "value"), [7.0, 5.0]);
    assert_contains(
        &app.text("/history/+?since=0&field=power"),
        "no number was found in 4",
    );
}

#[test]
fn an_answer_that_is_cut_says_how_to_go_on() {
    let (gateway, app) = start();
    let mut device = gateway.connect(&Hello::v3("device"));
    let topics = Vec::from_iter((0..50).map(|number| format!("a b/&{number:02}")));
    for topic in &topics {
        device.publish(topic, b"1", 1, false);
    }
    (0..50).for_each(|_| _ = device.puback());
    for path in ["history", "last"] {
        assert_eq!(
            whole(&app, &format!("/{path}/a%20b/%23?limit=7"), "topic"),
            topics
        );
        assert_eq!(app.rows(&format!("/{path}/%23?limit=50")).len(), 50);
        let csv = app.text(&format!("/{path}/%23?limit=7&format=csv"));
        assert_contains(
            &csv,
            &format!("\r\n# cut after 7 rows: go on with /{path}/%23?"),
        );
    }
}

#[test]
fn a_request_needs_a_login_and_the_right_and_learns_what_is_wrong() {
    let (gateway, app) = start();
    let nobody = Asker::new(gateway.listener("http", 0), "", "");
    assert_eq!(nobody.send("GET /last/%23", "").status, 401);
    let refused = asker(&gateway, "plain", "").send("GET /history/a", "");
    assert_eq!(refused.status, 403);
    assert_contains(&refused.body, "--subscribe '$history/#'");
    let narrow = asker(&gateway, "narrow", "--subscribe # --subscribe $last/p/#");
    let status = |target| narrow.send(target, "").status;
    assert_eq!(
        ["GET /last/p/+", "GET /last/%23", "GET /history/p/a"].map(status),
        [200, 403, 403]
    );
    for (target, words) in [
        ("/history/a?since=lately", ["since", "\"lately\"", "1h"]),
        ("/history/a?since=3600", ["since", "\"3600\"", "its unit"]),
        ("/history/a?sinse=1h", ["unknown", "\"sinse\"", "use since"]),
        ("/history/a?every=0", ["every", "\"0\"", "5m"]),
        (
            "/history/a?until=1700000000",
            ["until", "1700000000", "not seconds"],
        ),
        ("/last/a?format=xml", ["format", "\"xml\"", "csv"]),
        ("/last/", ["filter", "empty", "%23"]),
    ] {
        let refused = app.send(&format!("GET {target}"), "");
        assert_eq!(refused.status, 400, "{target}");
        assert_contains_all(&refused.body, &words);
    }
}

#[test]
fn only_a_page_of_a_named_origin_may_read_and_none_may_publish() {
    let (gateway, app) = start();
    let shared = "Access-Control-Allow-Origin: https://panel.example.com\r\n";
    let nobody = Asker::new(gateway.listener("http", 0), "", "");
    for (asker, request, status) in [
        (&nobody, "OPTIONS /last/a", 200),
        (&nobody, "GET /last/a", 401),
        (&app, "GET /last/a", 200),
        (&app, "GET /retained/a", 404),
    ] {
        let response = asker.send(request, PAGE);
        assert_eq!(response.status, status, "{request}");
        assert_contains(&response.head, shared);
    }
    let other = "Origin: https://panel.example.com.example.org\r\n";
    for (request, origin) in [("GET /last/a", other), ("GET /publish/a?v=1", PAGE)] {
        let response = app.send(request, origin);
        assert!(response.status == 403 && !response.head.contains("Access-Control"));
    }
}
