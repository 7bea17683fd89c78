//! The client side of the admin socket, through which CLI commands send requests to the gateway.
//!
//! The client finds the gateway by its data folder, and turns each error response into a failure
//! with a remedy.

use std::io::Error;
use std::io::ErrorKind::{ConnectionRefused, NotFound};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::background::{self, BoxFuture};
use bytes::{Buf, Bytes, BytesMut};
use host::failure::{Exit, Failure, Refusal};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::{Method, Request, Response};
use serde::Serialize;
use serde::de::DeserializeOwned;
use smol_hyper::rt::FuturesIo;

use super::socket;

/// The size limit of a response that is read into memory as a whole.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// The body of a GET request.
const NO_REQUEST: Bytes = Bytes::from_static(b"null");

const SERVE: &str = "edge-broker serve";

/// A client for the gateway that uses a given data folder.
#[derive(Debug, Clone)]
pub struct Gateway {
    data: PathBuf,
    /// The command that error messages suggest for starting the gateway.
    serve: String,
    /// Whether the folder is the default one, which differs from user to user.
    is_default: bool,
}

impl Gateway {
    /// Creates a client for the gateway in `data`, without connecting.
    pub fn at(data: PathBuf) -> Gateway {
        // Socket paths are derived from the canonical path. A missing folder keeps its given path.
        let data = data.canonicalize().unwrap_or(data);
        Gateway {
            data,
            serve: SERVE.to_owned(),
            is_default: false,
        }
    }

    /// Sets the command that error messages suggest for starting the gateway.
    #[must_use]
    pub fn started_by(self, serve: String) -> Gateway {
        Gateway { serve, ..self }
    }

    /// Sets whether the data folder is the default one. If so, error messages also consider
    /// gateways that other users run.
    #[must_use]
    pub fn in_default_folder(self, is_default: bool) -> Gateway {
        Gateway { is_default, ..self }
    }

    /// Sends a POST request, and waits for the whole response.
    pub fn ask<Q: Serialize, A: DeserializeOwned>(
        &self,
        path: &str,
        request: &Q,
    ) -> Result<A, Failure> {
        parse(&self.exchange(Method::POST, path, encode(request)?)?)
    }

    /// The same for a request that is not JSON.
    pub fn ask_with_bytes<A: DeserializeOwned>(
        &self,
        path: &str,
        body: Vec<u8>,
    ) -> Result<A, Failure> {
        parse(&self.exchange(Method::POST, path, body.into())?)
    }

    /// Sends a GET request, and parses the JSON response.
    pub fn get<A: DeserializeOwned>(&self, path: &str) -> Result<A, Failure> {
        parse(&self.exchange(Method::GET, path, NO_REQUEST)?)
    }

    /// Checks that the gateway responds within `limit`, and that its tasks are running.
    pub fn health(&self, limit: Duration) -> Result<(), Failure> {
        let probe = async {
            // A gateway runs without a socket if the disk is full and no fallback folder is usable.
            let is_absent = |error: Error| matches!(error.kind(), NotFound | ConnectionRefused);
            if socket::connect(&self.data).await.is_err_and(is_absent) && is_locked(&self.data) {
                return Ok(());
            }
            self.send(Method::GET, "/health", NO_REQUEST)
                .await
                .map(drop)
        };
        let answer = smol::block_on(base::within(limit, probe));
        let seconds = limit.as_secs();
        let timed_out = || no_answer(format!("it has been silent for {seconds} s"));
        answer.ok_or_else(timed_out)?
    }

    /// Sends a GET request, and returns the response as plain text.
    pub fn text(&self, path: &str) -> Result<String, Failure> {
        let answer = self.exchange(Method::GET, path, NO_REQUEST)?;
        Ok(String::from_utf8_lossy(&answer).into_owned())
    }

    /// Asks for a stream of lines.
    pub async fn lines<Q: Serialize>(&self, path: &str, request: &Q) -> Result<Lines, Failure> {
        self.open_lines(path, encode(request)?).await
    }

    fn open_lines<'a>(
        &'a self,
        path: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, Result<Lines, Failure>> {
        Box::pin(async move {
            Ok(Lines {
                body: self.send(Method::POST, path, body).await?.into_body(),
                buffer: BytesMut::new(),
            })
        })
    }

    /// Sends a request, and waits for the whole response. It takes and returns bytes, so that the
    /// HTTP client is compiled once, and not for each type of request.
    fn exchange(&self, method: Method, path: &str, body: Bytes) -> Result<Bytes, Failure> {
        smol::block_on(async { read_body(self.send(method, path, body).await?).await })
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Response<Incoming>, Failure> {
        let stream = socket::connect(&self.data).await.map_err(|error| {
            let other_user_serves = self.is_default && runs_as_another_user();
            no_gateway(self, &error, has_service(), other_user_serves)
        })?;
        let (mut sender, connection) = http1::handshake::<_, Full<Bytes>>(FuturesIo::new(stream))
            .await
            .map_err(no_answer)?;
        background::spawn(async move {
            // A connection error also surfaces through the response.
            let _ = connection.await;
        })
        .detach();
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", "localhost")
            .body(Full::new(body))
            .map_err(no_answer)?;
        let answer = sender.send_request(request).await.map_err(no_answer)?;
        if answer.status().is_success() {
            Ok(answer)
        } else {
            Err(refusal(answer).await)
        }
    }
}

/// A streamed response, read line by line.
pub struct Lines {
    body: Incoming,
    buffer: BytesMut,
}

impl Lines {
    /// Returns the next line without its newline, or `None` at the end of the response.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        let mut searched = 0;
        loop {
            if let Some(at) = memchr::memchr(b'\n', &self.buffer[searched..]) {
                let line = self.buffer.split_to(searched + at).freeze();
                self.buffer.advance(1);
                return Ok(Some(line));
            }
            searched = self.buffer.len();
            match self.body.frame().await {
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        self.buffer.extend_from_slice(&data);
                    }
                }
                Some(Err(_)) => return Err(went_away()),
                None => return Ok(None),
            }
        }
    }

    /// Returns the next chunk of a binary response, or `None` if it has ended or was cut off.
    pub async fn next_chunk(&mut self) -> Option<Bytes> {
        let frame = self.body.frame().await?.ok()?;
        Some(frame.into_data().unwrap_or_default())
    }

    /// Whether a complete line is already buffered.
    pub fn has_buffered_line(&self) -> bool {
        memchr::memchr(b'\n', &self.buffer).is_some()
    }
}

async fn read_body(answer: Response<Incoming>) -> Result<Bytes, Failure> {
    let body = http_body_util::Limited::new(answer.into_body(), ANSWER_BYTES_MAX);
    Ok(body.collect().await.map_err(|_| went_away())?.to_bytes())
}

fn encode<Q: Serialize>(request: &Q) -> Result<Bytes, Failure> {
    match serde_json::to_vec(request) {
        Ok(body) => Ok(body.into()),
        Err(error) => Err(no_answer(error)),
    }
}

fn parse<A: DeserializeOwned>(answer: &[u8]) -> Result<A, Failure> {
    serde_json::from_slice(answer).map_err(|error| not_understood(&error))
}

fn not_understood(error: &serde_json::Error) -> Failure {
    let text = format!("the gateway's answer is not understood: {error}");
    Failure::new(Exit::SOFTWARE, text)
        .fix("command and gateway should be of one version: edge-broker --version")
}

async fn refusal(answer: Response<Incoming>) -> Failure {
    let status = answer.status();
    let bytes = read_body(answer).await.unwrap_or_default();
    match serde_json::from_slice::<Refusal>(&bytes) {
        Ok(refusal) => Failure {
            fixes: refusal.fix,
            ..Failure::refused(refusal.error)
        },
        // The health endpoint returns its reason as plain text.
        Err(_) => match String::from_utf8_lossy(&bytes).trim() {
            "" => Failure::refused(format!("the gateway refused: {status}")),
            reason => Failure::refused(reason),
        },
    }
}

/// Whether a process holds the lock of a data folder. This reads `/proc/locks`, because trying to
/// take the lock could make a starting gateway fail.
fn is_locked(data: &Path) -> bool {
    let locks = std::fs::read_to_string("/proc/locks").unwrap_or_default();
    // Only the inode is compared, because btrfs and overlayfs report a different device there.
    std::fs::metadata(data.join("lock")).is_ok_and(|file| {
        let inode = format!(":{} ", file.ino());
        let mut locks = locks.lines();
        locks.any(|lock| lock.contains("FLOCK") && lock.contains(&inode))
    })
}

/// Whether systemd runs this machine, and has a unit for the gateway.
pub fn has_service() -> bool {
    let has_unit = |top: &str| {
        Path::new(top)
            .join("systemd/system/edge-broker.service")
            .exists()
    };
    Path::new("/run/systemd/system").is_dir() && ["/usr/lib", "/etc"].into_iter().any(has_unit)
}

/// Whether another user of this machine runs a gateway.
pub fn runs_as_another_user() -> bool {
    let own_uid = rustix::process::geteuid().as_raw();
    host::machine::processes("edge-broker")
        .iter()
        .any(|process| {
            let folder = std::fs::metadata(format!("/proc/{}", process.pid));
            process.arguments.iter().any(|word| word == "serve")
                && folder.is_ok_and(|it| it.uid() != own_uid)
        })
}

/// Builds the error for an unreachable gateway. For the systemd service's folder it does not
/// suggest `serve`, which would create files as root that the service cannot use.
fn no_gateway(
    gateway: &Gateway,
    error: &Error,
    has_service: bool,
    other_user_serves: bool,
) -> Failure {
    const SERVICE_FOLDERS: [&str; 2] = ["/var/lib/edge-broker", "/var/lib/private/edge-broker"];
    let Gateway { data, serve, .. } = gateway;
    let text = format!("no gateway answers in {}", data.display());
    let failure = Failure::new(Exit::NO_GATEWAY, text);
    let failure = if error.kind() == std::io::ErrorKind::PermissionDenied {
        return failure
            .fix("its socket belongs to another user: run this as that user, or as root");
    } else if has_service && SERVICE_FOLDERS.iter().any(|one| data == Path::new(one)) {
        failure
            .fix("start it: sudo systemctl start edge-broker")
            .fix("see why it stopped: sudo journalctl -u edge-broker -n 20")
    } else if other_user_serves {
        let switch = match rustix::process::geteuid().is_root() {
            true => "another user runs a gateway: run this command as that user, without sudo",
            false => "another user runs a gateway: run this command with sudo, or as that user",
        };
        failure
            .fix(switch)
            .fix(format!("or start a gateway of your own: {serve}"))
    } else if !has_service {
        failure.fix(format!("start it: {serve}"))
    } else {
        failure
            .fix("for the service of this machine, run this command with sudo")
            .fix("if that does not answer either: sudo systemctl start edge-broker")
            .fix(format!("or start a gateway of your own: {serve}"))
    };
    failure.fix("or name the folder of a running one: --data DIR")
}

fn went_away() -> Failure {
    Failure::new(Exit::NO_GATEWAY, "the gateway went away")
}

fn no_answer(error: impl std::fmt::Display) -> Failure {
    Failure::new(
        Exit::NO_GATEWAY,
        format!("the gateway does not answer: {error}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hint_for_the_service_folder_suggests_systemctl() {
        let advice = |data: &str, has_service| {
            let error = NotFound.into();
            no_gateway(&Gateway::at(data.into()), &error, has_service, false).to_string()
        };
        let names = |text: String| (text.contains("systemctl start"), text.contains("serve"));
        for data in ["/var/lib/edge-broker", "/var/lib/private/edge-broker"] {
            assert_eq!(names(advice(data, true)), (true, false));
            assert_eq!(names(advice(data, false)), (false, true));
        }
        let own = "/home/anna/.local/state/edge-broker";
        assert_eq!(names(advice(own, true)), (true, true));
    }
}
