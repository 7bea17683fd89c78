//! The speed of this disk without anybody's program on it.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use load_generator::histogram::Histogram;
use rustix::time::{ClockId, clock_gettime};

/// 4 KB to the end of a file and one fdatasync, for that long, a pause between two.
pub fn bare_syncs(folder: &Path, time: Duration) -> io::Result<Histogram> {
    fs::create_dir_all(folder)?;
    let path = folder.join("bare-sync");
    let mut file = File::create(&path)?;
    let mut took = Histogram::default();
    let begun = Instant::now();
    while begun.elapsed() < time {
        file.write_all(&[0x5A; 4096])?;
        let at = Instant::now();
        file.sync_data()?;
        took.add(at.elapsed().as_micros() as u64);
        std::thread::sleep(Duration::from_millis(2));
    }
    fs::remove_file(path)?;
    Ok(took)
}

/// The CPU time, in microseconds, to add one message to a file and sync it, a hundred times a
/// second. The pauses in between are not counted.
pub fn bare_cpu_us(folder: &Path, time: Duration) -> io::Result<f64> {
    let cpu = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap();
    let mut file = File::create(folder.join("bare-cpu"))?;
    let (begun, mut took, mut count) = (Instant::now(), Duration::ZERO, 0.0);
    while begun.elapsed() < time {
        let before = cpu();
        file.write_all(&[0x5A; 256])?;
        file.sync_data()?;
        (took, count) = (took + (cpu() - before), count + 1.0);
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(took.as_secs_f64() * 1e6 / count)
}
