//! Removes a partial backup or restore when a signal ends the command.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use base::lock;
use host::signals::{Request, Signals};

use crate::commands::INTERRUPTED;

/// How often the removal is attempted. The command may still be adding files to the folder
/// meanwhile.
const TRIES_MAX: usize = 10;

/// Guards a file or folder that is removed if a signal stops the command.
pub struct Interrupt(Arc<Mutex<Option<PathBuf>>>);

impl Interrupt {
    /// Watches for signals. If that is not possible, the next run removes what this one leaves.
    pub fn removes(path: Option<&Path>) -> Interrupt {
        let shared = Arc::new(Mutex::new(path.map(Path::to_owned)));
        if let Some(signals) = path.and_then(|_| Signals::catch().ok()) {
            signals.enable_graceful_stop();
            let shared = shared.clone();
            std::thread::spawn(move || watch(signals, &shared));
        }
        Interrupt(shared)
    }

    /// Stops signals from interrupting the work, which is complete and about to be put in place.
    pub fn disarm(self) {
        lock(&self.0).take();
    }
}

fn watch(mut signals: Signals, path: &Mutex<Option<PathBuf>>) {
    while smol::block_on(signals.next()) != Request::Stop {}
    // Hold the lock until the process exits, so that a partly removed result is never moved into
    // place.
    let path = lock(path);
    if let Some(path) = &*path {
        for _ in (0..TRIES_MAX).take_while(|_| path.exists()) {
            let _ = fs::remove_file(path).or_else(|_| fs::remove_dir_all(path));
        }
        std::process::exit(INTERRUPTED);
    }
}
