//! A machine at which somebody types the commands of a guide.
//!
//! Its card is a scratch folder, into which the paths in [`MOVED`] lead. The shell begins in a
//! folder that has the guide's files in `examples/NAME`, as the repository does. `sudo` only runs
//! its command, and `systemctl` asks this module, which starts the gateway as a child of the test.
//! The group `package` tests the real service.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use serde_json::Value;
use tempfile::TempDir;
use test_support::gateway::{Gateway, Setup, program};
use test_support::process::{Process, TIMEOUT, under};
use test_support::{scratch, wait_until};

use crate::guide::Guide;

pub const CONFIG: &str = "/etc/edge-broker/edge-broker.toml";
pub const DATA: &str = "/var/lib/edge-broker";

/// The folders that each machine has for itself.
const MOVED: [&str; 4] = ["/etc/edge-broker", DATA, "/etc/keepalived", "/etc/cron.d"];

const SUDO: &str = "#!/bin/sh\n[ \"$1\" != -u ] || shift 2\nexec env \"$@\"\n";

/// It leaves its words in a file, and returns when the test has acted and removed that.
const SYSTEMCTL: &str = "#!/bin/sh\necho \"$*\" >\"$0.new\" && mv \"$0.new\" \"$0.asked\"\n\
                         while [ -e \"$0.asked\" ]; do sleep 0.05; done\n";

pub struct Machine {
    /// The service, while it runs. Taking it out and dropping it is `kill -9`.
    pub gateway: Option<Gateway>,
    /// The words before each of its programs, such as those of `Lan::at`.
    pub wrapper: Vec<String>,
    /// Variables for the service and the shell, such as those of `Clocks::environment`.
    pub environment: Vec<(String, String)>,
    /// Changes how the service is started, for example to load the shim.
    pub adjust: Box<dyn Fn(Setup) -> Setup + Send + Sync>,
    /// What `systemctl` was asked about other units, such as `restart keepalived`.
    pub other_units: Vec<String>,
    guide: Arc<Guide>,
    card: TempDir,
}

impl Machine {
    /// A machine with a new card, on which the program is installed and does not run.
    pub fn new(guide: &Arc<Guide>, wrapper: &[String]) -> Machine {
        let machine = Machine {
            gateway: None,
            wrapper: wrapper.to_vec(),
            environment: Vec::new(),
            adjust: Box::new(|setup| setup),
            other_units: Vec::new(),
            guide: guide.clone(),
            card: scratch(),
        };
        for folder in MOVED.iter().chain(&["/bin", "/home"]) {
            fs::create_dir_all(machine.path(folder)).unwrap();
        }
        machine.install(Path::new(program().get_program()));
        machine.add_program("sudo", SUDO);
        machine.add_program("systemctl", SYSTEMCTL);
        machine
    }

    /// Makes this build the machine's `edge-broker`. A service that runs keeps the old one.
    pub fn install(&self, program: &Path) {
        let link = self.path("/bin/edge-broker");
        let _ = fs::remove_file(&link);
        symlink(program, link).unwrap();
    }

    /// Puts a script at the front of the `PATH`.
    pub fn add_program(&self, name: &str, script: &str) {
        let file = self.path("/bin").join(name);
        fs::write(&file, script).unwrap();
        fs::set_permissions(file, Permissions::from_mode(0o755)).unwrap();
    }

    /// The place of one of its absolute paths. The shell begins in `/home`.
    pub fn path(&self, path: &str) -> PathBuf {
        self.card.path().join(path.trim_start_matches('/'))
    }

    /// A text whose paths lead to this machine's card.
    pub fn moved(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for folder in MOVED {
            text = text.replace(folder, self.path(folder).to_str().unwrap());
        }
        text
    }

    /// Types the guide's block of commands that has these words. Insists that each succeeds, and
    /// returns all that they printed.
    #[track_caller]
    pub fn follow(&mut self, words: &str) -> String {
        let fill = |text: &str| self.moved(&self.guide.filled(text));
        self.guide.copy_files(&self.path("/home"), &fill);
        let block = self.guide.block("sh", words);
        self.run(&block)
    }

    /// The same for commands that the guide does not print.
    #[track_caller]
    pub fn run(&mut self, script: &str) -> String {
        let mut shell = Process::merged(&mut self.shell(script));
        wait_until(script, TIMEOUT, || {
            self.answer_systemctl();
            shell.has_ended()
        });
        shell.finish().join("\n")
    }

    /// A shell for these commands, which ends at the first that fails.
    pub fn shell(&self, script: &str) -> Command {
        let mut shell = under(&self.wrapper, "bash");
        shell.args(["-e", "-o", "pipefail", "-c", &self.moved(script)]);
        shell.current_dir(self.path("/home"));
        shell.envs(self.variables());
        shell
    }

    /// What a command of the program prints with `--json`, whatever its exit code is.
    #[track_caller]
    pub fn json(&self, command: &str) -> Value {
        let mut shell = self.shell(&format!("edge-broker {command} --json"));
        let output = shell.output().unwrap();
        let answer = serde_json::from_slice(&output.stdout);
        answer.unwrap_or_else(|error| panic!("{command}: {error}: {output:?}"))
    }

    /// The running service.
    #[track_caller]
    pub fn gateway(&self) -> &Gateway {
        self.gateway.as_ref().expect("the gateway runs")
    }

    /// Starts the service as the package's unit does, unless it runs, and waits until it is ready.
    pub fn start(&mut self) {
        if self.gateway.is_some() {
            return;
        }
        let mut setup = Setup::on(&self.path(DATA)).file(&self.path(CONFIG));
        setup = setup.args(&["--last-good"]).under(&self.wrapper);
        setup.program = Some(self.path("/bin/edge-broker"));
        for (name, value) in self.variables() {
            setup = setup.env(&name, &value);
        }
        self.gateway = Some((self.adjust)(setup).start());
    }

    /// Stops the service in order, if it runs.
    pub fn stop(&mut self) {
        if let Some(gateway) = self.gateway.take() {
            gateway.assert_no_panic();
            assert!(gateway.stop().0.success(), "the gateway stops in order");
        }
    }

    fn variables(&self) -> Vec<(String, String)> {
        let place = |path: &str| self.path(path).to_str().unwrap().to_owned();
        let programs = format!("{}:{}", place("/bin"), std::env::var("PATH").unwrap());
        let mut variables = vec![
            ("PATH".to_owned(), programs),
            ("HOME".to_owned(), place("/home")),
            ("EDGE_BROKER_CONFIG".to_owned(), place(CONFIG)),
            ("STATE_DIRECTORY".to_owned(), place(DATA)),
            // The servers of a test are never behind the proxy of the machine that runs it.
            ("no_proxy".to_owned(), "*".to_owned()),
        ];
        variables.extend(self.environment.iter().cloned());
        variables
    }

    fn answer_systemctl(&mut self) {
        let file = self.path("/bin/systemctl.asked");
        let Ok(request) = fs::read_to_string(&file) else {
            return;
        };
        match Vec::from_iter(request.split_whitespace())[..] {
            ["start", "edge-broker"] | ["enable", "--now", "edge-broker"] => self.start(),
            ["stop", "edge-broker"] => self.stop(),
            ["restart", "edge-broker"] => {
                self.stop();
                self.start();
            }
            [.., "edge-broker"] => panic!("there is no stand-in for: systemctl {request}"),
            _ => self.other_units.push(request.trim().to_owned()),
        }
        fs::remove_file(file).unwrap();
    }
}
