//! Listens on the admin socket and on the HTTP address, and hands each request to the service.

mod dispatch;
pub(crate) mod hosts;
mod redirect;
mod service;
mod startup_gate;
mod state;

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::{Arc, Mutex};

use base::{background, lock, within};
use door::{Stream, Tls};
use host::bind_failure::{cannot_listen, cannot_listen_by_key};
use host::failure::{Exit, Failure};
use smol::future::Boxed;
use smol::{Async, Task};

use self::service::Door;
pub use self::startup_gate::StartupGate;
pub use self::state::AdminSettings;
use self::state::{ActiveSettings, State};
use crate::http::Peer;
use crate::report::{Doors, Report};
use crate::status::alarms;
use crate::{App, Part, Program, Snapshot, http, socket};

/// The number of samples between checks of the certificate files for changes.
const SAMPLES_PER_CHECK: u64 = 10;

/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 0x16;

type Listeners = Vec<(SocketAddr, Async<TcpListener>)>;

/// The admin server. Dropping it closes its listeners.
pub struct Admin {
    /// The admin server's bound addresses at startup. The addresses of the other doors are left
    /// empty.
    pub doors: Doors,
    state: Arc<State>,
    tasks: Mutex<Vec<Task<()>>>,
    listeners: Mutex<Vec<Task<()>>>,
    socket: Option<socket::Socket>,
}

/// Validated new settings, to be passed to [`Admin::commit`]. Dropping them changes nothing.
pub struct Prepared {
    active: ActiveSettings,
    /// `None` if the address stays, or if its port is free only once the old listeners are closed.
    listeners: Option<Listeners>,
}

impl Admin {
    /// Opens the admin socket and the HTTP port for the gateway in `data`, before the rest of the
    /// gateway has started.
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
        let state = Arc::new(State::new(StartupGate::new(doors.clone()), config));
        let mut tasks = Vec::new();
        if let Some(socket) = &socket {
            let answer = answer_commands(state.clone());
            let accept = door::accept(socket.listener()?, UnixListener::accept, answer);
            tasks.push(background::spawn(accept));
        }
        Ok(Admin {
            doors,
            listeners: Mutex::new(listen(&state, listeners)),
            state,
            tasks: Mutex::new(tasks),
            socket,
        })
    }

    /// Starts serving requests with `app`. From then on, the gateway stops if the socket's listener
    /// ends.
    pub fn enter(&self, app: &Arc<App>) {
        let mut tasks = lock(&self.tasks);
        let accepting = std::mem::take(&mut *tasks).into_iter();
        tasks.extend(accepting.map(|task| app.site.spawn("admin door", task)));
        let sampling = sample_for_ever(app.clone(), self.state.clone());
        tasks.push(app.site.spawn("sampling of figures", sampling));
        self.state.gate.enter(app.clone());
    }

    /// The addresses that `admin.http` is currently bound to.
    pub fn http(&self) -> Vec<String> {
        let addresses = lock(&self.state.addresses);
        addresses.iter().map(SocketAddr::to_string).collect()
    }

    /// Gives the dashboard its callbacks for the settings and for `doctor`.
    pub fn set_program(&self, program: Arc<dyn Program>) {
        self.state.dashboard.set_program(program);
    }

    /// Loads the certificate of new settings and opens their port. `admin.socket` is ignored.
    pub fn prepare(&self, settings: &AdminSettings) -> Result<Prepared, Failure> {
        let old = self.state.active.get();
        let files = |it: &AdminSettings| (it.cert_file.clone(), it.key_file.clone());
        let tls = match settings.tls_files() {
            _ if files(settings) == files(&old.settings) => old.tls.clone(),
            Some(files) => {
                let first_fault = |mut faults: Vec<(_, String)>| faults.swap_remove(0).1;
                let checked = files.check().map_err(first_fault);
                checked.map_err(|why| Failure::new(Exit::CONFIG, why))?;
                Some(Tls::open(files))
            }
            None => None,
        };
        let rebinds = settings.http != old.settings.http;
        let listeners = match rebinds {
            true => self.bind_beside(&settings.http)?,
            false => None,
        };
        let active = ActiveSettings {
            generation: old.generation + u64::from(rebinds || tls.is_some() != old.tls.is_some()),
            settings: settings.clone(),
            tls,
        };
        Ok(Prepared { active, listeners })
    }

    /// Binds a new address while the old one is still open. Returns `None` if the old listener
    /// occupies the port.
    fn bind_beside(&self, address: &str) -> Result<Option<Listeners>, Failure> {
        if address.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let is_own = |at: SocketAddr| {
            let addresses = lock(&self.state.addresses);
            addresses.iter().any(|own| own.port() == at.port())
        };
        match door::bind("admin.http", address) {
            Ok(listeners) => Ok(Some(listeners)),
            Err(it)
                if it.error.kind() == ErrorKind::AddrInUse && it.resolved.is_some_and(is_own) =>
            {
                Ok(None)
            }
            Err(error) => Err(cannot_listen_by_key(&error, "admin.http")),
        }
    }

    /// Switches to the new settings. Dashboard logins stay valid.
    pub async fn commit(&self, prepared: Prepared) {
        let Prepared {
            mut active,
            listeners,
        } = prepared;
        let old_address = self.state.active.get().settings.http.clone();
        if active.settings.http == old_address {
            return self.state.active.set(active);
        }
        self.close_http().await;
        let listeners = listeners.map_or_else(|| bind_http(&active.settings.http), Ok);
        let listeners = listeners.unwrap_or_else(|failure| {
            log::error!("{}; admin.http stays {old_address}", failure.message);
            active.settings.http = old_address;
            bind_http(&active.settings.http).unwrap_or_default()
        });
        self.state.active.set(active);
        *lock(&self.listeners) = listen(&self.state, listeners);
    }

    async fn close_http(&self) {
        let listeners = std::mem::take(&mut *lock(&self.listeners));
        for task in listeners {
            task.cancel().await;
        }
    }
}

impl Part for Admin {
    fn status(&self, _: &Snapshot<'_>, report: &mut Report) {
        let active = self.state.active.get();
        if let Some(tls) = &active.tls {
            let url = format!("https://{}", active.settings.http);
            let certificate = (url.as_str(), tls.fault(), tls.expiry());
            let alarm = alarms::of_certificate(certificate, &report.clock, report.time_ms);
            report.alarms.extend(alarm);
        }
    }

    fn stop(self: Arc<Self>) -> Boxed<()> {
        Box::pin(async move {
            self.socket.iter().for_each(socket::Socket::remove);
            self.close_http().await;
            let tasks = std::mem::take(&mut *lock(&self.tasks));
            for task in tasks {
                task.cancel().await;
            }
        })
    }
}

/// Listens on every address that `address` resolves to, or on none if it is empty.
fn bind_http(address: &str) -> Result<Listeners, Failure> {
    if address.is_empty() {
        return Ok(Vec::new());
    }
    door::bind("admin.http", address).map_err(|error| cannot_listen(&error, "--admin", 9883))
}

async fn sample_for_ever(app: Arc<App>, state: Arc<State>) {
    for count in 1..=u64::MAX {
        state.dashboard.handle_sample(&app, app.sample().await);
        if count.is_multiple_of(door::rates::PERIOD_S) {
            crate::commands::clients::turn_rates(&app);
        }
        let tls = state.active.get().tls.clone();
        if let Some(tls) = tls.filter(|_| count.is_multiple_of(SAMPLES_PER_CHECK)) {
            background::unblock(move || tls.look()).await;
        }
        base::tick::next().await;
    }
}

fn answer_commands<Address>(state: Arc<State>) -> impl FnMut(Stream, Address) {
    let permits = http::permits();
    move |stream, _| {
        let state = state.clone();
        http::serve(stream, &permits, move |request| {
            service::handle(state.clone(), Door::Socket, request)
        });
    }
}

/// Starts a task for each listener.
fn listen(state: &Arc<State>, listeners: Listeners) -> Vec<Task<()>> {
    *lock(&state.addresses) = listeners.iter().map(|(address, _)| *address).collect();
    let start = |(_, listener)| {
        let (state, permits) = (state.clone(), http::permits());
        let answer = move |stream, from| {
            http::spawn_if_permitted(&permits, answer_http(state.clone(), stream, from));
        };
        background::spawn(door::accept(listener, TcpListener::accept, answer))
    };
    listeners.into_iter().map(start).collect()
}

/// Serves one TCP connection. TLS is detected from the first byte, so that local programs and SSH
/// tunnels can use plain HTTP, and other clients can be redirected to `https://`.
async fn answer_http(state: Arc<State>, stream: Stream, from: SocketAddr) {
    let active = state.active.get();
    let open = async {
        match &active.tls {
            Some(tls) if stream.first_byte().await? == HANDSHAKE => {
                let handshake = tls.accept(stream).await;
                let handshake = handshake.inspect_err(|why| log::debug!("admin: {from}: {why}"));
                Some((handshake.ok()?.0, true))
            }
            _ => Some((stream, false)),
        }
    };
    let opened = within(http::HEAD_TIMEOUT, Box::pin(open)).await;
    let Some((stream, is_encrypted)) = opened.flatten() else {
        return;
    };
    let peer = Peer {
        address: from.ip().to_canonical(),
        is_encrypted,
    };
    let door = Door::Http(peer, active.generation);
    let handle = move |request| service::handle(state.clone(), door, request);
    http::serve_requests(stream, handle).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_an_address_nothing_listens_for_http() {
        assert!(bind_http("").is_ok_and(|bound| bound.is_empty()));
    }

    #[test]
    fn new_settings_move_the_port_only_when_they_are_committed() {
        let folder = tempfile::tempdir().unwrap();
        let at = |http: String| AdminSettings {
            http,
            ..AdminSettings::default()
        };
        let admin = Admin::start(folder.path(), &at("127.0.0.1:0".into())).unwrap();
        let (first, second) = (admin.http(), test_support::reserved_address());
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let taken = at(taken.local_addr().unwrap().to_string());
        assert!(admin.prepare(&taken).is_err());
        drop(admin.prepare(&at(second.to_string())));
        assert_eq!(admin.http(), first);
        // The second address overlaps the first.
        for address in [second.to_string(), format!("localhost:{}", second.port())] {
            smol::block_on(admin.commit(admin.prepare(&at(address.clone())).unwrap()));
            assert_eq!(admin.state.active.get().settings.http, address);
            assert_eq!(admin.http()[0], second.to_string());
            assert_eq!(
                test_support::gateway::get(second, "/health").unwrap().0,
                200
            );
        }
    }
}
