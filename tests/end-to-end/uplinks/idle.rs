//! Uplinks with nothing to send, whose servers stop or close idle connections.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{sleep, spawn};
use std::time::Duration;

use test_support::gateway::{Gateway, Setup};
use test_support::gateways::raises;
use test_support::http_server::{Response, serve};
use test_support::relay::{Link, Relay};
use test_support::{assert_contains, reserved_address, scratch, secret_file, wait_until};

use super::{TIME, mqtt_uplink, uplink};

fn is_shown(gateway: &Gateway, name: &str, is_up: bool) {
    wait_until(&format!("{name} is up: {is_up}"), TIME, || {
        uplink(gateway, name)["forward"]["reachable"] == is_up
    });
}

fn is_ok(gateway: &Gateway) {
    wait_until("the status is OK", TIME, || {
        gateway.run(&["status"]).status.success()
    });
}

#[test]
fn a_stopped_central_is_shown_as_down_with_and_without_status_records() {
    for keys in ["", "status_topic = ''"] {
        let address = reserved_address();
        let server = Setup::fresh().args(&["--kafka", &address.to_string()]);
        let central = server.start();
        let config = format!("[central]\nbootstrap = ['{address}']\n{keys}");
        let gateway = Setup::fresh().config(&config).start();
        is_shown(&gateway, "central", true);
        wait_until("the first status record is there", TIME, || {
            !keys.is_empty()
                || central
                    .log_now("edge-status")
                    .is_some_and(|it| !it.is_empty())
        });
        central.stop();
        is_shown(&gateway, "central", false);
        raises(&gateway, "central.unreachable");
        wait_until("the metric is 0", TIME, || {
            gateway
                .get("/metrics")
                .1
                .contains("edge_central_reachable 0")
        });
        let _central = server.start();
        is_shown(&gateway, "central", true);
        is_ok(&gateway);
    }
}

#[test]
fn a_status_record_without_an_answer_is_not_ok_although_the_bootstrap_server_answers() {
    let advertised = reserved_address();
    let listener =
        format!("[[kafka.listener]]\naddress = '127.0.0.1:0'\nadvertised = '{advertised}'");
    let central = Setup::fresh().config(&listener).start();
    let address = central.kafka_address();
    let gateway = Setup::fresh().central(&address.to_string()).start();
    let alarm = raises(&gateway, "central.degraded");
    assert_contains(&alarm.to_string(), &advertised.to_string());
    let _relay = Relay::start(advertised, address, Link::Far(Duration::ZERO));
    is_ok(&gateway);
}

#[test]
fn a_stopped_broker_webhook_influxdb_or_bucket_is_shown_as_down() {
    let (broker, folder) = (Gateway::fresh(), scratch());
    let http = serve(|request| {
        if request.method == "GET" {
            Response(404, "", b"<Error><Code>NoSuchKey</Code></Error>".to_vec())
        } else {
            Response::of(204)
        }
    });
    let (front, mqtt) = (reserved_address(), reserved_address());
    let relays = [(front, http), (mqtt, broker.mqtt())];
    let relays = relays.map(|(at, to)| Relay::start(at, to, Link::Far(Duration::ZERO)));
    let keys = "[default]\naws_access_key_id = a\naws_secret_access_key = b\n";
    let keys = secret_file(&folder.path().join("keys"), keys);
    let config = format!(
        "{}[[uplink]]\nname = 'hook'\nhttp = 'http://{front}/hook'\n\
         [[uplink]]\nname = 'history'\nhttp = 'http://{front}/write'\nformat = 'influx'\n\
         [[uplink]]\nname = 'lake'\ns3 = 'http://{front}/lake'\naws_credentials_file = {keys:?}",
        mqtt_uplink("cloud", mqtt)
    );
    let gateway = Setup::fresh().config(&config).start();
    let all_are = |is_up| {
        for name in ["cloud", "hook", "history", "lake"] {
            is_shown(&gateway, name, is_up);
        }
    };
    all_are(true);
    relays.iter().for_each(Relay::take_down);
    all_are(false);
    relays.iter().for_each(Relay::bring_up);
    all_are(true);
    relays.iter().for_each(Relay::stop);
    all_are(false);
}

#[test]
fn a_folder_that_is_gone_and_an_influxdb_behind_a_proxy_are_shown_as_down() {
    let is_running = Arc::new(AtomicBool::new(false));
    let seen = is_running.clone();
    let proxy = serve(move |_| {
        Response::of(if seen.load(Ordering::Relaxed) {
            204
        } else {
            502
        })
    });
    let dir = scratch();
    let (folder, away) = (dir.path().join("usb"), dir.path().join("away"));
    std::fs::create_dir(&folder).unwrap();
    std::fs::write(folder.join(".edge-archive"), "1\n").unwrap();
    let config = format!(
        "[[uplink]]\nname = 'history'\nhttp = 'http://{proxy}/write'\nformat = 'influx'\n\
         [[uplink]]\nname = 'usb'\nfolder = {folder:?}"
    );
    let gateway = Setup::fresh().config(&config).start();
    is_shown(&gateway, "usb", true);
    assert_contains(&raises(&gateway, "central.unreachable").to_string(), "502");
    is_shown(&gateway, "history", false);
    is_running.store(true, Ordering::Relaxed);
    std::fs::rename(&folder, &away).unwrap();
    is_shown(&gateway, "history", true);
    is_shown(&gateway, "usb", false);
    std::fs::rename(&away, &folder).unwrap();
    is_ok(&gateway);
}

/// Passes connections on, and closes those on which the client is silent for three seconds. Returns
/// its address and its count of connections.
fn impatient_proxy(to: SocketAddr) -> (SocketAddr, Arc<AtomicU64>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, count) = (listener.local_addr().unwrap(), Arc::new(AtomicU64::new(0)));
    let counted = count.clone();
    let pass = |mut from: TcpStream, mut to: TcpStream| {
        spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(bytes @ 1..) = from.read(&mut buffer) {
                let _ = to.write_all(&buffer[..bytes]);
            }
            let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
        })
    };
    spawn(move || {
        for client in listener.incoming().flatten() {
            counted.fetch_add(1, Ordering::Relaxed);
            client
                .set_read_timeout(Some(Duration::from_secs(3)))
                .unwrap();
            let server = TcpStream::connect(to).unwrap();
            pass(client.try_clone().unwrap(), server.try_clone().unwrap());
            pass(server, client);
        }
    });
    (address, count)
}

#[test]
fn a_server_that_closes_idle_connections_stays_up_and_is_soon_left_alone() {
    let central = Gateway::fresh();
    let (kafka, at_kafka) = impatient_proxy(central.kafka_address());
    let (http, at_http) = impatient_proxy(serve(|_| Response::of(204)));
    let config = format!(
        "[central]\nbootstrap = ['{kafka}']\nstatus_topic = ''\n\
         [[uplink]]\nname = 'hook'\nhttp = 'http://{http}/hook'"
    );
    let gateway = Setup::fresh().config(&config).start();
    sleep(Duration::from_secs(25));
    // The first connection and one check. On busy cores, the idle times differ and cause more.
    for count in [at_kafka, at_http] {
        assert!(count.load(Ordering::Relaxed) <= 5);
    }
    assert_eq!(
        gateway.status()["alarms"].to_string().find("central."),
        None
    );
    is_shown(&gateway, "central", true);
    is_shown(&gateway, "hook", true);
}
