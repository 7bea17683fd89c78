//! Publishing and reading by HTTP, with curl, mosquitto_sub and Chromium as the clients.

mod senders;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use test_support::gateway::{Gateway, Setup, certificate_lines, make_certificates};
use test_support::gateways::{AGREED, Network, by_role};
use test_support::http_server::{Response, serve};
use test_support::mqtt::{Hello, SOON};
use test_support::{
    assert_contains, assert_contains_all, picture, reserved_address, scratch, tools, wait_until,
};

const LISTENER: &str = "[[mqtt.listener]]\naddress = \"127.0.0.1:0\"\n";
const ALL: &str = "--publish # --subscribe #";

fn setup(more: &str) -> Setup {
    let listener = format!("{LISTENER}allow_anonymous = \"loopback\"\n");
    Setup::fresh().listeners(&format!("{more}\n{listener}{listener}http = true\n"))
}

/// The start of a URL, with or without a login.
struct Curl(String);

impl Curl {
    fn anonymous(gateway: &Gateway) -> Curl {
        Curl(format!("http://{}", gateway.listener("http", 0)))
    }

    /// Adds the user `scale`.
    fn user(gateway: &Gateway, rights: &str) -> Curl {
        let password = gateway.add_user("scale", rights);
        Curl(format!(
            "http://scale:{password}@{}",
            gateway.listener("http", 0)
        ))
    }

    /// Takes a path and then flags, and returns the status and the body.
    fn run(&self, line: &str) -> (u16, Vec<u8>) {
        let line = format!("-s --noproxy * -m 90 -w %{{http_code}} {}{line}", self.0);
        let mut body = tools::run("curl", &Vec::from_iter(line.split(' '))).stdout;
        let status = String::from_utf8(body.split_off(body.len() - 3)).unwrap();
        (status.parse().unwrap(), body)
    }

    #[track_caller]
    fn expect(&self, status: u16, line: &str) -> String {
        let (got, body) = self.run(line);
        let body = String::from_utf8_lossy(&body).into_owned();
        assert_eq!(got, status, "{line}: {body}");
        body
    }
}

fn mosquitto(program: &str, gateway: &Gateway, flags: &str) -> String {
    let line = format!(
        "-h 127.0.0.1 -p {} -V 5 -q 1 {flags}",
        gateway.mqtt().port()
    );
    tools::output_of(program, &Vec::from_iter(line.split(' ')))
}

fn send(address: SocketAddr, text: &str) -> TcpStream {
    let mut socket = TcpStream::connect(address).unwrap();
    socket
        .set_read_timeout(Some(Duration::from_secs(90)))
        .unwrap();
    socket.write_all(text.as_bytes()).unwrap();
    socket
}

fn response(mut socket: TcpStream) -> String {
    let mut text = String::new();
    socket.read_to_string(&mut text).unwrap();
    text
}

#[test]
fn each_200_survives_a_kill_under_the_name_of_its_user() {
    let setup = setup("[[route]]\nfilter = \"#\"\ntopic = \"by-{client}\"");
    let gateway = setup.start();
    let curl = Curl::user(&gateway, ALL);
    let mut namesake = gateway.subscriber(&Hello::v5("http-scale"), "weight", 1);
    curl.expect(200, "/publish/weight -d 71.3");
    namesake.expect_message("weight", b"71.3", false);
    curl.expect(
        200,
        "/publish/air?hum=89&retain=true&temp=-9.80&id=12E4&at=K%C3%BC+%22&on=true",
    );
    gateway.kill9();
    let gateway = setup.start();
    let json = r#"{"hum":89,"temp":-9.80,"id":"12E4","at":"Kü \"","on":true}"#;
    let mut stored = gateway.values("by-http-scale");
    stored.sort();
    assert_eq!(stored, ["71.3", json]);
    assert_eq!(
        mosquitto("mosquitto_sub", &gateway, "-t air -C 1 -W 60 -N"),
        json
    );
}

#[test]
fn a_retained_body_comes_back_unchanged_until_it_is_cleared_or_expires() {
    let (gateway, dir) = (setup("").start(), scratch());
    let (curl, file) = (Curl::user(&gateway, ALL), dir.path().join("body"));
    let post = format!(
        "/publish/a/b?retain=true -i --data-binary @{}",
        file.display()
    );
    for (bytes, flags, start) in [
        (300, "--http1.0", "HTTP/1.1 200"),
        (1_900_000, "-H Expect:100-continue", "HTTP/1.1 100"),
    ] {
        let body = picture(bytes);
        std::fs::write(&file, &body).unwrap();
        assert!(
            curl.expect(200, &format!("{post} {flags}"))
                .starts_with(start)
        );
        assert!(curl.run("/retained/a%2Fb") == (200, body));
    }
    let headers = [
        "Last-Modified: ",
        "no-store",
        "nosniff",
        "application/octet-stream",
    ];
    assert_contains_all(&curl.expect(200, "/retained/a/b -i"), &headers);
    std::fs::write(&file, picture(2_000_000)).unwrap();
    assert_contains(&curl.expect(413, &post), "mqtt.packet_bytes_max");
    std::fs::write(&file, "").unwrap();
    curl.expect(200, &post);
    curl.expect(404, "/retained/a/b");
    let retain = |property| {
        let flags = format!("-r -t page -m <b> -D publish {property}");
        mosquitto("mosquitto_pub", &gateway, &flags)
    };
    retain("content-type text/html");
    assert_contains(&curl.expect(200, "/retained/page -i"), "text/plain");
    retain("message-expiry-interval 1");
    wait_until("the expiry", AGREED, || curl.run("/retained/page").0 == 404);
}

#[test]
fn refused_requests_get_their_status_and_store_nothing() {
    let gateway = setup("[mqtt]\nnot_permitted = \"ignore\"").start();
    let anonymous = Curl::anonymous(&gateway);
    anonymous.expect(401, "/publish/a?b=1 -u no:users");
    let curl = Curl::user(&gateway, &format!("{ALL} --deny secret/#"));
    anonymous.expect(200, "/publish/secret/a?retain=true -d stored");
    for line in [
        "/publish/a?b=1",
        "/retained/secret/a",
        "/publish/a -d 1 -H X-Forwarded-For:192.0.2.1",
        "/publish/a -d 1 -u scale:wrong",
    ] {
        assert_contains(
            &anonymous.expect(401, &format!("{line} -i")),
            "WWW-Authenticate: Basic",
        );
    }
    for (status, line) in [
        (403, "/publish/secret/a -d 1"),
        (403, "/publish/secret%2Fa -d 1"),
        (403, "/retained/secret%2fa"),
        (403, "/retained/secret/absent"),
        (403, "/publish/a -d 1 -H Origin:null"),
        (400, "/retained/%23"),
        (400, "/publish/a/+ -d 1"),
        (400, "/publish/%ff -d 1"),
        (400, "/publish/ -d 1"),
        (400, "/publish/a?retained=true -d 1"),
        (404, "/"),
        (404, "/retained/absent --anyauth"),
        (405, "/retained/a -d 1"),
        (411, "/publish/a -X POST"),
    ] {
        curl.expect(status, line);
    }
    assert_eq!(gateway.values("mqtt"), ["stored"]);
}

#[test]
fn a_quota_holds_across_requests() {
    let gateway = setup("").start();
    let curl = Curl::user(&gateway, ALL);
    gateway.command("user set scale --messages-per-s 1 --connections 1");
    let begun = Instant::now();
    curl.expect(200, "/publish/a?n=[1-6]");
    assert!(begun.elapsed() > Duration::from_secs(3));
    assert_eq!(gateway.values("mqtt").len(), 6);
}

#[test]
fn stalled_requests_are_closed_and_a_slow_one_is_stored() {
    let gateway = setup("[mqtt]\nconnect_timeout_s = 5").start();
    let (address, begun) = (gateway.listener("http", 0), Instant::now());
    let start = "POST /publish/a HTTP/1.1\r\nContent-Length: 3\r\n\r\n1";
    let [mut slow, body, head] = [start, start, &start[..30]].map(|text| send(address, text));
    assert_eq!(response(head), "");
    assert!((5..25).contains(&begun.elapsed().as_secs()));
    std::thread::sleep(Duration::from_secs(15).saturating_sub(begun.elapsed()));
    slow.write_all(b"2").unwrap();
    assert_contains(&response(body), "HTTP/1.1 503");
    assert!(begun.elapsed().as_secs() >= 30);
    // Many Arduino sketches send a line end that their Content-Length does not count.
    slow.write_all(b"3\r\n").unwrap();
    assert_contains(&response(slow), "HTTP/1.1 200");
    assert_eq!(gateway.values("mqtt"), ["123"]);
}

#[test]
fn without_a_leader_values_are_read_back_and_the_level_site_gets_no_200() {
    let network = Network::new();
    let addresses = [reserved_address(), reserved_address()];
    let routes = "[[route]]\nfilter = \"safe\"\ntopic = \"mqtt\"\nack = \"site\"\n\
                  [[route]]\nfilter = \"#\"\ntopic = \"mqtt\"\nack = \"disk\"\n";
    let pair = network.site::<2>(|number| {
        let address = addresses[usize::from(number) - 1];
        let http = format!("[[mqtt.listener]]\naddress = \"{address}\"\nhttp = true\n");
        network.setup(number, routes).listeners(&http).start()
    });
    let [(_, leader), (_, follower)] = by_role(pair.into());
    let curl = Curl::user(&follower, ALL);
    wait_until("the user", SOON, || curl.run("/retained/a").0 == 404);
    curl.expect(200, "/publish/safe?retain=true -d both");
    let read_back = || {
        for number in 0..10 {
            curl.expect(200, &format!("/publish/a?retain=true -d {number}"));
            assert_eq!(curl.expect(200, "/retained/a"), number.to_string());
        }
    };
    read_back();
    leader.kill9();
    read_back();
    assert_eq!(curl.expect(200, "/retained/safe"), "both");
    curl.expect(503, "/publish/safe -d alone");
}

#[test]
fn an_image_tag_publishes_nothing_from_a_browser_that_is_logged_in() {
    let (gateway, dir) = (setup("").start(), scratch());
    let (curl, bare) = (Curl::user(&gateway, ALL), Curl::anonymous(&gateway));
    curl.expect(200, "/publish/a?retain=true -d stored");
    let visit = |name: &str, flags: &[&str]| {
        let page = include_str!("http.html")
            .replace("LOGIN_URL", &format!("{}/retained/a", curl.0))
            .replace("PUBLISH_URL", &format!("{}/publish/a?by={name}", bare.0));
        // Chromium shares a login only among the pages of one host.
        let server = serve(move |_| Response(200, "", page.clone().into()));
        let mut chromium = Command::new("chromium");
        chromium.args(["--headless", "--no-sandbox", "--disable-gpu", "--dump-dom"]);
        chromium.args(["--disable-popup-blocking", "--timeout=60000"]);
        chromium.arg(format!(
            "--user-data-dir={}",
            dir.path().join(name).display()
        ));
        tools::stdout_of(chromium.args(flags).arg(format!("http://{server}/")));
    };
    visit("browser", &[]);
    gateway.wait_for_line("a web page may have sent this", SOON);
    // With another name the same browser does publish, which shows that it was logged in.
    visit("disguise", &["--user-agent=sensor"]);
    assert_eq!(gateway.values("mqtt"), ["stored", r#"{"by":"disguise"}"#]);
}

#[test]
fn https_works_and_commands_still_pick_the_mqtt_listener() {
    let dir = scratch();
    make_certificates(dir.path(), &[]);
    let (lines, tls) = (certificate_lines(dir.path()), dir.path().join("tls"));
    let listeners = format!("{LISTENER}http = true\n{lines}{LISTENER}");
    let gateway = Setup::on(dir.path()).listeners(&listeners).start();
    let curl = Curl(format!(
        "https://localhost:{}",
        gateway.listener("https", 0).port()
    ));
    curl.expect(
        200,
        &format!("/publish/a -d 1 --cacert {}/ca.crt", tls.display()),
    );
    let mqtt = gateway.listener("mqtt", 0);
    assert_eq!(gateway.status()["doors"]["mqtt"][0], mqtt.to_string());
    assert_contains(
        &gateway.command("user add scale"),
        &format!("-p {}", mqtt.port()),
    );
    let both = Setup::fresh().listeners(&format!("{LISTENER}http = true\nwebsocket = true\n"));
    let said = both.try_start().err().unwrap().said.concat();
    assert_contains(&said, "cannot be combined with websocket");
}
