//! The referee's storage: one small file per site with its *line*, the current decision on which
//! gateway may continue alone.
//!
//! A line must never revert, because a gateway that continues alone has records that no other has.
//! A line is therefore returned only once it is durable, and a damaged file is an error.

use std::collections::HashMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use edge_site::referee::{Line, RefereeRequest};
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};

use crate::files;

/// The maximum number of sites with a file. Further sites are refused.
const SITES_MAX: usize = 10_000;
/// The remedy for a lost line. While both gateways are linked, neither is alone, which is the
/// initial state of a new referee.
const REMEDY: &str = "give the site another referee while both gateways are linked";

pub(super) struct Lines {
    folder: PathBuf,
    /// The number of line files in the folder.
    sites: usize,
    /// The lines that this process has made durable. Any other line is written again before it is
    /// returned, because it may be only in the page cache.
    on_disk: HashMap<u128, Line>,
}

impl Lines {
    pub fn open(folder: &Path) -> io::Result<Lines> {
        files::make_folder(folder)?;
        let found = fs::read_dir(folder)?.flatten();
        let is_line = |entry: &fs::DirEntry| entry.path().extension().is_some_and(|e| e == "line");
        Ok(Lines {
            sites: found.filter(is_line).count(),
            folder: folder.to_owned(),
            on_disk: HashMap::new(),
        })
    }

    /// Applies `request`, if there is one, and returns the site's resulting line. Fails if the line
    /// cannot be trusted or stored.
    pub fn ask(&mut self, site_id: u128, request: Option<RefereeRequest>) -> Result<Line, String> {
        let line = self.line(site_id)?;
        let Some(request) = request else {
            return Ok(line.unwrap_or_default());
        };
        let before = line.unwrap_or_default();
        if request.generation > before.generation {
            return Err(format!(
                "the gateway knows generation {}, here is {}: {REMEDY}",
                request.generation, before.generation
            ));
        }
        let after = before.asked(request);
        if after != before {
            if line.is_none() && self.sites >= SITES_MAX {
                return Err(format!("there are {SITES_MAX} sites already"));
            }
            self.write(site_id, after)?;
            self.sites += usize::from(line.is_none());
        }
        Ok(after)
    }

    /// The line as it is on the disk; none for a site that never changed it.
    fn line(&mut self, site_id: u128) -> Result<Option<Line>, String> {
        if let Some(line) = self.on_disk.get(&site_id) {
            return Ok(Some(*line));
        }
        let path = self.folder.join(name(site_id));
        let line = match fs::read(&path) {
            Ok(bytes) => decode(site_id, &bytes),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(format!("{}: {error}", path.display())),
        };
        let line = line.ok_or_else(|| {
            let path = path.display();
            format!("{path} is damaged: {REMEDY}")
        })?;
        self.write(site_id, line)?;
        Ok(Some(line))
    }

    fn write(&mut self, site_id: u128, line: Line) -> Result<(), String> {
        self.on_disk.remove(&site_id);
        let name = name(site_id);
        files::write(&self.folder.join(&name), &encode(site_id, line))
            .map_err(|error| format!("{}: {error}", self.folder.join(name).display()))?;
        self.on_disk.insert(site_id, line);
        Ok(())
    }
}

fn name(site_id: u128) -> String {
    format!("{site_id:032x}.line")
}

/// The version of the file format.
const LEVEL: u8 = 1;

/// Encodes the format version, the site id and the line, followed by their SHA-256.
fn encode(site_id: u128, line: Line) -> Vec<u8> {
    let bytes = postcard::to_vec(&(LEVEL, site_id, line));
    let mut bytes = bytes.expect("there is memory for a few numbers");
    bytes.extend_from_slice(digest(&SHA256, &bytes).as_ref());
    bytes
}

/// Decodes a line. Returns `None` if the file is damaged or belongs to another site.
fn decode(site_id: u128, bytes: &[u8]) -> Option<Line> {
    let (content, sum) = bytes.split_last_chunk::<SHA256_OUTPUT_LEN>()?;
    let (level, site, line) = postcard::from_bytes::<(u8, u128, Line)>(content).ok()?;
    let is_intact = digest(&SHA256, content).as_ref() == sum;
    (is_intact && level == LEVEL && site == site_id).then_some(line)
}

#[cfg(test)]
mod tests {
    use edge_site::referee::Intent;

    use super::*;

    const SITE: u128 = 0xabc;

    fn alone(who: u64, generation: u64) -> Option<RefereeRequest> {
        let intent = Intent::Alone;
        Some(RefereeRequest {
            who,
            generation,
            wish: intent,
        })
    }

    #[test]
    fn a_damaged_file_never_yields_a_different_line() {
        let line = Line {
            generation: 7,
            alone: Some(1),
        };
        let whole = encode(SITE, line);
        assert_eq!(decode(SITE, &whole), Some(line));
        assert_eq!(decode(SITE + 1, &whole), None);
        for place in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[place] ^= 1;
            assert_eq!(decode(SITE, &damaged), None, "byte {place}");
            assert_eq!(decode(SITE, &whole[..place]), None);
        }
    }

    #[test]
    fn a_line_that_could_not_be_written_is_never_answered() {
        let folder = tempfile::tempdir().unwrap();
        let mut lines = Lines::open(folder.path()).unwrap();
        let first = lines.ask(SITE, alone(1, 0)).unwrap();
        let obstacle = folder.path().join(format!("{}.new", name(SITE)));
        fs::create_dir(&obstacle).unwrap();
        let back = Some(RefereeRequest {
            who: 1,
            generation: 1,
            wish: Intent::Both,
        });
        assert!(lines.ask(SITE, back).is_err());
        assert!(lines.ask(SITE, None).is_err(), "it is not sure any more");
        fs::remove_dir(&obstacle).unwrap();
        assert_eq!(lines.ask(SITE, None), Ok(first));
        assert_eq!(lines.ask(SITE, back).unwrap().generation, 2);
    }

    #[test]
    fn a_lost_file_does_not_reset_the_generation() {
        let folder = tempfile::tempdir().unwrap();
        let mut lines = Lines::open(folder.path()).unwrap();
        lines.ask(SITE, alone(1, 0)).unwrap();
        fs::remove_file(folder.path().join(name(SITE))).unwrap();
        let mut lines = Lines::open(folder.path()).unwrap();
        let refused = lines.ask(SITE, alone(2, 1)).unwrap_err();
        assert!(refused.contains("knows generation 1"), "{refused}");
    }

    #[test]
    fn a_full_referee_still_serves_known_sites() {
        let folder = tempfile::tempdir().unwrap();
        let mut lines = Lines::open(folder.path()).unwrap();
        lines.ask(SITE, alone(1, 0)).unwrap();
        lines.sites = SITES_MAX;
        assert!(lines.ask(SITE + 1, alone(1, 0)).is_err());
        assert!(lines.ask(SITE + 1, None).is_ok());
        assert_eq!(lines.ask(SITE, alone(2, 0)).unwrap().alone, Some(1));
    }
}
