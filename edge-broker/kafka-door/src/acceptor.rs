//! Opens the listeners, and takes each connection up to its first request: limits, TLS, login.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use door::{Layers, Stream, parse_address};
use host::bind_failure::cannot_listen;
use host::failure::{Exit, Failure};
use smol::Async;
use smol::future::{FutureExt, or};

use super::client::{Client, Closed};
use super::{Door, KafkaListener, Listener, connection};

/// A listener, with the task that accepts its connections.
type Open = (Arc<Listener>, smol::Task<()>);

/// Opens the listeners of the settings, and says why not for those that stay closed.
pub(super) fn open(door: &Arc<Door>, central: &[String]) -> (Vec<Open>, Vec<Failure>) {
    let (mut open, mut closed) = (Vec::new(), Vec::new());
    let all = door.settings.listener.iter().enumerate();
    for (at, config) in all.filter(|(_, config)| !config.address.is_empty()) {
        let sockets = match bind(config, central) {
            Ok(sockets) => sockets,
            Err(failure) => {
                closed.push(failure);
                continue;
            }
        };
        let layers = Layers {
            tls: config.tls_files(at).open(),
            websocket: false,
        };
        for (address, socket) in sockets {
            let listener = Arc::new(Listener {
                address,
                config: config.clone(),
                layers: layers.clone(),
            });
            let accept = accept(door.clone(), listener.clone(), socket);
            open.push((listener, door.site.spawn("kafka listener", accept)));
        }
    }
    (open, closed)
}

fn bind(
    config: &KafkaListener,
    central: &[String],
) -> Result<Vec<(SocketAddr, Async<TcpListener>)>, Failure> {
    // While that Kafka is down its port is free, and the gateway would forward to itself.
    if let Some(server) = central.iter().find(|one| is_same(&config.address, one)) {
        let text = format!("{server} is the address of central");
        let failure = Failure::new(Exit::UNAVAILABLE, text);
        return Err(failure.fix("use another port: --kafka localhost:9192"));
    }
    let bound = door::bind("kafka.listener", &config.address);
    bound.map_err(|error| cannot_listen(&error, "--kafka", 9092))
}

/// Whether a server on this machine is what a listener at that address would be.
fn is_same(listener: &str, server: &str) -> bool {
    let local_port = |address| {
        let (host, port) = parse_address(address).ok()?;
        let is_local = |ip: IpAddr| ip.is_loopback() || ip.is_unspecified();
        let is_local = matches!(&*host, "" | "localhost") || host.parse().is_ok_and(is_local);
        is_local.then_some(port)
    };
    local_port(listener).is_some_and(|port| local_port(server) == Some(port))
}

async fn accept(door: Arc<Door>, listener: Arc<Listener>, socket: Async<TcpListener>) {
    let serve = |stream: Stream, peer: SocketAddr| {
        let client = Client::new(&door, &listener, peer, local_address(&stream));
        let count_max = door.settings.connections_max;
        if door.connections.load(Ordering::Relaxed) > count_max {
            let what = "too many connections are open; raise kafka.connections_max";
            return refuse(&client, what, &count_max.to_string());
        }
        smol::spawn(serve(client, stream)).detach();
    };
    let accepting = door::accept(socket, TcpListener::accept, serve);
    or(accepting, stopped(&door)).await;
}

fn local_address(stream: &Stream) -> Option<SocketAddr> {
    match stream {
        Stream::Tcp(socket) => socket.get_ref().local_addr().ok(),
        _ => None,
    }
}

pub(super) async fn stopped(door: &Door) {
    // Nothing is ever sent: the channel is closed.
    let _ = door.stopped.recv().await;
}

/// The task of one connection.
async fn serve(mut client: Client, stream: Stream) {
    let door = client.door.clone();
    let serving = async {
        let served = AssertUnwindSafe(log_in_and_run(&mut client, stream)).catch_unwind();
        match served.await {
            // A probe of the port, or a client that only asked for the versions.
            Ok(Ok(()) | Err(Closed::Gone | Closed::Idle)) if client.access.is_none() => {}
            Ok(Ok(()) | Err(Closed::Gone)) => client.note_end(&"the connection was closed or lost"),
            Ok(Err(Closed::Idle)) => client.note_end(&"it was idle: see kafka.idle_s_max"),
            Ok(Err(Closed::For(what, detail))) => refuse(&client, what, &detail),
            Err(_) => {
                client.note_end(&"an error of the gateway ended the connection");
                log::error!("the connection of {client} ended by an error of the gateway");
            }
        }
    };
    or(serving, stopped(&door)).await;
}

/// Tells the log and the list of departures why the gateway closes a connection.
fn refuse(client: &Client, what: &'static str, detail: &str) {
    let colon = if detail.is_empty() { "" } else { ": " };
    client.note_end(&format_args!("{what}{colon}{detail}"));
    client.say(what, detail);
}

/// Clients that have to log in are guests until then: they have a deadline, and the oldest makes
/// room for a new one.
async fn log_in_and_run(client: &mut Client, stream: Stream) -> Result<(), Closed> {
    let door = client.door.clone();
    let seat = door.guests.enter(door.settings.connections_max.div_ceil(2));
    let greet = Box::pin(async {
        let stream = open_layers(client, stream).await?;
        connection::greet(client, stream).await
    });
    let too_late = async {
        let limit = Duration::from_secs(door.settings.login_timeout_s);
        door::within(limit, seat.lost()).await;
        let what = "it did not log in in time, kafka.login_timeout_s";
        Err(Closed::For(what, door.settings.login_timeout_s.to_string()))
    };
    let socket = or(greet, too_late).await?;
    drop(seat);
    connection::run(client, socket).await
}

async fn open_layers(client: &mut Client, stream: Stream) -> Result<Stream, Closed> {
    let listener = client.listener.clone();
    let opened = listener
        .layers
        .open_by_name(stream)
        .await
        .ok_or(Closed::Gone)?;
    let (opened, asked) = opened.map_err(|refused| Closed::For(refused.what, refused.detail))?;
    // The client checks the certificate against the host that it is told.
    let tls = listener
        .tls()
        .filter(|_| listener.config.advertised.is_empty());
    if let Some(name) = tls.and_then(|tls| tls.name_for(client.came_to.ip(), asked.as_deref())) {
        client.advertised.0 = name.into();
    }
    if let Some(certificate) = opened.certificate {
        let identity = listener.config.client_identity;
        let name = identity.name_in(&certificate);
        let what = "its certificate has no user name, kafka.listener.client_identity";
        client.certificate = Some(name.ok_or_else(|| Closed::For(what, identity.to_string()))?);
    }
    Ok(opened.stream)
}

#[cfg(test)]
mod tests {
    use super::is_same;

    #[test]
    fn a_central_on_this_machine_keeps_its_port() {
        assert!(is_same("localhost:9092", "127.0.0.1:9092"));
        assert!(is_same(":9092", "localhost:9092"));
        assert!(!is_same("localhost:9092", "localhost:9093"));
        assert!(!is_same(":9092", "kafka.example.com:9092"));
    }
}
