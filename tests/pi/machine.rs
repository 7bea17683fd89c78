//! An emulated Raspberry Pi 5 with 512 MB, a USB stick, and a cable to this machine.
//!
//! A power cut loses the page cache, but tears no write. Bytes and memory can be measured here,
//! while times say nothing about a real Pi.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Once;
use std::time::Duration;

use tempfile::TempDir;
use test_support::process::Process;
use test_support::{scratch, tools, wait_until};

/// The two ends of the cable, in the network namespace that `tests/run` has made.
pub const HOST: &str = "10.0.2.2";
pub const ADDRESS: &str = "10.0.2.15";

const TIMEOUT: Duration = Duration::from_secs(400);

const HARDWARE: &str = "-M virt -cpu cortex-a76 -smp 2 -m 512 -nodefaults -display none \
    -serial file:console.log -kernel kernel -initrd initrd -device virtio-rng-pci \
    -drive file=card,format=raw,if=virtio \
    -device qemu-xhci -drive file=stick,format=raw,if=none,id=usb -device usb-storage,drive=usb \
    -netdev tap,id=lan,ifname=cable,script=no,downscript=no \
    -device virtio-net-pci,netdev=lan,romfile=";

/// Without the first two, the kernel isolates its page tables, and all takes several times longer.
/// On a busy host, the stick can take longer to appear than systemd would wait.
const KERNEL_ARGUMENTS: &str = "nokaslr mitigations=off console=ttyAMA0 net.ifnames=0 quiet \
    systemd.default_device_timeout_sec=400";

pub struct Pi {
    qemu: Option<Process>,
    folder: TempDir,
}

fn shell(folder: &Path, script: &str) -> String {
    tools::stdout_of(
        Command::new("bash")
            .args(["-ec", script])
            .current_dir(folder),
    )
}

/// A block of `docs/install.md`, counted from 1 among those of its language below a heading.
pub fn manual(heading: &str, number: u32, language: &str) -> String {
    block("install.md", heading, number, language)
}

/// The same for any page of the manual.
pub fn block(page: &str, heading: &str, number: u32, language: &str) -> String {
    let script = format!(". ./manual.sh; block {page} '{heading}' {number} {language}");
    shell(Path::new("../tests/package"), &script)
}

impl Pi {
    /// Boots from a new card. The stick has no filesystem yet.
    pub fn new() -> Pi {
        static CABLE: Once = Once::new();
        let folder = scratch();
        CABLE.call_once(|| {
            let address = format!("ip address add {HOST}/24 dev cable");
            for line in [
                "ip tuntap add cable mode tap",
                &address,
                "ip link set cable up",
            ] {
                shell(folder.path(), line);
            }
        });
        let image = tools::installed("pi");
        shell(
            folder.path(),
            &format!("cp {image:?}/* .; truncate -s 512M stick"),
        );
        let mut pi = Pi { qemu: None, folder };
        pi.boot();
        pi
    }

    pub fn boot(&mut self) {
        let mut qemu = Command::new("qemu-system-aarch64");
        qemu.args(HARDWARE.split(' '))
            .args(["-append", KERNEL_ARGUMENTS]);
        self.qemu = Some(Process::start(qemu.current_dir(self.folder.path())));
        self.until("systemctl is-active multi-user.target");
    }

    pub fn cut_power(&mut self) {
        self.qemu = None;
    }

    /// Runs a script as the user `pi`, and returns its output. Every command has to succeed.
    pub fn run(&self, script: &str) -> String {
        tools::stdout_of(&mut self.ssh(script))
    }

    /// Repeats a script until it succeeds, and returns its output.
    pub fn until(&self, script: &str) -> String {
        let mut said = Vec::new();
        wait_until(script, TIMEOUT, || {
            std::thread::sleep(Duration::from_secs(2));
            let out = self.ssh(script).output().unwrap();
            said = out.stdout;
            out.status.success()
        });
        String::from_utf8(said).unwrap()
    }

    /// Appends text to a file of root.
    pub fn append(&self, file: &str, text: &str) {
        self.run(&format!(
            "sudo mkdir -p $(dirname {file}); sudo tee -a {file} <<'END'\n{text}\nEND"
        ));
    }

    /// Copies a result of `edge-broker/package/build` into the home folder.
    pub fn upload(&self, name: &str, to: &str) {
        let built = std::env::var_os("EDGE_PI_FILES").expect("start this through tests/run");
        let file = File::open(PathBuf::from(built).join(name)).expect(name);
        let mut copy = self.ssh(&format!(
            "mkdir -p $(dirname {to}); cat >{to}; chmod +x {to}"
        ));
        assert!(copy.stdin(file).status().unwrap().success());
    }

    fn ssh(&self, script: &str) -> Command {
        let options = "-F none -i key -l pi -o BatchMode=yes -o ConnectTimeout=30 \
            -o LogLevel=ERROR -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null \
            -o KexAlgorithms=curve25519-sha256";
        let mut ssh = Command::new("ssh");
        ssh.args(options.split(' ')).current_dir(self.folder.path());
        ssh.arg(ADDRESS).arg(format!("set -e\n{script}"));
        ssh
    }
}

impl Drop for Pi {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let console = fs::read(self.folder.path().join("console.log"));
            let mut journal =
                self.ssh("sudo journalctl -n 60 SYSLOG_FACILITY=3 + _TRANSPORT=kernel");
            for text in [console, journal.output().map(|it| it.stdout)] {
                println!("{}", String::from_utf8_lossy(&text.unwrap_or_default()));
            }
        }
    }
}
