//! Opens the listeners, and takes each new connection through the connection limits, TLS and login.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{background, parse_address};
use door::{Endpoint, Layers, ListenerPlan, Listeners, Socket, Stream};
use host::failure::{Exit, Failure};
use smol::future::{FutureExt, or};

use super::client::{Client, Closed};
use super::{Door, KafkaConfig, Listener, connection};

/// Opens the listeners that are not open yet. Returns the plan, and the reason for each listener
/// that was left out of it.
pub(super) fn bind(
    listeners: &Listeners<Listener>,
    config: &KafkaConfig,
) -> (ListenerPlan<Listener>, Vec<Failure>) {
    let (mut wanted, mut left_out) = (Vec::new(), Vec::new());
    let all = config.settings.listener.iter().enumerate();
    for (at, one) in all.filter(|(_, one)| !one.address.is_empty()) {
        // Never bind central's address. While central is down its port is free, and the gateway
        // would forward to itself.
        match config
            .central
            .iter()
            .find(|it| is_same_local_port(&one.address, it))
        {
            Some(server) => left_out.push(central_conflict(server)),
            None => wanted.push((at, one)),
        }
    }
    let listener = |position: usize, address: Option<_>, previous: Option<&Listener>| {
        let (at, config) = wanted[position];
        Listener {
            address: address.unwrap_or((Ipv4Addr::UNSPECIFIED, 0).into()),
            config: config.clone(),
            layers: Layers {
                tls: config
                    .tls_files(at)
                    .reopen(previous.and_then(Listener::tls)),
                websocket: false,
            },
        }
    };
    let endpoints = wanted.iter().map(|it| Endpoint::Tcp(it.1.address.clone()));
    (listeners.prepare(endpoints.collect(), listener), left_out)
}

fn central_conflict(server: &str) -> Failure {
    let text = format!("{server} is the address of central");
    Failure::new(Exit::UNAVAILABLE, text).fix("use another port: --kafka localhost:9192")
}

/// Whether both addresses refer to the same port on this machine.
fn is_same_local_port(listener: &str, server: &str) -> bool {
    let local_port = |address| {
        let (host, port) = parse_address(address).ok()?;
        let is_local = |ip: IpAddr| ip.is_loopback() || ip.is_unspecified();
        let is_local = matches!(&*host, "" | "localhost") || host.parse().is_ok_and(is_local);
        is_local.then_some(port)
    };
    local_port(listener).is_some_and(|port| local_port(server) == Some(port))
}

/// Accepts connections until its task is dropped.
pub(super) async fn accept(
    door: Arc<Door>,
    listener: Arc<door::Listener<Listener>>,
    socket: Socket,
) {
    let Socket::Tcp(socket) = socket else { return };
    let serve = |stream: Stream, peer: SocketAddr| {
        let client = Client::new(&door, &listener, peer, local_address(&stream));
        let count_max = door.config.get().settings.connections_max;
        if door.connections.load(Ordering::Relaxed) > count_max {
            let what = "too many connections are open; raise kafka.connections_max";
            return refuse(&client, what, &count_max.to_string());
        }
        background::spawn(serve(client, stream)).detach();
    };
    door::accept(socket, TcpListener::accept, serve).await;
}

fn local_address(stream: &Stream) -> Option<SocketAddr> {
    match stream {
        Stream::Tcp(socket) => socket.get_ref().local_addr().ok(),
        _ => None,
    }
}

pub(super) async fn stopped(door: &Door) {
    // Nothing is ever sent. The stop is signalled by closing the channel.
    let _ = door.stopped.recv().await;
}

/// The task of one connection.
async fn serve(mut client: Client, stream: Stream) {
    let listener = client.source.clone();
    let serving = async {
        let served = AssertUnwindSafe(log_in_and_run(&mut client, stream)).catch_unwind();
        match served.await {
            // A probe of the port, or a client that only asked for the versions.
            Ok(Ok(()) | Err(Closed::Gone | Closed::Idle)) if client.access.is_none() => {}
            Ok(Ok(()) | Err(Closed::Gone)) => client.note_end(&"the connection was closed or lost"),
            Ok(Err(Closed::Idle)) => client.note_end(&"it was idle: see kafka.idle_s_max"),
            Ok(Err(Closed::ByGateway(what, detail))) => refuse(&client, what, &detail),
            Err(_) => {
                client.note_end(&"an error of the gateway ended the connection");
                log::error!("the connection of {client} ended by an error of the gateway");
            }
        }
        false
    };
    let listener_closed = async {
        listener.closed().await;
        true
    };
    if or(serving, listener_closed).await {
        client.note_end(&"its listener was closed");
    }
}

/// Records why the gateway closes a connection, both in the log and in the list of departures.
fn refuse(client: &Client, what: &'static str, detail: &str) {
    let colon = if detail.is_empty() { "" } else { ": " };
    client.note_end(&format_args!("{what}{colon}{detail}"));
    client.log_refusal(what, detail);
}

/// Logs the client in and then serves it. Until the login completes, the connection has a deadline
/// and may be evicted in favour of a newer one.
async fn log_in_and_run(client: &mut Client, stream: Stream) -> Result<(), Closed> {
    let door = client.door.clone();
    let config = door.config.get();
    let timeout_s = config.settings.login_timeout_s;
    let permit = door
        .pending
        .enter(config.settings.connections_max.div_ceil(2));
    drop(config);
    let serve_login = Box::pin(async {
        let stream = open_layers(client, stream).await?;
        connection::serve_login(client, stream).await
    });
    let deadline = async {
        let limit = Duration::from_secs(timeout_s);
        base::within(limit, permit.lost()).await;
        let what = "it did not log in in time, kafka.login_timeout_s";
        Err(Closed::ByGateway(what, timeout_s.to_string()))
    };
    let socket = or(serve_login, deadline).await?;
    drop(permit);
    connection::run(client, socket).await
}

async fn open_layers(client: &mut Client, stream: Stream) -> Result<Stream, Closed> {
    let listener = client.listener.clone();
    if let (Stream::Tcp(socket), Some(_)) = (&stream, listener.tls()) {
        client.tcp_under_tls = socket.get_ref().try_clone().ok();
    }
    let opened = listener
        .layers
        .open_by_name(stream)
        .await
        .ok_or(Closed::Gone)?;
    let (opened, server_name) =
        opened.map_err(|refused| Closed::ByGateway(refused.what, refused.detail))?;
    // Advertise a host that the certificate covers, because the client will verify it.
    let tls = listener
        .tls()
        .filter(|_| listener.config.advertised.is_empty());
    if let Some(name) =
        tls.and_then(|tls| tls.name_for(client.connected_to.ip(), server_name.as_deref()))
    {
        client.advertised.0 = name.into();
    }
    if let Some(certificate) = opened.certificate {
        let identity = listener.config.client_identity;
        let certified = identity.read(&certificate);
        let what = "its certificate has no user name, kafka.listener.client_identity";
        client.certificate =
            Some(certified.ok_or_else(|| Closed::ByGateway(what, identity.to_string()))?);
    }
    Ok(opened.stream)
}

#[cfg(test)]
mod tests {
    use super::is_same_local_port;

    #[test]
    fn a_central_on_this_machine_keeps_its_port() {
        assert!(is_same_local_port("localhost:9092", "127.0.0.1:9092"));
        assert!(is_same_local_port(":9092", "localhost:9092"));
        assert!(!is_same_local_port("localhost:9092", "localhost:9093"));
        assert!(!is_same_local_port(":9092", "kafka.example.com:9092"));
    }
}
