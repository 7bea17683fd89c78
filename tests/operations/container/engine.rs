//! Runs the program as a container engine would: with the image's variables, an id as its host
//! name, mounts of its own, and an address in a network that it shares with other containers.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;
use test_support::gateway::program_under;
use test_support::lan::{CLIENTS, Lan};
use test_support::process::Process;
use test_support::scratch;

/// The container's host name.
pub const ID: &str = "0123456789ab";

const MANUAL: &str = include_str!("../../../docs/container.md");

pub struct Container {
    pub lan: Lan,
    /// The host's folder. The volume is `data` in it.
    folder: TempDir,
    /// Each has a folder of the host, its place in the container, and `ro` or `rw`.
    pub mounts: Vec<[&'static str; 3]>,
    pub variables: Vec<(String, String)>,
}

impl Container {
    pub fn new() -> Container {
        let container = Container {
            lan: Lan::new(1),
            folder: scratch(),
            mounts: Vec::new(),
            variables: Vec::new(),
        };
        fs::create_dir(container.path("data")).unwrap();
        container
    }

    pub fn with(mut self, name: &str, value: &str) -> Container {
        self.variables.push((name.into(), value.into()));
        self
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Writes a file of the host.
    pub fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
    }

    fn command(&self, line: &str) -> Command {
        let mut steps = vec![
            format!("hostname {ID}"),
            "mount -t tmpfs tmpfs /run".to_owned(),
            "mount -t tmpfs tmpfs /etc".to_owned(),
        ];
        for [source, place, mode] in &self.mounts {
            let source = self.path(source);
            let source = source.display();
            steps.push(format!("mkdir -p {source} {place}"));
            steps.push(format!("mount -o bind,{mode} {source} {place}"));
        }
        steps.push("mount -o remount,ro /etc && exec \"$@\"".to_owned());
        let mut wrapper = self.lan.at(1);
        let script = steps.join(" && ");
        wrapper
            .extend(["unshare", "--mount", "--uts", "sh", "-c", &script, "sh"].map(String::from));
        let mut command = program_under(&wrapper);
        command.args(line.split(' ')).envs(super::variables());
        command.env_remove("EDGE_BROKER_CONFIG");
        command.env("STATE_DIRECTORY", self.path("data"));
        command.env("TMPDIR", self.path("data"));
        command.env("PATH", "/usr/bin:/bin:/usr/sbin:/sbin");
        command.env("EDGE_BROKER_GOOD_AFTER_MS", "0");
        command.envs(self.variables.iter().cloned());
        command
    }

    /// Starts the image's own command, and waits until the gateway is ready.
    pub fn start(&self) -> Process {
        let mut gateway = Process::merged(&mut self.command("serve --last-good"));
        gateway.until("ready", |said| {
            said.iter().any(|it| it.contains("ready in")).then_some(())
        });
        gateway
    }

    /// Runs a command of the program. Returns whether it succeeded, and all that it printed.
    pub fn try_run(&self, line: &str) -> (bool, String) {
        outcome(&mut self.command(line))
    }

    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        let (is_ok, said) = self.try_run(line);
        assert!(is_ok, "{line}: {said}");
        said
    }

    /// Runs a shell command in another container, for which the gateway has these names.
    pub fn beside(&self, names: &str, script: &str) -> (bool, String) {
        outcome(&mut self.neighbour(names, script))
    }

    pub fn neighbour(&self, names: &str, script: &str) -> Command {
        let own = "127.0.0.1 localhost";
        self.write("hosts", &format!("{own}\n{} {names}\n", Lan::address(1)));
        let mut command = self.lan.command(CLIENTS, "unshare");
        let script = format!("mount --bind hosts /etc/hosts && {script}");
        command.args(["--mount", "sh", "-c", &script]);
        command.current_dir(self.folder.path());
        command
    }
}

fn outcome(command: &mut Command) -> (bool, String) {
    let out = command.output().unwrap();
    let said = String::from_utf8([out.stdout, out.stderr].concat()).unwrap();
    (out.status.success(), said)
}

/// The block of the manual that has these words.
pub fn block(words: &str) -> &'static str {
    let mut blocks = MANUAL.split("```").skip(1).step_by(2);
    let block = blocks.find(|it| it.contains(words)).expect(words);
    block.split_once('\n').unwrap().1
}

/// The password that `init` has printed for a user.
pub fn password_in<'a>(said: &'a str, user: &str) -> &'a str {
    let rest = said.split_once(&format!("user {user}, password "));
    rest.expect(said).1.lines().next().unwrap()
}
