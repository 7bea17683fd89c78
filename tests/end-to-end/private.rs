//! No other user of the machine can read anything of the gateway in its data folder.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use test_support::gateway::Setup;
use test_support::mqtt::{Client, Hello};
use test_support::scratch;

/// Starts the program with a umask that hides nothing.
const OPEN_UMASK: [&str; 3] = ["sh", "-c", "umask 0; exec \"$0\" \"$@\""];

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o7777
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// A folder as `mkdir` makes it.
fn open_folder(parent: &Path) -> PathBuf {
    let data = parent.join("data");
    fs::create_dir(&data).unwrap();
    set_mode(&data, 0o755);
    data
}

/// The path and everything below it.
fn tree(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let below = entries.flat_map(|entry| tree(&entry.path()));
    below.chain([path.to_owned()]).collect()
}

fn assert_private(path: &Path) {
    // The store may replace a temporary file meanwhile.
    let is_open = |path: &PathBuf| {
        fs::metadata(path).is_ok_and(|found| found.permissions().mode() & 0o077 != 0)
    };
    let open: Vec<PathBuf> = tree(path).into_iter().filter(is_open).collect();
    assert!(open.is_empty(), "others have access to {open:#?}");
}

#[test]
fn a_folder_that_existed_before_and_all_that_is_written_to_it_are_private() {
    let dir = scratch();
    let data = open_folder(dir.path());
    let gateway = Setup::on(&data).under(&OPEN_UMASK).start();
    gateway.ask(&["device", "add", "press-7"]);
    gateway.ask(&["publish", "plant/secret", "1"]);
    assert!(data.join("slices/1/db").exists());
    assert_private(&data);
    gateway.stop();
    assert_private(&data);
}

#[test]
fn files_that_were_left_open_are_closed_at_the_next_start() {
    let dir = scratch();
    let data = open_folder(dir.path());
    let gateway = Setup::on(&data).start();
    Client::connect(gateway.mqtt(), &Hello::v3("a")).publish_acked("plant/secret", b"1");
    gateway.ask(&["certificate"]);
    gateway.stop();
    for folder in ["quarantine/9", "spool/slices", "site"] {
        fs::create_dir_all(data.join(folder)).unwrap();
    }
    fs::write(data.join("quarantine/9/db"), "damaged").unwrap();
    for path in tree(&data) {
        set_mode(&path, if path.is_dir() { 0o755 } else { 0o644 });
    }
    let gateway = Setup::on(&data).start();
    assert_private(&data);
    assert_eq!(gateway.log("mqtt").len(), 1);
    gateway.ask(&["certificate", "client", "press-7"]);
}

#[test]
fn in_a_shared_folder_only_the_files_of_the_gateway_are_closed() {
    let dir = scratch();
    let data = open_folder(dir.path());
    let (theirs, outside) = (data.join("index.html"), dir.path().join("outside"));
    for file in [&theirs, &outside] {
        fs::write(file, "of another program").unwrap();
        set_mode(file, 0o644);
    }
    fs::create_dir(data.join("quarantine")).unwrap();
    set_mode(&data.join("quarantine"), 0o755);
    symlink(&outside, data.join("quarantine/link")).unwrap();
    let _gateway = Setup::on(&data).under(&OPEN_UMASK).start();
    let modes = [&data, &theirs, &outside, &data.join("quarantine")].map(|path| mode(path));
    assert_eq!(modes, [0o755, 0o644, 0o644, 0o700]);
    for name in ["slices", "checkpoint", "identity", "lock", "admin.sock"] {
        assert_private(&data.join(name));
    }
}

#[test]
fn a_socket_for_clients_in_the_folder_stays_within_their_reach() {
    let dir = scratch();
    let data = open_folder(dir.path());
    let socket = data.join("mqtt.sock");
    let listeners = format!(
        "[[mqtt.listener]]\naddress = \"127.0.0.1:0\"\n\
         [[mqtt.listener]]\nsocket = {socket:?}\nsocket_mode = \"0666\"\n"
    );
    let _gateway = Setup::on(&data).listeners(&listeners).start();
    assert_eq!([mode(&data), mode(&socket)], [0o711, 0o666]);
    assert_private(&data.join("slices"));
}
