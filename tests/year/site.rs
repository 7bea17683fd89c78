//! The machines of the site: their clocks, cards and files, and what an operator does to them.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fastrand::Rng;
use rustix::process::Signal;
use serde_json::Value;
use test_support::clock::{Clocks, DAY, HOUR};
use test_support::gateway::{Gateway, Setup, ask_on, get, program};
use test_support::gateways::{Referee, found, invite};
use test_support::presence::PRESENCE;
use test_support::process::Process;
use test_support::secret_file;
use test_support::settle::{self, View, settle};

use crate::cable::Cable;
use crate::streams::{CONTROL, Reader};
use crate::{greenhouse, meter, oven, queue};

/// `storage.bytes_max` of one gateway. The others have up to four times as much.
pub const LOG_BYTES_MAX: usize = 24 << 20;

const COMMANDS: &str = "[central.commands]\nallow = ['dev/+/set']\n";

/// Lines of each gateway's log that a failure shows.
const LAST_LINES: usize = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Single = 1,
    Pair = 2,
    Three = 3,
}

/// The part of the configuration that changes in the course of a year.
#[derive(Clone, Copy)]
pub struct Settings {
    /// The servers of Kafka, MQTT, the archive and the webhook.
    pub servers: [SocketAddr; 4],
    /// Whether a limit of each uplink and of the rule is one above its default.
    pub is_varied: bool,
}

pub struct Site {
    folder: PathBuf,
    pub machines: Vec<Machine>,
    pub referee: Option<RefereeMachine>,
    pub settings: Settings,
    cards: usize,
}

pub struct RefereeMachine {
    address: String,
    data: PathBuf,
    clocks: Clocks,
    process: Option<Referee>,
}

pub struct Machine {
    pub name: String,
    host: String,
    data: PathBuf,
    file: PathBuf,
    log_bytes_max: usize,
    /// The uplink that is left out when its file is written.
    pub missing_uplink: Option<Reader>,
    pub clocks: Clocks,
    pub cable: Cable,
    pub has_power: bool,
    gateway: Option<Gateway>,
    /// The output of the gateways that have ended.
    said: Vec<String>,
}

impl Site {
    /// Starts the machines, whose uptimes and cards differ, and makes a site of them.
    pub fn found(shape: Shape, folder: &Path, settings: Settings, rng: &mut Rng) -> Site {
        // As in `Network`, each site has loopback addresses of its own, where all ports are free.
        let network = format!("127.{}.{}", fastrand::u8(1..), fastrand::u8(..));
        let mut months = [0, 3, 7, 14];
        rng.shuffle(&mut months);
        let clocks = |name: &str, place: usize| {
            let uptime = 30 * DAY * months[place] + HOUR;
            Clocks::up_for(&folder.join(format!("{name}.clocks")), uptime)
        };
        let mut referee = (shape == Shape::Pair).then(|| RefereeMachine {
            address: format!("{network}.9:4883"),
            data: folder.join("referee"),
            clocks: clocks("referee", 0),
            process: None,
        });
        referee.iter_mut().for_each(RefereeMachine::start);
        let mut limits = vec![LOG_BYTES_MAX];
        limits.resize_with(shape as usize, || LOG_BYTES_MAX / 2 * rng.usize(3..=8));
        rng.shuffle(&mut limits);
        let machine = |number: usize| {
            let name = format!("gw{number}");
            Machine {
                host: format!("{network}.{number}"),
                data: folder.join(&name),
                file: folder.join(format!("{name}.toml")),
                log_bytes_max: limits[number - 1],
                missing_uplink: None,
                clocks: clocks(&name, number),
                cable: Cable {
                    marker: folder.join(format!("{name}.unplugged")),
                },
                has_power: true,
                gateway: None,
                said: Vec::new(),
                name,
            }
        };
        let mut site = Site {
            folder: folder.to_owned(),
            machines: (1..=shape as usize).map(machine).collect(),
            referee,
            settings,
            cards: 0,
        };
        // No command is sent before the gateways have joined.
        site.write_files(settings);
        site.machines.iter_mut().for_each(Machine::start);
        found(site.running().map(Machine::gateway));
        let view = |machine: &Machine| machine.members().unwrap_or_default();
        settle(|| site.machines.iter().map(view).collect());
        site
    }

    pub fn running(&self) -> impl Iterator<Item = &Machine> {
        self.machines.iter().filter(|it| it.runs())
    }

    pub fn runs(&self) -> bool {
        self.running().next().is_some()
    }

    /// The place of the leader among the machines, if all that run agree on it.
    pub fn leader(&self) -> Result<usize, String> {
        if self.machines.len() == 1 {
            return Ok(0);
        }
        let mut names = Vec::new();
        for machine in self.running() {
            let members = machine.members()?;
            let leader = members.iter().find(|it| it["leads"] == true);
            names.push(leader.map_or(Value::Null, |it| it["name"].clone()));
        }
        let leads = |it: &Machine| it.runs() && names.iter().all(|name| *name == it.name);
        let place = self.machines.iter().position(leads);
        place.ok_or_else(|| format!("the gateways name these leaders: {names:?}"))
    }

    /// Whether a gateway other than this one leads.
    pub fn goes_on_without(&self, absent: usize) -> Result<(), String> {
        let absent = &self.machines[absent].name;
        let leads = |it: &Value| it["is_self"] == true && it["leads"] == true;
        for machine in self.running().filter(|it| it.name != *absent) {
            if machine.members()?.iter().any(leads) {
                return Ok(());
            }
        }
        Err(format!("no gateway leads in place of {absent}"))
    }

    /// Whether the site has settled, and would survive the failure of any one gateway.
    pub fn is_whole(&self) -> Result<(), String> {
        if self.machines.len() == 1 {
            return Ok(());
        }
        let views = self.machines.iter().map(Machine::members);
        let views = views.collect::<Result<Vec<View>, String>>()?;
        settle::check(&views)?;
        match views.iter().flatten().find(|it| it["may_fail"] != true) {
            Some(member) => Err(format!("the site depends on {member}")),
            None => Ok(()),
        }
    }

    /// Whether the leader's file has this uplink.
    pub fn runs_uplink(&self, uplink: Reader) -> bool {
        let has_it = |machine: &Machine| machine.has_uplink(uplink);
        self.machines.iter().all(has_it) || self.leader().is_ok_and(|at| has_it(&self.machines[at]))
    }

    /// Whether each gateway shows an alarm while the files differ, and only then.
    pub fn reports_its_files(&self) -> Result<(), String> {
        let differ = self.machines.iter().any(|it| it.missing_uplink.is_some());
        for machine in self.running() {
            let (name, alarms) = (&machine.name, &machine.status()?["alarms"]);
            let fits = |it: &Value| it["code"] == "site.config" || it["code"] == "uplink.missing";
            if alarms.as_array().unwrap().iter().any(fits) != differ {
                let state = if differ { "differ" } else { "agree" };
                return Err(format!("the files {state}, and {name} shows {alarms}"));
            }
        }
        Ok(())
    }

    /// Cuts the power of all machines at once, so that no gateway outlives another.
    pub fn black_out(&mut self) {
        self.running()
            .for_each(|it| it.gateway().signal(Signal::STOP));
        self.machines.iter_mut().for_each(Machine::cut_power);
        self.referee.iter_mut().for_each(|it| it.process = None);
    }

    pub fn pass(&self, time: Duration) {
        let referee = self.referee.iter().map(|it| &it.clocks);
        // A machine without power forgets its uptime when it boots.
        let machines = self.machines.iter().map(|it| &it.clocks);
        machines.chain(referee).for_each(|it| it.pass(time));
    }

    /// Gives the gateway that does not run a new card in another machine, as the manual says.
    pub fn change_card(&mut self, uptime: Duration) {
        self.cards += 1;
        let token = self
            .running()
            .next()
            .map(|it| invite(it.gateway(), &it.name));
        let machine = self.machines.iter_mut().find(|it| !it.runs()).unwrap();
        let card = self.folder.join(format!("card{}", self.cards));
        let old_card = std::mem::replace(&mut machine.data, card);
        machine.clocks.boot(uptime);
        machine.has_power = true;
        if let Some(token) = token {
            // A spare gateway gets its commands only after it has joined.
            let text = fs::read_to_string(&machine.file).unwrap();
            fs::write(&machine.file, text.replace(COMMANDS, "")).unwrap();
            machine.start();
            let join = ["site", "join", &token, "--replaces", &machine.name];
            let mut joining =
                Process::merged(program().args(join).arg("--data").arg(&machine.data));
            // Central is the referee of three gateways, so the vote waits for the uplink.
            let has_joined =
                |line: &String| line.contains("member of") || line.contains("its vote");
            joining.until("the join", |lines| {
                lines.iter().any(has_joined).then_some(())
            });
            fs::write(&machine.file, text).unwrap();
            machine.gateway().command("reload");
        } else {
            let backup = self.folder.join("backup.ebk");
            let (backup, file) = (backup.to_str().unwrap(), machine.file.to_str().unwrap());
            ask_on(&old_card, &["backup", backup, "--config", file]);
            ask_on(&machine.data, &["restore", backup, "--config", file]);
            fs::remove_file(backup).unwrap();
            machine.start();
        }
        fs::remove_dir_all(old_card).unwrap();
    }

    /// Writes these settings into the file of each gateway, and runs a command at each.
    pub fn configure(&self, settings: Settings, command: &str) {
        self.write_files(settings);
        self.command(command);
    }

    /// Writes and reloads the files after an uplink was taken out or put back. If central is the
    /// referee, it stays that until a restart, for which `reload` has the exit code 1.
    pub fn reload_uplinks(&self) {
        self.write_files(self.settings);
        for machine in self.running() {
            let out = machine.gateway().run(&["reload"]);
            let is_pending = self.referee.is_none() && !machine.has_uplink(Reader::Central);
            assert_eq!(out.status.code(), Some(is_pending.into()), "{out:?}");
        }
    }

    pub fn command(&self, line: &str) {
        for machine in self.running() {
            machine.gateway().command(line);
        }
    }

    fn write_files(&self, settings: Settings) {
        let [kafka, mqtt, bucket, webhook] = settings.servers;
        let key = "[default]\naws_access_key_id = made\naws_secret_access_key = up";
        let key = secret_file(&self.folder.join("aws.credentials"), key);
        let topics = "topics = ['mqtt', 'pictures', 'notices', 'changes']";
        let referee = self.referee.as_ref();
        let referee = referee.map_or("auto", |it| &it.address);
        let varied = |line| if settings.is_varied { line } else { "" };
        let interval = varied("status_interval_s = 301");
        let keys = varied("keys_max = 10_001");
        let rate = varied("link_gb_per_month_max = 1000");
        let uplinks = [
            format!("[central]\nbootstrap = ['{kafka}']\n{interval}\n{COMMANDS}"),
            format!(
                "[[uplink]]\nname = 'cloud'\nmqtt = 'mqtt://{mqtt}'\n{interval}\n\
                 [[uplink.out]]\nremote_prefix = 'north/'\n"
            ),
            format!(
                "[[uplink]]\nname = 'lake'\ns3 = 'http://{bucket}/plants'\n{topics}\n{rate}\n\
                 aws_credentials_file = {key:?}\n"
            ),
            format!("[[uplink]]\nname = 'hook'\nhttp = 'http://{webhook}/'\n{topics}\n{rate}\n"),
        ];
        for machine in &self.machines {
            let (host, bytes_max) = (&machine.host, machine.log_bytes_max);
            let mut text = format!(
                "[site]\nname = 'north'\nlisten = '{host}:4883'\nreferee = '{referee}'\n\
                 [storage]\nbytes_max = {bytes_max}\nslice_bytes = '1MiB'\n\
                 [mqtt]\n{PRESENCE}presence_delay_s = 0\n\
                 [[mqtt.listener]]\naddress = '{host}:1883'\n\
                 [[kafka.listener]]\naddress = '{host}:9092'\n\
                 [admin]\nhttp = '{host}:9883'\n\
                 [[route]]\nfilter = 'camera/#'\ntopic = 'pictures'\n\
                 [[route]]\nfilter = 'notices/#'\ntopic = 'notices'\n\
                 [[route]]\nfilter = 'raw/#'\ntopic = 'raw'\nforward = false\n\
                 [[route]]\nfilter = 'presence/#'\ntopic = 'presence'\nforward = false\n\
                 [[route]]\nfilter = '{CONTROL}/#'\ntopic = '{CONTROL}'\nforward = false\n\
                 [[rule]]\nname = 'changes'\nfrom = 'raw'\nto = 'changes'\n{keys}\n\
                 deadband = {{ 'payload.value' = 0.5 }}\n"
            );
            for (uplink, section) in Reader::UPLINKS.into_iter().zip(&uplinks) {
                if machine.has_uplink(uplink) {
                    text += section;
                }
            }
            text.extend([
                meter::CONFIG,
                queue::CONFIG,
                oven::CONFIG,
                greenhouse::CONFIG,
            ]);
            fs::write(&machine.file, text).unwrap();
        }
    }
}

impl RefereeMachine {
    pub fn boot(&mut self) {
        self.clocks.reboot_after(Duration::ZERO);
        self.start();
    }

    fn start(&mut self) {
        let mut program = program();
        program.envs(self.clocks.environment());
        self.process = Some(Referee::start(program, &self.address, &self.data));
    }
}

impl Machine {
    pub fn has_uplink(&self, uplink: Reader) -> bool {
        self.missing_uplink != Some(uplink)
    }

    pub fn runs(&self) -> bool {
        self.gateway.is_some()
    }

    pub fn start(&mut self) {
        if !std::mem::replace(&mut self.has_power, true) {
            self.clocks.reboot_after(Duration::ZERO);
        }
        let setup = Setup::on(&self.data).file(&self.file);
        let setup = self.cable.attach(setup).clock(&self.clocks);
        // The package starts it so.
        self.gateway = Some(setup.args(&["--last-good"]).start());
    }

    pub fn stop(&mut self) {
        let (status, _) = self.take_gateway().stop();
        assert!(status.success(), "{} ended with {status}", self.name);
    }

    pub fn cut_power(&mut self) {
        self.take_gateway().kill9();
        self.has_power = false;
    }

    /// Has an uplink send its messages without waiting for more. The command is not waited for.
    pub fn flush(&self, uplink: &str) -> Process {
        Process::start(
            program()
                .args(["uplink", "flush", uplink, "--data"])
                .arg(&self.data),
        )
    }

    pub fn mqtt(&self) -> SocketAddr {
        self.address(1883)
    }

    pub fn kafka(&self) -> SocketAddr {
        self.address(9092)
    }

    pub fn status(&self) -> Result<Value, String> {
        let failed = |error: String| format!("{} has no status: {error}", self.name);
        let (_, body) = get(self.address(9883), "/status").map_err(|it| failed(it.to_string()))?;
        serde_json::from_str(&body).map_err(|_| failed(body))
    }

    pub fn gateway(&self) -> &Gateway {
        self.gateway.as_ref().expect("a gateway that runs")
    }

    /// The end of its log, and its status.
    pub fn last_words(&self) -> String {
        let mut lines = self.said.clone();
        lines.extend(self.gateway.iter().flat_map(Gateway::said));
        let lines = lines[lines.len().saturating_sub(LAST_LINES)..].join("\n");
        let status = self.status().map_or_else(|why| why, |it| it.to_string());
        let (name, mib) = (&self.name, self.log_bytes_max >> 20);
        format!("{name}, with a log of {mib} MiB, said:\n{lines}\n{status}")
    }

    fn members(&self) -> Result<Vec<Value>, String> {
        let members = self.status()?["members"].as_array().cloned();
        Ok(members.unwrap_or_default())
    }

    fn take_gateway(&mut self) -> Gateway {
        let gateway = self.gateway.take().expect("a gateway that runs");
        gateway.assert_no_panic();
        self.said.extend(gateway.said());
        gateway
    }

    fn address(&self, port: u16) -> SocketAddr {
        format!("{}:{port}", self.host).parse().unwrap()
    }
}
