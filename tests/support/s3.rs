//! A real S3 server: MinIO, or SeaweedFS with `EDGE_S3_SERVER=seaweedfs`. Tests reach it by curl.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;
use tempfile::TempDir;

use crate::process::{Process, TIMEOUT};
use crate::{reserved_address, scratch_in_memory, secret_file, tools, wait_until};

const KEY: [&str; 2] = ["madeupkey", "made-up-secret-1"];
const WRITER_KEY: [&str; 2] = ["madeupwriter", "made-up-secret-2"];
/// The bucket, and the prefix of the archive in it.
const BUCKET: &str = "plants";
const PREFIX: &str = "edge/";

/// Killed when it is dropped.
pub struct S3 {
    pub address: SocketAddr,
    process: Option<Process>,
    command: Command,
    folder: TempDir,
}

fn is_seaweedfs() -> bool {
    std::env::var("EDGE_S3_SERVER").is_ok_and(|name| name == "seaweedfs")
}

fn minio(folder: &Path) -> (SocketAddr, Command) {
    let mut command = Command::new(tools::installed("minio/bin/minio"));
    let address = reserved_address();
    command.args(["server", "--quiet", "--address", &address.to_string()]);
    command.arg("--certs-dir").arg(folder.join("certificates"));
    command.arg(folder.join("data")).envs([
        ("MINIO_ROOT_USER", KEY[0]),
        ("MINIO_ROOT_PASSWORD", KEY[1]),
        ("MINIO_UPDATE", "off"),
        ("MINIO_BROWSER", "off"),
    ]);
    (address, command)
}

/// Its parts find each other by their ports alone, so no two servers may share one.
fn seaweedfs(folder: &Path) -> (SocketAddr, Command) {
    let address = reserved_address();
    let identity = |[id, secret]: [&str; 2], action: &str| {
        let credentials = json!([{ "accessKey": id, "secretKey": secret }]);
        json!({ "name": id, "credentials": credentials, "actions": [action] })
    };
    let keys = json!({ "identities": [identity(KEY, "Admin"), identity(WRITER_KEY, "Write")] });
    std::fs::write(folder.join("keys.json"), keys.to_string()).unwrap();
    let mut command = Command::new(tools::installed("seaweedfs/bin/weed"));
    command
        .current_dir(folder)
        .args(["server", "-dir=.", "-s3", "-s3.config=keys.json"]);
    command.args([
        "-master.volumeSizeLimitMB=64",
        "-volume.max=60",
        "-master.telemetry=false",
    ]);
    command.args([
        "-s3.port.iceberg=0",
        &format!("-s3.port={}", address.port()),
    ]);
    let ports = "master.port master.port.grpc volume.port volume.port.grpc filer.port \
                 filer.port.grpc s3.port.grpc";
    let free = |flag| format!("-{flag}={}", reserved_address().port());
    command.args(ports.split(' ').map(free));
    command.args(["-ip", "-ip.bind"].map(|flag| format!("{flag}={}", address.ip())));
    (address, command)
}

/// The text of each element with this name.
fn elements<'x>(xml: &'x str, name: &str) -> Vec<&'x str> {
    let start = format!("<{name}>");
    let rests = xml.split(&start).skip(1);
    rests.filter_map(|rest| rest.split('<').next()).collect()
}

fn encoded(text: &str, spared: &str) -> String {
    let encode = |byte: u8| match char::from(byte) {
        it if it.is_ascii_alphanumeric() || "-._~".contains(it) || spared.contains(it) => it.into(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(encode).collect()
}

impl S3 {
    /// Starts it with an empty bucket.
    pub fn start() -> S3 {
        let folder = scratch_in_memory();
        let (address, command) = [minio, seaweedfs][usize::from(is_seaweedfs())](folder.path());
        let mut server = S3 {
            address,
            process: None,
            command,
            folder,
        };
        server.resume();
        server
    }

    /// Kills it; its objects stay.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Starts it again, and waits until it takes writes.
    pub fn resume(&mut self) {
        let log = self.folder.path().join("log");
        self.process = Some(Process::logged(&mut self.command, &log));
        wait_until("the S3 server takes a write", TIMEOUT, || {
            let put = |path: &str, body: &str| {
                let mut curl = self.curl("s3");
                curl.args(["-m", "5", "-X", "PUT", "-d", body, &self.url(path)]);
                curl.output().unwrap().status.success()
            };
            put("", "");
            put("/ready", "yes")
        });
    }

    /// The keys of an `[[uplink]]` that reaches the bucket at an address, such as a relay's.
    pub fn keys_at(&self, address: SocketAddr) -> String {
        self.keys_with(address, KEY, "")
    }

    /// The same with an access key that may only write.
    pub fn writer_keys_at(&self, address: SocketAddr) -> String {
        if is_seaweedfs() {
            return self.keys_with(address, WRITER_KEY, "");
        }
        let right = json!({
            "Effect": "Allow", "Action": ["s3:PutObject"], "Resource": ["arn:aws:s3:::*"]
        });
        let policy = json!({ "Version": "2012-10-17", "Statement": [right] }).to_string();
        let form =
            "Action=AssumeRole&Version=2011-06-15&Policy=".to_owned() + &encoded(&policy, "");
        let url = format!("http://{}/", self.address);
        let role = tools::stdout_of(self.curl("sts").args(["-d", &form, &url]));
        let names = ["AccessKeyId", "SecretAccessKey", "SessionToken"];
        let [id, secret, token] = names.map(|name| elements(&role, name)[0]);
        self.keys_with(
            address,
            [id, secret],
            &format!("aws_session_token = {token}"),
        )
    }

    /// The same with a secret that the server does not know.
    pub fn wrong_keys(&self) -> String {
        self.keys_with(self.address, [KEY[0], "another-secret"], "")
    }

    fn keys_with(&self, address: SocketAddr, [id, secret]: [&str; 2], more: &str) -> String {
        let text = format!("[default]\naws_access_key_id = {id}\naws_secret_access_key = {secret}");
        let file = self
            .folder
            .path()
            .join(format!("{:x}.credentials", fastrand::u32(..)));
        secret_file(&file, &format!("{text}\n{more}"));
        format!("s3 = 'http://{address}/{BUCKET}/{PREFIX}'\naws_credentials_file = {file:?}\n")
    }

    /// The names of the archive's objects.
    pub fn names(&self) -> Vec<String> {
        let (mut names, mut token) = (Vec::new(), String::new());
        loop {
            let query = format!("?{token}list-type=2&prefix={}", encoded(PREFIX, ""));
            let page = tools::stdout_of(self.curl("s3").arg(self.url(&query)));
            let keys = elements(&page, "Key").into_iter();
            names.extend(keys.map(|key| key[PREFIX.len()..].to_owned()));
            match elements(&page, "NextContinuationToken").first() {
                Some(next) if page.contains("<IsTruncated>true") => {
                    token = format!("continuation-token={}&", encoded(next, ""));
                }
                _ => return names,
            }
        }
    }

    /// Downloads the archive into a new folder.
    pub fn download(&self) -> PathBuf {
        let copy = self.folder.path().join(format!("{:x}", fastrand::u32(..)));
        let lines = |name: &String| {
            let (url, file) = (self.object_url(name), copy.join(name));
            format!("url = {url:?}\noutput = {file:?}\n")
        };
        let list: String = self.names().iter().map(lines).collect();
        if !list.is_empty() {
            let mut curl = self.curl("s3");
            Process::fed(curl.args(["--fail-early", "--create-dirs", "-K-"]), &list).finish();
        }
        copy
    }

    pub fn delete(&self, name: &str) {
        tools::stdout_of(
            self.curl("s3")
                .args(["-X", "DELETE", &self.object_url(name)]),
        );
    }

    fn object_url(&self, name: &str) -> String {
        self.url(&format!("/{PREFIX}{}", encoded(name, "/")))
    }

    fn url(&self, rest: &str) -> String {
        format!("http://{}/{BUCKET}{rest}", self.address)
    }

    fn curl(&self, service: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--fail", "--noproxy", "*", "-u", &KEY.join(":")]);
        curl.args(["--aws-sigv4", &format!("aws:amz:us-east-1:{service}")]);
        if service == "s3" {
            curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
            curl.args(["-H", "Content-Type: application/octet-stream"]);
        }
        curl
    }
}
