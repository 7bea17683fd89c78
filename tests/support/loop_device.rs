//! A default ext4 on a loop device of its own, whose counters show what a card would get.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

/// The file is sparse. A much smaller filesystem would get smaller blocks than a card has.
const IMAGE_BYTES: u64 = 8 << 30;

/// A mounted filesystem, which is unmounted with its value.
pub struct LoopDevice {
    /// Its root.
    pub at: PathBuf,
    /// A device keeps its counters from one use to the next.
    bytes_before: u64,
    _folder: TempDir,
}

impl LoopDevice {
    /// Makes one in this folder. It needs the real root, for which a user namespace is not enough.
    pub fn mount(folder: TempDir) -> io::Result<LoopDevice> {
        File::create(folder.path().join("image"))?.set_len(IMAGE_BYTES)?;
        // A lazy start would leave the kernel writing inode tables while we count.
        let script = "PATH=$PATH:/usr/sbin:/sbin && mkdir disk && \
            mkfs.ext4 -q -E lazy_itable_init=0 image && mount -o loop image disk";
        let mut command = Command::new("sh");
        let out = command.args(["-c", script]).current_dir(&folder).output()?;
        if !out.status.success() {
            let said = String::from_utf8_lossy(&out.stderr);
            let text = format!("this needs root, mkfs.ext4 and a loop device: {said}");
            return Err(io::Error::other(text));
        }
        let mut disk = LoopDevice {
            at: folder.path().join("disk"),
            bytes_before: 0,
            _folder: folder,
        };
        disk.bytes_before = disk.written_bytes();
        Ok(disk)
    }

    /// The bytes that the device has got since it was mounted.
    pub fn written_bytes(&self) -> u64 {
        self.counter(6) * 512 - self.bytes_before
    }

    /// How often it was told to flush its cache.
    pub fn flushes(&self) -> u64 {
        self.counter(15)
    }

    fn counter(&self, position: usize) -> u64 {
        let device = fs::metadata(&self.at).unwrap().dev();
        let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
        let stat = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).unwrap();
        let word = stat.split_whitespace().nth(position);
        word.expect("Linux 5.5 or later").parse().unwrap()
    }
}

impl Drop for LoopDevice {
    fn drop(&mut self) {
        super::tools::run("umount", &["-l", self.at.to_str().unwrap()]);
    }
}
