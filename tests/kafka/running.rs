//! A client in its own process: a test feeds it, follows what it prints, and ends it.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use test_support::eventually;

/// The longest wait for a client. Several JVMs may start at once on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// Lines of each output that a failed test shows.
const LAST_WORDS: usize = 15;

/// A running client. Dropped, it is killed.
pub struct Running {
    child: Child,
    /// Its arguments, for messages.
    name: String,
    printed: Lines,
    complaints: Lines,
    listeners: Vec<JoinHandle<()>>,
}

type Lines = Arc<Mutex<Vec<String>>>;

impl Running {
    /// Starts a client that reads no input.
    pub fn start(command: &mut Command) -> Running {
        Running::fed(command, "")
    }

    /// Starts a client with this input.
    pub fn fed(command: &mut Command, input: &str) -> Running {
        let words = command.get_args().map(|word| word.to_string_lossy());
        let is_for_jvm = |word: &str| word.contains(".jar") || word.starts_with("-XX:");
        let words: Vec<_> = words.filter(|word| !is_for_jvm(word)).collect();
        let name = words.join(" ");
        command.stdin(Stdio::piped());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = command.spawn();
        let mut child = child.unwrap_or_else(|e| panic!("{command:?}: {e}; tests/run installs it"));
        let (printed, complaints) = (Lines::default(), Lines::default());
        let listeners = vec![
            listen(child.stdout.take().unwrap(), printed.clone()),
            listen(child.stderr.take().unwrap(), complaints.clone()),
        ];
        // A client that is refused may end before it reads.
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        Running {
            child,
            name,
            printed,
            complaints,
            listeners,
        }
    }

    /// The lines of its standard output so far.
    pub fn printed(&self) -> Vec<String> {
        self.printed.lock().unwrap().clone()
    }

    /// Its standard error so far.
    pub fn complaints(&self) -> String {
        self.complaints.lock().unwrap().join("\n")
    }

    /// True once the process is over.
    pub fn has_ended(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// Waits until `find` sees something in the printed lines. Fails if the client ends before.
    pub fn until<T>(&mut self, what: &str, find: impl Fn(&[String]) -> Option<T>) -> T {
        eventually(what, PATIENCE, || {
            let has_ended = self.status().is_some();
            let found = find(&self.printed.lock().unwrap());
            assert!(found.is_some() || !has_ended, "ended before: {what}");
            found
        })
    }

    /// Waits for its end, insists on success, and gives the printed lines.
    pub fn finish(&mut self) -> Vec<String> {
        let status = self.wait();
        assert!(status.success(), "{status}: {}", self.name);
        self.printed()
    }

    /// Waits for its end, and gives all that it said. Many tools fail with the exit code 0.
    pub fn all_said(&mut self) -> String {
        self.wait();
        format!("{}\n{}", self.printed().join("\n"), self.complaints())
    }

    /// Ends it as Ctrl-C does, and gives the printed lines.
    pub fn interrupt(&mut self) -> Vec<String> {
        self.stop(Signal::INT)
    }

    /// Ends it by a signal, and gives the printed lines.
    pub fn stop(&mut self, signal: Signal) -> Vec<String> {
        assert!(!self.has_ended(), "ended by itself: {}", self.name);
        kill_process(Pid::from_child(&self.child), signal).unwrap();
        self.wait();
        self.printed()
    }

    fn wait(&mut self) -> ExitStatus {
        eventually(&format!("the end of {}", self.name), PATIENCE, || {
            self.status()
        })
    }

    /// The exit status. With it, all output has been read.
    fn status(&mut self) -> Option<ExitStatus> {
        let status = self.child.try_wait().unwrap()?;
        for listener in self.listeners.drain(..) {
            listener.join().unwrap();
        }
        Some(status)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            println!("last words of {}:", self.name);
            for lines in [&self.printed, &self.complaints] {
                let lines = lines.lock().unwrap_or_else(|held| held.into_inner());
                let is_frame = |line: &&String| line.starts_with("\tat ");
                let lines: Vec<_> = lines.iter().filter(|line| !is_frame(line)).collect();
                for line in &lines[lines.len().saturating_sub(LAST_WORDS)..] {
                    println!("  {line:.300}");
                }
            }
        }
    }
}

/// Runs a client to its successful end, and gives the printed lines.
pub fn run(command: &mut Command) -> Vec<String> {
    Running::start(command).finish()
}

/// The rest of each line that begins with this word, sorted.
pub fn facts(lines: &[String], word: &str) -> Vec<String> {
    let rests = lines.iter().filter_map(|line| line.split_once(' '));
    let rests = rests.filter(|(first, _)| *first == word);
    sorted(rests.map(|(_, rest)| rest.to_owned()))
}

/// The same things in their order.
pub fn sorted<T: Ord>(things: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut all: Vec<T> = things.into_iter().collect();
    all.sort();
    all
}

fn listen(from: impl Read + Send + 'static, lines: Lines) -> JoinHandle<()> {
    std::thread::spawn(move || {
        for line in BufReader::new(from).lines().map_while(Result::ok) {
            lines.lock().unwrap().push(line);
        }
    })
}
