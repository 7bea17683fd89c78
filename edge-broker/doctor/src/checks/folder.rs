//! Checks that the gateway's user can use the data folder, and that its filesystem has enough
//! space.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use host::units::{show_age, show_bytes};
use membership::swap::STORE_NAMES;
use rustix::fs::StatVfsMountFlags;

use crate::line::Line;
use crate::subject::{State, Subject};
use crate::user::{ENTER, READ, User, WRITE, user_name};

const FOLDER: &str = "data folder";
const SPACE: &str = "room";

/// The most files whose permissions are checked.
const FILES_MAX: usize = 20_000;

/// The check warns if the remaining space lasts for fewer seconds than this.
const UNTIL_FULL_S_MIN: u64 = 3 * 86_400;

/// Checks the data folder. `nearest` is that folder, or the nearest one above it that exists.
pub fn check(subject: &Subject, nearest: &Path) -> Vec<Line> {
    let user = User::of(subject);
    let owner = match subject.state {
        State::Hidden => hidden(subject, &user),
        _ => judge_folder(&subject.data, &Folder::read(subject, nearest, &user), &user),
    };
    let space = Space::read(subject, nearest).map(|space| judge_space(&space, nearest));
    let unknown = || Line::skipped(SPACE, "the filesystem does not report its size");
    vec![owner, space.unwrap_or_else(unknown)]
}

/// The state of the folder.
enum Folder {
    Usable,
    /// The folder does not exist, but the first start can create it.
    Missing,
    /// The folder does not exist, and the user may not write to its parent.
    CannotCreate,
    NotADirectory,
    ReadOnly,
    /// The user has no access to the folder or to a file in it. Holds that path and its owner.
    Inaccessible(PathBuf, String),
}

impl Folder {
    fn read(subject: &Subject, nearest: &Path, user: &User) -> Folder {
        let flags = rustix::fs::statvfs(nearest).map(|facts| facts.f_flag);
        let Ok(metadata) = fs::metadata(&subject.data) else {
            let is_read_only = flags.is_ok_and(|it| it.contains(StatVfsMountFlags::RDONLY));
            let may_create = user.managed_folder.is_some() || user.may(nearest, WRITE | ENTER);
            return match may_create && !is_read_only && nearest.is_dir() {
                true => Folder::Missing,
                false => Folder::CannotCreate,
            };
        };
        if !metadata.is_dir() {
            return Folder::NotADirectory;
        }
        if flags.is_ok_and(|it| it.contains(StatVfsMountFlags::RDONLY)) {
            return Folder::ReadOnly;
        }
        // systemd gives a whole folder to the service if the folder itself has another owner.
        let is_handed_over = user.managed_folder.is_some() && metadata.uid() != user.uid;
        let inaccessible = first_inaccessible(&subject.data, user).filter(|_| !is_handed_over);
        inaccessible.map_or(Folder::Usable, |(path, uid)| {
            Folder::Inaccessible(path, user_name(uid))
        })
    }
}

/// Finds the first path that the user cannot access, among the folder and its log files. Returns
/// the path and its owner.
fn first_inaccessible(data: &Path, user: &User) -> Option<(PathBuf, u32)> {
    let names = STORE_NAMES.iter().chain(&["lock", "shortage", "site"]);
    let mut pending: Vec<PathBuf> = names.map(|name| data.join(name)).collect();
    pending.push(data.to_owned());
    for _ in 0..FILES_MAX {
        let path = pending.pop()?;
        let Ok(metadata) = fs::metadata(&path) else {
            continue;
        };
        let rights = READ | WRITE | if metadata.is_dir() { ENTER } else { 0 };
        if !user.may(&path, rights) {
            return Some((path, metadata.uid()));
        }
        if metadata.is_dir() && path != data {
            let entries = fs::read_dir(&path).into_iter().flatten().flatten();
            pending.extend(entries.map(|entry| entry.path()));
        }
    }
    None
}

fn judge_folder(data: &Path, folder: &Folder, user: &User) -> Line {
    let (shown, argument, name) = (
        data.display(),
        settings::shell_word(data.display()),
        &user.name,
    );
    let (detail, fix) = match folder {
        Folder::Usable => return Line::ok(FOLDER, format!("user {name} can use {shown}")),
        Folder::Missing => return Line::ok(FOLDER, format!("the first start makes {shown}")),
        Folder::CannotCreate => (
            format!("{shown} does not exist, and user {name} cannot make it"),
            with_permanent_user(
                user,
                &format!("sudo install -d -m 700 -o {name} {argument}"),
            ),
        ),
        Folder::NotADirectory => (
            format!("{shown} is not a folder"),
            "name a folder in storage.dir".to_owned(),
        ),
        Folder::ReadOnly => (
            format!("{shown} is on a filesystem that is read-only"),
            "replace an SD card that became read-only by itself; see the cause: sudo dmesg"
                .to_owned(),
        ),
        Folder::Inaccessible(path, owner) => inaccessible(path, owner, &argument, user),
    };
    Line::fail(FOLDER, detail, fix)
}

/// The finding and the remedy for a file in `folder` that the user may not use.
fn inaccessible(path: &Path, owner: &str, folder: &str, user: &User) -> (String, String) {
    let (path, name) = (path.display(), &user.name);
    match owner == name {
        true => (
            format!("user {name} owns {path}, and may not reach or use it"),
            format!("open each folder above it to that user, and: sudo chmod -R u+rwX {folder}"),
        ),
        false => (
            format!("user {name} may not use {path}, which belongs to {owner}"),
            chown_command(folder, user),
        ),
    }
}

/// The command that gives ownership of the folder back to the gateway's user.
fn chown_command(folder: &str, user: &User) -> String {
    match user.managed_folder {
        Some(_) => format!("sudo chown -R --reference={folder}/ {folder}/"),
        None => with_permanent_user(user, &format!("sudo chown -R {} {folder}/", user.name)),
    }
}

/// Prefixes `command` with the creation of a permanent user, if the gateway's user is transient.
fn with_permanent_user(user: &User, command: &str) -> String {
    match user.is_transient() {
        true => format!("sudo useradd --system --no-create-home edge-broker && {command}"),
        false => command.to_owned(),
    }
}

fn hidden(subject: &Subject, user: &User) -> Line {
    let (data, name) = (subject.data.display(), &user.name);
    match fs::metadata(&subject.data).map(|folder| user_name(folder.uid())) {
        Ok(owner) => Line::warn(
            FOLDER,
            format!("{data} belongs to {owner}, and is closed to {name}"),
            format!(
                "if {name} is to run the gateway: sudo chown -R {name} {}/",
                settings::shell_word(&data)
            ),
        ),
        Err(_) => Line::skipped(FOLDER, "it belongs to another user"),
    }
}

/// The space figures of the filesystem and the log.
#[derive(Default)]
struct Space {
    bytes: u64,
    free_bytes: u64,
    free_bytes_min: u64,
    /// How many more bytes the log may grow by, if that is known.
    growth_bytes: Option<u64>,
    /// The estimated number of seconds until the log is full.
    until_full_s: Option<u64>,
    is_out_of_inodes: bool,
}

impl Space {
    fn read(subject: &Subject, nearest: &Path) -> Option<Space> {
        let (bytes, free_bytes) = host::machine::filesystem(nearest).filter(|it| it.0 > 0)?;
        let files = rustix::fs::statvfs(nearest).ok()?;
        let settings = subject.settings.as_ref();
        let store = settings.map(|settings| settings.configuration.store(bytes));
        let report = subject.report();
        Some(Space {
            bytes,
            free_bytes,
            free_bytes_min: store.map_or(0, |store| store.free_bytes_min),
            growth_bytes: report.map(|it| it.log.bytes_max.saturating_sub(it.log.bytes_used)),
            until_full_s: report.and_then(|report| report.disk.room_s),
            is_out_of_inodes: files.f_files > 0 && files.f_favail == 0,
        })
    }
}

/// The remedy for a full filesystem. `flag` tells `du` what to count.
fn cleanup_advice(folder: &Path, flag: &str) -> String {
    let folder = settings::shell_word(folder.display());
    let top = format!("\"$(df --output=target {folder} | tail -n 1)\"");
    format!("delete other files; the largest: sudo du -x {flag} -d 2 {top}")
}

fn judge_space(space: &Space, folder: &Path) -> Line {
    let (free, total) = (show_bytes(space.free_bytes), show_bytes(space.bytes));
    let (figures, fix) = (
        format!("{free} of {total} are free"),
        cleanup_advice(folder, "-h"),
    );
    let usable = space.free_bytes.saturating_sub(space.free_bytes_min);
    let growth = space.growth_bytes.filter(|growth| *growth > usable);
    if space.is_out_of_inodes {
        let detail = "the filesystem is full: it has no inode left";
        Line::fail(SPACE, detail, cleanup_advice(folder, "--inodes"))
    } else if usable == 0 {
        let reserve = show_bytes(space.free_bytes_min);
        let detail =
            format!("the filesystem is full: {figures}, storage.free_bytes_min is {reserve}");
        Line::fail(SPACE, detail, fix)
    } else if let Some(until_full_s) = space
        .until_full_s
        .filter(|until_full_s| *until_full_s < UNTIL_FULL_S_MIN)
    {
        let detail = format!(
            "at this rate it is full in {}",
            show_age(until_full_s * 1000)
        );
        let fix = "let the uplinks catch up, or raise storage.bytes_max";
        Line::warn(SPACE, detail, fix)
    } else if let Some(growth) = growth {
        let detail = format!("{figures}, and the log may grow by {}", show_bytes(growth));
        Line::warn(SPACE, detail, format!("lower storage.bytes_max, or {fix}"))
    } else if usable < space.free_bytes_min {
        Line::warn(SPACE, format!("only {figures}"), fix)
    } else {
        Line::ok(SPACE, figures)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::Outcome::{Fail, Ok, Warn};

    #[test]
    fn space_is_judged_by_what_the_log_may_take_of_it() {
        let outcome = |free_bytes, growth_bytes, until_full_s| {
            let space = Space {
                bytes: 1000,
                free_bytes,
                free_bytes_min: 50,
                growth_bytes,
                until_full_s,
                is_out_of_inodes: false,
            };
            judge_space(&space, Path::new("/data")).outcome
        };
        assert_eq!(outcome(500, Some(250), Some(UNTIL_FULL_S_MIN)), Ok);
        assert_eq!(outcome(500, Some(250), Some(3600)), Warn);
        assert_eq!(outcome(290, Some(250), None), Warn);
        assert_eq!(outcome(90, None, None), Warn);
        assert_eq!(outcome(50, None, None), Fail);
    }
}
