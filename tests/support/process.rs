//! A child process, be it a gateway, another server or a client: a test feeds it, follows what it
//! prints, measures it through `/proc`, and ends it.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::eventually;

/// The longest wait for a client. Several JVMs may start at once on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// Lines of each output that a failed test shows.
const LAST_WORDS: usize = 20;

/// A running program. Dropped, it is killed.
pub struct Process {
    pub(crate) child: Child,
    /// Whether the child is strace, and the program is a child of that.
    is_traced: bool,
    /// Its arguments, for messages.
    name: String,
    printed: Lines,
    complaints: Lines,
    listeners: Vec<JoinHandle<()>>,
}

type Lines = Arc<Mutex<Vec<String>>>;

impl Process {
    /// Starts a program that reads no input.
    pub fn start(command: &mut Command) -> Process {
        Process::listening(command.stdin(Stdio::null()), false)
    }

    /// Starts a program with this input.
    pub fn fed(command: &mut Command, input: &str) -> Process {
        let mut process = Process::listening(command.stdin(Stdio::piped()), false);
        // A client that is refused may end before it reads.
        let mut stdin = process.child.stdin.take().unwrap();
        let _ = stdin.write_all(input.as_bytes());
        process
    }

    /// Starts a program whose standard error counts as printed, too.
    pub fn merged(command: &mut Command) -> Process {
        Process::listening(command.stdin(Stdio::null()), true)
    }

    /// Starts a program whose output goes to a file.
    pub fn logged(command: &mut Command, log: &Path) -> Process {
        let log = File::create(log).unwrap();
        command.stdin(Stdio::null());
        Process::spawn(command.stdout(log.try_clone().unwrap()).stderr(log))
    }

    fn listening(command: &mut Command, is_merged: bool) -> Process {
        let mut it = Process::spawn(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
        let errors = if is_merged {
            &it.printed
        } else {
            &it.complaints
        };
        it.listeners = vec![
            listen(it.child.stdout.take().unwrap(), it.printed.clone()),
            listen(it.child.stderr.take().unwrap(), errors.clone()),
        ];
        it
    }

    fn spawn(command: &mut Command) -> Process {
        let child = command.spawn();
        let words = command.get_args().map(|word| word.to_string_lossy());
        let is_for_jvm = |word: &str| word.contains(".jar") || word.starts_with("-XX:");
        let words: Vec<_> = words.filter(|word| !is_for_jvm(word)).collect();
        Process {
            child: child.unwrap_or_else(|e| panic!("{command:?}: {e}; tests/run installs it")),
            is_traced: command.get_program() == "strace",
            name: words.join(" "),
            printed: Lines::default(),
            complaints: Lines::default(),
            listeners: Vec::new(),
        }
    }

    /// The id of the program itself, also under strace.
    pub fn pid(&self) -> u32 {
        self.traced().unwrap_or(self.child.id())
    }

    fn traced(&self) -> Option<u32> {
        let path = format!("/proc/{0}/task/{0}/children", self.child.id());
        let children = self.is_traced.then(|| fs::read_to_string(path).ok())??;
        children.split_whitespace().next()?.parse().ok()
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        send(self.pid(), signal).expect("a child to signal");
    }

    /// A number of `/proc/PID/FILE`, by the name before it.
    pub fn figure(&self, file: &str, name: &str) -> Option<u64> {
        let text = fs::read_to_string(format!("/proc/{}/{file}", self.pid())).ok()?;
        let line = text.lines().find_map(|line| line.strip_prefix(name))?;
        line.split_whitespace().next()?.parse().ok()
    }

    /// Its resident memory now.
    pub fn memory_bytes(&self) -> u64 {
        self.figure("status", "VmRSS:").expect("it runs") * 1024
    }

    /// The most resident memory that it ever had.
    pub fn peak_bytes(&self) -> u64 {
        self.figure("status", "VmHWM:").expect("it runs") * 1024
    }

    /// The CPU time that it took so far.
    pub fn cpu(&self) -> Duration {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid())).unwrap_or_default();
        // Behind the name in brackets; the 12th and 13th field are user and system ticks.
        let fields = stat.rsplit(')').next().unwrap_or_default();
        let ticks = fields.split_whitespace().skip(11).take(2);
        let ticks: u64 = ticks.filter_map(|ticks| ticks.parse::<u64>().ok()).sum();
        Duration::from_millis(ticks * 10)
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

    /// Waits until `find` sees something in the printed lines. Fails if the program ends before.
    pub fn until<T>(&mut self, what: &str, find: impl Fn(&[String]) -> Option<T>) -> T {
        eventually(what, TIMEOUT, || {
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
        self.signal(signal);
        self.wait();
        self.printed()
    }

    /// Sends SIGTERM, and gives the exit status and the time until it came.
    pub fn terminate(mut self) -> (ExitStatus, Duration) {
        let begun = Instant::now();
        self.signal(Signal::TERM);
        (self.child.wait().unwrap(), begun.elapsed())
    }

    fn wait(&mut self) -> ExitStatus {
        eventually(&format!("the end of {}", self.name), TIMEOUT, || {
            self.status()
        })
    }

    /// The exit status. With it, all output has been read.
    pub(crate) fn status(&mut self) -> Option<ExitStatus> {
        let status = self.child.try_wait().unwrap()?;
        for listener in self.listeners.drain(..) {
            listener.join().unwrap();
        }
        Some(status)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.traced().map(|pid| send(pid, Signal::KILL));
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
    Process::start(command).finish()
}

/// A command that runs a program under a wrapper, such as `ip netns exec NAME`, or under none.
pub fn under(wrapper: &[String], program: impl AsRef<OsStr>) -> Command {
    let mut words = wrapper.iter().map(OsStr::new).chain([program.as_ref()]);
    let mut command = Command::new(words.next().unwrap());
    command.args(words);
    command
}

fn send(pid: u32, signal: Signal) -> rustix::io::Result<()> {
    kill_process(Pid::from_raw(pid.cast_signed()).unwrap(), signal)
}

fn listen(from: impl Read + Send + 'static, lines: Lines) -> JoinHandle<()> {
    std::thread::spawn(move || {
        for line in BufReader::new(from).lines().map_while(Result::ok) {
            lines.lock().unwrap().push(line);
        }
    })
}
