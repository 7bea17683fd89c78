//! The HTTP uplink with a server whose answers the test decides.

use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::{Duration, Instant};

use kafka_wire::Compression;
use serde_json::Value;
use test_support::clock::{Clocks, HOUR};
use test_support::gateway::{Gateway, Setup, make_certificates};
use test_support::gateways::raises;
use test_support::http_server::{Request, Response, serve};
use test_support::process::Process;
use test_support::raw_kafka::topics::{batch_of, record};
use test_support::{assert_contains, assert_contains_all, scratch, secret_file, tools, wait_until};

use crate::{TIME, publish, readings, uplink, wait_drained};

/// In the place of a status: the server takes the request, and never answers.
const HANGS: u16 = 0;

struct Hook {
    url: String,
    status: Arc<AtomicU16>,
    /// Each with its time and its status.
    requests: Arc<Mutex<Vec<(Instant, u16, Request)>>>,
}

impl Hook {
    /// A refusal repeats the URL and the headers, as some servers do.
    fn start(status: u16) -> Hook {
        let (status, requests) = (
            Arc::new(AtomicU16::new(status)),
            Arc::<Mutex<Vec<_>>>::default(),
        );
        let (chosen, seen) = (status.clone(), requests.clone());
        let address = serve(move |request| {
            let status = chosen.load(SeqCst);
            let echo = format!(
                "\x1b[2J{} {:?}",
                request.path,
                request.header("authorization")
            );
            seen.lock().unwrap().push((Instant::now(), status, request));
            if status == HANGS {
                sleep(Duration::from_secs(600));
            }
            let headers = match status {
                // With `Retry-After`, a 400 would mean that the server is busy.
                400 => "",
                _ => "Retry-After: 3\r\nLocation: /elsewhere\r\n",
            };
            Response(status, headers, echo.into())
        });
        let url = format!("http://{address}/hook?code=secret-code");
        Hook {
            url,
            status,
            requests,
        }
    }

    fn gateway(&self, keys: &str) -> Gateway {
        let config = format!(
            "[site]\nname = 'north'\n[[uplink]]\nname = 'hook'\nhttp = '{}'",
            self.url
        );
        Setup::fresh().config(&config).config(keys).start()
    }

    fn answered(&self, status: u16) -> Vec<(Instant, Request)> {
        let requests = self.requests.lock().unwrap().clone().into_iter();
        requests
            .filter(|it| it.1 == status)
            .map(|it| (it.0, it.2))
            .collect()
    }

    /// The values in the accepted lists.
    fn values(&self) -> Vec<String> {
        let lists = self.answered(200).into_iter();
        let lines = lists.flat_map(|it| serde_json::from_slice::<Vec<Value>>(&it.1.body).unwrap());
        let lines = lines.inspect(|line| assert_eq!(line["site"], "north"));
        lines
            .map(|line| line["value"].as_str().unwrap().to_owned())
            .collect()
    }
}

#[test]
fn a_server_that_hangs_or_is_busy_delays_no_client_and_loses_nothing() {
    let hook = Hook::start(HANGS);
    let gateway = hook.gateway("timeout_s = 2\nlinger_ms = 0");
    for (round, status) in (0..).zip([HANGS, 503, 429, 301, 404]) {
        hook.status.store(status, SeqCst);
        // No request succeeds, so no acknowledgement has waited for one.
        publish(&gateway, "a/b", readings(round * 200..(round + 1) * 200));
        wait_until("a request", TIME, || !hook.answered(status).is_empty());
        if status != 503 {
            gateway.command("central retry mqtt");
        }
    }
    let pause = hook.answered(429)[0].0 - hook.answered(503).pop().unwrap().0;
    assert!(pause >= Duration::from_secs(3), "{pause:?}");
    hook.status.store(200, SeqCst);
    wait_drained(&gateway, "hook");
    assert_eq!(hook.values(), readings(0..1000));
}

#[test]
fn a_server_that_refuses_everything_parks_the_topic_and_makes_no_dead_letter() {
    let hook = Hook::start(400);
    let gateway = hook.gateway("");
    publish(&gateway, "a/b", readings(0..300));
    assert_contains(&raises(&gateway, "topic.parked").to_string(), "400");
    assert_eq!(uplink(&gateway, "hook")["waiting"], 300);
    hook.status.store(200, SeqCst);
    gateway.command("central retry mqtt");
    wait_drained(&gateway, "hook");
    assert_eq!(hook.values(), readings(0..300));
}

#[test]
fn raw_requests_have_their_topic_and_a_key_and_no_secret_is_shown() {
    let (hook, folder) = (Hook::start(401), scratch());
    let file = secret_file(
        &folder.path().join("headers"),
        "Authorization: Token secret-old",
    );
    let gateway = hook.gateway(&format!("format = 'raw'\nheaders_file = {file:?}"));
    publish(&gateway, "plant/ö 1", [&b"\xff\r\n"[..], b"2"]);
    raises(&gateway, "central.auth");
    let check = crate::outcome(&gateway, "central check hook").1;
    let shown = [gateway.status().to_string(), gateway.said().concat(), check].concat();
    assert!(
        !shown.contains("secret-") && !shown.contains('\x1b'),
        "{shown}"
    );

    secret_file(&file, "Authorization: Token secret-new");
    hook.status.store(200, SeqCst);
    wait_drained(&gateway, "hook");
    let accepted = hook.answered(200);
    assert_eq!(accepted.len(), 2);
    for ((_, request), (offset, body)) in accepted.iter().zip([(0, &b"\xff\r\n"[..]), (1, b"2")]) {
        assert_eq!(request.body, body);
        assert_eq!(request.header("edge-mqtt-topic"), Some("plant/%C3%B6%201"));
        let key = request.header("idempotency-key").unwrap();
        assert!(
            key.starts_with("north/") && key.ends_with(&format!("/0/{offset}")),
            "{key}"
        );
    }
    assert_eq!(
        accepted[1].1.header("authorization"),
        Some("Token secret-new")
    );
}

#[test]
fn a_type_conflict_with_the_status_500_holds_up_no_other_message() {
    let address = serve(|request| match request.text().contains(" odd=") {
        true => Response(
            500,
            "",
            r#"{"message":"partial write: field type conflict"}"#.into(),
        ),
        false => Response::of(204),
    });
    let keys = test_support::influx::Influx::keys_at(address);
    let gateway = Setup::fresh()
        .config(&format!("[[uplink]]\nname = 'hook'\n{keys}"))
        .start();
    publish(&gateway, "a/b", ["1", "{\"odd\":1}", "2"]);
    wait_drained(&gateway, "hook");
    assert_eq!(gateway.values("_dead_letter"), ["{\"odd\":1}"]);
}

#[test]
fn a_server_that_closes_tls_without_notice_gets_each_message_once() {
    const SERVER: &str = "
import http.server as h, ssl
class Hook(h.BaseHTTPRequestHandler):
    def do_POST(self):
        print(self.rfile.read(int(self.headers['content-length'])).decode())
        self.send_response(200)
        self.end_headers()
server, tls = h.HTTPServer(('127.0.0.1', 0), Hook), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain('server.crt', 'server.key')
server.socket = tls.wrap_socket(server.socket, server_side=True)
print(server.server_port)
server.serve_forever()";
    let folder = scratch();
    make_certificates(folder.path(), &[]);
    let (tls, mut python) = (folder.path().join("tls"), Command::new(tools::python()));
    let mut server = Process::start(python.current_dir(&tls).args(["-uc", SERVER]));
    let port = server.until("its port", |lines| lines.first().cloned());
    let config = format!(
        "[[uplink]]\nname = 'hook'\nhttp = 'https://127.0.0.1:{port}/'\nformat = 'raw'\n\
         tls = {{ ca_file = {:?} }}",
        tls.join("ca.crt")
    );
    let gateway = Setup::fresh().config(&config).start();
    publish(&gateway, "a/b", readings(0..100));
    gateway.command("uplink flush hook");
    let bodies = server.until("all", |lines| {
        (lines.len() > 100).then(|| lines[1..].to_vec())
    });
    assert_eq!(bodies, readings(0..100));
}

#[test]
fn a_login_page_in_the_place_of_influxdb_takes_no_message() {
    let hook = Hook::start(200);
    let gateway = hook.gateway("format = 'influx'");
    publish(&gateway, "a/b", readings(0..50));
    assert_contains(&raises(&gateway, "central.unreachable").to_string(), "204");
    assert_ne!(crate::outcome(&gateway, "central check hook").0, 0);
    assert_eq!(uplink(&gateway, "hook")["waiting"], 50);
    hook.status.store(204, SeqCst);
    gateway.command("uplink flush hook");
    let bodies = String::from_iter(hook.answered(204).iter().map(|it| it.1.text()));
    assert_eq!(bodies.lines().count(), 50);
}

#[test]
fn points_that_influxdb_cloud_refuses_for_their_age_expire_in_few_requests() {
    const REFUSAL: &str = "data in table mqtt is outside of the retention period: minimum \
                           acceptable timestamp is 2021-01-01T00:00:00.5+00:00, but one is older";
    for status in [400, 403] {
        let (sender, bodies) = std::sync::mpsc::channel();
        let address = serve(move |request| {
            sender.send(request.text()).unwrap();
            match request.text().contains(" old=") {
                true => Response(status, "", REFUSAL.into()),
                false => Response::of(204),
            }
        });
        let keys = test_support::influx::Influx::keys_at(address);
        let section = format!("[[uplink]]\nname = 'hook'\n{keys}");
        let gateway = Setup::fresh().config(&section).start();
        let mut old = record("{\"old\":1}");
        old.timestamp_ms = 1_600_000_000_000;
        let records = [vec![old; 500], vec![record("7"); 20]].concat();
        let batch = batch_of(Compression::None, &records);
        gateway.kafka().produce("mqtt", &batch).unwrap();
        gateway.command("uplink flush hook");
        gateway.expect_counted("expired", 500);
        let mut bodies = Vec::from_iter(bodies.try_iter());
        assert!(bodies.len() < 50, "{}", bodies.len());
        bodies.retain(|it| !it.contains(" old="));
        assert_eq!(bodies.concat().lines().count(), 20);
    }
}

/// The setup of a gateway whose webhook answers a status to every request with the word `bad`.
fn with_picky_hook(status: u16) -> Setup {
    let address = serve(move |request| match request.text().contains("\"bad\"") {
        true => Response(status, "", "cannot parse".into()),
        false => Response::of(200),
    });
    let section = format!("[[uplink]]\nname = 'hook'\nhttp = 'http://{address}/'");
    Setup::fresh().config(&section)
}

#[test]
fn an_error_500_for_one_payload_costs_only_that_message() {
    test_support::needs_uptime!();
    let folder = scratch();
    let clock = Clocks::up_for(&folder.path().join("clock"), HOUR);
    let gateway = with_picky_hook(500).clock(&clock).start();
    publish(&gateway, "a/b", ["1", "bad", "2", "3"]);
    crate::busy::hurry_until_drained(&gateway, &clock);
    assert_eq!(gateway.values("_dead_letter"), ["bad"]);
    assert_eq!(uplink(&gateway, "hook")["forward"]["forwarded"], 3);
}

#[test]
fn the_command_in_the_alarm_skips_what_no_later_message_gets_past() {
    for (status, count, code) in [(400, 130, "topic.parked"), (500, 1, "central.degraded")] {
        let gateway = with_picky_hook(status).start();
        publish(&gateway, "plant/lamp", vec!["bad"; count]);
        let words = ["plant/lamp", "cannot parse", "edge-broker uplink skip hook"];
        assert_contains_all(&raises(&gateway, code).to_string(), &words);
        wait_until("status shows the next try", TIME, || {
            gateway
                .status()
                .to_string()
                .to_lowercase()
                .contains("next try in")
        });
        assert_eq!(gateway.json("uplink skip hook --dry-run")["waiting"], count);
        assert_eq!(gateway.json("uplink skip hook")["dead_letters"], count);
        assert_eq!(gateway.values("_dead_letter").len(), count);
        wait_until("the alarm ends", TIME, || gateway.alarm(code).is_none());
        assert_contains(&gateway.command("uplink skip hook"), "no refused message");
    }
}

#[test]
fn a_reload_ends_the_wait_after_a_refusal() {
    let status = AtomicU16::new(401);
    let address =
        serve(move |_| Response(status.swap(200, SeqCst), "Retry-After: 600\r\n", Vec::new()));
    let section = format!("[[uplink]]\nname = 'hook'\nhttp = 'http://{address}/'");
    let gateway = Setup::fresh().config(&section).start();
    publish(&gateway, "a/b", ["1"]);
    raises(&gateway, "central.auth");
    gateway.command("reload");
    wait_drained(&gateway, "hook");
}

#[test]
fn a_server_that_answers_409_to_repeats_gets_all_later_messages() {
    // With more than 100 repeats, the search sends one of the newest messages ahead.
    for repeats in [20, 130] {
        let rows = Arc::new(Mutex::new(readings(0..repeats)));
        let table = rows.clone();
        let address = serve(move |request| {
            let mut table = table.lock().unwrap();
            for line in serde_json::from_slice::<Vec<Value>>(&request.body).unwrap() {
                let value = line["value"].as_str().unwrap().to_owned();
                if table.contains(&value) {
                    return Response::of(409);
                }
                table.push(value);
            }
            Response::of(200)
        });
        let section = format!("[[uplink]]\nname = 'hook'\nhttp = 'http://{address}/'");
        let gateway = Setup::fresh().config(&section).start();
        let records = Vec::from_iter(readings(0..260).into_iter().map(record));
        let batch = batch_of(Compression::None, &records);
        gateway.kafka().produce("mqtt", &batch).unwrap();
        wait_until("the server has all", TIME, || {
            rows.lock().unwrap().len() == 260
        });
        wait_drained(&gateway, "hook");
        assert_eq!(gateway.values("_dead_letter"), readings(0..repeats));
    }
}

#[test]
fn the_line_in_the_alarm_makes_a_status_blame_the_message() {
    for (status, code) in [(500, "central.degraded"), (403, "central.auth")] {
        let setup = with_picky_hook(status);
        let gateway = setup.start();
        publish(&gateway, "a/b", ["bad", "1", "2"].repeat(20));
        let line = format!("bad_message_statuses = [{status}]");
        assert_contains(&raises(&gateway, code).to_string(), &line);
        assert_eq!(uplink(&gateway, "hook")["waiting"], 60);
        gateway.stop();

        let gateway = setup.config(&line).start();
        wait_drained(&gateway, "hook");
        assert_eq!(gateway.values("_dead_letter"), ["bad"; 20]);
        assert_eq!(uplink(&gateway, "hook")["forward"]["forwarded"], 40);
    }
}
