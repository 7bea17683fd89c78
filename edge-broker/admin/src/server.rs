//! Listens on the admin socket and on the HTTP address, and hands each request to the service.

mod service;
mod startup_gate;

use std::net::{SocketAddr, TcpListener};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use door::{Stream, lock};
use host::bind_failure::cannot_listen;
use host::failure::Failure;
use smol::Async;
use smol::future::Boxed;

use self::service::Door;
pub use self::startup_gate::StartupGate;
use crate::report::Doors;
use crate::{App, Part, http, socket};

/// Counters are sampled this often.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

settings::settings! {
    /// `[admin]`
    pub struct AdminSettings {
        socket: String = "auto".into(), Text,
            "for commands of the same user; auto = admin.sock in storage.dir";
        http: String = "localhost:9883".into(), AddressOrOff,
            r#"only for reading: /health /ready /metrics /status; "" = off"#;
    }
}

/// The open doors; dropped, they close.
pub struct Admin {
    /// Real addresses; those of clients and devices are not known yet.
    pub doors: Doors,
    gate: Arc<StartupGate>,
    tasks: Mutex<Vec<smol::Task<()>>>,
    socket: Option<socket::Socket>,
}

impl Admin {
    /// Opens both doors for the gateway that holds `data`, before there is anything to ask.
    pub fn start(data: &Path, config: &AdminSettings) -> Result<Admin, Failure> {
        let socket = socket::Socket::bind(data, &config.socket)?;
        let listeners = bind_http(&config.http)
            .inspect_err(|_| socket.iter().for_each(socket::Socket::remove))?;
        let path = socket.as_ref().map(|s| s.path().display().to_string());
        let http = listeners.iter().map(|(address, _)| address.to_string());
        let doors = Doors {
            http: http.collect(),
            socket: path.unwrap_or_default(),
            ..Doors::default()
        };
        let gate = Arc::new(StartupGate::new(doors.clone()));
        let mut tasks = Vec::new();
        if let Some(socket) = &socket {
            let answer = answering(gate.clone(), Door::Socket);
            let accept = door::accept(socket.listener()?, UnixListener::accept, answer);
            tasks.push(smol::spawn(accept));
        }
        for (_, listener) in listeners {
            let answer = answering(gate.clone(), Door::Http);
            let accept = door::accept(listener, TcpListener::accept, answer);
            tasks.push(smol::spawn(accept));
        }
        Ok(Admin {
            doors,
            gate,
            tasks: Mutex::new(tasks),
            socket,
        })
    }

    /// Answers from now on. If a listener ends after this, the gateway stops.
    pub fn enter(&self, app: &Arc<App>) {
        let mut tasks = lock(&self.tasks);
        let accepting = std::mem::take(&mut *tasks).into_iter();
        tasks.extend(accepting.map(|task| app.site.spawn("admin door", task)));
        let sampling = sample_for_ever(app.clone());
        tasks.push(app.site.spawn("sampling of figures", sampling));
        self.gate.enter(app.clone());
    }
}

impl Part for Admin {
    fn stop(self: Arc<Self>) -> Boxed<()> {
        Box::pin(async move {
            self.socket.iter().for_each(socket::Socket::remove);
            let tasks = std::mem::take(&mut *lock(&self.tasks));
            for task in tasks {
                task.cancel().await;
            }
        })
    }
}

/// Listens on every address that `address` means; "" = none.
fn bind_http(address: &str) -> Result<Vec<(SocketAddr, Async<TcpListener>)>, Failure> {
    if address.is_empty() {
        return Ok(Vec::new());
    }
    door::bind("admin.http", address).map_err(|error| cannot_listen(&error, "--admin", 9883))
}

async fn sample_for_ever(app: Arc<App>) {
    loop {
        app.sample().await;
        smol::Timer::after(SAMPLE_INTERVAL).await;
    }
}

/// Serves each connection to one door.
fn answering<Peer>(gate: Arc<StartupGate>, door: Door) -> impl FnMut(Stream, Peer) {
    let permits = http::permits();
    move |stream, _| {
        let gate = gate.clone();
        http::serve(stream, &permits, move |request| {
            service::handle(gate.clone(), door, request)
        });
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn without_an_address_nothing_listens_for_http() {
        assert!(super::bind_http("").is_ok_and(|bound| bound.is_empty()));
    }
}
