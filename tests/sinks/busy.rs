//! The HTTP uplink with servers that are merely busy, and only good messages.

use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use test_support::clock::{Clocks, HOUR};
use test_support::gateway::{Gateway, Setup};
use test_support::http_server::{Response, serve};
use test_support::influx::Influx;
use test_support::process::Process;
use test_support::{needs_uptime, reserved_address, scratch, wait_until};

use crate::{TIME, publish, readings, uplink};

fn setup(address: SocketAddr) -> Setup {
    let keys = Influx::keys_at(address);
    Setup::fresh().config(&format!("[[uplink]]\nname = 'hook'\n{keys}"))
}

fn wait_forwarded(gateway: &Gateway, count: u64) {
    wait_until("all messages are forwarded", TIME, || {
        uplink(gateway, "hook")["forward"]["forwarded"] == count
    });
}

/// Moves the clock over each wait of the uplink, until it has no backlog.
pub fn hurry_until_drained(gateway: &Gateway, clock: &Clocks) {
    wait_until("nothing waits", 2 * TIME, || {
        let hook = uplink(gateway, "hook");
        let wait_ms = hook["forward"]["next_try_ms"].as_u64().unwrap_or(0);
        clock.pass(Duration::from_millis(wait_ms));
        hook["waiting"] == 0
    });
}

#[test]
fn all_points_pass_a_rate_limit_of_nginx_without_a_burst() {
    let (influx, folder, address) = (Influx::start(), scratch(), reserved_address());
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let paths = paths.map(|it| format!("{it}_temp_path .;")).concat();
    let config = format!(
        "daemon off; master_process off; pid pid; user root; events {{}}
         http {{ access_log off; {paths} limit_req_zone $server_port zone=all:1m rate=2r/s;
         server {{ listen {address}; location / {{ limit_req zone=all; proxy_pass {}; }} }} }}",
        influx.url("")
    );
    std::fs::write(folder.path().join("nginx.conf"), config).unwrap();
    let mut command = Command::new("nginx");
    command
        .args(["-e", "stderr", "-c", "nginx.conf", "-p"])
        .arg(folder.path());
    let _nginx = Process::logged(&mut command, &folder.path().join("log"));
    wait_until("nginx listens", TIME, || {
        TcpStream::connect(address).is_ok()
    });
    let gateway = setup(address).config("linger_ms = 0").start();
    publish(&gateway, "a/b", readings(0..150));
    wait_forwarded(&gateway, 150);
    assert_eq!(influx.count("mqtt", "n"), 150);
}

#[test]
fn a_rate_limit_that_says_403_gets_whole_batches() {
    let free_at = Mutex::new(Instant::now());
    let address = serve(move |_| {
        let mut free_at = free_at.lock().unwrap();
        if Instant::now() < *free_at {
            return Response::of(403);
        }
        *free_at = Instant::now() + Duration::from_secs(3);
        Response::of(204)
    });
    let section = format!("[[uplink]]\nname = 'hook'\nhttp = 'http://{address}/'\nlinger_ms = 0");
    let gateway = Setup::fresh().config(&section).start();
    publish(&gateway, "a/b", readings(0..1));
    wait_forwarded(&gateway, 1);
    publish(&gateway, "a/b", readings(1..150));
    wait_forwarded(&gateway, 150);
}

#[test]
fn a_store_that_refuses_older_points_gets_the_oldest_first_after_its_errors() {
    needs_uptime!();
    // It recovers after twenty errors, or as soon as a point is sent ahead.
    let state = Mutex::new((20, 0));
    let address = serve(move |request| {
        let (errors, newest) = &mut *state.lock().unwrap();
        let number = |it: &str| it.split(' ').next().unwrap().parse::<f64>().unwrap() as u64;
        let numbers = Vec::from_iter(request.text().split(" n=").skip(1).map(number));
        match numbers.first() {
            None => Response::of(204),
            Some(0) if *errors > 0 => {
                *errors -= 1;
                Response::of(500)
            }
            Some(first) if *first < *newest => Response::of(400),
            Some(_) => {
                (*errors, *newest) = (0, numbers[numbers.len() - 1]);
                Response::of(204)
            }
        }
    });
    let folder = scratch();
    let clock = Clocks::up_for(&folder.path().join("clock"), HOUR);
    let gateway = setup(address).clock(&clock).start();
    publish(&gateway, "a/b", readings(0..300));
    hurry_until_drained(&gateway, &clock);
    assert_eq!(uplink(&gateway, "hook")["forward"]["forwarded"], 300);
}

#[test]
fn any_success_without_a_body_confirms_points() {
    for status in [200, 201] {
        let gateway = setup(serve(move |_| Response::of(status))).start();
        gateway.command("central check hook");
        publish(&gateway, "a/b", readings(0..5));
        wait_forwarded(&gateway, 5);
    }
}

#[test]
fn a_webhook_that_fails_by_chance_gets_every_message() {
    needs_uptime!();
    let rng = Mutex::new(fastrand::Rng::with_seed(1));
    let address = serve(move |_| match rng.lock().unwrap().u8(..100) {
        ..80 => Response::of(500),
        _ => Response::of(200),
    });
    let folder = scratch();
    let clock = Clocks::up_for(&folder.path().join("clock"), HOUR);
    let section = format!("[[uplink]]\nname = 'hook'\nhttp = 'http://{address}/'\nformat = 'raw'");
    let gateway = Setup::fresh().config(&section).clock(&clock).start();
    publish(&gateway, "a/b", readings(0..40));
    hurry_until_drained(&gateway, &clock);
    assert_eq!(uplink(&gateway, "hook")["forward"]["forwarded"], 40);
}

#[test]
fn a_400_with_retry_after_blames_no_message() {
    // Without the header, this would be a suspect, a witness and a confirmation.
    let statuses = Mutex::new([400, 200, 400].into_iter());
    let address = serve(move |_| match statuses.lock().unwrap().next() {
        Some(400) => Response(400, "Retry-After: 1\r\n", Vec::new()),
        _ => Response::of(200),
    });
    let section = format!("[[uplink]]\nname = 'hook'\nhttp = 'http://{address}/'\nformat = 'raw'");
    let gateway = Setup::fresh().config(&section).start();
    publish(&gateway, "a/b", readings(0..2));
    wait_forwarded(&gateway, 2);
}
