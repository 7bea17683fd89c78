//! Facts about this machine and process: memory, disks, the clock, open files and port owners.
//!
//! Reads /proc and asks the kernel; the only thing it changes is this process's file limit.

mod kernel_clock;
mod medium;
mod memory;
mod mounts;
mod names;

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Instant;

use base::wall_ms;
use edge_site::ClockTrust;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

pub use base::is_image;
pub use medium::{Medium, medium};
pub use memory::{MemoryLimit, memory_limit};
pub use mounts::{Mount, Mounts};
pub use names::{broadcast_addresses, host_name, lan_host, own_addresses, own_names};

/// The date of this release, updated for each one. A correct clock never shows an earlier time.
const BUILT_AT_MS: i64 = 1_795_219_200_000;

/// The folder named by an environment variable.
pub fn folder_in(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable)
        .filter(|value| !value.is_empty())
        .map(PathBuf::from)
}

/// The first folder in a colon-separated environment variable, as systemd sets them.
pub fn first_folder_in(variable: &str) -> Option<PathBuf> {
    let folders = folder_in(variable)?;
    let text = folders.to_string_lossy();
    text.split(':').next().map(PathBuf::from)
}

/// Resident memory of this process.
pub fn resident_bytes() -> Option<u64> {
    bytes_in(Path::new("/proc/self/status"), "VmRSS:")
}

/// The size in a line of a file in /proc, such as `VmRSS:  1234 kB`.
fn bytes_in(file: &Path, key: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(key))?;
    let kib: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kib << 10)
}

/// Size and free bytes of the filesystem that holds `path`, as an unprivileged user sees them.
pub fn filesystem(path: &Path) -> Option<(u64, u64)> {
    let facts = rustix::fs::statvfs(path).ok()?;
    Some((
        facts.f_blocks * facts.f_frsize,
        facts.f_bavail * facts.f_frsize,
    ))
}

/// Whether a time service reports the clock as synchronised, or `None` if no service is found.
pub fn clock_synced() -> Option<bool> {
    // Finding that there is no service takes five system calls, so that result is cached for a
    // second.
    static NONE_FOUND: Mutex<Option<Instant>> = Mutex::new(None);
    let mut none_found = base::lock(&NONE_FOUND);
    let mut synced = None;
    if none_found.is_none_or(|at| at.elapsed().as_secs() >= 1) {
        synced = synced_by(Path::new("/run"), kernel_clock::is_synchronised);
        *none_found = synced.is_none().then(Instant::now);
    }
    // A container has its own /run, so ask the kernel. Only a positive answer counts, because the
    // host may have no time service.
    synced.or_else(|| (is_image() && kernel_clock::is_synchronised()?).then_some(true))
}

/// Whether a time service or central confirms the wall-clock reading `wall_ms`.
pub fn clock_confirmed(wall_ms: i64) -> bool {
    base::date::is_shown_by_central(wall_ms) || clock_synced() == Some(true)
}

/// Files that a running chrony, ntpd or openntpd leaves in /run. These services report their state
/// to the kernel.
const TIME_SERVICES: [&str; 4] = ["chrony", "chronyd.pid", "ntpd.pid", "openntpd.pid"];

/// Queries the time service that is found in `run`. Without a service the kernel always reports
/// "not synchronised", so this returns `None`. Callers then judge by the date alone, which suits a
/// machine whose host sets the clock.
fn synced_by(run: &Path, kernel: impl Fn() -> Option<bool>) -> Option<bool> {
    let timesync = run.join("systemd/timesync");
    if timesync.exists() {
        return Some(timesync.join("synchronized").exists());
    }
    let mut services = TIME_SERVICES.iter();
    match services.any(|service| run.join(service).exists()) {
        true => kernel(),
        false => None,
    }
}

/// Whether the clock is synchronised, or at least shows a date after this release.
pub fn clock_trusted() -> bool {
    clock_synced() == Some(true) || wall_ms() > BUILT_AT_MS
}

/// The reading of the machine's clock if it has evidently not been set, and otherwise `None`.
pub fn unset_clock_ms() -> Option<i64> {
    Some(base::date::machine_ms()).filter(|ms| *ms <= BUILT_AT_MS && clock_synced() != Some(true))
}

/// How far the wall-clock reading `wall_ms` can be trusted.
pub fn clock_trust(wall_ms: i64) -> ClockTrust {
    match (clock_synced(), wall_ms > BUILT_AT_MS) {
        (Some(true), _) | (None, true) => ClockTrust::Right,
        (Some(false), true) if base::date::is_shown_by_central(base::wall_ms()) => {
            ClockTrust::Right
        }
        (Some(false), true) => ClockTrust::Unsynced,
        (_, false) => ClockTrust::Unset,
    }
}

/// The wall-clock time, but no earlier than this release. Use it to compute future dates.
pub fn date_ms() -> i64 {
    wall_ms().max(BUILT_AT_MS)
}

/// Raises the open-file limit to the maximum that the system allows, and returns the resulting
/// limit.
pub fn raise_file_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let wanted = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    // A container may refuse. The old limit then stays in force, and the start-up output reports
    // it.
    let _ = setrlimit(Resource::Nofile, wanted);
    getrlimit(Resource::Nofile).current
}

/// The process that listens on a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Owner {
    /// Name of the process.
    pub name: String,
    /// The process's id.
    pub pid: u32,
}

/// The inode of a listening socket that conflicts with `address`.
pub(crate) fn listener_at(address: SocketAddr) -> Option<u64> {
    ["/proc/net/tcp", "/proc/net/tcp6"]
        .iter()
        .filter_map(|table| fs::read_to_string(table).ok())
        .find_map(|table| listening_inode(&table, address))
}

/// The process whose listening socket conflicts with `address`, or `None` if /proc does not show
/// it.
pub(crate) fn port_owner(address: SocketAddr) -> Option<Owner> {
    let wanted = format!("socket:[{}]", listener_at(address)?);
    fs::read_dir("/proc").ok()?.flatten().find_map(|process| {
        let pid: u32 = process.file_name().to_str()?.parse().ok()?;
        let mut files = fs::read_dir(process.path().join("fd")).ok()?.flatten();
        files.find(|file| {
            fs::read_link(file.path()).is_ok_and(|target| target.as_os_str() == wanted.as_str())
        })?;
        let name = fs::read_to_string(process.path().join("comm")).ok()?;
        Some(Owner {
            name: name.trim().to_owned(),
            pid,
        })
    })
}

/// A running program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Process {
    /// The process's id.
    pub pid: u32,
    /// The process's command line, the program first.
    pub arguments: Vec<String>,
}

/// All processes with this name that are visible in /proc.
pub fn processes(name: &str) -> Vec<Process> {
    let found = fs::read_dir("/proc").into_iter().flatten().flatten();
    let found = found.filter_map(|process| {
        let pid = process.file_name().to_str()?.parse().ok()?;
        let process_name = fs::read_to_string(process.path().join("comm")).ok()?;
        let line = fs::read(process.path().join("cmdline")).ok()?;
        let arguments = line.split(|byte| *byte == 0);
        let arguments = arguments.map(|one| String::from_utf8_lossy(one).into_owned());
        (process_name.trim() == name).then(|| Process {
            pid,
            arguments: arguments.collect(),
        })
    });
    found.collect()
}

/// Whether systemd started the process, in which case its control group ends in `.service`.
pub(crate) fn is_service(owner: &Owner) -> bool {
    let group = fs::read_to_string(format!("/proc/{}/cgroup", owner.pid)).unwrap_or_default();
    group.lines().any(|line| line.ends_with(".service"))
}

/// Finds the inode of a listening socket that conflicts with `address` in the text of /proc/net/tcp
/// or tcp6.
fn listening_inode(table: &str, address: SocketAddr) -> Option<u64> {
    const LISTEN: &str = "0A";
    table.lines().skip(1).find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (ip, port) = fields.get(1)?.split_once(':')?;
        let same_port = u16::from_str_radix(port, 16).ok()? == address.port();
        let ip = kernel_ip(ip)?;
        let same_ip = ip == address.ip() || ip.is_unspecified() || address.ip().is_unspecified();
        let listens = fields.get(3) == Some(&LISTEN);
        if same_port && same_ip && listens {
            fields.get(9)?.parse().ok()
        } else {
            None
        }
    })
}

/// Parses an address such as `0100007F` (127.0.0.1), which consists of 32-bit words in native byte
/// order.
fn kernel_ip(hex: &str) -> Option<IpAddr> {
    let word = |at: usize| u32::from_str_radix(hex.get(at..at + 8)?, 16).ok();
    match hex.len() {
        8 => Some(IpAddr::V4(Ipv4Addr::from(word(0)?.to_ne_bytes()))),
        32 => {
            let mut bytes = [0_u8; 16];
            for (position, chunk) in bytes.chunks_mut(4).enumerate() {
                chunk.copy_from_slice(&word(position * 8)?.to_ne_bytes());
            }
            let ip = Ipv6Addr::from(bytes);
            Some(ip.to_ipv4_mapped().map_or(IpAddr::V6(ip), IpAddr::V4))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_owner_of_a_port_is_found() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let owner = port_owner(listener.local_addr().unwrap()).unwrap();
        assert_eq!(owner.pid, std::process::id());
        assert!(!owner.name.is_empty());
    }

    #[test]
    fn a_process_is_found_by_its_name() {
        let own = fs::read_to_string("/proc/self/comm").unwrap();
        let found = processes(own.trim());
        let found = found.iter().find(|one| one.pid == std::process::id());
        assert!(
            std::env::args().eq(found
                .unwrap()
                .arguments
                .iter()
                .take(std::env::args().len())
                .cloned())
        );
    }

    #[test]
    fn only_listening_sockets_own_a_port() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt\n\
             0: 0100007F:075B 0100007F:9999 01 00000000:00000000 00:00000000 00000000 0 0 11 1 0\n\
             1: 0100007F:075B 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0 0 22 1 0\n";
        let inode = |address: &str| listening_inode(table, address.parse().unwrap());
        assert_eq!(inode("127.0.0.1:1883"), Some(22));
        assert_eq!(inode("0.0.0.0:1883"), Some(22));
        assert_eq!(inode("127.0.0.1:1884"), None);
        assert_eq!(inode("10.0.0.1:1883"), None);
    }

    /// With chrony, a plausible date such as one from fake-hwclock does not count as synchronised.
    #[test]
    fn the_kernel_is_asked_only_if_a_time_service_reports_to_it() {
        let run = tempfile::tempdir().unwrap();
        let unsynced = || Some(false);
        assert_eq!(synced_by(run.path(), unsynced), None, "nobody tells it");
        fs::create_dir(run.path().join("chrony")).unwrap();
        assert_eq!(synced_by(run.path(), unsynced), Some(false));
        assert_eq!(synced_by(run.path(), || Some(true)), Some(true));
        fs::create_dir_all(run.path().join("systemd/timesync")).unwrap();
        fs::write(run.path().join("systemd/timesync/synchronized"), "").unwrap();
        assert_eq!(
            synced_by(run.path(), unsynced),
            Some(true),
            "it says so itself"
        );
        assert!(kernel_clock::is_synchronised().is_some());
    }

    #[test]
    fn a_date_before_the_build_means_an_unset_clock() {
        if clock_synced().is_none() {
            assert_eq!(clock_trust(1000), ClockTrust::Unset);
            assert_eq!(clock_trust(BUILT_AT_MS + 1), ClockTrust::Right);
        }
    }

    #[test]
    fn facts_about_this_machine_can_be_read() {
        assert!(resident_bytes().unwrap() > 1 << 20);
        let (bytes, free) = filesystem(Path::new("/")).unwrap();
        assert!(bytes >= free && bytes > 0);
        assert!(raise_file_limit().is_none_or(|files| files >= 256));
    }
}
