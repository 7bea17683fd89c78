//! Signal handling for a running gateway.
//!
//! ```text
//! HUP                       reads its configuration again; logrotate and closing terminals send it
//! TERM INT QUIT ALRM        shuts down cleanly, or at once if repeated or the log is not open yet
//! VTALRM PROF XCPU PWR IO   the same
//! USR1 USR2 XFSZ            logs the signal; a write beyond `ulimit -f` returns an error
//! PIPE                      nothing: Rust's runtime ignores it, and the write fails
//! TSTP TTIN TTOU            is suspended, as usual in a terminal; `bg` resumes it
//! ABRT BUS FPE ILL SEGV …   dies, because these report a fault
//! STKFLT, 34 to 64          dies; nothing sends them to a program that did not ask for them
//! ```
//! Other commands keep the default handlers, because they have nothing to lose. The demo has a
//! gateway to clean up, so it shuts down gracefully on HUP and on every signal that stops a
//! gateway.

use std::io;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use signal_hook::consts::{
    SIGALRM, SIGHUP, SIGINT, SIGIO, SIGPROF, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGVTALRM,
    SIGXCPU, SIGXFSZ,
};
use signal_hook::low_level::signal_name;
use signal_hook::{flag, low_level};
use smol::Async;
use smol::io::AsyncReadExt;

/// The signals that ask a program to end.
pub const STOP: [i32; 9] = [
    SIGTERM,
    SIGINT,
    SIGQUIT,
    SIGALRM,
    SIGVTALRM,
    SIGPROF,
    SIGXCPU,
    libc::SIGPWR,
    SIGIO,
];

/// Signals that the gateway only logs, although by default they would terminate it.
const HARMLESS: [i32; 3] = [SIGUSR1, SIGUSR2, SIGXFSZ];

/// True until [`Signals::catch`] takes the signals over.
static ARE_UNCAUGHT: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| Arc::new(AtomicBool::new(true)));

/// Makes signals terminate a command as usual even when it is PID 1 in a container. The kernel
/// delivers to that process only the signals for which it has a handler.
pub fn keep_defaults_as_first_process() {
    if std::process::id() != 1 {
        return;
    }
    for signal in STOP.into_iter().chain([SIGHUP]) {
        // Without the handler the command still does its work.
        let _ = flag::register_conditional_shutdown(signal, 128 + signal, ARE_UNCAUGHT.clone());
    }
}

/// The meaning of a signal to the gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    /// Shut down gracefully.
    Stop,
    /// Read the configuration again.
    Reload,
    /// Ignore the signal, whose name is given.
    Nothing(&'static str),
}

impl Request {
    fn of(signal: i32) -> Request {
        match signal {
            SIGHUP => Request::Reload,
            signal if STOP.contains(&signal) => Request::Stop,
            signal => Request::Nothing(signal_name(signal).unwrap_or("a signal")),
        }
    }
}

/// Receives the signals that the gateway handles.
pub struct Signals {
    /// Each handled signal, with a flag that is set while it is pending.
    pending: Vec<(i32, Arc<AtomicBool>)>,
    /// True during start-up, when there is nothing to clean up and a stop signal exits immediately.
    is_starting: Arc<AtomicBool>,
    /// A self-pipe that receives a byte for each signal, so that `next` can wait.
    wakeup: Async<UnixStream>,
}

impl Signals {
    /// Installs the handlers. Until `enable_graceful_stop` is called, a stop signal exits
    /// immediately, which is as safe as a power cut. Other signals are only recorded.
    pub fn catch() -> io::Result<Signals> {
        let (read, write) = UnixStream::pair()?;
        let mut pending = Vec::new();
        let is_starting = Arc::new(AtomicBool::new(true));
        for signal in STOP.into_iter().chain(HARMLESS).chain([SIGHUP]) {
            if STOP.contains(&signal) {
                flag::register_conditional_shutdown(signal, 0, is_starting.clone())?;
                let was_received = Arc::new(AtomicBool::new(false));
                // The order matters. The flag is checked before it is set, so only a second signal
                // exits.
                flag::register_conditional_shutdown(signal, 1, was_received.clone())?;
                flag::register(signal, was_received)?;
            }
            let flag = Arc::new(AtomicBool::new(false));
            flag::register(signal, flag.clone())?;
            low_level::pipe::register(signal, write.try_clone()?)?;
            pending.push((signal, flag));
        }
        ARE_UNCAUGHT.store(false, Ordering::SeqCst);
        let wakeup = Async::new(read)?;
        Ok(Signals {
            pending,
            is_starting,
            wakeup,
        })
    }

    /// Marks the gateway as running. From now on, the first stop signal becomes a [`Request`].
    pub fn enable_graceful_stop(&self) {
        self.is_starting.store(false, Ordering::SeqCst);
    }

    /// Waits for the next signal. This method is cancel safe.
    pub async fn next(&mut self) -> Request {
        loop {
            let mut pending = self.pending.iter();
            if let Some((signal, _)) = pending.find(|(_, flag)| flag.swap(false, Ordering::SeqCst))
            {
                return Request::of(*signal);
            }
            // The read never reaches the end of the pipe, because its write ends live as long as
            // the process.
            let _ = self.wakeup.read(&mut [0; 1]).await;
        }
    }
}
