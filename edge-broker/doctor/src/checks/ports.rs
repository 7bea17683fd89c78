//! Checks that the doors' TCP ports are available, and warns of doors that need no login.

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};

use admin::report::Doors;
use host::bind_failure::taken;

use crate::line::{Line, Outcome};
use crate::subject::{Listener, Settings, State, Subject};

const PORTS: &str = "ports";
const DOORS: &str = "doors";

/// Checks the ports and anonymous access.
pub fn check(subject: &Subject, settings: &Settings) -> Vec<Line> {
    let listeners = &settings.listeners;
    let mut lines = match &subject.state {
        State::Running(report) => judge_running(listeners, &report.doors),
        State::Stopped => {
            let faults = listeners.iter().filter_map(bind_problem).collect();
            let free = listeners
                .iter()
                .map(|it| format!("{} {}", it.door, it.address));
            or_ok(
                faults,
                PORTS,
                format!("free: {}", Vec::from_iter(free).join(", ")),
            )
        }
        State::Silent | State::Hidden => {
            vec![Line::skipped(PORTS, "the gateway may have them itself")]
        }
    };
    lines.extend(judge_doors(listeners, &subject.command("user add NAME")));
    lines
}

fn or_ok(faults: Vec<Line>, check: &str, detail: String) -> Vec<Line> {
    match faults.is_empty() {
        true => vec![Line::ok(check, detail)],
        false => faults,
    }
}

fn judge_running(listeners: &[Listener], doors: &Doors) -> Vec<Line> {
    let port = |address: &str| base::parse_address(address).map_or(0, |(_, port)| port);
    let (mut open, mut faults) = (Vec::new(), Vec::new());
    for listener in listeners {
        let addresses = match listener.door {
            "mqtt" => &doors.mqtt,
            "kafka" => &doors.kafka,
            "device" => &doors.device,
            _ => &doors.http,
        };
        let wanted = port(&listener.address);
        let named = |address: &String| format!("{} {address}", listener.door);
        let mut matching = addresses
            .iter()
            .filter(|it| wanted == 0 || port(it) == wanted);
        let first = matching.clone().next();
        // Several listeners may use port 0, so prefer an address that has not been matched yet.
        match matching.find(|it| !open.contains(&named(it))).or(first) {
            Some(address) => open.push(named(address)),
            None => faults.push(bind_problem(listener).unwrap_or_else(|| stayed_closed(listener))),
        }
    }
    let detail = format!("the gateway has {}", open.join(", "));
    or_ok(faults, PORTS, detail)
}

fn stayed_closed(listener: &Listener) -> Line {
    let why = "it was in use at the start, or is that of an uplink";
    let fix = format!("restart the gateway, or change {}", listener.key);
    cannot_bind(listener, why, &fix)
}

fn cannot_bind(listener: &Listener, why: &str, fix: &str) -> Line {
    let outcome = match listener.is_optional {
        true => Outcome::Warn,
        false => Outcome::Fail,
    };
    let (door, address) = (listener.door, &listener.address);
    let detail = format!("the {door} listener cannot bind to {address}: {why}");
    Line::new(outcome, PORTS, detail).fix(fix).about(address)
}

/// Returns why a listener could not be opened now. The check never binds the port, because a
/// gateway starting at the same moment would find it taken.
fn bind_problem(listener: &Listener) -> Option<Line> {
    let key = &listener.key;
    let (host, port) = base::parse_address(&listener.address).ok()?;
    let addresses = base::resolve(&host, port).unwrap_or_default();
    let is_foreign = |at: &SocketAddr| {
        let bound = UdpSocket::bind((at.ip(), 0));
        bound.is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
    };
    if addresses.iter().all(is_foreign) {
        let fix = format!("set {key} to \":{port}\", which stands for every address");
        return Some(cannot_bind(
            listener,
            &format!("{host} is not an address of this machine"),
            &fix,
        ));
    }
    let failure = addresses.iter().find_map(|at| taken(*at, key))?;
    let fix = format!(
        "choose another port in {key}, or {}",
        failure.fixes.join("; ")
    );
    Some(cannot_bind(listener, &failure.message, &fix))
}

fn judge_doors(listeners: &[Listener], add_user: &str) -> Vec<Line> {
    let public = || listeners.iter().filter(|listener| !listener.is_local());
    let open = |listener: &Listener| {
        let (door, address, section) = (listener.door, &listener.address, &listener.section);
        let detail = format!(
            "anyone who can reach {address} can use the {door} listener without \
                              a login"
        );
        let fix = format!(
            "set {section}.allow_anonymous to \"loopback\", after giving each client a user: \
             {add_user}"
        );
        Line::warn(DOORS, detail, fix).about(address)
    };
    let faults = public()
        .filter(|it| it.allows_anonymous)
        .map(open)
        .collect();
    let detail = match (public().next(), public().find(|it| it.door == "http")) {
        (None, _) => "only this machine can connect".to_owned(),
        (_, None) => "other machines must log in".to_owned(),
        (_, Some(http)) => format!(
            "other machines must log in; anybody may read the status at {}",
            http.address
        ),
    };
    or_ok(faults, DOORS, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listener(door: &'static str, address: &str) -> Listener {
        Listener {
            door,
            address: address.into(),
            allows_anonymous: true,
            ..Listener::default()
        }
    }

    #[test]
    fn a_door_is_open_to_anybody_only_if_the_network_reaches_it() {
        let outcome = |address| judge_doors(&[listener("mqtt", address)], "")[0].outcome;
        for address in ["localhost:1883", "127.0.0.2:1883", "[::1]:1883"] {
            assert_eq!(outcome(address), Outcome::Ok, "{address}");
        }
        assert_eq!([":1883", "10.0.0.2:1883"].map(outcome), [Outcome::Warn; 2]);
    }

    #[test]
    fn a_door_that_stayed_closed_is_named_though_the_gateway_runs() {
        let doors = Doors {
            mqtt: vec!["127.0.0.1:40001".into()],
            ..Doors::default()
        };
        let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let taken = other.local_addr().unwrap().to_string();
        let listeners = [listener("mqtt", "localhost:0"), listener("kafka", &taken)];
        let lines = judge_running(&listeners, &doors);
        assert_eq!((lines.len(), lines[0].outcome), (1, Outcome::Fail));
        assert!(
            lines[0].detail.contains(&format!("{taken} is in use")),
            "{}",
            lines[0]
        );
    }
}
