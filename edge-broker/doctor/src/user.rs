//! The user that the gateway runs as, and the files that it may use.
//!
//! If that is the user of this process, the kernel checks the permissions. Root passes every such
//! check, so when root examines another user's stopped gateway, owners and modes are compared
//! instead.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::Access;
use rustix::io::Errno;

use crate::subject::{State, Subject};

/// The name of the service, and of its user.
const SERVICE: &str = "edge-broker";

/// The state folder that systemd creates for the service, and its real location with `DynamicUser`.
const STATE_FOLDERS: [&str; 2] = ["/var/lib/edge-broker", "/var/lib/private/edge-broker"];

/// The placeholder id for a dynamic user that systemd has not created yet. No file has this owner.
const UNASSIGNED_ID: u32 = u32::MAX;

/// Permissions, as the bits of a file mode.
pub const READ: u32 = 4;
pub const WRITE: u32 = 2;
pub const ENTER: u32 = 1;

/// The user of a gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct User {
    pub uid: u32,
    /// The user's name, or else its number.
    pub name: String,
    /// The user's groups, if it is not the user of this process.
    pub groups: Option<Vec<u32>>,
    /// Whether systemd starts the gateway.
    pub is_service: bool,
    /// The data folder, if systemd makes it and hands it to the user at each start.
    pub managed_folder: Option<PathBuf>,
}

impl User {
    /// The user that runs this gateway, or would.
    pub fn of(subject: &Subject) -> User {
        let (own_uid, root) = (rustix::process::geteuid().as_raw(), Path::new("/"));
        if own_uid == 0 && !matches!(subject.state, State::Running(_)) {
            let owner = fs::metadata(&subject.data).ok();
            let owner = owner.map(|folder| (folder.uid(), folder.gid()));
            let is_packaged = subject.is_default || is_state_folder(&subject.data);
            let unit = is_packaged.then(|| unit(root)).flatten();
            let other = Accounts::read(root).user(unit.as_deref(), &subject.data, owner);
            if let Some(other) = other.filter(|other| other.uid != 0) {
                return other;
            }
        }
        User {
            uid: own_uid,
            name: user_name(own_uid),
            is_service: std::env::var_os("INVOCATION_ID").is_some(),
            ..User::default()
        }
    }

    /// Whether the user has these permissions on a file. Returns true if the file does not exist.
    pub fn may(&self, path: &Path, rights: u32) -> bool {
        if self.groups.is_none() {
            let access = Access::from_bits_truncate(rights as _);
            return rustix::fs::access(path, access) != Err(Errno::ACCESS);
        }
        let Ok(path) = path.canonicalize() else {
            return true;
        };
        let managed = self
            .managed_folder
            .as_ref()
            .filter(|it| path.starts_with(it));
        // systemd gives the service access to its state folder, whatever the folders above allow.
        let needs_check =
            |folder: &&Path| managed.is_none_or(|managed| folder.starts_with(managed));
        let mut folders = path.ancestors().skip(1).filter(needs_check);
        self.is_granted(&path, rights) && folders.all(|folder| self.is_granted(folder, ENTER))
    }

    /// Checks the mode of one file. Access is assumed if the file has a POSIX ACL.
    fn is_granted(&self, path: &Path, rights: u32) -> bool {
        let acl = || rustix::fs::getxattr(path, "system.posix_acl_access", &mut [0_u8; 0][..]);
        let bits = fs::metadata(path).map_or(rights, |file| self.bits_of(&file));
        bits & rights == rights || acl().is_ok()
    }

    fn bits_of(&self, file: &Metadata) -> u32 {
        let is_member = self.groups.iter().flatten().any(|gid| *gid == file.gid());
        match (file.uid() == self.uid, is_member) {
            (true, _) => file.mode() >> 6,
            (false, true) => file.mode() >> 3,
            (false, false) => file.mode(),
        }
    }

    /// Whether the user exists only while the service runs, and so can own nothing elsewhere.
    pub fn is_transient(&self) -> bool {
        self.is_service
            && (self.uid == UNASSIGNED_ID || Accounts::own().name_of(self.uid).is_none())
    }
}

fn is_state_folder(data: &Path) -> bool {
    STATE_FOLDERS.iter().any(|folder| data == Path::new(folder))
}

/// The text of the service's unit and its drop-in files, or `None` if the service is not installed.
fn unit(root: &Path) -> Option<String> {
    let read = |top| fs::read_to_string(root.join(top).join("systemd/system/edge-broker.service"));
    let main = ["etc", "usr/lib", "lib"]
        .map(read)
        .into_iter()
        .flatten()
        .next();
    let drop_ins = fs::read_dir(root.join("etc/systemd/system/edge-broker.service.d"));
    let drop_ins = drop_ins.into_iter().flatten().flatten();
    let mut drop_ins: Vec<PathBuf> = drop_ins.map(|file| file.path()).collect();
    drop_ins.retain(|file| file.extension().is_some_and(|it| it == "conf"));
    drop_ins.sort();
    let drop_ins = drop_ins.iter().flat_map(fs::read_to_string);
    Some(drop_ins.fold(main?, |text, more| format!("{text}\n{more}")))
}

/// The name of a user of this machine, or else its number.
pub fn user_name(uid: u32) -> String {
    Accounts::own().name_of(uid).unwrap_or(uid.to_string())
}

/// The name of a group of this machine, or else its number.
pub fn group_name(gid: u32) -> String {
    let (accounts, gid) = (Accounts::own(), gid.to_string());
    let group = rows(&accounts.groups).find(|row| row[2] == gid);
    group.map_or(gid.as_str(), |row| row[0]).to_owned()
}

/// The texts of /etc/passwd and /etc/group.
struct Accounts {
    users: String,
    groups: String,
}

/// Splits /etc/passwd or /etc/group into rows of fields. In both, the name is first and the id
/// third.
fn rows(text: &str) -> impl Iterator<Item = Vec<&str>> {
    let rows = text.lines().map(|line| line.split(':').collect::<Vec<_>>());
    rows.filter(|row| row.len() >= 4)
}

impl Accounts {
    fn own() -> Accounts {
        Accounts::read(Path::new("/"))
    }

    fn read(root: &Path) -> Accounts {
        let read = |file| fs::read_to_string(root.join(file)).unwrap_or_default();
        Accounts {
            users: read("etc/passwd"),
            groups: read("etc/group"),
        }
    }

    fn name_of(&self, uid: u32) -> Option<String> {
        let user = rows(&self.users).find(|row| row[2].parse() == Ok(uid));
        user.map(|row| row[0].to_owned())
    }

    /// The user that a unit names, or else the owner of the data folder. The only I/O is resolving
    /// the folder's path.
    fn user(&self, unit: Option<&str>, data: &Path, owner: Option<(u32, u32)>) -> Option<User> {
        let values = |key: &'static str| {
            let lines = unit.into_iter().flat_map(str::lines);
            lines.filter_map(move |line| line.trim().strip_prefix(key))
        };
        let is_dynamic = matches!(values("DynamicUser=").next_back(), Some("yes" | "true"));
        let name = match (unit, values("User=").next_back()) {
            (Some(_), named) => named.or(is_dynamic.then_some(SERVICE))?.to_owned(),
            (None, _) => self.name_of(owner?.0).unwrap_or(owner?.0.to_string()),
        };
        let is_managed = unit.is_some() && is_state_folder(data);
        let account = rows(&self.users).find(|row| row[0] == name || row[2] == name);
        let account = account.and_then(|row| row[2].parse().ok().zip(row[3].parse().ok()));
        let owner = owner.filter(|(uid, _)| *uid != 0 && (is_managed || unit.is_none()));
        let (uid, gid) = owner.or(account).unwrap_or((UNASSIGNED_ID, UNASSIGNED_ID));
        let added = values("SupplementaryGroups=").flat_map(str::split_whitespace);
        let mut groups = self.groups_of(&name, &added.collect::<Vec<_>>());
        groups.push(account.map_or(gid, |(_, gid)| gid));
        Some(User {
            uid,
            name,
            groups: Some(groups),
            is_service: unit.is_some(),
            managed_folder: is_managed.then(|| data.canonicalize().unwrap_or(data.to_owned())),
        })
    }

    fn groups_of(&self, user: &str, added: &[&str]) -> Vec<u32> {
        let has_user = |row: &Vec<&str>| {
            added.contains(&row[0]) || row[3].split(',').any(|member| member == user)
        };
        let groups = rows(&self.groups).filter(has_user);
        groups.filter_map(|row| row[2].parse().ok()).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const UNIT: &str = include_str!("../../package/edge-broker.service");

    fn user(unit: Option<&str>, data: &str, owner: Option<(u32, u32)>) -> Option<(u32, Vec<u32>)> {
        let accounts = Accounts {
            users: "root:x:0:0::/root:/bin/sh\nanna:x:1000:1000::/home/anna:/bin/sh\n".into(),
            groups: "dialout:x:20:\ngpio:x:993:pi,anna\n".into(),
        };
        let user = accounts.user(unit, Path::new(data), owner)?;
        Some((user.uid, user.groups?))
    }

    #[test]
    fn the_user_follows_from_the_unit_or_else_from_the_folder() {
        let (state, ssd) = (STATE_FOLDERS[0], "/mnt/ssd/edge-broker");
        let dynamic = Some((61_234, 61_234));
        assert_eq!(
            user(Some(UNIT), state, dynamic),
            Some((61_234, vec![20, 61_234]))
        );
        let unmade = Some((UNASSIGNED_ID, vec![20, UNASSIGNED_ID]));
        assert_eq!(user(Some(UNIT), state, None), unmade);
        assert_eq!(user(Some(UNIT), ssd, Some((1000, 1000))), unmade);
        let edited = format!("{UNIT}\n[Service]\nUser=anna\n");
        let anna = user(Some(&edited), ssd, Some((0, 0)));
        assert_eq!(anna, Some((1000, vec![20, 993, 1000])));
        assert_eq!(
            user(None, ssd, Some((1000, 5))),
            Some((1000, vec![993, 1000]))
        );
        assert_eq!(user(None, ssd, None), None);
        assert_eq!(
            user(Some("[Service]\n"), state, None),
            None,
            "it runs as root"
        );
    }

    /// systemd keeps the service's folder below /var/lib/private, which only root may enter.
    #[test]
    fn an_inaccessible_parent_denies_access_unless_systemd_manages_the_folder() {
        let top = tempfile::tempdir().unwrap();
        let mode = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode));
        let data = top.path().canonicalize().unwrap().join("data");
        let file = data.join("password");
        fs::create_dir(&data).unwrap();
        fs::write(&file, "").unwrap();
        for (path, bits) in [(top.path(), 0o700), (&*data, 0o755), (&*file, 0o640)] {
            mode(path, bits).unwrap();
        }
        let mut user = User {
            uid: UNASSIGNED_ID,
            groups: Some(vec![fs::metadata(&file).unwrap().gid()]),
            ..User::default()
        };
        assert!(!user.may(&file, READ));
        user.managed_folder = Some(data);
        assert!(user.may(&file, READ) && !user.may(&file, WRITE));
        user.groups = Some(Vec::new());
        assert!(!user.may(&file, READ));
    }
}
