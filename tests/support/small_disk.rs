//! A small filesystem for one test: filled, turned read-only, unmounted at its end.
//!
//! Needs root. Used by the tests that are about a disk.

use std::fs::{self, File};
use std::path::PathBuf;

use crate::{scratch, tools};

/// A small filesystem of its own, unmounted with its value.
pub struct SmallDisk {
    pub at: PathBuf,
    /// The file that holds it, unless it is in memory.
    image: PathBuf,
    _scratch: tempfile::TempDir,
}

impl SmallDisk {
    /// ext4 in a file where the machine has loop devices, memory otherwise.
    pub fn mount(mib: u64) -> SmallDisk {
        SmallDisk::mount_with(mib, &["-m", "0"])
    }

    /// Like `mount`, but formatted as an SD card is, with 5 % of its blocks reserved for root.
    pub fn card(mib: u64) -> SmallDisk {
        SmallDisk::mount_with(mib, &["-m", "5", "-b", "4096"])
    }

    fn mount_with(mib: u64, format: &[&str]) -> SmallDisk {
        assert!(
            tools::may_mount(),
            "needs root to mount a filesystem; start it through tests/run"
        );
        let scratch = scratch();
        let (at, image) = (scratch.path().join("disk"), scratch.path().join("image"));
        fs::create_dir(&at).unwrap();
        File::create(&image).unwrap().set_len(mib << 20).unwrap();
        let (at_text, image_text) = (at.to_str().unwrap(), image.to_str().unwrap());
        let made = tools::run("mkfs.ext4", &[format, &["-q", image_text]].concat())
            .status
            .success();
        let options = ["-o", "loop,errors=remount-ro", image_text, at_text];
        if !(made && tools::run("mount", &options).status.success()) {
            let size = format!("size={mib}m");
            tools::output_of("mount", &["-t", "tmpfs", "-o", &size, "tmpfs", at_text]);
            fs::remove_file(&image).unwrap();
        }
        SmallDisk {
            at,
            image,
            _scratch: scratch,
        }
    }

    /// Whether it is in memory, because the machine has no loop devices.
    pub fn is_in_memory(&self) -> bool {
        !self.image.exists()
    }

    /// Takes all room but so much.
    pub fn fill_up_to(&self, left_bytes: u64) -> PathBuf {
        let path = self.at.join("somebody-elses-file");
        let free = self.free();
        let file = File::create(&path).unwrap();
        let taken = free.saturating_sub(left_bytes);
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, taken).unwrap();
        path
    }

    /// Takes all room, and so much of root's reserve, or all that root can get of it.
    pub fn overdraw(&self, bytes: u64) -> PathBuf {
        let path = self.at.join("a-file-of-root");
        let file = File::options().create(true).append(true).open(&path);
        let (file, bytes) = (file.unwrap(), self.free() + bytes);
        let end = file.metadata().unwrap().len();
        // What was allocated before a failure stays.
        let taken = rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), end, bytes);
        assert!(matches!(taken, Ok(()) | Err(rustix::io::Errno::NOSPC)));
        path
    }

    /// Has the filesystem find an error, on which it takes no more writes; false where it cannot.
    pub fn fail(&self) -> bool {
        self.try_remount("abort")
    }

    /// `ro` while nobody writes there, or `rw`.
    pub fn remount(&self, how: &str) {
        assert!(self.try_remount(how), "remount,{how}");
    }

    fn try_remount(&self, how: &str) -> bool {
        let options = format!("remount,{how}");
        let out = tools::run("mount", &["-o", &options, self.at.to_str().unwrap()]);
        out.status.success()
    }

    /// As after a restart of the machine; one in memory stays as it is.
    pub fn mount_again(&self) {
        if self.is_in_memory() {
            return;
        }
        let (at, image) = (self.at.to_str().unwrap(), self.image.to_str().unwrap());
        tools::output_of("umount", &[at]);
        // The mount namespace of another test may still hold the failed filesystem, and mounting
        // the same file would bring that one back.
        let copy = self.image.with_extension("copy");
        fs::copy(image, &copy).unwrap();
        fs::rename(&copy, image).unwrap();
        tools::output_of("mount", &["-o", "loop,errors=remount-ro", image, at]);
    }

    fn free(&self) -> u64 {
        let stat = rustix::fs::statvfs(&self.at).unwrap();
        stat.f_bavail * stat.f_frsize
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        tools::run("umount", &["-l", self.at.to_str().unwrap()]);
    }
}
