//! Server-side TLS 1.2 and 1.3, using rustls with ring.
//!
//! ```text
//!  socket ─▶ hello of the client ─▶ wait for a permit ─▶ rest of the handshake ─▶ Stream
//!                                        ▲
//!          files ─▶ newest certificate ──┘   read again when they changed
//! ```
//! A handshake takes up to a tenth of a second on a small processor. Only a few are therefore
//! computed at a time, and not on the thread that serves connected clients. A client takes a permit
//! only once it has sent its ClientHello. The caller is responsible for the timeout.

mod faults;
mod files;
mod hello;

use std::net::IpAddr;
use std::num::NonZero;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use base::certificate::{Expiry, is_for_host};
use base::{Stamp, background};
use futures_rustls::LazyConfigAcceptor;
use rustls::ServerConfig;
use rustls::server::Acceptor;
use rustls_pki_types::CertificateDer;
use smol::lock::Semaphore;

use self::files::Loaded;
pub use self::files::TlsFiles;
use crate::{Refused, Stream};

/// The most handshakes computed concurrently. Below this limit, there is one per core.
const HANDSHAKES_MAX: usize = 8;
/// The minimum time between two checks of the files by incoming handshakes.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

static HANDSHAKE_PERMITS: LazyLock<Semaphore> = LazyLock::new(|| {
    let cores = available_parallelism().map_or(1, NonZero::get);
    Semaphore::new(cores.min(HANDSHAKES_MAX))
});

/// A listener's TLS configuration, which is reloaded when its files change.
#[derive(Debug)]
pub struct Tls {
    files: TlsFiles,
    newest: Mutex<Newest>,
}

/// The result of a handshake: the stream, the client's certificate and the server name (SNI).
pub(crate) type Established = (Stream, Option<CertificateDer<'static>>, Option<String>);

/// The state of the files at the last check.
#[derive(Debug)]
struct Newest {
    /// The last configuration that loaded successfully.
    config: Option<Arc<ServerConfig>>,
    not_after: Option<u64>,
    expiry: Option<Expiry>,
    /// The names and addresses in the certificate.
    names: Vec<String>,
    /// The files' stamps, for detecting changes.
    stamps: Vec<Option<Stamp>>,
    /// Why the current files cannot be used.
    fault: Option<String>,
    checked_at: Instant,
}

impl Tls {
    /// Loads the files. If they cannot be used, the reason is logged, and clients are refused until
    /// the files are repaired.
    pub fn open(files: TlsFiles) -> Arc<Tls> {
        let newest = Mutex::new(Newest {
            config: None,
            not_after: None,
            expiry: None,
            names: Vec::new(),
            stamps: Vec::new(),
            fault: None,
            checked_at: Instant::now(),
        });
        let tls = Tls { files, newest };
        tls.look();
        Arc::new(tls)
    }

    /// Reloads the files if they have changed. This blocks on disk I/O.
    ///
    /// If the files cannot be used, the previous certificate stays in use, and the error is logged
    /// once.
    pub fn look(&self) {
        let stamps = self.files.stamps();
        // Equal stamps alone are not enough, because the files may never have been loaded.
        let is_current = |newest: &Newest| {
            newest.stamps == stamps && newest.config.is_some() && newest.fault.is_none()
        };
        if is_current(&self.newest()) {
            return;
        }
        // Load without holding the lock, because an SD card can be slow.
        let loaded = self.files.load();
        let mut newest = self.newest();
        newest.stamps = stamps;
        match loaded {
            Ok(loaded) => newest.install(loaded, &self.files.section),
            Err(faults) => newest.record_fault(faults.into_iter().next().unwrap_or_default().1),
        }
    }

    /// Whether this was opened with the same files and options, ignoring the section's name.
    pub(crate) fn has_files(&self, files: &TlsFiles) -> bool {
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

    /// When the certificate expires, and how long before that it raises an alarm.
    pub fn expiry(&self) -> Option<Expiry> {
        self.newest().expiry
    }

    /// The host name that a client must use to reconnect, if the certificate covers that name but
    /// not the address.
    ///
    /// The client connected to `address` and sent `server_name` as SNI. Java omits SNI for a name
    /// without a dot, so `localhost` is assumed for a loopback address.
    pub fn name_for(&self, address: IpAddr, server_name: Option<&str>) -> Option<String> {
        let name = server_name.or(address.is_loopback().then_some("localhost"))?;
        let newest = self.newest();
        let has = |host: &str| is_for_host(&newest.names, host);
        (has(name) && !has(&address.to_string())).then(|| name.to_owned())
    }

    /// Performs the handshake, and returns the stream and the client's certificate, if any.
    ///
    /// Dropping the future closes the connection.
    pub async fn accept(
        self: &Arc<Self>,
        stream: Stream,
    ) -> Result<(Stream, Option<CertificateDer<'static>>), Refused> {
        let (stream, certificate, _) = self.establish(stream).await?;
        Ok((stream, certificate))
    }

    /// Like `accept`, but also returns the server name (SNI) that the client sent.
    pub(crate) async fn establish(
        self: &Arc<Self>,
        stream: Stream,
    ) -> Result<Established, Refused> {
        let fragment_bytes = hello::requested_fragment_bytes(&stream).await;
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await;
        let start = start.map_err(|error| faults::explain(&error))?;
        let config = hello::limit_record_size(self.config().await?, fragment_bytes);
        let permit = HANDSHAKE_PERMITS.acquire().await;
        let accepting = background::unblock(move || start.into_stream(config)).await;
        drop(permit);
        let stream = accepting.await.map_err(|error| faults::explain(&error))?;
        let (_, session) = stream.get_ref();
        let certificates = session.peer_certificates().unwrap_or_default();
        let certificate = certificates.first().cloned();
        let name = session.server_name().map(str::to_owned);
        Ok((Stream::layer(stream), certificate, name))
    }

    async fn config(self: &Arc<Self>) -> Result<Arc<ServerConfig>, Refused> {
        if self.newest().is_due() {
            let tls = self.clone();
            background::unblock(move || tls.look()).await;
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
    /// Whether the caller should check the files now. This restarts the interval, so other callers
    /// carry on with the current configuration.
    fn is_due(&mut self) -> bool {
        let is_due = self.checked_at.elapsed() >= POLL_INTERVAL;
        if is_due {
            self.checked_at = Instant::now();
        }
        is_due
    }

    fn install(&mut self, loaded: Loaded, section: &str) {
        if self.config.is_some() || self.fault.is_some() {
            log::info!("{section}: the new certificate is in use");
        }
        self.config = Some(Arc::new(loaded.config));
        self.not_after = loaded.not_after;
        self.expiry = loaded.expiry;
        self.names = loaded.names;
        self.fault = None;
    }

    /// Records a failed reload, keeping the previous configuration.
    fn record_fault(&mut self, fault: String) {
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
