//! The settings of an archive, which is an `[[uplink]]` with `s3` or `folder`.

use base::percent_decode;
use edge_site::CursorKind;
use uplink::url::Url;
use uplink::{FileProblem, Files, Guarantee, Kind, Label, WrongKey, aws};

use crate::LinkSettings;

const EXAMPLE: &str = "https://BUCKET.s3.eu-west-1.amazonaws.com/edge";
pub(super) const CREDENTIALS_FILE: &str = "aws_credentials_file";

settings::settings! {
    /// The settings specific to an archive.
    pub struct ArchiveSettings {
        s3: String = String::new(), Text,
            "The URL of the bucket, followed by a prefix for the objects. Examples are \
             \"https://BUCKET.s3.eu-west-1.amazonaws.com/edge\" and \
             \"https://nas:9000/BUCKET/edge\".",
            holds Address;
        folder: String = String::new(), Text,
            "The folder of the archive, such as \"/mnt/usb/edge\". Prepare it with edge-broker \
             uplink init NAME.";
        aws_credentials_file: String = String::new(), Text,
            "The file with the access keys, as aws configure or the AWS console writes it. The \
             file must be readable only by its owner (chmod 600).";
        aws_profile: String = "default".into(), Text,
            "The profile to use from aws_credentials_file.";
        aws_region: String = String::new(), Text,
            "The region of the bucket. If it is empty, it is taken from the host name, or is \
             us-east-1 if the host name has none.";
        bucket_in_host: String = "auto".into(), Choice(&["auto", "yes", "no"]),
            "Where the URL names the bucket. With \"yes\", it is in the host name. With \"no\", it \
             is the first part of the path. \"auto\" means \"yes\" if the host name has the form \
             BUCKET.s3.…, and \"no\" otherwise.";
        interval_s: u64 = 900, Int(1, 86_400),
            "The longest time that a message waits before it is written to the archive, even if \
             its topic has few messages.";
        #[serde(with = "settings::size")]
        object_bytes_max: usize = 8 << 20, Bytes(64 << 10, 16 << 20),
            "The largest size of an object in the archive, before compression. A larger message \
             gets an object of its own.";
        #[serde(with = "settings::size")]
        folder_bytes_max: u64 = 0, Bytes(0, 1 << 50),
            "When this site's objects in the folder take more space than this, the oldest are \
             deleted. With 0, nothing is deleted.";
        serve_reads: bool = false, Bool,
            "With true, Kafka consumers can read messages from the archive after the log has \
             deleted them.";
    }
}

/// The configuration of an archive.
#[derive(Debug, Clone, PartialEq)]
pub struct ArchiveConfig {
    /// Whether the uplink sets `folder` rather than `s3`.
    pub is_folder: bool,
    /// The settings specific to an archive.
    pub archive: ArchiveSettings,
    /// The settings for the connection to a bucket.
    pub link: LinkSettings,
}

/// The parsed `s3` setting.
pub(super) struct Location {
    pub url: Url,
    /// The bucket, if it is part of the path.
    pub bucket: Option<String>,
    /// The prefix of all object keys. It is empty or ends with a slash.
    pub prefix: String,
    pub region: String,
}

impl Kind for ArchiveConfig {
    fn protocol(&self) -> CursorKind {
        if self.is_folder {
            CursorKind::Folder
        } else {
            CursorKind::S3
        }
    }

    fn addresses(&self) -> Vec<String> {
        vec![self.address()]
    }

    fn guarantee(&self) -> Guarantee {
        Guarantee::ExactlyOnce
    }

    fn linger_ms(&self) -> u64 {
        self.archive.interval_s * 1000
    }

    fn wrong_keys(&self) -> Vec<WrongKey> {
        let archive = &self.archive;
        let mut wrong = Vec::new();
        let mut add = |key: &str, why: &str| wrong.push(WrongKey::new(key, why));
        if self.is_folder {
            if !archive.folder.starts_with('/') {
                add("folder", "needs a whole path, as in \"/mnt/usb/edge\"");
            }
            if (1..archive.object_bytes_max as u64).contains(&archive.folder_bytes_max) {
                let why = "is less than object_bytes_max: raise it, or set 0 for no limit";
                add("folder_bytes_max", why);
            }
            return wrong;
        }
        if archive.aws_credentials_file.is_empty() {
            let why = "is missing: name the file with the access keys; the environment is not read";
            add(CREDENTIALS_FILE, why);
        }
        if !is_region(&archive.aws_region) {
            add(
                "aws_region",
                "is not a region: write it as in \"eu-west-1\"",
            );
        }
        match self.location() {
            Ok(location) => wrong.extend(self.link.wrong_keys(&location.url)),
            Err(why) => add("s3", &why),
        }
        wrong
    }

    fn files(&self) -> Files<'_> {
        let path = &self.archive.aws_credentials_file;
        self.link.files_with(&[(CREDENTIALS_FILE, path)])
    }

    fn check_files(&self, label: &Label) -> Vec<FileProblem> {
        let (path, profile) = (
            &self.archive.aws_credentials_file,
            &self.archive.aws_profile,
        );
        let mut problems = self.files().check(label);
        if let Ok(Err(why)) = base::read_secret(path).map(|text| aws::Keys::parse(&text, profile)) {
            let message = format!("{}: {why}: {path}", label.key(CREDENTIALS_FILE));
            problems.push(FileProblem::of_secret(CREDENTIALS_FILE, message));
        }
        problems
    }
}

impl ArchiveConfig {
    /// Returns the bucket's URL or the folder's path, for display.
    pub fn address(&self) -> String {
        if self.is_folder {
            return self.archive.folder.clone();
        }
        self.location().map(|it| it.url.shown()).unwrap_or_default()
    }

    pub(super) fn location(&self) -> Result<Location, String> {
        let archive = &self.archive;
        let url = Url::of_http(&archive.s3, EXAMPLE)?;
        if url.path.contains('?') || !url.user.is_empty() {
            return Err(format!("has a user or a query: write it as in {EXAMPLE:?}"));
        }
        let segments = url.path.split('/').filter(|it| !it.is_empty());
        let mut segments: Vec<String> = segments.map(|it| percent_decode(it.as_bytes())).collect();
        if segments.iter().any(|it| it == "." || it == "..") {
            return Err("has . or .. in its path: write the prefix in full".into());
        }
        let host = url.server.host.to_ascii_lowercase();
        let labels: Vec<&str> = host.split('.').collect();
        let service = (labels.iter()).rposition(|it| *it == "s3" || it.starts_with("s3-"));
        let is_in_host = match &*archive.bucket_in_host {
            "auto" => service.is_some_and(|at| at > 0),
            choice => choice == "yes",
        };
        if !is_in_host && segments.is_empty() {
            let other = "or set bucket_in_host = \"yes\"";
            return Err(format!("names no bucket: add /BUCKET, {other}"));
        }
        let host_region = service.and_then(|at| region_in(&labels[at..]));
        Ok(Location {
            bucket: (!is_in_host).then(|| segments.remove(0)),
            prefix: segments.iter().map(|it| format!("{it}/")).collect(),
            region: match &*archive.aws_region {
                "" => host_region.unwrap_or("us-east-1").to_owned(),
                given => given.to_owned(),
            },
            url,
        })
    }
}

fn is_region(text: &str) -> bool {
    (text.bytes()).all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

/// The region in `s3.REGION.…`, `s3.dualstack.REGION.…` or `s3-REGION.…`, before the domain.
fn region_in<'h>(labels: &[&'h str]) -> Option<&'h str> {
    let before_domain = labels.get(..labels.len().checked_sub(2)?)?.iter();
    let mut names = before_domain.map(|it| it.strip_prefix("s3-").unwrap_or(it));
    names.find(|it| it.contains('-') && it.ends_with(|last: char| last.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_prefix_and_region_are_found_in_the_addresses_of_providers() {
        for (url, parts) in [
            ("plants.s3.eu-west-1.amazonaws.com/edge", " edge/ eu-west-1"),
            ("a.b.s3-us-west-2.amazonaws.com", "  us-west-2"),
            ("s3-logs.s3.amazonaws.com/a//b/", " a/b/ us-east-1"),
            (
                "s3.dualstack.cn-north-1.amazonaws.com.cn/b",
                "b  cn-north-1",
            ),
            ("s3.us-west-004.backblazeb2.com/b/x", "b x/ us-west-004"),
            ("s3.plant-7.example/b/x%20y", "b x y/ us-east-1"),
            ("nas:9000/b/edge", "b edge/ us-east-1"),
        ] {
            let config = ArchiveConfig {
                is_folder: false,
                archive: ArchiveSettings {
                    s3: format!("https://{url}"),
                    ..ArchiveSettings::default()
                },
                link: LinkSettings::default(),
            };
            let found = config.location().unwrap();
            let bucket = found.bucket.unwrap_or_default();
            assert_eq!(format!("{bucket} {} {}", found.prefix, found.region), parts);
        }
    }
}
