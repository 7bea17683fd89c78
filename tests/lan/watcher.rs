//! Somebody who asks every gateway for its status all along, and does not accept a wrong "ok".
//!
//! A gateway that nobody copies must say so: its own list of members may be wrong, so the test
//! notes here which gateways are alone.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::Value;

use test_support::gateway::command_on;

/// A gateway notices within so many answers that it is alone. They are a second apart or more, and
/// it needs a second of silence.
const ANSWERS_TO_NOTICE: u32 = 3;

/// Gateways whose new messages are on their disk only, and since when.
pub type Alone = Arc<Mutex<BTreeMap<u8, Instant>>>;

/// Findings of the watcher.
#[derive(Debug, Default)]
pub struct Findings {
    pub asked: u64,
    pub ok: u64,
    /// Asked while the gateway was alone for longer than it may take to notice.
    pub alone: u64,
    /// Answers that were wrong.
    pub wrong: Vec<String>,
}

/// The one who asks.
pub struct Watcher {
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<Findings>,
}

impl Watcher {
    /// Begins to ask the gateways of these places and folders, each once in a second.
    pub fn start(folders: Vec<(u8, PathBuf)>, alone: &Alone) -> Watcher {
        let is_over = Arc::new(AtomicBool::new(false));
        let (alone, ends) = (alone.clone(), is_over.clone());
        let thread = std::thread::spawn(move || {
            let mut findings = Findings::default();
            let mut answers = BTreeMap::<(u8, Instant), u32>::new();
            while !ends.load(Ordering::SeqCst) {
                for (place, folder) in &folders {
                    let before = alone.lock().unwrap().get(place).copied();
                    let out = command_on(folder, &["status", "--json"]);
                    let after = alone.lock().unwrap().get(place).copied();
                    let Ok(status) = serde_json::from_slice::<Value>(&out.stdout) else {
                        continue;
                    };
                    let alone_for = before.filter(|_| after == before).map_or(0, |since| {
                        let count = answers.entry((*place, since)).or_default();
                        *count += 1;
                        *count
                    });
                    findings.judge(*place, &status, alone_for);
                }
                std::thread::sleep(Duration::from_secs(1));
            }
            findings
        });
        Watcher { is_over, thread }
    }

    /// Ends it.
    pub fn stop(self) -> Findings {
        self.is_over.store(true, Ordering::SeqCst);
        self.thread.join().unwrap()
    }
}

impl Findings {
    /// `alone_for`: it has given so many answers since it is alone, this one included.
    fn judge(&mut self, place: u8, status: &Value, alone_for: u32) {
        let Some(degree) = status["verdict"]["degree"].as_str() else {
            return;
        };
        let members = status["members"].as_array().map_or(&[][..], Vec::as_slice);
        let voters = members.iter().filter(|one| one["votes"] == true).count();
        let says_alone = members.len() > 1 && voters == 1;
        let is_alone = alone_for > ANSWERS_TO_NOTICE;
        self.asked += 1;
        self.ok += u64::from(degree == "ok");
        self.alone += u64::from(is_alone);
        if degree == "ok" && (says_alone || is_alone) {
            self.wrong.push(format!(
                "gw{place} was ok with one copy, alone for {alone_for} answers: {status}"
            ));
        }
    }
}
