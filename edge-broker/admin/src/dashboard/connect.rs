//! Says how a first device connects, in the words of the banner that `serve` prints.

use std::net::SocketAddr;
use std::sync::Arc;

use door::{Anonymous, ClientCertificate, Tls};
use host::machine;
use serde_json::{Value, json};

use crate::App;

/// Describes which clients may connect to a listener.
pub fn access_note(
    address: Option<SocketAddr>,
    tls: Option<&Arc<Tls>>,
    (anonymous, certificate): (Anonymous, Option<ClientCertificate>),
) -> String {
    if let Some(fault) = tls.and_then(|tls| tls.fault()) {
        return format!("closed until this is fixed: {fault}");
    }
    let is_loopback = address.is_none_or(|address| address.ip().is_loopback());
    let others = match anonymous {
        Anonymous::No => "every client must log in",
        _ if is_loopback => "this machine only",
        Anonymous::Yes => "open to everyone, without a login",
        Anonymous::Auto | Anonymous::Loopback => "other machines must log in",
    };
    match certificate {
        None => others.into(),
        Some(ClientCertificate::Required) => "clients with a certificate".into(),
        Some(ClientCertificate::Optional) => format!("clients with a certificate; {others}"),
    }
}

/// The MQTT listener that is easiest to reach from another machine, or `null` if there is none.
///
/// For a listener on all addresses, only a visitor with a login is told the address in the LAN.
/// Without a `host`, the page takes the one by which it has reached the gateway.
pub fn describe(app: &App, is_logged_in: bool) -> Value {
    let doors = app.broker.open_doors();
    let usable = doors.iter().filter_map(|door| {
        let (scheme, _) = door.url.split_once("://")?;
        let rank = ["mqtt", "mqtts", "ws", "wss"]
            .iter()
            .position(|it| *it == scheme)?;
        Some((door.address?, rank, scheme, door))
    });
    let best = usable.min_by_key(|(at, rank, ..)| (at.ip().is_loopback(), *rank, at.is_ipv6()));
    let Some((address, _, scheme, door)) = best else {
        return Value::Null;
    };
    let (accounts, ip) = (&app.users.accounts, address.ip());
    let anonymous = accounts.in_effect(door.anonymous);
    let is_open = anonymous == Anonymous::Yes || anonymous != Anonymous::No && ip.is_loopback();
    let needs_certificate = door.client_certificate == Some(ClientCertificate::Required);
    let host = if ip.is_unspecified() {
        // The address of a container is of no use outside of it.
        (is_logged_in && !machine::is_image()).then(machine::lan_host)
    } else {
        Some(ip.to_string())
    };
    json!({
        "scheme": scheme,
        "host": host,
        "port": address.port(),
        "is_local": ip.is_loopback(),
        "access": access_note(door.address, door.tls(), (anonymous, door.client_certificate)),
        "needs_password": !is_open && !needs_certificate,
        "needs_certificate": needs_certificate,
    })
}
