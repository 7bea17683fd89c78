//! Requests to an HTTP listener that are written out. The group `interop` has the real senders.

use std::io::{Read, Write};
use std::net::TcpStream;

use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::SOON;
use test_support::{assert_contains, assert_contains_all};

/// The login `proxy:correct horse`.
const BASIC: &str = "Authorization: Basic cHJveHk6Y29ycmVjdCBob3JzZQ==\r\n";
const EMPTY: &str = "Content-Length: 0\r\n";

fn start() -> Gateway {
    let listener = "[[mqtt.listener]]\naddress = '127.0.0.1:0'\n";
    let text = format!("[log]\nlevel = 'trace'\n{listener}{listener}http = true\n");
    let gateway = Setup::fresh().listeners(&text).start();
    let dir = test_support::scratch();
    let file = test_support::secret_file(&dir.path().join("password"), "correct horse");
    let flags = format!(
        "--publish # --subscribe # --password-file {}",
        file.display()
    );
    gateway.command(&format!("user add proxy {flags}"));
    gateway
}

fn ask(gateway: &Gateway, line: &str, headers: &str, body: &str) -> String {
    let mut socket = TcpStream::connect(gateway.listener("http", 0)).unwrap();
    socket.set_read_timeout(Some(SOON)).unwrap();
    let request = format!("{line} HTTP/1.1\r\n{headers}\r\n{body}");
    socket.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn the_password_of_a_weather_station_goes_nowhere_wherever_it_stands() {
    let gateway = start();
    for target in [
        "weatherID=roof&PASSWORD=hunter2&tempf=64",
        "weatherPASSWORD=hunter2&ID=roof",
        "weatherID=roof&PASSWORD=hunter2+",
        "weather%3FID%3Droof%26PASSWORD%3Dhunter2",
        "weather??PASSWORD=hunter2&ID=roof",
        "weather?ID=roof;PASSWORD=hunter2",
        "weather?ID=roof&amp;PASSWORD=hunter2",
        "weather?ID%3Droof%26PASSWORD%3Dhunter2",
    ] {
        for start in ["GET /publish", "POST /publish", "GET /retained"] {
            for login in ["", BASIC] {
                let headers = format!("{EMPTY}{login}");
                let response = ask(&gateway, &format!("{start}/{target}"), &headers, "");
                assert_contains_all(&response, &["HTTP/1.1 401", "question mark"]);
            }
        }
    }
    for query in ["?ID=roof&PASSWORD=hunter2", "WIFI_PASSWORD=a"] {
        let response = ask(&gateway, &format!("GET /publish/a?{query}"), BASIC, "");
        assert_contains(&response, "HTTP/1.1 200");
    }
    let stored = [r#"{"?ID":"roof"}"#, r#"{"WIFI_PASSWORD":"a"}"#];
    assert_eq!(gateway.values("mqtt"), stored);
    assert!(!gateway.said().concat().contains("hunter2"));
}

#[test]
fn an_empty_post_with_its_login_in_the_query_clears_the_retained_message() {
    let gateway = start();
    let post = "POST /publish/a?retain=true&ID=proxy&PASSWORD=correct+horse";
    let chunked = "Transfer-Encoding: chunked\r\n";
    for (headers, body) in [(EMPTY, ""), (chunked, "0\r\n\r\n")] {
        ask(&gateway, post, "Content-Length: 4\r\n", "71.3");
        assert_contains(&ask(&gateway, "GET /retained/a", BASIC, ""), "71.3");
        assert_contains(&ask(&gateway, post, headers, body), "HTTP/1.1 200");
        assert_contains(&ask(&gateway, "GET /retained/a", BASIC, ""), "HTTP/1.1 404");
    }
}

#[test]
fn a_chunk_that_announces_too_much_is_refused_before_its_data() {
    let gateway = start();
    let headers = format!("{BASIC}Transfer-Encoding: chunked\r\n");
    for chunks in ["4C4B40\r\n", "1\r\na\r\nFFFFFFFFFFFFFFFF\r\n"] {
        let response = ask(&gateway, "POST /publish/a", &headers, chunks);
        assert_contains_all(&response, &["HTTP/1.1 413", "mqtt.packet_bytes_max"]);
    }
}
