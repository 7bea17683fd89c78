//! Stores an archive in an S3 bucket, using single-part PUTs and no conditional requests.
//!
//! An existence check is a GET of two bytes rather than a HEAD, because only the body of an error
//! distinguishes a wrong access key from a missing permission. A success counts only if the
//! response looks like S3's, because a login page also returns 200.

mod xml;

use std::sync::Arc;

use alarm_codes::AlarmCode;
use base::background::{self, BoxFuture};
use base::{percent_encode, wall_ms};
use bytes::Bytes;
use data_encoding::{BASE64, HEXLOWER};
use smol::lock::Mutex;
use uplink::aws::{ALGORITHM, Keys, Signature, sha256};
use uplink::http::{Client, Closes, Request, Response};
use uplink::timeout::ANSWER_TIMEOUT;
use uplink::{Label, Meter, Problem, quote};

use super::config::{ArchiveConfig, CREDENTIALS_FILE, Location};
use super::name::Name;
use super::object::STORED_BYTES_MAX;
use super::target::{LISTED_MAX, Listing, Presence, Target};
use crate::schedule::{Denied, Fault, FaultKind};

/// The object key that a probe requests. The gateway writes no object with this key.
const PROBED_KEY: &str = ".edge-archive";
const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];
const PAGE_BYTES_MAX: usize = 4 << 20;
const CHECKSUM: &str = "x-amz-checksum-sha256";
/// The error codes that concern a request's body, and so cannot be caused by a header.
const BODY_ERRORS: &[&str] = &[
    "BadDigest",
    "EntityTooLarge",
    "IncompleteBody",
    "RequestTimeout",
    "XAmzContentSHA256Mismatch",
];

pub(super) struct Bucket {
    label: Label,
    location: Location,
    credentials_file: String,
    profile: String,
    closes: Closes,
    session: Mutex<Session>,
}

/// The connection, and what has been learnt about the server.
struct Session {
    client: Client,
    /// How many seconds the server's clock is ahead. It is 0 until the server refuses a request
    /// because of clock skew.
    skew_s: i64,
    /// Whether to send the checksum header. Buckets with Object Lock require it, but some servers
    /// refuse it.
    takes_checksum: bool,
}

/// A request before it is signed.
#[derive(Default)]
struct Call<'a> {
    /// The object key relative to the prefix, or `None` for the bucket itself.
    key: Option<&'a str>,
    /// The query string, percent-encoded and sorted by name.
    query: String,
    /// The body and its SHA-256. A request with a body is a PUT.
    body: Option<(Bytes, Vec<u8>)>,
    is_ranged: bool,
    response_bytes_max: Option<usize>,
}

impl Bucket {
    pub fn new(config: &ArchiveConfig, label: &Label, meter: &Arc<Meter>) -> Bucket {
        let location = config.location();
        let location = location.expect("the configuration has been checked");
        let client = (config.link).client(label, &location.url, ANSWER_TIMEOUT, meter);
        Bucket {
            label: label.clone(),
            credentials_file: config.archive.aws_credentials_file.clone(),
            profile: config.archive.aws_profile.clone(),
            closes: client.closes(),
            session: Mutex::new(Session {
                client,
                skew_s: 0,
                takes_checksum: true,
            }),
            location,
        }
    }

    /// Reads the access keys. This happens for each request, so that new keys need no restart.
    async fn keys(&self) -> Result<Keys, Fault> {
        let (path, profile) = (self.credentials_file.clone(), self.profile.clone());
        let read = background::unblock(move || Keys::parse(&base::read_secret(&path)?, &profile));
        read.await.map_err(|why| self.key_fault(&why))
    }

    fn key_fault(&self, why: &str) -> Fault {
        let message = format!("{}: {why}", self.label.key(CREDENTIALS_FILE));
        let remedy = "repair the named file; it is read again at the next try";
        let problem = Problem::new(AlarmCode::CentralAuth, message, remedy);
        Fault::new(FaultKind::Early, problem)
    }

    /// Signs and sends a request. Retries with the server's time or without the checksum header if
    /// either seems to have caused a refusal.
    fn send<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Result<Response, Fault>> {
        Box::pin(async move {
            let keys = self.keys().await?;
            let mut session = self.session.lock().await;
            let (mut has_checksum, mut skew_corrected) = (session.takes_checksum, false);
            loop {
                let now_s = wall_ms() / 1000;
                let request = self.sign(&call, &keys, now_s + session.skew_s, has_checksum);
                let request = request.map_err(|why| self.key_fault(&why))?;
                let sent = session.client.send(&request).await;
                let response = sent.map_err(|it| Fault::unanswered(&it, &self.label))?;
                if response.is_success() {
                    session.takes_checksum = has_checksum;
                    return Ok(response);
                }
                // Servers use several error codes for clock skew, so detect it from the `Date`
                // header.
                let skew_s = response.date_s().map(|date_s| date_s - wall_ms() / 1000);
                let skew_s =
                    skew_s.filter(|it| (it - session.skew_s).abs() > 60 && !skew_corrected);
                // Servers that do not know the checksum header refuse it with many different codes.
                let may_reject_checksum =
                    matches!(response.status(), 400 | 501) && !has_code(&response, BODY_ERRORS);
                if let Some(skew_s) = skew_s.filter(|_| matches!(response.status(), 400 | 403)) {
                    (session.skew_s, skew_corrected) = (skew_s, true);
                } else if has_checksum && call.body.is_some() && may_reject_checksum {
                    has_checksum = false;
                } else {
                    return Ok(response);
                }
            }
        })
    }

    fn sign(
        &self,
        call: &Call<'_>,
        keys: &Keys,
        now_s: i64,
        has_checksum: bool,
    ) -> Result<Request, String> {
        let Location {
            url,
            bucket,
            prefix,
            region,
        } = &self.location;
        let signature = Signature::new(keys, region, "s3", now_s)?;
        let key = call.key.map(|key| format!("{prefix}{key}"));
        let segments = bucket.iter().chain(&key).flat_map(|it| it.split('/'));
        let segments: Vec<String> = segments.map(|it| percent_encode(it.as_bytes())).collect();
        let path = format!("/{}", segments.join("/"));
        let (method, body, digest) = match &call.body {
            Some((body, digest)) => ("PUT", body.clone(), digest.clone()),
            None => ("GET", Bytes::new(), sha256(b"")),
        };
        let checksum = (has_checksum && call.body.is_some()).then(|| BASE64.encode(&digest));
        let digest = HEXLOWER.encode(&digest);
        let mut signed = vec![
            ("host", url.host_header()),
            (CHECKSUM, checksum.unwrap_or_default()),
            ("x-amz-content-sha256", digest.clone()),
            ("x-amz-date", signature.time.clone()),
            ("x-amz-security-token", keys.session_token.clone()),
        ];
        signed.retain(|(_, value)| !value.is_empty());
        let lines: String = signed.iter().map(|(n, v)| format!("{n}:{v}\n")).collect();
        let names = Vec::from_iter(signed.iter().map(|(name, _)| *name)).join(";");
        let (query, id, scope) = (&call.query, &keys.id, &signature.scope);
        let proof = signature.of(&format!(
            "{method}\n{path}\n{query}\n{lines}\n{names}\n{digest}"
        ));
        let login = format!("Credential={id}/{scope}, SignedHeaders={names}, Signature={proof}");
        let separator = if query.is_empty() { "" } else { "?" };
        let mut request = Request::new(method, format!("{path}{separator}{query}"))
            .header("authorization", format!("{ALGORITHM} {login}"));
        signed.extend(call.is_ranged.then(|| ("range", "bytes=0-1".into())));
        signed.extend((call.body.is_some()).then(|| ("content-type", "application/gzip".into())));
        for (name, value) in signed {
            request = request.header(name, value);
        }
        request.body = body;
        request.response_bytes_max =
            (call.response_bytes_max).unwrap_or(request.response_bytes_max);
        Ok(request)
    }

    async fn presence(&self, key: &str) -> Result<Presence, Fault> {
        let call = Call {
            key: Some(key),
            is_ranged: true,
            ..Call::default()
        };
        let response = self.send(call).await?;
        match response.status() {
            200 | 206 if response.body.starts_with(GZIP_MAGIC) => Ok(Presence::Present),
            // A lifecycle rule has moved the object to a cold storage class.
            403 if has_code(&response, &["InvalidObjectState"]) => Ok(Presence::Present),
            403 if lacks_permission(&response) => Ok(Presence::Unknown),
            404 if has_code(&response, &["NoSuchKey"]) => Ok(Presence::Absent),
            // The key holds something other than an archive object, and will be overwritten.
            200 | 206 | 416 if key != PROBED_KEY && is_from_s3(&response) => Ok(Presence::Absent),
            // The probe found the marker file of a folder archive that was copied into the bucket.
            206 if is_from_s3(&response) => Ok(Presence::Present),
            _ => Err(self.refusal(&response, "s3:GetObject")),
        }
    }

    /// Converts an error response into a fault. `permission` is the one that the request needs.
    fn refusal(&self, response: &Response, permission: &str) -> Fault {
        let text = response.text();
        let field = |name| xml::text_of(&text, name).filter(|it| !it.is_empty());
        let code = field("Code").unwrap_or_default();
        let region = response.header("x-amz-bucket-region").map(str::to_owned);
        let region = (region.or_else(|| field("Region"))).filter(|it| *it != self.location.region);
        let (address, keys) = (self.label.address_key(), self.label.key(CREDENTIALS_FILE));
        let (mut alarm, mut kind) = (AlarmCode::CentralUnreachable, FaultKind::Other);
        let remedy = match (response.status(), &*code, region) {
            (300..=400, _, Some(region)) => {
                let (region, key) = (quote(&region), self.label.key("aws_region"));
                format!("the bucket is in {region}: name that region in {address}, or in {key}")
            }
            (300..400, ..) => format!("no redirect is followed: write the final URL in {address}"),
            (_, "NoSuchBucket", _) => format!("create the bucket, or correct {address}"),
            (413, ..) | (_, "EntityTooLarge", _) => {
                kind = FaultKind::TooLarge;
                "let the server, or the proxy in front of it, take larger requests".into()
            }
            (408 | 429 | 500.., ..) | (_, "RequestTimeout", _) => {
                let is_cut = matches!(response.status(), 400 | 408 | 502 | 504);
                kind = if is_cut { FaultKind::Cut } else { kind };
                "it is tried again by itself".into()
            }
            (_, "", _) | (..300, ..) => {
                format!("this is not an S3 response: check the scheme and the port in {address}")
            }
            _ if lacks_permission(response) => {
                (alarm, kind) = (AlarmCode::CentralAuth, FaultKind::Refused);
                format!("grant the key {permission} for this bucket and prefix")
            }
            (401 | 403, ..) | (_, "ExpiredToken" | "InvalidToken", _) => {
                alarm = AlarmCode::CentralAuth;
                format!(
                    "check the keys in {keys}, and {}",
                    self.label.key("aws_region")
                )
            }
            _ => {
                kind = FaultKind::Refused;
                "look at the settings and the quota of the bucket".into()
            }
        };
        let server_message = [
            Some(response.status_line()),
            field("Code"),
            field("Message"),
        ];
        let server_message =
            quote(&Vec::from_iter(server_message.into_iter().flatten()).join(": "));
        let message = format!("{}: {server_message}", self.location.url.server);
        Fault {
            may_arrive: !kind.is_refusal(),
            is_response: true,
            denied: (alarm == AlarmCode::CentralAuth).then_some(match kind {
                FaultKind::Refused => Denied::Right,
                _ => Denied::Login,
            }),
            retry_after_ms: crate::link::retry_after_ms(response),
            ..Fault::new(kind, Problem::new(alarm, message, remedy))
        }
    }
}

fn has_code(response: &Response, codes: &[&str]) -> bool {
    xml::text_of(&response.text(), "Code").is_some_and(|code| codes.contains(&&*code))
}

/// Whether the response reports a missing permission. The Garage server also uses `AccessDenied`
/// for a wrong secret or an unknown access key.
fn lacks_permission(response: &Response) -> bool {
    let text = response.text();
    let is_login_error = text.contains("Invalid signature") || text.contains("No such key");
    has_code(response, &["AccessDenied"]) && !is_login_error
}

fn is_from_s3(response: &Response) -> bool {
    response.header("x-amz-request-id").is_some()
}

impl Target for Bucket {
    fn id(&self) -> u64 {
        let Location { bucket, prefix, .. } = &self.location;
        let bucket = bucket.as_deref().unwrap_or_default();
        let address = format!("{}/{bucket}/{prefix}", self.location.url.server.host);
        let digest = sha256(address.as_bytes()).into_iter().take(8);
        digest.fold(0, |id, byte| id << 8 | u64::from(byte))
    }

    fn closes(&self) -> Option<&Closes> {
        Some(&self.closes)
    }

    fn probe(&self) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(async { self.presence(PROBED_KEY).await.map(drop) })
    }

    fn stat<'a>(&'a self, name: &'a Name) -> BoxFuture<'a, Result<Presence, Fault>> {
        Box::pin(async { self.presence(&name.path()).await })
    }

    fn put<'a>(&'a self, name: &'a Name, body: Bytes) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(async move {
            let path = name.path();
            let with_digest = move || (body.clone(), sha256(&body));
            let call = Call {
                key: Some(&path),
                body: Some(background::unblock(with_digest).await),
                ..Call::default()
            };
            let response = self.send(call).await?;
            match response.is_success() && response.header("etag").is_some() {
                true if response.body.is_empty() => Ok(()),
                _ => Err(self.refusal(&response, "s3:PutObject")),
            }
        })
    }

    fn get<'a>(&'a self, name: &'a Name) -> BoxFuture<'a, Result<Option<Vec<u8>>, Fault>> {
        Box::pin(async move {
            let path = name.path();
            let call = Call {
                key: Some(&path),
                response_bytes_max: Some(STORED_BYTES_MAX),
                ..Call::default()
            };
            let response = self.send(call).await?;
            match response.status() {
                // An oversized object is truncated here, and later fails its checksum.
                200 => Ok(Some(response.body)),
                404 if has_code(&response, &["NoSuchKey"]) => Ok(None),
                _ => Err(self.refusal(&response, "s3:GetObject")),
            }
        })
    }

    /// Pages by continuation token, because servers differ in their ordering and in how they treat
    /// `start-after`.
    fn list<'a>(
        &'a self,
        folder: &'a str,
        prefix: &'a str,
    ) -> BoxFuture<'a, Result<Listing, Fault>> {
        Box::pin(async move {
            let folder = format!("{}{folder}", self.location.prefix);
            let wanted = percent_encode(format!("{folder}{prefix}").as_bytes());
            let (mut listing, mut token) = (Listing::default(), String::new());
            // Limit the number of pages, because pages can be empty and a server's tokens could
            // form a cycle.
            for _ in 0..LISTED_MAX / 100 {
                let call = Call {
                    query: format!("{token}delimiter=%2F&list-type=2&prefix={wanted}"),
                    response_bytes_max: Some(PAGE_BYTES_MAX),
                    ..Call::default()
                };
                let response = self.send(call).await?;
                let page = xml::read_page(&response.text(), &folder, &mut listing);
                match page.filter(|_| response.is_success()) {
                    Some(xml::Page::Last) => return Ok(listing),
                    Some(_) if listing.len() > LISTED_MAX => break,
                    Some(xml::Page::More(next)) => {
                        token = format!("continuation-token={}&", percent_encode(next.as_bytes()));
                    }
                    None => return Err(self.refusal(&response, "s3:ListBucket")),
                }
            }
            let message = format!("the listing of {} does not end", quote(&folder));
            let problem = Problem::new(AlarmCode::CentralUnreachable, message, "check the server");
            Err(Fault::new(FaultKind::Other, problem))
        })
    }
}
