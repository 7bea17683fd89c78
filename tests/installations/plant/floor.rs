//! The clients of the plant, which all know only the shared address, and what they have seen.

use std::fs;
use std::sync::Arc;

use firmware_client::Level;
use rustix::process::Signal;
use test_support::kafka::short_lived_jvm;
use test_support::process::Process;
use test_support::tools;

use super::gateways::SHARED;
use super::tank::Tank;
use crate::guide::{self, Guide};
use crate::machine::Machine;
use crate::owner::sees;

const PUBLISHERS: [&str; 4] = ["press1", "press2", "scanner", "planner"];

pub struct Floor {
    /// Whether the oven was hot, for each change of its temperature.
    pub oven: Vec<bool>,
    /// The commands for the valve of the first tank.
    pub valve: Vec<String>,
    pub tanks: [Tank; 2],
    /// `floor.py`.
    clients: Process,
    workers: [Process; 2],
    connect: Option<Process>,
    server: Machine,
    guide: Arc<Guide>,
}

impl Floor {
    /// Starts all clients but Connect. `keys` are those of the tanks.
    pub fn start(guide: &Arc<Guide>, mut server: Machine, keys: [&str; 2]) -> Floor {
        install_programs(guide, &server);
        server.follow("> ca.crt");
        let workers = ["worker-1", "worker-2"].map(|name| {
            let command = guide.block("sh", "worker.py").replace("worker-1", name);
            let mut worker = Process::start(&mut server.shell(&format!("exec env {command}")));
            worker.until("the worker is ready", |lines| lines.first().map(drop));
            worker
        });
        let script = super::script("floor.py");
        let command = guide.filled(&format!("exec python3 {script} {SHARED} SENSOR_PASSWORD"));
        let mut clients = Process::start(&mut server.shell(&command));
        for line in ["fan subscribed", "panel subscribed"] {
            clients.until(line, |lines| lines.iter().position(|it| it == line));
        }
        Floor {
            oven: Vec::new(),
            valve: Vec::new(),
            tanks: [
                Tank::start("tank-1", keys[0], Level::Disk),
                Tank::start("tank-2", keys[1], Level::Central),
            ],
            clients,
            workers,
            connect: None,
            server,
            guide: guide.clone(),
        }
    }

    pub fn start_connect(&mut self) {
        let command = self.guide.block("sh", "connect-standalone.sh");
        let mut shell = self.server.shell(&format!("exec {command}"));
        self.connect = Some(Process::merged(&mut shell));
    }

    /// Lets the oven cross its threshold, and waits until the fan and the panel have heard of it.
    pub fn turn_oven(&mut self) {
        let is_hot = self.oven.last() != Some(&true);
        self.oven.push(is_hot);
        let command = self.guide.block("sh", "plant/oven/temp");
        let command = command.replace(":85}", if is_hot { ":85}" } else { ":70}" });
        // The oven gives up on a gateway that does not answer, and tries again.
        sees("the oven's reading is acknowledged", || {
            let mut shell = self.server.shell(&format!("timeout 8 {command}"));
            let output = shell.output().unwrap();
            let is_acknowledged = output.status.success();
            is_acknowledged.then_some(()).ok_or(format!("{output:?}"))
        });
        self.assert_fan_and_panel_follow();
    }

    /// The payloads that the changes of the oven call for.
    pub fn expected(&self, hot: &str, cool: &str) -> Vec<String> {
        let payload = |is_hot: &bool| if *is_hot { hot } else { cool }.to_owned();
        self.oven.iter().map(payload).collect()
    }

    pub fn assert_fan_and_panel_follow(&self) {
        for (name, hot, cool) in [("fan", "ON", "OFF"), ("panel", "true", "false")] {
            let expected = self.expected(hot, cool);
            let got = sees(name, || {
                let mut got = self.said(name, "got");
                // At QoS 1, a message can come twice in a row.
                got.dedup();
                match got.len() >= expected.len() {
                    true => Ok(got),
                    false => Err(format!("it has only {got:?} of {expected:?}")),
                }
            });
            assert_eq!(got, expected, "{name}");
            assert!(self.said(name, "lost").is_empty(), "the session of {name}");
        }
    }

    /// Gives the first tank a new command.
    pub fn set_valve(&mut self) {
        let payload = format!(r#"{{"percent":{}}}"#, self.valve.len());
        let command = self.guide.block("sh", "dev/tank-1/valve");
        let command = command.replace(r#"{"percent":50}"#, &payload);
        self.server.run(&command);
        self.valve.push(payload);
    }

    /// Waits until each client has got something done since this call.
    pub fn wait_for_progress(&self) {
        let before = self.progress();
        sees("all clients go on", || {
            let now = self.progress();
            let pairs = now.iter().zip(&before);
            let idle = Vec::from_iter(pairs.filter(|(now, before)| now == before).map(|it| it.0));
            idle.is_empty().then_some(()).ok_or(format!("{idle:?}"))
        });
    }

    fn progress(&self) -> Vec<(&str, usize)> {
        let mut counts = Vec::from(PUBLISHERS.map(|it| (it, self.said(it, "acked").len())));
        for tank in &self.tanks {
            counts.push(("a tank", tank.diary().acknowledged));
        }
        for worker in &self.workers {
            counts.push(("a worker", worker.printed().len()));
        }
        if self.connect.is_some() {
            counts.push(("Connect", self.sunk().len()));
        }
        counts
    }

    /// Stops all that publish, once their messages are acknowledged.
    pub fn stop_publishing(&mut self) {
        self.clients.signal(Signal::USR1);
        self.tanks.iter().for_each(Tank::stop);
        for name in PUBLISHERS {
            let line = format!("{name} stopped");
            let find = |lines: &[String]| lines.iter().position(|it| *it == line);
            self.clients.until(&line, find);
        }
    }

    /// What follows these two words in the lines of `floor.py`.
    pub fn said(&self, client: &str, verb: &str) -> Vec<String> {
        let start = format!("{client} {verb} ");
        let lines = self.clients.printed();
        let rests = lines.iter().filter_map(|it| it.strip_prefix(&start));
        rests.map(str::to_owned).collect()
    }

    /// The lines in which a worker says that it has done a job.
    pub fn done_jobs(&self) -> Vec<String> {
        let lines = self.workers.iter().flat_map(Process::printed);
        lines.filter(|it| it.starts_with("done ")).collect()
    }

    /// The lines that the sink of Connect has written.
    pub fn sunk(&self) -> Vec<String> {
        let text = fs::read_to_string(self.server.path("/home/readings.txt"));
        let text = text.unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }
}

/// Gives the server paho-mqtt, the example worker, and Kafka's script for Connect.
fn install_programs(guide: &Guide, server: &Machine) {
    let python = format!("#!/bin/sh\nexec {:?} \"$@\"\n", tools::python());
    server.add_program("python3", &python);
    fs::create_dir_all(server.path("/home/examples")).unwrap();
    let worker = guide::read("examples/worker.py");
    fs::write(server.path("/home/examples/worker.py"), worker).unwrap();

    let plugins = tools::installed("java").display().to_string();
    let jars = tools::installed("kafka-4.4.0").display().to_string();
    let script = format!(
        "#!/bin/sh\nexec {:?} -Xmx256m -Dorg.slf4j.simpleLogger.defaultLogLevel=warn \
         -cp \"$(echo {plugins}/slf4j-simple-*.jar):{jars}/*\" \
         org.apache.kafka.connect.cli.ConnectStandalone \"$@\"\n",
        short_lived_jvm()
    );
    server.add_program("connect-standalone.sh", &script);
    guide.replace("/opt/kafka/bin/", "");
    guide.replace("/opt/kafka/libs", &plugins);
}
