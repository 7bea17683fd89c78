//! Fixtures as files: packed, unpacked, and started as on a machine that has just booted.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use rustix::time::{ClockId, clock_gettime};
use serde_json::Value;
use tempfile::TempDir;

use test_support::gateway::{Setup, program};
use test_support::{scratch, tools};

/// The backup in the folder of a fixture.
pub const BACKUP: &str = "gateway.ebk";

/// The configuration in the backup of the gateway that has every kind of state.
pub const BACKUP_CONFIG: &str =
    "[site]\nname = \"plant-north\"\n\n[mqtt]\nsession_expiry_s_max = 4294967295\n";

/// The file of a fixture.
pub fn fixture(name: &str) -> PathBuf {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures");
    fixtures.join(name)
}

/// A scratch folder with the files of a fixture.
pub fn unpack(name: &str) -> TempDir {
    let (folder, archive) = (scratch(), fixture(&format!("{name}.tar.xz")));
    let xz = std::fs::read(archive).unwrap();
    let mut tar = tar::Archive::new(only_block(&xz));
    tar.unpack(folder.path()).unwrap();
    folder
}

/// Decompresses an xz file that has one block. The library's reader for xz would switch on features
/// of sha2, and so cause a second build of the program.
fn only_block(xz: &[u8]) -> impl std::io::Read {
    const STREAM_HEADER_BYTES: usize = 12;
    const DICTIONARY_BYTES_MAX: u32 = 64 << 20;
    let block = &xz[STREAM_HEADER_BYTES..];
    let header_bytes = (usize::from(block[0]) + 1) * 4;
    lzma_rust2::Lzma2Reader::new(&block[header_bytes..], DICTIONARY_BYTES_MAX, None)
}

/// Packs the folder as a fixture of the version that `EDGE_RECORD` names, if it names one.
pub fn keep_if_asked(kind: &str, folder: &Path) {
    let Ok(version) = std::env::var("EDGE_RECORD") else {
        return;
    };
    let archive = fixture(&format!("{kind}-{version}.tar.xz"));
    assert!(!archive.exists(), "a fixture is never written again");
    let mut tar = Command::new("tar");
    tar.args(["--owner=0", "--group=0", "--numeric-owner", "--sort=name"]);
    tar.args(["--exclude=*.sock", "--exclude=lock", "--exclude=ballast"]);
    tar.env("XZ_OPT", "--threads=1"); // Several threads would write several blocks.
    tar.arg("-cJf").arg(archive);
    tools::stdout_of(tar.arg("-C").arg(folder).arg("."));
}

/// Writes [`BACKUP`] of a gateway that has ended. Its paths are relative, so none is recorded.
pub fn back_up(folder: &Path, data: &str, config: &str) {
    std::fs::write(folder.join("edge-broker.toml"), config).unwrap();
    let mut backup = program();
    backup.args(["backup", BACKUP, "--data", data]);
    backup.args(["--config", "edge-broker.toml"]);
    tools::stdout_of(backup.current_dir(folder));
}

/// Saves what the writer of a fixture saw, for the test that opens it.
pub fn save_notes(folder: &Path, notes: &Value) {
    std::fs::write(folder.join("notes.json"), format!("{notes:#}\n")).unwrap();
}

pub fn notes(folder: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(folder.join("notes.json")).unwrap()).unwrap()
}

/// A gateway that sees a machine which booted a second ago.
///
/// Retention and timeouts count the time since the boot, not the date. Without this, a machine that
/// has been up for long would find the open transaction of a fixture timed out.
pub fn after_a_boot(data: &Path) -> Setup {
    let (setup, words) = (Setup::on(data).local_anonymous(), boot_command());
    match can_boot() {
        true => setup.under(&words),
        false => setup,
    }
}

/// Whether this machine gives a process its own clock and boot id: Linux 6.1 does, with namespaces.
pub fn can_boot() -> bool {
    static CAN: LazyLock<bool> = LazyLock::new(|| {
        let words = boot_command();
        let mut args: Vec<&str> = words[1..].iter().map(String::as_str).collect();
        args.extend(["cat", "/proc/uptime"]);
        let said = String::from_utf8(tools::run(&words[0], &args).stdout).unwrap();
        let up_s = said.split('.').next().and_then(|s| s.parse::<u64>().ok());
        up_s.is_some_and(|up_s| up_s < 60)
    });
    *CAN
}

/// The words before a program that give it a new boot id, and clocks that begin at one second.
fn boot_command() -> Vec<String> {
    const NEW_ID: &str = "id=$(mktemp) && cat /proc/sys/kernel/random/uuid >$id && \
        mount --bind $id /proc/sys/kernel/random/boot_id && rm $id && exec \"$@\"";
    let back_s = |clock| 1 - clock_gettime(clock).tv_sec;
    let mut words = vec![
        "unshare".to_owned(),
        format!("--monotonic={}", back_s(ClockId::Monotonic)),
        format!("--boottime={}", back_s(ClockId::Boottime)),
    ];
    words.extend((!tools::may_mount()).then(|| "--map-root-user".to_owned()));
    words.extend(["--time", "--mount", "sh", "-c", NEW_ID, "sh"].map(str::to_owned));
    words
}
