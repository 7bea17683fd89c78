//! Senders other than plain curl. Node, wget and urllib are the real programs. The requests of
//! ChirpStack, weather stations and modems are written out, or made with curl.

use std::io::Write;
use std::net::TcpStream;
use std::thread::sleep;
use std::time::{Duration, Instant};

use test_support::gateway::{Gateway, Setup, certificate_lines, make_certificates};
use test_support::mqtt::{Hello, SOON};
use test_support::{assert_contains, assert_contains_all, picture, scratch, tools};

use super::{ALL, Curl, LISTENER, mosquitto, response, send, setup};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/interop/http");
const CHUNKED: &str = "HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n";

#[track_caller]
fn expect(gateway: &Gateway, status: u16, request: &str) -> String {
    let text = response(send(gateway.listener("http", 0), request));
    let is_expected = text.starts_with(&format!("HTTP/1.1 {status} "));
    assert!(is_expected, "{request:?}: {text}");
    text
}

#[test]
fn a_query_beside_a_body_becomes_user_properties() {
    let gateway = setup("").start();
    let curl = Curl::user(&gateway, ALL);
    // ChirpStack appends the event to the query that its user has configured.
    let event = r#"{"fPort":2,"data":"AQI="}"#;
    curl.expect(
        200,
        &format!("/publish/lora?retain=true&event=up -d {event}"),
    );
    assert_eq!(
        mosquitto("mosquitto_sub", &gateway, "-t lora -C 1 -W 60 -F %P|%p"),
        format!("event:up|{event}\n")
    );
    curl.expect(200, "/publish/lora?rain=1&return=2&mqtt.topic=other -d 2");
    curl.expect(400, "/publish/lora?event=%00 -d 3");
    for name in ["retained", "Retain", "retian", "retan", "retain_flag"] {
        for flags in ["-d 4", "-X POST"] {
            let line = format!("/publish/lora?event=up&{name}=true {flags}");
            assert_contains(&curl.expect(400, &line), "retain=true");
        }
    }
    curl.expect(200, "/publish/lora?retained=true");
    assert_eq!(gateway.values("mqtt"), [event, "2", r#"{"retained":true}"#]);
}

#[test]
fn chunks_from_node_and_curl_are_stored_up_to_the_limit() {
    let gateway = setup("").start();
    let dir = scratch();
    let curl = Curl::user(&gateway, ALL);
    let file = dir.path().join("body").display().to_string();
    let url = format!("{}/publish/a?retain=true", curl.0);
    let script = format!("{SCRIPTS}/chunks.js");
    for bytes in [30, 1_900_000] {
        std::fs::write(&file, picture(bytes)).unwrap();
        assert_eq!(tools::output_of("node", &[&script, &url, &file]), "200\n");
        assert!(curl.run("/retained/a") == (200, picture(bytes)));
    }
    // The packet has ten bytes before the body.
    let post = format!("/publish/a?retain=true -H Transfer-Encoding:chunked --data-binary @{file}");
    let largest = picture(2_000_000 - 10);
    std::fs::write(&file, &largest).unwrap();
    curl.expect(200, &post);
    std::fs::write(&file, picture(largest.len() + 1)).unwrap();
    assert_contains(&curl.expect(413, &post), "mqtt.packet_bytes_max");
    gateway.wait_for_line("mqtt.packet_bytes_max", SOON);
    assert!(curl.run("/retained/a") == (200, largest));
}

#[test]
fn only_whole_and_unambiguous_chunks_are_stored() {
    let gateway = setup("").start();
    let post = |query: &str, chunks: &str| format!("POST /publish/a{query} {CHUNKED}{chunks}");
    let whole = "2;name=\"value\"\r\n71\r\n00A \r\n.300000000\r\n0\r\nDigest: 1\r\n\r\n";
    let mut socket = send(gateway.listener("http", 0), &post("", ""));
    socket.set_nodelay(true).unwrap();
    for byte in whole.bytes() {
        socket.write_all(&[byte]).unwrap();
        sleep(Duration::from_millis(1));
    }
    assert_contains(&response(socket), "HTTP/1.1 200");
    for chunks in [
        "1\r\n12\r\n0\r\n\r\n",
        "1\r\n1\r\n\r\n\r\n",
        "1\n1\n0\n\n",
        "-1\r\n1\r\n0\r\n\r\n",
        "0x1\r\n1\r\n0\r\n\r\n",
        "0\r\n1\r\n\r\n",
        "10000000000000001\r\n1\r\n0\r\n\r\n",
        &format!("1;{}\r\n1\r\n0\r\n\r\n", "x".repeat(5000)),
        &format!("1\r\n1\r\n0\r\n{}\r\n", "a: b\r\n".repeat(1000)),
    ] {
        assert_contains(&expect(&gateway, 400, &post("", chunks)), "chunks");
    }
    expect(&gateway, 400, &post("?retain=true&level=71", "0\r\n\r\n"));
    let valid = post("", "1\r\n1\r\n0\r\n\r\n");
    for (old, new) in [
        ("Transfer", "Content-Length: 11\r\nTransfer"),
        ("chunked", "chunked\r\nContent-Length: 0"),
        ("chunked", "gzip, chunked"),
        ("chunked", "chunked\r\nTransfer-Encoding: identity"),
        ("HTTP/1.1", "HTTP/1.0"),
        ("POST", "GET"),
    ] {
        expect(&gateway, 400, &valid.replace(old, new));
    }
    let cut = send(gateway.listener("http", 0), &post("", "1\r\n1\r\n"));
    cut.shutdown(std::net::Shutdown::Write).unwrap();
    assert_contains(&response(cut), "HTTP/1.1 503");
    // Malformed chunks would get 400 if they were decoded before the login.
    let stranger = post("", "x").replace("Transfer", "Via: proxy\r\nTransfer");
    expect(&gateway, 401, &stranger);
    assert_eq!(gateway.values("mqtt"), ["71.300000000"]);
}

#[test]
fn unfinished_chunks_take_only_their_share_of_the_memory() {
    // This leaves 12 MiB for the doors, so four of these bodies fit into half of it.
    let gateway = setup("[memory]\nbytes_max = \"64MiB\"\n[mqtt]\nconnect_timeout_s = 60").start();
    let mut viewer = gateway.subscriber(&Hello::v5("viewer"), "door", 0);
    let chunk = format!("{:x}\r\n{}\r\n", 1_400_000, "x".repeat(1_400_000));
    let start = format!("POST /publish/picture {CHUNKED}{chunk}");
    let uploads = [(); 10].map(|()| send(gateway.listener("http", 0), &start));
    gateway.wait_for_line("memory.bytes_max", SOON);
    let small = format!("POST /publish/door {CHUNKED}4\r\nopen\r\n0\r\n\r\n");
    expect(&gateway, 200, &small);
    viewer.expect_message("door", b"open", false);
    let responses = uploads.map(|mut socket| {
        // The gateway may have closed the socket of a refused upload.
        let _ = socket.write_all(b"0\r\n\r\n");
        response(socket)
    });
    let (stored, refused): (Vec<_>, Vec<_>) = responses.iter().partition(|it| it.ends_with("OK\n"));
    assert!(!stored.is_empty() && !refused.is_empty(), "{responses:?}");
    for text in refused {
        assert_contains_all(text, &["HTTP/1.1 503", "memory.bytes_max"]);
    }
    expect(&gateway, 200, &format!("{start}0\r\n\r\n"));
    assert_eq!(gateway.values("mqtt").len(), stored.len() + 2);
}

#[test]
fn a_post_without_a_body_publishes_its_query_like_a_get() {
    let gateway = setup("").start();
    let curl = Curl::user(&gateway, ALL);
    // curl sends no length, and Python's requests a length of 0.
    for flags in ["-X POST", "-X POST -H Content-Length:0"] {
        let line = format!("/publish/tank?level=71&retain=true {flags}");
        curl.expect(200, &line);
        assert_eq!(curl.expect(200, "/retained/tank"), r#"{"level":71}"#);
        Curl::anonymous(&gateway).expect(401, &line);
        curl.expect(403, &format!("{line} -A Mozilla/5.0"));
        curl.expect(403, &format!("{line} -H Origin:null"));
    }
    curl.expect(411, "/publish/tank?retain=true -X POST");
    assert_eq!(gateway.values("mqtt"), [r#"{"level":71}"#; 2]);
}

#[test]
fn a_body_without_a_length_is_refused_even_if_it_comes_late() {
    let gateway = setup("").start();
    let password = gateway.add_user("scale", ALL);
    let line = format!("POST /publish/a?ID=scale&PASSWORD={password}&event=up HTTP/1.1\r\n");
    expect(&gateway, 411, &format!("{line}\r\n71.3"));
    expect(
        &gateway,
        411,
        &format!("{line}Expect: 100-continue\r\n\r\n"),
    );
    let head = format!("{line}Content-Type: text/plain\r\n\r\n");
    let mut socket = send(gateway.listener("http", 0), &head);
    sleep(Duration::from_millis(100));
    socket.write_all(b"71.3").unwrap();
    assert_contains(&response(socket), "HTTP/1.1 411");
    expect(&gateway, 200, &format!("{line}\r\n\r\n"));
    assert_eq!(gateway.values("mqtt"), [r#"{"event":"up"}"#]);
}

#[test]
fn a_weather_station_logs_in_by_its_query_and_its_password_is_kept_nowhere() {
    let gateway = setup("[log]\nlevel = \"trace\"").start();
    let password = gateway.add_user("roof", "--publish weather --subscribe weather");
    let login = format!("ID=roof&PASSWORD={password}");
    let get = |status, target: &str| {
        let request = format!("GET {target} HTTP/1.0\r\nConnection: Close\r\n\r\n");
        expect(&gateway, status, &request)
    };
    let fields = "tempf=64.4&dateutc=2026-06-18%2012:57:12";
    get(200, &format!("/publish/weather?{login}&{fields}"));
    get(403, &format!("/publish/other?{login}&{fields}"));
    get(401, &format!("/publish/weather?{login}x&{fields}"));
    get(401, &format!("/publish/weather?ID=&PASSWORD={password}"));
    // A station adds no question mark to the path that its user has entered.
    let hint = get(401, &format!("/publish/weather{login}&{fields}"));
    assert_contains(&hint, "question mark");
    let anonymous = Curl::anonymous(&gateway);
    anonymous.expect(403, &format!("/publish/weather?{login} -A Mozilla/5.0"));
    anonymous.expect(200, &format!("/publish/weather?{login}&retain=1 -d body"));
    assert_contains(&get(200, &format!("/retained/weather?{login}")), "body");
    let flags = "-t weather -C 1 -W 60 -F %P|%p";
    assert_eq!(mosquitto("mosquitto_sub", &gateway, flags), "|body\n");
    // Another login decides alone, whether it is right or wrong.
    anonymous.expect(401, &format!("/publish/weather?{login} -u roof:wrong"));
    let curl = Curl::user(&gateway, ALL);
    curl.expect(200, &format!("/publish/weather?{login}"));
    curl.expect(200, "/publish/weather?ID=7");
    let reading = r#"{"tempf":64.4,"dateutc":"2026-06-18 12:57:12"}"#;
    let stored = [reading, "body", r#"{"ID":"roof"}"#, r#"{"ID":7}"#];
    assert_eq!(gateway.values("mqtt"), stored);
    gateway.wait_for_line("question mark", SOON);
    assert!(!gateway.said().concat().contains(&password));
}

#[test]
fn a_client_certificate_takes_precedence_over_the_query() {
    let dir = scratch();
    make_certificates(dir.path(), &["roof"]);
    let tls = dir.path().join("tls").display().to_string();
    let lines = certificate_lines(dir.path());
    let listeners =
        format!("{LISTENER}{LISTENER}http = true\n{lines}client_ca_file = \"{tls}/ca.crt\"\n");
    let gateway = Setup::on(dir.path()).listeners(&listeners).start();
    let port = gateway.listener("https", 0).port();
    let flags = format!("--cacert {tls}/ca.crt --cert {tls}/roof.crt --key {tls}/roof.key");
    let curl = Curl(format!("https://localhost:{port}"));
    curl.expect(200, &format!("/publish/a?ID=7&PASSWORD=other {flags}"));
    assert_eq!(gateway.values("mqtt"), [r#"{"ID":7}"#]);
}

#[test]
fn wget_and_urllib_get_their_challenge_after_a_large_body() {
    let config = "[mqtt]\npacket_bytes_max = 8_000_000\nconnect_timeout_s = 60";
    let listeners = format!("{LISTENER}http = true\nallow_anonymous = \"no\"\n");
    let gateway = Setup::fresh()
        .listeners(&format!("{config}\n{LISTENER}{listeners}"))
        .start();
    let password = gateway.add_user("camera", ALL);
    let base = format!("http://camera:{password}@{}", gateway.listener("http", 0));
    let curl = Curl(base);
    // On one machine the sockets hold a smaller body whole, and its sender notices no reset.
    let body = picture(7_900_000);
    let dir = scratch();
    let file = dir.path().join("body").display().to_string();
    std::fs::write(&file, &body).unwrap();
    let url = |topic| format!("{}/publish/{topic}?retain=1", Curl::anonymous(&gateway).0);
    let flags = format!("--no-proxy -t 1 -O - --user camera --password={password}");
    let line = format!("{flags} --post-file {file} {}", url("wget"));
    let printed = tools::output_of("wget", &Vec::from_iter(line.split(' ')));
    assert_eq!(printed, "OK\n");
    let script = format!("{SCRIPTS}/challenge.py");
    let arguments = [&*script, &url("urllib"), "camera", &password, &file];
    assert_eq!(tools::output_of("python3", &arguments), "200\n");
    assert!(curl.run("/retained/wget").1 == body && curl.run("/retained/urllib").1 == body);
}

/// Writes pieces with a pause after each, and returns how many the socket took.
fn write_pieces(socket: &mut TcpStream, count: usize, bytes: usize, pause_ms: u64) -> usize {
    let piece = vec![b'x'; bytes];
    for written in 0..count {
        if socket.write_all(&piece).is_err() {
            return written;
        }
        sleep(Duration::from_millis(pause_ms));
    }
    count
}

#[test]
fn a_refused_body_is_discarded_within_bounds() {
    let gateway = setup("[mqtt]\nconnect_timeout_s = 60").start();
    let post = |gateway: &Gateway, header: &str, bytes: usize| {
        let head = format!("POST /publish/a HTTP/1.1\r\n{header}Content-Length: {bytes}\r\n\r\n");
        send(gateway.listener("http", 0), &head)
    };
    for (status, header, count) in [
        ("401", "Via: proxy\r\n", 36),
        ("403", "Origin: null\r\n", 36),
        ("413", "", 41),
    ] {
        // These are 20 Mbit/s.
        let mut socket = post(&gateway, header, count * 50_000);
        assert_eq!(write_pieces(&mut socket, count, 50_000, 20), count);
        assert_contains(&response(socket), &format!("HTTP/1.1 {status}"));
    }
    let mut endless = post(&gateway, "Via: proxy\r\n", 1 << 30);
    let megabytes = write_pieces(&mut endless, 200, 1 << 20, 0);
    assert!((16..200).contains(&megabytes), "{megabytes}");
    let gateway = setup("[mqtt]\nconnect_timeout_s = 1").start();
    let begun = Instant::now();
    let mut slow = post(&gateway, "Via: proxy\r\n", 1000);
    write_pieces(&mut slow, 1000, 1, 50);
    assert!(begun.elapsed() < Duration::from_secs(30));
}

#[test]
fn a_whole_url_is_a_valid_target() {
    let gateway = setup("").start();
    let curl = Curl::user(&gateway, ALL);
    for (status, target) in [
        (200, "http://gw7:8080/publish/a?retain=true -d 1"),
        (200, "HTTPS://[fd00::7]/publish/a?level=71"),
        (200, "http://gw7/retained/a"),
        (200, "/publish/a?from=http://gw8/publish/b"),
        (400, "http:///publish/a -d 1"),
        (400, "http://scale:secret@gw7/publish/a -d 1"),
        (404, "http://gw7?/publish/a -d 1"),
        (404, "http://publish/a -d 1"),
        (404, "ftp://gw7/publish/a -d 1"),
    ] {
        curl.expect(status, &format!("/ --request-target {target}"));
    }
    let stored = ["1", r#"{"level":71}"#, r#"{"from":"http://gw8/publish/b"}"#];
    assert_eq!(gateway.values("mqtt"), stored);
}
