//! The listeners of a door, which a reload adds, changes and removes.
//!
//! ```text
//! prepare: opens the new endpoints ─▶ plan ─▶ commit: switches, and closes those that left
//!                                      └────▶ dropped: nothing has changed
//! ```
//! An endpoint that stays keeps its socket and its connections, and only gets new settings.

use std::fs::{self, Permissions};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{self, UnixListener};
use std::path::Path;
use std::sync::{Arc, Mutex};

use base::{Live, lock};
use smol::channel::{Receiver, Sender, bounded};
use smol::{Async, Task};

use crate::listen::bind_replacing;
use crate::{BindError, bind_unix};

/// An endpoint to listen on, as written in the configuration.
#[derive(Clone, Debug)]
pub enum Endpoint {
    /// An address such as `localhost:1883`, which may stand for several sockets.
    Tcp(String),
    /// The path of a Unix socket, and the mode of its file.
    Unix(String, u32),
    /// The name of a Unix socket that has no file.
    Abstract(String),
}

/// A listening socket.
pub enum Socket {
    /// A TCP socket.
    Tcp(Async<TcpListener>),
    /// A Unix domain socket.
    Unix(Async<UnixListener>),
}

/// One socket of a door, as its connections see it.
#[derive(Debug)]
pub struct Listener<S> {
    settings: Live<S>,
    /// Nothing is ever sent: the channel closes with the socket.
    closed: Receiver<()>,
}

/// The listeners of one door, each with settings of type `S`. Dropping this closes them.
pub struct Listeners<S> {
    key: &'static str,
    /// An endpoint that could not be opened has no sockets.
    all: Mutex<Vec<(Endpoint, Vec<Open<S>>)>>,
}

/// An open socket and the task that accepts its connections.
struct Open<S> {
    listener: Arc<Listener<S>>,
    handle: Handle,
    _close_on_drop: Sender<()>,
    _accepting: Task<()>,
}

/// What `Listeners` retains of a socket that has been moved to its accepting task.
enum Handle {
    /// The bound address, and a duplicate descriptor of the socket.
    Tcp(SocketAddr, TcpListener),
    /// The path of the socket file, which is removed when the handle is dropped.
    File(String),
    Abstract,
}

/// The listeners as they will be after [`Listeners::commit`].
pub struct ListenerPlan<S> {
    steps: Vec<(Endpoint, Step<S>)>,
}

enum Step<S> {
    /// The existing sockets at this index stay open, and get these settings.
    Keep(usize, Vec<S>),
    Open(Vec<(Socket, Handle, S)>),
    /// The endpoint could not be opened. The flag is true if it is new in this configuration.
    Fail(BindError, bool),
}

impl Endpoint {
    fn is_same(&self, other: &Endpoint) -> bool {
        match (self, other) {
            (Endpoint::Tcp(one), Endpoint::Tcp(other))
            | (Endpoint::Unix(one, _), Endpoint::Unix(other, _))
            | (Endpoint::Abstract(one), Endpoint::Abstract(other)) => one == other,
            _ => false,
        }
    }

    fn open(&self, key: &'static str, leaving: &[&TcpListener]) -> Result<Sockets, BindError> {
        let (name, opened) = match self {
            Endpoint::Tcp(address) => {
                let bound = bind_replacing(key, address, leaving)?.into_iter();
                let with_handle = |(at, socket): (_, Async<TcpListener>)| {
                    let handle = Handle::Tcp(at, socket.get_ref().try_clone()?);
                    Ok((Socket::Tcp(socket), handle))
                };
                (address, bound.map(with_handle).collect())
            }
            Endpoint::Unix(path, mode) => {
                let with_handle = |socket| vec![(Socket::Unix(socket), Handle::File(path.clone()))];
                (path, bind_unix(Path::new(path), *mode).map(with_handle))
            }
            Endpoint::Abstract(name) => (name, bind_abstract(name)),
        };
        opened.map_err(|error| BindError {
            key,
            address: name.clone(),
            resolved: None,
            error,
        })
    }
}

type Sockets = Vec<(Socket, Handle)>;

fn bind_abstract(name: &str) -> io::Result<Sockets> {
    let socket = UnixListener::bind_addr(&net::SocketAddr::from_abstract_name(name)?)?;
    Ok(vec![(Socket::Unix(Async::new(socket)?), Handle::Abstract)])
}

impl Handle {
    fn tcp(&self) -> Option<(SocketAddr, &TcpListener)> {
        match self {
            Handle::Tcp(address, socket) => Some((*address, socket)),
            _ => None,
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        if let Handle::File(path) = self {
            // If this fails, the next listener on the same path removes the file.
            let _ = fs::remove_file(path);
        }
    }
}

impl<S> Listener<S> {
    /// The listener's settings as they are now.
    pub fn settings(&self) -> Arc<S> {
        self.settings.get()
    }

    /// Whether the listener has been closed. Its connections then have to end.
    pub fn is_closed(&self) -> bool {
        self.closed.is_closed()
    }

    /// Waits until the listener is closed. This method is cancel safe.
    pub async fn closed(&self) {
        let _ = self.closed.recv().await;
    }
}

impl<S> ListenerPlan<S> {
    /// The endpoints that cannot be opened, each with the reason.
    pub fn failures(&self) -> impl Iterator<Item = (&Endpoint, &BindError)> {
        self.failed(false)
    }

    /// Like `failures`, but only for endpoints that are new in this configuration.
    pub fn new_failures(&self) -> impl Iterator<Item = (&Endpoint, &BindError)> {
        self.failed(true)
    }

    fn failed(&self, only_new: bool) -> impl Iterator<Item = (&Endpoint, &BindError)> {
        self.steps.iter().filter_map(move |step| match step {
            (endpoint, Step::Fail(error, is_new)) if *is_new || !only_new => {
                Some((endpoint, error))
            }
            _ => None,
        })
    }

    /// Returns the plan, or an error if any TCP endpoint could not be opened.
    pub fn with_all_addresses(mut self) -> Result<Self, BindError> {
        let fails = |step: &mut (_, _)| matches!(step, (Endpoint::Tcp(_), Step::Fail(..)));
        let failed = self.steps.extract_if(.., fails).next();
        match failed {
            Some((_, Step::Fail(error, _))) => Err(error),
            _ => Ok(self),
        }
    }
}

impl<S> Listeners<S> {
    /// Creates an empty set of listeners. Errors will mention the setting `key`.
    pub fn new(key: &'static str) -> Listeners<S> {
        let all = Mutex::default();
        Listeners { key, all }
    }

    /// The settings of the open listeners, in the order of the configuration.
    pub fn settings(&self) -> Vec<Arc<S>> {
        let all = lock(&self.all);
        let open = all.iter().flat_map(|(_, open)| open);
        open.map(|one| one.listener.settings()).collect()
    }

    /// Opens the endpoints in `wanted` that are not open yet. It may block, to resolve a name.
    ///
    /// `settings` is called for each socket with the index of its endpoint, its bound address, and
    /// its previous settings if it has any.
    pub fn prepare(
        &self,
        wanted: Vec<Endpoint>,
        settings: impl Fn(usize, Option<SocketAddr>, Option<&S>) -> S,
    ) -> ListenerPlan<S> {
        let (existing, leaving) = self.look_up(&wanted);
        let leaving = Vec::from_iter(&leaving);
        let mut steps = Vec::new();
        for (position, (endpoint, existing)) in wanted.into_iter().zip(existing).enumerate() {
            let renew =
                |(address, before): &(_, Arc<S>)| settings(position, *address, Some(before));
            let complete = |(socket, handle): (Socket, Handle)| {
                let settings = settings(position, handle.tcp().map(|tcp| tcp.0), None);
                (socket, handle, settings)
            };
            let step = match &existing {
                Some((at, open)) if !open.is_empty() => {
                    Step::Keep(*at, open.iter().map(renew).collect())
                }
                _ => match endpoint.open(self.key, &leaving) {
                    Ok(sockets) => Step::Open(sockets.into_iter().map(complete).collect()),
                    Err(error) => Step::Fail(error, existing.is_none()),
                },
            };
            steps.push((endpoint, step));
        }
        ListenerPlan { steps }
    }

    /// Matches each wanted endpoint with an existing one. Also returns the TCP sockets that are no
    /// longer wanted.
    fn look_up(&self, wanted: &[Endpoint]) -> (Vec<Option<Existing<S>>>, Vec<TcpListener>) {
        let all = lock(&self.all);
        let mut unmatched: Vec<_> = all.iter().enumerate().collect();
        let snapshot = |one: &Open<S>| (one.handle.tcp().map(|tcp| tcp.0), one.listener.settings());
        let find = |endpoint: &Endpoint| {
            let found = unmatched
                .iter()
                .position(|(_, one)| one.0.is_same(endpoint))?;
            let (at, (_, open)) = unmatched.remove(found);
            Some((at, open.iter().map(snapshot).collect()))
        };
        let existing = wanted.iter().map(find).collect();
        let leaving = unmatched.iter().flat_map(|(_, (_, open))| open);
        let leaving = leaving.filter_map(|one| one.handle.tcp()?.1.try_clone().ok());
        (existing, leaving.collect())
    }

    /// Switches to the plan that was prepared last. `accept` starts the task of a new socket.
    pub fn commit(
        &self,
        plan: ListenerPlan<S>,
        accept: impl Fn(Arc<Listener<S>>, Socket) -> Task<()>,
    ) {
        let mut all = lock(&self.all);
        let mut before = std::mem::take(&mut *all);
        for (endpoint, step) in plan.steps {
            let open = match step {
                Step::Keep(at, settings) => {
                    let open = before.get_mut(at).map(|one| std::mem::take(&mut one.1));
                    keep(&endpoint, open.unwrap_or_default(), settings)
                }
                Step::Open(sockets) => sockets.into_iter().map(|it| serve(it, &accept)).collect(),
                Step::Fail(..) => Vec::new(),
            };
            all.push((endpoint, open));
        }
    }

    /// Closes all listeners.
    pub fn close(&self) {
        lock(&self.all).clear();
    }
}

/// The index of an existing endpoint, with the address and settings of each of its sockets.
type Existing<S> = (usize, Vec<(Option<SocketAddr>, Arc<S>)>);

fn keep<S>(endpoint: &Endpoint, open: Vec<Open<S>>, settings: Vec<S>) -> Vec<Open<S>> {
    if let Endpoint::Unix(path, mode) = endpoint
        && let Err(error) = fs::set_permissions(path, Permissions::from_mode(*mode))
    {
        log::error!("the socket {path} cannot be given the mode {mode:04o}: {error}");
    }
    for (one, settings) in open.iter().zip(settings) {
        one.listener.settings.set(settings);
    }
    open
}

fn serve<S>(
    (socket, handle, settings): (Socket, Handle, S),
    accept: &impl Fn(Arc<Listener<S>>, Socket) -> Task<()>,
) -> Open<S> {
    let (closes, closed) = bounded(1);
    let settings = Live::new(settings);
    let listener = Arc::new(Listener { settings, closed });
    Open {
        _accepting: accept(listener.clone(), socket),
        _close_on_drop: closes,
        listener,
        handle,
    }
}
