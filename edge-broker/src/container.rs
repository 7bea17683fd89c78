//! Adapts the defaults and the hints in messages when the gateway runs in its container image.
//!
//! The image identifies itself through an environment variable. The mount table shows whether the
//! data folder outlives the container, and what the container's id is.

use std::path::Path;

use host::machine::{Mount, Mounts, is_image};
use rustix::fs::Access;
use rustix::io::Errno;

/// The defaults that differ in the image, as section, key and value. Listeners bind all interfaces,
/// because a container's loopback address is unreachable from outside. Anonymous access is off,
/// because some engines make every client appear to come from loopback.
const DEFAULTS: [(&str, &str, &str); 5] = [
    ("mqtt.listener", "address", ":1883"),
    ("mqtt.listener", "allow_anonymous", "no"),
    ("kafka.listener", "address", ":9092"),
    ("kafka.listener", "allow_anonymous", "no"),
    ("admin", "http", ":9883"),
];

/// The number of hex digits in the id of a container or an anonymous volume.
const ID_DIGITS: usize = 64;
/// The number of digits in the abbreviated id that container engines display.
const SHORT_ID_DIGITS: usize = 12;

/// Returns the image's own defaults for a section, or nothing outside the image.
pub fn defaults(section: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    let changed = DEFAULTS.into_iter();
    let changed = changed.filter(move |(name, ..)| *name == section && is_image());
    changed.map(|(_, key, value)| (key, value))
}

/// Returns the prefix that runs a command in this container, such as `docker exec ID`, or `None`
/// outside the image.
pub fn exec_prefix() -> Option<String> {
    is_image().then(|| exec_prefix_from(&Mounts::read()))
}

/// Whether a host name is the one that the engine gives a container, which is its abbreviated id.
pub fn is_own_id(name: &str) -> bool {
    let name = name.trim_end_matches(".local");
    is_image() && name.len() == SHORT_ID_DIGITS && name.bytes().all(|it| it.is_ascii_hexdigit())
}

/// Whether a folder for the configuration file is mounted, and the container may write to it.
pub fn has_writable_config_folder() -> bool {
    rustix::fs::access("/etc/edge-broker", Access::WRITE_OK).is_ok()
}

/// Returns a warning if the data folder would be lost when the container is replaced.
pub fn volume_warning(data: &Path) -> Option<String> {
    let why = is_image().then(|| why_lost(&Mounts::read(), data))??;
    let data = data.display();
    Some(format!(
        "{data} {why}, so all messages and users are lost when this container is replaced; start \
         it with a named volume: -v edge-broker:{data}"
    ))
}

/// Returns a hint for a mounted folder that belongs to another user. It must be fixed on the host,
/// because the image has no shell and no `chown`.
pub fn owner_fix(data: &Path) -> Option<String> {
    let nearest = data.ancestors().find(|folder| folder.exists())?;
    let is_denied = rustix::fs::access(nearest, Access::WRITE_OK) == Err(Errno::ACCESS);
    (is_image() && is_denied).then(|| {
        let (user, data) = (rustix::process::geteuid().as_raw(), data.display());
        format!(
            "in a container, run sudo chown -R {user} on the host, for the folder that is mounted \
             at {data}; or use a named volume: -v edge-broker:{data}"
        )
    })
}

/// Extracts an id from a mount's source path. The id must follow a folder whose name ends with
/// `ending`.
fn id_below<'t>(mount: &Mount<'t>, ending: &str) -> Option<&'t str> {
    let is_id =
        |name: &str| name.len() == ID_DIGITS && name.bytes().all(|digit| digit.is_ascii_hexdigit());
    let names = mount.source.split('/');
    let mut pairs = names.clone().zip(names.skip(1));
    let found = pairs.find(|(folder, name)| folder.ends_with(ending) && is_id(name));
    found.map(|(_, id)| id)
}

/// Derives the `exec` prefix from the mounts. Docker and Podman mount `/etc/hostname` from a folder
/// named after the container's id.
fn exec_prefix_from(mounts: &Mounts) -> String {
    let hostname = mounts.of(Path::new("/etc/hostname"));
    let found = hostname.and_then(|mount| {
        let id = id_below(&mount, "containers")?.get(..SHORT_ID_DIGITS)?;
        let is_podman = mount.source.ends_with("/userdata/hostname");
        Some((if is_podman { "podman" } else { "docker" }, id))
    });
    let (engine, id) = found.unwrap_or(("docker", "CONTAINER"));
    format!("{engine} exec {id}")
}

/// Returns why a folder would be lost with the container, or `None` if it is persistent.
fn why_lost(mounts: &Mounts, data: &Path) -> Option<&'static str> {
    let mount = mounts.of(data)?;
    if mount.mount_point == Path::new("/") {
        Some("is not a volume")
    } else if !mount.is_overlay() && mounts.why_volatile(data).is_some() {
        Some("is only in memory")
    } else if mount.source.contains("/kubernetes.io~empty-dir/") {
        Some("is an emptyDir")
    } else {
        // The engine creates an anonymous volume automatically, because the image declares a
        // volume.
        let id = id_below(&mount, "volumes");
        id.map(|_| "is a volume without a name")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = "700 650 0:50 / / ro,relatime master:1 - overlay overlay rw,lowerdir=/a\n";

    fn table(mounts: &[(&str, &str, &str)]) -> Mounts {
        let id = "0123456789abcdef".repeat(4);
        let lines = mounts.iter().map(|(source, mount_point, filesystem)| {
            let source = source.replace("ID", &id);
            format!("701 700 8:1 {source} {mount_point} rw - {filesystem} /dev/sda1 rw\n")
        });
        Mounts(ROOT.to_owned() + &lines.collect::<String>())
    }

    #[test]
    fn only_a_folder_that_outlives_the_container_passes() {
        let why = |mounts: &[_]| why_lost(&table(mounts), Path::new("/data/gate way"));
        let named = ("/var/lib/docker/volumes/plant/_data", "/data", "ext4");
        let memory = ("/", "/data", "tmpfs");
        assert_eq!(why(&[named]), None);
        assert_eq!(why(&[("/", r"/data/gate\040way", "ext4")]), None);
        assert_eq!(why(&[memory, named]), None);
        assert_eq!(why(&[named, memory]), Some("is only in memory"));
        assert_eq!(why(&[]), Some("is not a volume"));
        assert_eq!(why(&[("/srv", "/dat", "ext4")]), Some("is not a volume"));
        for source in [
            "/var/lib/docker/volumes/ID/_data",
            "/home/pi/.local/share/containers/storage/volumes/ID/_data",
        ] {
            let found = why(&[(source, "/data", "ext4")]);
            assert_eq!(found, Some("is a volume without a name"));
        }
        let of_pod = "/var/lib/kubelet/pods/1/volumes/kubernetes.io~empty-dir/data";
        assert_eq!(why(&[(of_pod, "/data", "xfs")]), Some("is an emptyDir"));
        let without_proc = Mounts(String::new());
        assert_eq!(why_lost(&without_proc, Path::new("/data")), None);
    }

    #[test]
    fn the_hint_names_the_engine_and_the_container() {
        let words = |source| exec_prefix_from(&table(&[(source, "/etc/hostname", "ext4")]));
        let of_docker = "/var/lib/docker/containers/ID/hostname";
        let of_podman = "/containers/overlay-containers/ID/userdata/hostname";
        assert_eq!(words(of_docker), "docker exec 0123456789ab");
        assert_eq!(words(of_podman), "podman exec 0123456789ab");
        assert_eq!(words("/sandboxes/ID/hostname"), "docker exec CONTAINER");
    }
}
