//! Every kind of door for clients: TLS, WebSocket, both, a Unix socket, certificates of clients.
//! The certificates are those of the program's own command.

use std::io;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use smol::Async;
use smol::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use test_support::gateway::{Gateway, Setup, ask_on, certificate_lines, make_certificates};
use test_support::mqtt::{Client, Hello};
use test_support::tunnel::{Way, certificate, certificate_shown, connector};
use test_support::{assert_mean_below, raise_file_limit, scratch, wait_until};

const TIMEOUT: Duration = Duration::from_secs(10);

/// A gateway with a door of each kind, and the folder of its certificates.
fn open(dir: &Path) -> (Gateway, PathBuf) {
    open_with(dir, "")
}

fn open_with(dir: &Path, settings: &str) -> (Gateway, PathBuf) {
    let tls = dir.join("tls");
    make_certificates(dir, &["press-7"]);
    let files = certificate_lines(dir);
    let authority = format!("client_ca_file = {:?}\n", tls.join("ca.crt"));
    let socket = format!(
        "socket = {:?}\n",
        dir.join("mqtt.sock").display().to_string()
    );
    let address = "address = \"127.0.0.1:0\"\n";
    let websocket = "websocket = true\n";
    let doors = [
        address.into(),
        format!("{address}{files}"),
        format!("{address}{websocket}"),
        format!("{address}{files}{websocket}"),
        socket,
        format!("{address}{files}{authority}allow_anonymous = \"no\"\n"),
    ];
    let config: String = doors
        .map(|door| format!("[[mqtt.listener]]\n{door}"))
        .concat();
    (
        Setup::on(dir).config(settings).listeners(&config).start(),
        tls,
    )
}

#[test]
fn a_message_goes_from_every_door_to_every_other() {
    let dir = scratch();
    let (gateway, tls) = open(dir.path());
    let at = |scheme, nth| Way::to(gateway.listener(scheme, nth));
    let ways = [
        at("mqtt", 0),
        at("mqtts", 0).tls(&tls, None),
        at("ws", 0).websocket(""),
        at("wss", 0)
            .tls(&tls, None)
            .websocket("Origin: http://localhost\r\n"),
        Way::to_socket(&dir.path().join("mqtt.sock")),
        at("mqtts", 1).tls(&tls, Some("press-7")),
    ];
    let connect = |(at, way): (usize, Way)| {
        let mut client = Client::connect(way.open(), &Hello::v5(&format!("client-{at}")));
        client.subscribe(&[("plant/#", 1)]);
        client
    };
    let mut clients: Vec<Client> = ways.into_iter().enumerate().map(connect).collect();
    // Longer than a frame and a record of TLS.
    let payload: Vec<u8> = (0..200_000_u32).map(|at| (at / 7) as u8).collect();
    for sender in 0..clients.len() {
        let topic = format!("plant/{sender}");
        clients[sender].publish_acked(&topic, &payload);
        for client in &mut clients {
            let (got, bytes, _) = client.receive();
            assert!(got == topic && bytes == payload, "{got}");
        }
    }
    let status = gateway.status();
    let listed = status["doors"]["mqtt"].as_array().expect("addresses");
    assert_eq!(listed[0], gateway.listener("mqtt", 0).to_string());
}

/// The silent ones stay for longer than a client waits here.
#[test]
fn silent_connections_keep_nobody_waiting() {
    let dir = scratch();
    let (gateway, tls) = open_with(dir.path(), "[mqtt]\nconnect_timeout_s = 300\n");
    let [secure, websocket] = ["mqtts", "ws"].map(|scheme| gateway.listener(scheme, 0));
    for (scheme, door, way) in [
        ("mqtts", secure, Way::to(secure).tls(&tls, None)),
        ("ws", websocket, Way::to(websocket).websocket("")),
    ] {
        let _silent: Vec<Client> = (0..50).map(|_| Client::raw(door)).collect();
        let mut client = Client::connect(way.open(), &Hello::v3("c"));
        assert!(client.is_alive(), "{scheme}");
    }
}

#[test]
fn a_renewed_certificate_needs_no_restart() {
    let dir = scratch();
    let (gateway, tls) = open(dir.path());
    let door = gateway.listener("mqtts", 0);
    let mut connected = Client::connect(Way::to(door).tls(&tls, None).open(), &Hello::v3("c"));
    let before = certificate(&tls, "server");
    assert_eq!(certificate_shown(door, &tls), before);
    gateway.ask(&["certificate", "--name", "mqtt.plant.example"]);
    gateway.signal(Signal::HUP);
    wait_until("the new certificate", TIMEOUT, || {
        let shown = certificate_shown(door, &tls);
        shown != before && shown == certificate(&tls, "server")
    });
    assert!(connected.is_alive());
}

#[test]
fn a_client_needs_a_certificate_of_the_right_authority() {
    let [dir, other] = [scratch(), scratch()];
    let (gateway, tls) = open(dir.path());
    ask_on(other.path(), &["certificate", "client", "press-7"]);
    // It trusts this gateway, and has its own certificate from elsewhere.
    let theirs = other.path().join("tls");
    std::fs::copy(tls.join("ca.crt"), theirs.join("ca.crt")).unwrap();
    let door = gateway.listener("mqtts", 1);
    for (way, words) in [
        (Way::to(door).tls(&tls, None), "showed no certificate"),
        (
            Way::to(door).tls(&theirs, Some("press-7")),
            "from no authority in client_ca_file",
        ),
        (Way::to(door), "mqtts:// instead of mqtt://"),
    ] {
        let (_, answer) = Client::try_connect(way.open(), &Hello::v3("press-7"));
        assert!(answer.is_err(), "{words}: {answer:?}");
        gateway.wait_for_line(words, TIMEOUT);
    }
}

/// Without accounts programs on this machine may connect, and each page on the internet can open a
/// WebSocket to `localhost`.
#[test]
fn a_page_of_another_machine_is_no_program_of_this_one() {
    let dir = scratch();
    let (gateway, _) = open(dir.path());
    let way = Way::to(gateway.listener("ws", 0)).websocket("Origin: https://news.example\r\n");
    let code = Client::connack_code(way.open(), &Hello::v3("page"));
    assert_eq!(code, 5);
}

/// After a power cut. As devices do, each comes again until it is in.
#[test]
fn five_thousand_clients_are_back_within_seconds() {
    const CLIENTS: usize = 5000;
    raise_file_limit();
    let gateway = Gateway::fresh();
    let door = gateway.mqtt();
    let (time, tries) = come_back(CLIENTS, move || Async::<TcpStream>::connect(door));
    println!("{CLIENTS} clients in {time:?}, with {tries} tries");
    assert!(time < Duration::from_secs(10), "{time:?}");
    // Two of three were closed to make room for the others, and came again.
    assert!(tries < CLIENTS * 3 / 2, "{tries}");
}

/// A microcontroller computes for a second or two in the middle of a handshake. With more of them
/// than permits each lost its permit to the next one, and none came to its end.
#[test]
fn slow_clients_finish_their_handshakes_though_others_wait() {
    let dir = scratch();
    make_certificates(dir.path(), &[]);
    let tls = dir.path().join("tls");
    let files = certificate_lines(dir.path());
    let config = format!("[[mqtt.listener]]\n{files}[mqtt]\npre_auth_max = 30\n");
    let gateway = Setup::on(dir.path()).config(&config).start();
    let (door, connector) = (gateway.mqtt(), connector(&tls, None));
    let dial = move || {
        let connector = connector.clone();
        async move {
            let socket = Async::<TcpStream>::connect(door).await?;
            let name = "localhost".try_into().unwrap();
            let computing = None;
            connector.connect(name, Slow { socket, computing }).await
        }
    };
    assert_mean_below(Duration::from_secs(8), || {
        let (time, tries) = come_back(90, &dial);
        assert!(tries < 100, "{tries} tries in {time:?}");
        time
    });
}

/// Computes for a while once there is something to read.
struct Slow {
    socket: Async<TcpStream>,
    computing: Option<smol::Timer>,
}

impl AsyncRead for Slow {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        if self.computing.is_none() {
            ready!(self.socket.poll_readable(cx))?;
            self.computing = Some(smol::Timer::after(Duration::from_millis(700)));
        }
        if let Some(computing) = self.computing.as_mut().filter(|timer| timer.will_fire()) {
            ready!(Pin::new(computing).poll(cx));
            self.computing = Some(smol::Timer::never());
        }
        Pin::new(&mut self.socket).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Slow {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_close(cx)
    }
}

/// Connects so many clients at once, each again and again until it is in: the time that took, and
/// how often they tried. All stay connected until then.
fn come_back<S, D>(clients: usize, dial: impl Fn() -> D) -> (Duration, usize)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    D: Future<Output = io::Result<S>> + Send + 'static,
{
    let begun = Instant::now();
    let mut tries = 0;
    let mut missing: Vec<usize> = (0..clients).collect();
    let mut connected = Vec::new();
    while !missing.is_empty() {
        tries += missing.len();
        let greet = |at: &usize| {
            let (dialled, hello) = (dial(), Hello::v3(&format!("device-{at}")).packet());
            smol::spawn(async move {
                let mut socket = dialled.await?;
                socket.write_all(&hello).await?;
                let mut connack = [0; 4];
                socket.read_exact(&mut connack).await?;
                assert_eq!(connack, [0x20, 2, 0, 0]);
                io::Result::Ok(socket)
            })
        };
        let tasks: Vec<_> = missing.iter().map(greet).collect();
        let outcomes: Vec<_> = tasks.into_iter().map(smol::block_on).collect();
        let mut is_out = outcomes.iter().map(Result::is_err);
        missing.retain(|_| is_out.next() == Some(true));
        connected.extend(outcomes.into_iter().flatten());
    }
    (begun.elapsed(), tries)
}
