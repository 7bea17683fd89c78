//! A real gateway in its own process: started on a folder, asked, stopped, killed.
//!
//! Ports are 0 unless a test names them; the real ones are read from the door lines.
//! Leaves what clients say to [`super::mqtt`]. Used by every system test and by the benchmarks.

use std::fs::{OpenOptions, Permissions};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Deref;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output, Stdio};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use super::clock::Clocks;
use super::mqtt::{Client, Hello, SOON};
use super::process::{Process, under};
use super::shim::Shim;

/// How long a start may take before a test gives up.
const START_MAX: Duration = Duration::from_secs(30);

/// How a gateway is to be started.
#[derive(Clone, Default)]
pub struct Setup {
    dir: PathBuf,
    /// Another build than the one that is tested.
    pub program: Option<PathBuf>,
    config: String,
    /// Whether the configuration names the addresses for clients.
    has_listeners: bool,
    /// Whether the doors for clients are at their customary ports.
    has_usual_ports: bool,
    /// Whether the test has a file of its own, which names all addresses.
    has_file: bool,
    args: Vec<String>,
    env: Vec<(String, String)>,
    wrapper: Vec<String>,
    /// The folder of [`Setup::fresh`], which its gateways share.
    scratch: Option<Arc<TempDir>>,
}

/// A running gateway. Dropped, it is killed.
pub struct Gateway {
    process: Process,
    dir: PathBuf,
    mqtt: SocketAddr,
    http: Option<SocketAddr>,
    started_in: Duration,
    _scratch: Option<Arc<TempDir>>,
}

/// A start that ended by itself.
#[derive(Debug)]
pub struct Ended {
    pub status: ExitStatus,
    pub said: Vec<String>,
}

impl Setup {
    /// A gateway on `dir` with the defaults.
    pub fn on(dir: &Path) -> Setup {
        Setup {
            dir: dir.to_path_buf(),
            ..Setup::default()
        }
    }

    /// The same on a new folder, which lasts as long as this value or a gateway that it started.
    pub fn fresh() -> Setup {
        let scratch = Arc::new(super::scratch());
        let mut setup = Setup::on(scratch.path());
        setup.scratch = Some(scratch);
        setup
    }

    /// Adds lines to its configuration file.
    pub fn config(mut self, toml: &str) -> Setup {
        self.config.push_str(toml);
        self.config.push('\n');
        self
    }

    /// Adds lines with the doors for clients, which the flag `--mqtt` would replace.
    pub fn listeners(mut self, toml: &str) -> Setup {
        self.has_listeners = true;
        self.config(toml)
    }

    /// Leaves the doors for clients at their defaults: for a gateway with a network of its own.
    pub fn usual_ports(mut self) -> Setup {
        self.has_usual_ports = true;
        self
    }

    /// Gives it a file that the test may change, and no flag that would win over that.
    pub fn file(mut self, file: &Path) -> Setup {
        self.has_file = true;
        self.usual_ports()
            .args(&["--config", file.to_str().expect("a path")])
    }

    /// Adds flags of `serve`.
    pub fn args(mut self, args: &[&str]) -> Setup {
        self.args.extend(args.iter().map(|a| (*a).to_owned()));
        self
    }

    /// Forwards to this cluster.
    pub fn central(self, address: &str) -> Setup {
        self.args(&["--central", address])
    }

    /// Gives it a variable of the environment.
    pub fn env(mut self, name: &str, value: &str) -> Setup {
        self.env.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Keeps its first MQTT and Kafka listeners open to this machine, although it has users.
    pub fn local_anonymous(self) -> Setup {
        self.env("EDGE_BROKER_MQTT__LISTENER__ALLOW_ANONYMOUS", "loopback")
            .env("EDGE_BROKER_KAFKA__LISTENER__ALLOW_ANONYMOUS", "loopback")
    }

    /// Lets it act as an earlier version, whose newest format level is one lower.
    pub fn one_level_less(self) -> Setup {
        self.env("EDGE_BROKER_ONE_LEVEL_LESS", "1")
    }

    /// Lets it act as the version whose newest format level is this one.
    pub fn at_level(self, level: u8) -> Setup {
        let less = edge_site::Level::NEWEST.0 - level;
        self.env("EDGE_BROKER_ONE_LEVEL_LESS", &less.to_string())
    }

    /// Loads the shim into it.
    pub fn shim(self, shim: &Shim) -> Setup {
        self.preload(shim.environment(), |others, this| {
            format!("{others}:{this}")
        })
    }

    /// Runs it on a machine with clocks of its own.
    pub fn clock(self, clock: &Clocks) -> Setup {
        // It comes first, because it passes on the files that it does not open itself.
        self.preload(clock.environment(), |others, this| {
            format!("{this}:{others}")
        })
    }

    /// Adds the environment of a preload library; there may be several.
    fn preload(
        mut self,
        environment: Vec<(String, String)>,
        join: fn(&str, &str) -> String,
    ) -> Setup {
        for (name, value) in environment {
            let mut before = self.env.iter_mut();
            match before.find(|(known, _)| *known == name && name == "LD_PRELOAD") {
                Some((_, libraries)) => *libraries = join(libraries, &value),
                None => self.env.push((name, value)),
            }
        }
        self
    }

    /// Runs it under another program (`strace …`).
    pub fn under(mut self, wrapper: &[impl AsRef<str>]) -> Setup {
        self.wrapper = wrapper.iter().map(|a| a.as_ref().to_owned()).collect();
        self
    }

    /// Runs it under `ulimit -d`, so that an allocation beyond the limit ends the process.
    pub fn memory_limit(self, bytes: u64) -> Setup {
        let script = format!("ulimit -d {} && exec \"$@\"", bytes / 1024);
        self.under(&["sh", "-c", &script, "sh"])
    }

    /// Starts it and waits until it is ready.
    pub fn start(&self) -> Gateway {
        match self.try_start() {
            Ok(gateway) => gateway,
            Err(ended) => panic!("the gateway did not start: {ended:#?}"),
        }
    }

    /// Starts it and waits until it is ready or ends.
    pub fn try_start(&self) -> Result<Gateway, Ended> {
        let begun = Instant::now();
        let mut process = self.spawn();
        let mqtt = loop {
            if let Some(address) = ready(&process.printed()) {
                break address;
            }
            if let Some(status) = process.status() {
                let said = process.printed();
                return Err(Ended { status, said });
            }
            assert!(
                begun.elapsed() <= START_MAX,
                "not ready after {START_MAX:?}"
            );
            std::thread::sleep(Duration::from_millis(2));
        };
        Ok(Gateway {
            mqtt,
            // Released programs call that line `http`.
            http: ["dashboard", "http"]
                .iter()
                .find_map(|name| door(&process.printed(), name)),
            process,
            dir: self.dir.clone(),
            started_in: begun.elapsed(),
            _scratch: self.scratch.clone(),
        })
    }

    /// Starts it and does not wait.
    pub fn spawn(&self) -> Process {
        let mut command = match &self.program {
            Some(program) => under(&self.wrapper, program),
            None => program_under(&self.wrapper),
        };
        command.arg("serve").arg("--data").arg(&self.dir);
        if !self.has_usual_ports && !self.has_listeners {
            command.args(["--mqtt", "127.0.0.1:0"]);
        }
        let names = |flag: &str| self.args.iter().any(|arg| arg == flag);
        if !self.has_usual_ports && !names("--kafka") && !self.config.contains("kafka.listener") {
            command.args(["--kafka", "127.0.0.1:0"]);
        }
        if !names("--admin") && !self.has_file {
            command.args(["--admin", "127.0.0.1:0"]);
        }
        command.args(&self.args);
        if !self.config.is_empty() {
            command.arg("--config").arg(config_file(&self.config));
        }
        command.env_remove("EDGE_BROKER_CONFIG");
        if is_in_memory(&self.dir) && self.knows(ALLOW_VOLATILE) {
            command.env(ALLOW_VOLATILE, "true");
        }
        Process::merged(command.envs(self.env.iter().cloned()))
    }

    /// Whether its program, which may be an older one, has the key of a variable that takes `true`.
    fn knows(&self, variable: &str) -> bool {
        let mut check = match &self.program {
            Some(other) => Command::new(other),
            None if std::env::var_os("EDGE_BROKER_PROGRAM").is_some() => program(),
            None => return true,
        };
        check
            .args(["check-config", "/dev/null"])
            .env(variable, "true");
        output_within(check, COMMAND_MAX).status.success()
    }
}

/// Tests put folders into memory on purpose.
const ALLOW_VOLATILE: &str = "EDGE_BROKER_STORAGE__ALLOW_VOLATILE";

fn is_in_memory(dir: &Path) -> bool {
    const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;
    let nearest = dir.ancestors().find_map(|it| rustix::fs::statfs(it).ok());
    nearest.is_some_and(|it| it.f_type == TMPFS_MAGIC)
}

/// The program that is tested: cargo's, or the one that `EDGE_BROKER_PROGRAM` names, with its
/// emulator: `qemu-aarch64 /…/target/cross/package/aarch64/edge-broker`.
pub fn program() -> Command {
    program_under(&[])
}

/// The same under another program, such as `ip netns exec NAME`.
pub fn program_under(wrapper: &[String]) -> Command {
    let Ok(named) = std::env::var("EDGE_BROKER_PROGRAM") else {
        return under(wrapper, super::profile_folder().join("edge-broker"));
    };
    let mut words = named.split_whitespace();
    let mut command = under(wrapper, words.next().expect("a program"));
    command.args(words);
    command
}

/// A file with this text, outside the data folder; the same text is the same file.
fn config_file(text: &str) -> PathBuf {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    let file = super::scratch_root().join(format!("config-{:x}.toml", hasher.finish()));
    // Another test's gateway may be reading it, and must not find it empty.
    let next = tempfile::NamedTempFile::new_in(super::scratch_root()).expect("a file");
    let next = next.into_temp_path();
    std::fs::write(&next, text).expect("a configuration file");
    std::fs::set_permissions(&next, Permissions::from_mode(0o644)).expect("its mode");
    next.persist(&file).expect("its name");
    file
}

/// The MQTT door, once the gateway says that it is ready.
fn ready(said: &[String]) -> Option<SocketAddr> {
    said.iter()
        .any(|line| line.contains("ready in"))
        .then(|| door(said, "mqtt"))?
}

/// The first address on the line of a door.
fn door(said: &[String], name: &str) -> Option<SocketAddr> {
    let mut lines = said
        .iter()
        .filter(|line| line.split_whitespace().any(|word| word == name));
    lines.find_map(|line| bound_address(line))
}

/// The first address in a text, or the wildcard that it stands for.
fn bound_address(text: &str) -> Option<SocketAddr> {
    let text = text.split_once("(bound to ").map_or(text, |it| it.1);
    text.split([' ', '/', ',', ')'])
        .find_map(|word| word.parse().ok())
}

impl Gateway {
    /// A gateway on `dir` with the defaults.
    pub fn start(dir: &Path) -> Gateway {
        Setup::on(dir).start()
    }

    /// The same on a new folder, which goes away with the gateway.
    pub fn fresh() -> Gateway {
        Setup::fresh().start()
    }

    /// Connects an MQTT client, and insists that it is accepted.
    pub fn connect(&self, hello: &Hello) -> Client {
        Client::connect(self.mqtt, hello)
    }

    /// Publishes each payload once the one before has its PUBACK, and then closes the socket.
    pub fn publish_each(
        &self,
        hello: &Hello,
        topic: &str,
        payloads: impl IntoIterator<Item = String>,
    ) {
        let mut client = self.connect(hello);
        for payload in payloads {
            client.publish_acked(topic, payload.as_bytes());
        }
    }

    /// Connects an MQTT client that subscribes to one filter.
    pub fn subscriber(&self, hello: &Hello, filter: &str, qos: u8) -> Client {
        let mut client = self.connect(hello);
        client.subscribe(&[(filter, qos)]);
        client
    }

    /// Connects a Kafka client.
    pub fn kafka(&self) -> super::raw_kafka::Client {
        super::raw_kafka::Client::connect(self.kafka_address())
    }

    /// The address of one of the listeners with a scheme, such as `mqtts`, counted from 0.
    pub fn listener(&self, scheme: &str, nth: usize) -> SocketAddr {
        let said = self.said();
        let start = format!(" {scheme}://");
        let mut urls = said.iter().filter_map(|line| line.split_once(&start));
        bound_address(urls.nth(nth).expect("the line of the door").1).expect("an address")
    }

    /// The address for MQTT clients.
    pub fn mqtt(&self) -> SocketAddr {
        self.mqtt
    }

    /// The address of /health, /ready, /metrics and /status.
    pub fn http(&self) -> SocketAddr {
        self.http.expect("the line of the http door")
    }

    /// The address for devices with `firmware-client`.
    pub fn device(&self) -> SocketAddr {
        door(&self.said(), "devices").expect("the line of the device door")
    }

    /// The address for Kafka clients. A gateway that joins a site starts again, on another port.
    pub fn kafka_address(&self) -> SocketAddr {
        let said = self.said();
        let last_start = said.iter().rposition(|line| line.starts_with("kafka "));
        door(&said[last_start.unwrap_or(0)..], "kafka").expect("the line of the kafka door")
    }

    /// From the start of the process to its `ready` line.
    pub fn started_in(&self) -> Duration {
        self.started_in
    }

    /// Everything it has said so far.
    pub fn said(&self) -> Vec<String> {
        self.process.printed()
    }

    /// Waits until it has said a line with these words.
    pub fn wait_for_line(&self, words: &str, time: Duration) {
        let has_words = |line: &String| line.contains(words);
        super::wait_until(words, time, || self.said().iter().any(has_words));
    }

    /// Fails if it has said that anything panicked.
    pub fn assert_no_panic(&self) {
        let said = self.said().join("\n");
        assert!(!said.contains("panicked"), "{said}");
    }

    /// True while the process lives.
    pub fn is_running(&mut self) -> bool {
        !self.process.has_ended()
    }

    /// Kills it with SIGKILL and waits for its end.
    pub fn kill9(self) {
        drop(self);
    }

    /// Waits for its end (by a kill point) and says whether SIGKILL was the cause.
    pub fn was_killed_within(&mut self, time: Duration) -> bool {
        let until = Instant::now() + time;
        while Instant::now() < until {
            if let Some(status) = self.process.child.try_wait().expect("a child") {
                return status.signal() == Some(9);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        false
    }

    /// Sends SIGTERM and gives the exit status and the time it took.
    pub fn stop(self) -> (ExitStatus, Duration) {
        self.process.terminate()
    }

    /// Waits for its end, whoever caused it.
    pub fn wait(mut self) -> ExitStatus {
        self.process.child.wait().expect("a child that ends")
    }

    /// Runs a command of the program against this gateway.
    pub fn run(&self, args: &[&str]) -> Output {
        command_on(&self.dir, args)
    }

    /// The same; insists on success and gives what it printed.
    pub fn ask(&self, args: &[&str]) -> String {
        ask_on(&self.dir, args)
    }

    /// The same for a command whose words have no spaces. `''` is an empty word.
    pub fn command(&self, line: &str) -> String {
        let words = line.split_whitespace();
        self.ask(&Vec::from_iter(words.map(|word| word.trim_matches('\''))))
    }

    /// The answer of such a command with `--json`.
    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.command(&format!("{line} --json"))).expect(line)
    }

    /// Runs a command that has to fail, and gives its error.
    #[track_caller]
    pub fn refusal(&self, args: &[&str]) -> String {
        let out = self.run(args);
        assert!(!out.status.success(), "{args:?}: {out:?}");
        String::from_utf8(out.stderr).unwrap()
    }

    /// Adds a user with these flags of `user add`, and gives its password.
    pub fn add_user(&self, name: &str, rights: &str) -> String {
        let added = self.json(&format!("user add {name} {rights}"));
        added["password"].as_str().unwrap().to_owned()
    }

    /// An alarm as `status --json` has it, if it is raised.
    pub fn alarm(&self, code: &str) -> Option<Value> {
        let status = self.status();
        let mut alarms = status["alarms"].as_array().unwrap().iter();
        alarms.find(|alarm| alarm["code"] == code).cloned()
    }

    /// Waits until its ledger has so many messages under a cause.
    pub fn expect_counted(&self, cause: &str, count: u64) {
        super::eventually(&format!("{count} of {cause}"), SOON, || {
            let status = self.status();
            let entries = status["ledger"]["entries"].as_array()?.iter();
            let of_cause = entries.filter(|entry| entry["cause"] == cause);
            let counted: u64 = of_cause.filter_map(|entry| entry["count"].as_u64()).sum();
            (counted == count).then_some(())
        });
    }

    /// Whether every rule has read all its input.
    pub fn have_rules_read_all(&self) -> bool {
        let rules = self.json("rule list");
        rules
            .as_array()
            .unwrap()
            .iter()
            .all(|it| it["waiting"] == 0)
    }

    /// `status --json`.
    pub fn status(&self) -> Value {
        let out = self.run(&["status", "--json"]);
        serde_json::from_slice(&out.stdout).unwrap_or_else(|e| {
            panic!("status --json: {e}: {out:?}");
        })
    }

    /// Every stored record of a topic, oldest first, as the gateway serves it.
    pub fn log(&self, topic: &str) -> Vec<Stored> {
        Stored::parse_all(&self.ask(&Stored::asked(topic, "--from-beginning")))
    }

    /// The same from an offset on; none while the gateway starts again.
    pub fn log_from(&self, topic: &str, offset: i64) -> Option<Vec<Stored>> {
        self.tail(topic, &format!("--offset={offset}"))
    }

    /// Every record; none while the gateway starts again.
    pub fn log_now(&self, topic: &str) -> Option<Vec<Stored>> {
        self.tail(topic, "--from-beginning")
    }

    fn tail(&self, topic: &str, from: &str) -> Option<Vec<Stored>> {
        let out = self.run(&Stored::asked(topic, from));
        let text = String::from_utf8_lossy(&out.stdout);
        out.status.success().then(|| Stored::parse_all(&text))
    }

    /// The values of all records of a topic, oldest first.
    pub fn values(&self, topic: &str) -> Vec<String> {
        self.log(topic).into_iter().map(|one| one.value).collect()
    }

    /// An HTTP GET on the read-only door: status code and body.
    pub fn get(&self, path: &str) -> (u16, String) {
        get(self.http(), path).expect("an answer of the http door")
    }
}

impl Deref for Gateway {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

/// An HTTP GET: status code and body.
pub fn get(host: SocketAddr, path: &str) -> io::Result<(u16, String)> {
    let mut stream = TcpStream::connect(host)?;
    stream.set_read_timeout(Some(COMMAND_MAX))?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    let text = io::read_to_string(stream)?;
    let code = text.split(' ').nth(1).and_then(|code| code.parse().ok());
    let body = text.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    Ok((code.ok_or(io::ErrorKind::InvalidData)?, body.to_owned()))
}

/// Runs `serve` with just these flags until it ends by itself.
pub fn serve_once(dir: &Path, args: &[&str]) -> Output {
    command_on(dir, &[&["serve"], args].concat())
}

/// Runs a command of the program against the gateway of a folder.
pub fn command_on(dir: &Path, args: &[&str]) -> Output {
    let mut command = program();
    command.args(args).arg("--data").arg(dir);
    command.env_remove("EDGE_BROKER_CONFIG");
    output_within(command, COMMAND_MAX)
}

/// The same; insists on success and gives what it printed.
pub fn ask_on(dir: &Path, args: &[&str]) -> String {
    let out = command_on(dir, args);
    let [text, errors] = [&out.stdout, &out.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(out.status.success(), "{args:?}: {text}{errors}");
    text.into_owned()
}

/// Runs a command whose input is a terminal on which somebody types a line; returns all it prints.
pub fn on_terminal(dir: &Path, args: &[&str], typed: &str) -> String {
    let (mut keyboard, port) = super::sensor::serial_line();
    let mut options = OpenOptions::new();
    let no_control = rustix::fs::OFlags::NOCTTY.bits().cast_signed();
    let terminal = options
        .read(true)
        .custom_flags(no_control)
        .open(port)
        .unwrap();
    writeln!(keyboard, "{typed}").unwrap();
    let mut command = program();
    let out = command
        .args(args)
        .arg("--data")
        .arg(dir)
        .stdin(terminal)
        .output()
        .unwrap();
    assert!(out.status.success(), "{out:?}");
    String::from_utf8([out.stderr, out.stdout].concat()).unwrap()
}

/// Makes the certificates of a gateway and of these clients in the folder `tls` of `dir`.
pub fn make_certificates(dir: &Path, clients: &[&str]) {
    ask_on(dir, &["certificate"]);
    for name in clients {
        ask_on(dir, &["certificate", "client", name]);
    }
}

/// The lines of a listener that shows that certificate of the gateway.
pub fn certificate_lines(dir: &Path) -> String {
    let (certificate, key) = (dir.join("tls/server.crt"), dir.join("tls/server.key"));
    format!("cert_file = {certificate:?}\nkey_file = {key:?}\n")
}

/// The configuration that the program makes of one of Mosquitto.
pub fn import_mosquitto(file: &Path) -> String {
    super::tools::stdout_of(program().args(["import", "mosquitto"]).arg(file))
}

/// How long a command of the program may take before a test calls it stuck.
const COMMAND_MAX: Duration = Duration::from_secs(180);

/// The output of a program that ends in time; one that does not is killed and fails the test.
fn output_within(mut command: Command, time: Duration) -> Output {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().expect("the program's binary");
    let stdout = drain(child.stdout.take().expect("its stdout"));
    let stderr = drain(child.stderr.take().expect("its stderr"));
    let until = Instant::now() + time;
    let status = loop {
        if let Some(status) = child.try_wait().expect("a child") {
            break status;
        }
        if Instant::now() > until {
            let stacks = stacks_of_all();
            let _ = child.kill();
            panic!("stuck for {time:?}: {command:?}\n{stacks}");
        }
        std::thread::sleep(Duration::from_millis(1));
    };
    let stdout = stdout.join().expect("its stdout");
    Output {
        status,
        stdout,
        stderr: stderr.join().expect("its stderr"),
    }
}

/// Waits of every gateway and command on this machine, when a test is stuck.
///
/// Stacks where gdb is installed, else where in the kernel each thread is; and their sockets.
fn stacks_of_all() -> String {
    const ASK: &str = "for pid in $(pidof edge-broker); do
        echo \"== $pid $(tr '\\0' ' ' </proc/$pid/cmdline)\"
        gdb -p $pid -batch -ex 'thread apply all bt 30' 2>/dev/null || head /proc/$pid/task/*/wchan
        done; ss -xtp 2>/dev/null | grep edge-broker";
    let out = Command::new("sh").args(["-c", ASK]).output();
    out.map_or(String::new(), |out| {
        String::from_utf8_lossy(&out.stdout).into()
    })
}

/// Reads all that a process says, so that it never waits for us.
fn drain(mut from: impl Read + Send + 'static) -> JoinHandle<Vec<u8>> {
    std::thread::spawn(move || {
        let mut all = Vec::new();
        let _ = from.read_to_end(&mut all);
        all
    })
}

/// One record as `tail` prints it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stored {
    pub partition: u32,
    pub offset: i64,
    pub key: String,
    pub value: String,
}

impl Stored {
    fn asked<'a>(topic: &'a str, from: &'a str) -> [&'a str; 6] {
        let format = r"%p\t%o\t%k\t%s\n";
        ["tail", topic, from, "-e", "--format", format]
    }

    fn parse_all(text: &str) -> Vec<Stored> {
        text.lines().map(Stored::parse).collect()
    }

    fn parse(line: &str) -> Stored {
        let parts: Vec<&str> = line.splitn(4, '\t').collect();
        let [partition, offset, key, value] = parts[..] else {
            panic!("tail printed {line:?}")
        };
        Stored {
            partition: partition.parse().expect("a partition"),
            offset: offset.parse().expect("an offset"),
            key: key.to_owned(),
            value: value.to_owned(),
        }
    }
}
