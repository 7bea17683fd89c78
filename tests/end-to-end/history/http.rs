//! History and last values by HTTP.

use std::io::Read;
use std::net::{Shutdown, TcpStream};

use serde_json::{Value, json};
use test_support::assert_contains_all;
use test_support::history::Asker;

use super::*;

const PAGE: &str = "Origin: https://panel.example.com\r\n";
const NOON_MS: i64 = 1_700_049_600_000;

fn start() -> (Gateway, Asker) {
    start_with("")
}

fn start_with(config: &str) -> (Gateway, Asker) {
    let listener = "[[mqtt.listener]]\naddress = '127.0.0.1:0'\nallow_anonymous = 'loopback'\n";
    let text =
        format!("{listener}{listener}http = true\nread_origins = ['https://panel.example.com']");
    let gateway = Setup::fresh().config(config).listeners(&text).start();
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
fn a_week_for_grafana_comes_whole_and_too_many_intervals_are_refused_with_a_remedy() {
    const WEEK_MS: i64 = 7 * 86_400_000;
    let (gateway, app) = start();
    let topics = Vec::from_iter((0..6).map(|number| format!("plant/{number}/temp")));
    let times = (NOON_MS..NOON_MS + WEEK_MS).step_by(15_000);
    let readings = times.flat_map(|ms| topics.iter().map(move |it| (ms, it.as_str(), "temp t=7")));
    let readings = Vec::from_iter(readings);
    import(&gateway, &readings);
    let until_ms = NOON_MS + WEEK_MS;
    let week = format!("/history/plant/+/temp?since={NOON_MS}&until={until_ms}&field=t");

    let rows = app.rows(&format!("{week}&every=1m"));
    assert_eq!(rows.len(), 6 * 7 * 24 * 60);
    let is_whole = |row: &Value| row["time"].is_string() && row["mean"] == 7.0 && row["count"] == 4;
    assert!(rows.iter().all(is_whole));
    let lines = |more: &str| {
        app.text(&format!("{week}&format=csv{more}"))
            .lines()
            .count()
    };
    assert_eq!(lines(""), 1 + readings.len());

    let refused = app.send(&format!("GET {week}&every=1s"), "");
    assert_eq!(refused.status, 400);
    assert_contains_all(&refused.body, &["16 MiB", "use every=30s"]);
    assert_eq!(lines("&every=30s"), 1 + readings.len() / 2);
}

/// Stores more than the buffers of a socket take.
fn store_pictures(gateway: &Gateway) {
    let mut camera = gateway.connect(&Hello::v3("camera"));
    for _ in 0..60 {
        camera.publish_acked("still", &picture(200_000));
    }
}

/// Asks for those pictures, and reads no more than the status.
fn stall(asker: &Asker) -> TcpStream {
    let (mut socket, mut status) = (asker.begin("GET /history/still", ""), [0; 12]);
    socket.read_exact(&mut status).unwrap();
    assert_eq!(str::from_utf8(&status), Ok("HTTP/1.1 200"));
    socket
}

fn has_last_chunk(mut socket: TcpStream) -> bool {
    let mut rest = Vec::new();
    socket.read_to_end(&mut rest).unwrap();
    rest.ends_with(b"\r\n0\r\n\r\n")
}

#[test]
fn an_answer_lacks_its_last_chunk_if_its_login_or_its_right_ends() {
    let (gateway, app) = start();
    store_pictures(&gateway);
    let other = asker(&gateway, "other", "--subscribe # --subscribe $history/#");
    for (asker, change, is_whole) in [
        (&app, "user set app --add --deny unrelated", true),
        (&app, "user password app", false),
        (&other, "user set other --subscribe #", false),
    ] {
        let socket = stall(asker);
        gateway.command(change);
        assert_eq!(has_last_chunk(socket), is_whole, "{change}");
    }
}

#[test]
fn slow_readers_of_one_user_leave_answers_for_the_others() {
    let (gateway, app) = start();
    store_pictures(&gateway);
    let other = asker(&gateway, "other", "--subscribe # --subscribe $last/#");
    let _stalled = [(); 8].map(|()| stall(&app));
    assert_eq!(other.text("/last/a"), "[]\n");
}

#[test]
fn a_closed_request_gives_up_its_place_but_netcat_gets_its_answer() {
    let (gateway, app) = start();
    store_pictures(&gateway);
    let stalled = [(); 8].map(|()| stall(&app));
    // The gateway cannot notice this by writing, as it cannot while it has nothing to write.
    stalled[0].shutdown(Shutdown::Write).unwrap();
    assert_eq!(app.text("/last/a"), "[]\n");
    drop(stalled);

    let netcat = app.begin("GET /history/still", "");
    netcat.shutdown(Shutdown::Write).unwrap();
    assert!(has_last_chunk(netcat));
}

#[test]
fn the_next_page_says_if_retention_has_passed_its_beginning() {
    let routes = "[storage]\nslice_bytes = '1MiB'\n";
    let routes = format!("{routes}[[route]]\nfilter = 'b'\ntopic = 'brief'\n");
    let (gateway, app) = start_with(&routes);
    let mut camera = gateway.connect(&Hello::v3("camera"));
    let mut expire = |last: &[(i64, &str, &str)]| {
        // Retention judges only finished slices.
        import(&gateway, last);
        (0..8).for_each(|_| _ = camera.publish_acked("camera", &picture(300_000)));
        gateway.command("topic set brief retention.ms=1");
        wait_until("retention", 12 * SOON, || gateway.log("brief").is_empty());
        gateway.command("topic set brief retention.ms=-1");
    };
    let next = |target: &str| {
        app.rows(target).pop().unwrap()["next"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let is_noted = |target: &str| app.text(target).contains("messages may be missing");

    // What retention has removed before the first page is not missed.
    publish_all(&gateway, &[("b", "0")]);
    expire(&[(NOON_MS, "a", "1"), (NOON_MS + 1000, "a", "2")]);
    publish_all(&gateway, &[("b", "3"), ("b", "4")]);
    let pages = [
        next("/history/+?since=0&field=&limit=1"),
        next("/history/+?since=0&every=1s&limit=1"),
        next("/history/b?since=0&limit=1"),
    ];
    assert_eq!(pages.each_ref().map(|it| is_noted(it)), [false; 3]);
    expire(&[(NOON_MS + 2000, "a", "5")]);
    assert_eq!(pages.each_ref().map(|it| is_noted(it)), [true; 3]);
    assert!(!is_noted(&next(&pages[0])));
}

#[test]
fn csv_has_no_formula_behind_a_semicolon_and_no_answer_a_control_character() {
    let (gateway, app) = start();
    let rows = [
        (NOON_MS, "a;=1", "b;=2;-3"),
        (NOON_MS, "\u{1b}[2J\u{9b}", "1"),
    ];
    import(&gateway, &rows);
    let csv = app.text("/history/+?since=0&format=csv");
    assert_contains_all(&csv, &[r#","a;'=1","b;'=2;-3","#, r",\u{1b}[2J\u{9b},"]);
    assert_contains(&app.text("/history/+?since=0"), r"\u001b[2J\u009b");
}

#[test]
fn an_answer_is_imported_with_its_binary_payloads() {
    let (gateway, app) = start();
    let payloads: [&[u8]; 4] = [&[0, 255], b"0x00ff", b"a;=1", b"cut off"];
    let mut device = gateway.connect(&Hello::v3("device"));
    for payload in payloads {
        device.publish_acked("p/raw", payload);
    }
    let (folder, wanted) = (scratch(), whole(&app, "/history/p/raw", "payload"));
    for format in ["csv", "jsonl"] {
        let ((other, reader), file) = (start(), folder.path().join(format));
        let answer = app.text(&format!("/history/p/raw?format={format}&limit=3"));
        std::fs::write(&file, answer).unwrap();
        let output = other.run(&["import", "messages", file.to_str().unwrap()]);
        let said = String::from_utf8(output.stderr).unwrap();
        assert_contains(&said, "is only a note: cut after 3 rows");
        assert!(!said.contains("unknown"), "{said}");
        assert_eq!(whole(&reader, "/history/p/raw", "payload"), wanted[..3]);
        assert_eq!(
            whole(&reader, "/history/p/raw", "encoding"),
            ["hex", "text", "text"]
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
