//! Builds the support bundle: a `tar.gz` archive with secrets redacted and, optionally, names
//! anonymised.
//!
//! ```text
//!  material ─▶ secrets are left out ─▶ names are replaced ─▶ cut to size ─▶ tar, gzip
//! ```
//! Only `material` does any reading. It never requests messages, and lists only the names and sizes
//! of the data files.

mod material;
mod names;
mod secrets;

use std::io::{self, Read};

use admin::api::{Holds, SettingSource};
use flate2::Compression;
use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;
use serde::Serialize;
use serde_json::Value;

pub use self::material::Material;
use self::names::Names;
use self::secrets::Secrets;
use crate::line::Examination;

/// The size limit for all parts together. Including its headers, the archive stays below 2 MB even
/// uncompressed.
const BYTES_MAX: usize = 1_900_000;

/// The folder that the archive unpacks into.
const FOLDER: &str = "edge-broker-doctor";

/// Whether a file that begins with these bytes is a bundle. A tar archive begins with the name of
/// its first entry.
pub fn is_bundle(start: &[u8]) -> bool {
    let mut name = [0; FOLDER.len()];
    MultiGzDecoder::new(start).read_exact(&mut name).is_ok() && name == FOLDER.as_bytes()
}

/// A finished bundle.
#[derive(Debug, Serialize)]
pub struct Bundle {
    /// The archive.
    #[serde(skip)]
    pub archive: Vec<u8>,
    /// The bundle's files.
    pub files: Vec<Entry>,
    /// The names of the files whose content was unavailable.
    pub missing: Vec<&'static str>,
}

/// One file in a bundle.
#[derive(Debug, Serialize)]
pub struct Entry {
    /// The file's name.
    pub name: &'static str,
    /// The file's size.
    pub bytes: u64,
    /// Whether the file was truncated to keep the bundle within its size limit.
    pub is_cut: bool,
}

/// A file's name and content. Plain text is held as a JSON string, so that all parts are redacted
/// in the same way.
type Part = (&'static str, Value);

/// Packs the findings and the material into a bundle. `holds` classifies a setting by its key.
pub fn pack(
    findings: &Examination,
    mut material: Material,
    holds: fn(&str) -> Holds,
    is_anonymous: bool,
) -> io::Result<Bundle> {
    material.conceal(holds);
    let secrets = Secrets::new(&material, findings);
    let mut parts = material.parts;
    let missing = parts.iter().filter(|part| part.1.is_null());
    let missing = missing.map(|part| part.0).collect();
    parts.retain(|part| !part.1.is_null());
    let mut findings = findings.clone();
    rewrite(&mut findings, &mut parts, &|text| secrets.redact(text));
    if is_anonymous {
        let mut names = Names::learn(&findings, &parts, &material.known_names);
        for mut setting in material.settings {
            setting.conceal();
            if setting.holds != Holds::Nothing && setting.source != SettingSource::Default {
                let texts = setting.texts().map(|text| secrets.redact(text));
                texts.for_each(|text| names.scan_free_text(&setting.key, &text));
            }
        }
        rewrite(&mut findings, &mut parts, &|text| names.replace(text));
    }
    parts.insert(0, ("doctor.json", serde_json::to_value(&findings)?));
    parts.insert(0, ("doctor.txt", findings.to_string().into()));
    let (files, contents): (Vec<_>, Vec<_>) = fit(parts, BYTES_MAX).into_iter().unzip();
    Ok(Bundle {
        archive: archive(&files, &contents)?,
        files,
        missing,
    })
}

/// Applies `change` to all text in the findings and the parts.
fn rewrite(findings: &mut Examination, parts: &mut [Part], change: &dyn Fn(&str) -> String) {
    fn in_value(value: &mut Value, change: &dyn Fn(&str) -> String) {
        match value {
            Value::String(text) => *text = change(text),
            Value::Array(items) => items.iter_mut().for_each(|it| in_value(it, change)),
            Value::Object(fields) => fields.values_mut().for_each(|it| in_value(it, change)),
            _ => {}
        }
    }
    for line in &mut findings.lines {
        for text in [&mut line.about, &mut line.detail, &mut line.fix] {
            *text = change(text);
        }
    }
    for (_, content) in parts {
        match content {
            Value::String(text) => *text = text.lines().map(|line| change(line) + "\n").collect(),
            _ => in_value(content, change),
        }
    }
}

/// Halves the largest part until all fit.
fn fit(mut parts: Vec<Part>, bytes_max: usize) -> Vec<(Entry, String)> {
    let render = |(name, content): &Part, is_cut| {
        let text = match content {
            Value::String(text) => text.clone(),
            _ => format!("{content:#}\n"),
        };
        let (name, bytes) = (*name, text.len() as u64);
        (
            Entry {
                name,
                bytes,
                is_cut,
            },
            text,
        )
    };
    let mut files: Vec<_> = parts.iter().map(|part| render(part, false)).collect();
    while files.iter().map(|file| file.1.len()).sum::<usize>() > bytes_max {
        let largest = (0..files.len()).max_by_key(|at| files[*at].1.len());
        let Some(at) = largest else { break };
        halve(&mut parts[at].1);
        files[at] = render(&parts[at], true);
    }
    files
}

/// Drops the older half of a text, or of the largest list in a value, leaving valid JSON.
fn halve(value: &mut Value) {
    let size = |value: &&mut Value| value.to_string().len();
    match value {
        Value::String(text) if text.len() > 1 => {
            let middle = text.ceil_char_boundary(text.len() / 2);
            let line = text[middle..].find('\n').map_or(0, |end| end + 1);
            text.drain(..middle + line);
        }
        Value::Array(items) if items.len() > 1 => drop(items.drain(..items.len() / 2)),
        Value::Array(items) if !items.is_empty() => halve(&mut items[0]),
        Value::Object(fields) => match fields.values_mut().max_by_key(size) {
            Some(largest) if largest.to_string().len() > 100 => halve(largest),
            _ => *value = Value::Null,
        },
        _ => *value = Value::Null,
    }
}

fn archive(files: &[Entry], contents: &[String]) -> io::Result<Vec<u8>> {
    let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for (file, text) in files.iter().zip(contents) {
        let mut header = tar::Header::new_ustar();
        header.set_size(file.bytes);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime((host::machine::date_ms() / 1000).cast_unsigned());
        tar.append_data(
            &mut header,
            format!("{FOLDER}/{}", file.name),
            text.as_bytes(),
        )?;
    }
    tar.into_inner()?.finish()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn large_parts_are_cut_and_stay_readable() {
        let topics: Vec<_> = (0..5000)
            .map(|at| json!({ "name": format!("t{at}") }))
            .collect();
        let log: String = (0..5000).map(|at| format!("line {at} ä\n")).collect();
        let parts = vec![
            ("doctor.txt", json!("ok\n")),
            ("status.json", json!({ "version": "1", "topics": topics })),
            ("log.txt", log.into()),
        ];
        let files = fit(parts, 20_000);
        assert!(files.iter().map(|file| file.0.bytes).sum::<u64>() <= 20_000);
        assert_eq!(
            Vec::from_iter(files.iter().map(|it| it.0.is_cut)),
            [false, true, true]
        );
        let status: Value = serde_json::from_str(&files[1].1).unwrap();
        assert!(status["version"] == "1" && status["topics"][0]["name"].is_string());
        assert!(files[2].1.starts_with("line ") && files[2].1.ends_with("line 4999 ä\n"));
    }
}
