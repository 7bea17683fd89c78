//! TLS for clients that connect to us, by rustls with ring: TLS 1.2 and 1.3.
//!
//! ```text
//!  socket ─▶ hello of the client ─▶ a turn to compute ─▶ rest of the handshake ─▶ Stream
//!                                        ▲
//!          files ─▶ newest certificate ──┘   read again when they changed
//! ```
//! A handshake costs up to a tenth of a second of a small processor. So only a few compute at the
//! same time, and not on the thread that serves connected clients. A client that says nothing takes
//! no turn. How long a handshake may take is the caller's business.

mod faults;
mod files;
mod hello;

use std::net::IpAddr;
use std::num::NonZero;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use futures_rustls::LazyConfigAcceptor;
use rustls::ServerConfig;
use rustls::server::Acceptor;
use rustls_pki_types::CertificateDer;
use smol::lock::Semaphore;

use self::files::Loaded;
pub use self::files::TlsFiles;
use crate::certificate::is_for_host;
use crate::{Refused, Stamp, Stream, background};

/// Handshakes that compute at the same time: one for each core, but no more than this.
const COMPUTING_MAX: usize = 8;
/// The files are not looked at more often.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

static TURNS: LazyLock<Semaphore> = LazyLock::new(|| {
    let cores = available_parallelism().map_or(1, NonZero::get);
    Semaphore::new(cores.min(COMPUTING_MAX))
});

/// The certificate of a listener, as its files have it.
#[derive(Debug)]
pub struct Tls {
    files: TlsFiles,
    newest: Mutex<Newest>,
}

/// A connection after its handshake, the client's certificate, and the name that it asked for.
pub(crate) type Shaken = (Stream, Option<CertificateDer<'static>>, Option<String>);

/// The files as they were last looked at.
#[derive(Debug)]
struct Newest {
    /// The last ones that could be used.
    config: Option<Arc<ServerConfig>>,
    not_after: Option<u64>,
    /// The names and addresses in the certificate.
    names: Vec<String>,
    /// Changes when a file does.
    stamps: Vec<Option<Stamp>>,
    /// The reason why the files as they are now cannot be used.
    fault: Option<String>,
    looked: Instant,
}

impl Tls {
    /// Reads the files. If they cannot be used, the log says why, and clients are refused until
    /// somebody has repaired them.
    pub fn open(files: TlsFiles) -> Arc<Tls> {
        let newest = Mutex::new(Newest {
            config: None,
            not_after: None,
            names: Vec::new(),
            stamps: Vec::new(),
            fault: None,
            looked: Instant::now(),
        });
        let tls = Tls { files, newest };
        tls.look();
        Arc::new(tls)
    }

    /// Reads the files again if they changed. Blocks as long as the disk does.
    ///
    /// If the files cannot be used, the certificate from before stays in use, and the log says so
    /// once.
    pub fn look(&self) {
        let stamps = self.files.stamps();
        // Files that do not exist have the same stamps as those that were never read.
        let is_known = |newest: &Newest| {
            newest.stamps == stamps && newest.config.is_some() && newest.fault.is_none()
        };
        if is_known(&self.newest()) {
            return;
        }
        // Without the lock: a card may take its time.
        let loaded = self.files.load();
        let mut newest = self.newest();
        newest.stamps = stamps;
        match loaded {
            Ok(loaded) => newest.take(loaded, &self.files.section),
            Err(faults) => newest.keep(faults.into_iter().next().unwrap_or_default().1),
        }
    }

    /// Whether the certificate was opened with these files and choices, under whatever name of a
    /// section.
    pub(crate) fn is_of(&self, files: &TlsFiles) -> bool {
        let mut files = files.clone();
        files.section.clone_from(&self.files.section);
        files == self.files
    }

    /// The reason why the files cannot be used. `None` means that all is well.
    pub fn fault(&self) -> Option<String> {
        self.newest().fault.clone()
    }

    /// The end of the certificate's validity, in seconds since 1970.
    pub fn not_after(&self) -> Option<u64> {
        self.newest().not_after
    }

    /// The name that a client has to use when it connects again, if the address would not do.
    ///
    /// The client came to `address`, and asked for `server_name`. Java asks for no name without a
    /// dot.
    pub fn name_for(&self, address: IpAddr, server_name: Option<&str>) -> Option<String> {
        let name = server_name.or(address.is_loopback().then_some("localhost"))?;
        let newest = self.newest();
        let has = |host: &str| is_for_host(&newest.names, host);
        (has(name) && !has(&address.to_string())).then(|| name.to_owned())
    }

    /// Shakes hands; gives back the certificate of the client, if it has one.
    ///
    /// Dropped midway, the connection is closed.
    pub async fn accept(
        self: &Arc<Self>,
        stream: Stream,
    ) -> Result<(Stream, Option<CertificateDer<'static>>), Refused> {
        let (stream, certificate, _) = self.shake(stream).await?;
        Ok((stream, certificate))
    }

    /// Like `accept`, but with the name that the client asked for.
    pub(crate) async fn shake(self: &Arc<Self>, stream: Stream) -> Result<Shaken, Refused> {
        let asked = hello::fragment_bytes_asked(&stream).await;
        let begun = LazyConfigAcceptor::new(Acceptor::default(), stream).await;
        let begun = begun.map_err(|error| faults::explain(&error))?;
        let config = hello::fit(self.config().await?, asked);
        let turn = TURNS.acquire().await;
        let answered = background::unblock(move || begun.into_stream(config)).await;
        drop(turn);
        let stream = answered.await.map_err(|error| faults::explain(&error))?;
        let (_, session) = stream.get_ref();
        let certificates = session.peer_certificates().unwrap_or_default();
        let certificate = certificates.first().cloned();
        let name = session.server_name().map(str::to_owned);
        Ok((Stream::layer(stream), certificate, name))
    }

    async fn config(self: &Arc<Self>) -> Result<Arc<ServerConfig>, Refused> {
        if self.newest().is_due() {
            let own = self.clone();
            background::unblock(move || own.look()).await;
        }
        let newest = self.newest();
        newest.config.clone().ok_or_else(|| Refused {
            what: "this port speaks TLS and has no certificate that can be used",
            detail: newest.fault.clone().unwrap_or_default(),
        })
    }

    fn newest(&self) -> MutexGuard<'_, Newest> {
        self.newest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Newest {
    /// Whether to look at the files; whoever asks does so, others go on with what there is.
    fn is_due(&mut self) -> bool {
        let is_due = self.looked.elapsed() >= POLL_INTERVAL;
        if is_due {
            self.looked = Instant::now();
        }
        is_due
    }

    fn take(&mut self, loaded: Loaded, section: &str) {
        if self.config.is_some() || self.fault.is_some() {
            log::info!("{section}: the new certificate is in use");
        }
        self.config = Some(Arc::new(loaded.config));
        (self.not_after, self.names) = (loaded.not_after, loaded.names);
        self.fault = None;
    }

    fn keep(&mut self, fault: String) {
        if self.fault.as_ref() == Some(&fault) {
            return;
        }
        match self.config {
            Some(_) => log::error!("{fault}; the certificate from before stays in use"),
            None => log::error!("{fault}; no client can connect with TLS until it is repaired"),
        }
        self.fault = Some(fault);
    }
}

#[cfg(test)]
pub(crate) mod tests;
