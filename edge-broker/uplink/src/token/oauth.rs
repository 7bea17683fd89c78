//! Gets a token from a token server, by the client credentials grant (RFC 6749, section 4.4).

use std::time::Duration;

use data_encoding::BASE64;
use door::{background, wall_ms};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::{Request, StatusCode};
use serde_json::Value;
use smol_hyper::rt::FuturesIo;

use super::SECRET_FILE;
use super::response::{BYTES_MAX, Token};
use crate::url::{Url, is_loopback, percent_encode};
use crate::{Dialer, TlsOptions, quote};

const SCHEMES: [(&str, u16); 2] = [("https", 443), ("http", 80)];
const EXAMPLE: &str = "https://login.example.com/oauth2/token";
const TIMEOUT: Duration = Duration::from_secs(30);

/// A client of a token server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCredentials {
    url: Url,
    /// The authorities of the server; empty for those of the system.
    pub ca_file: String,
    /// The name of the client.
    pub client_id: String,
    /// The file with its secret.
    pub secret_file: String,
    /// The scopes to ask for, with spaces between them.
    pub scope: String,
    /// Further parameters of the request, each as `NAME=VALUE` and not yet encoded.
    pub parameters: Vec<String>,
}

impl ClientCredentials {
    /// A client without a name yet. An error is the rest of a sentence about the key `token_url`.
    pub fn new(url: &str, has_proxy: bool) -> Result<Self, String> {
        let url = Url::parse(url, &SCHEMES, EXAMPLE)?;
        if url.scheme == "http" && (has_proxy || !is_loopback(&url.server.host)) {
            return Err("would send the secret readable over the network: write https://".into());
        }
        let [ca_file, client_id, secret_file, scope] = Default::default();
        Ok(Self {
            url,
            ca_file,
            client_id,
            secret_file,
            scope,
            parameters: Vec::new(),
        })
    }

    pub(super) async fn fetch(&self, uplink: &Dialer) -> Result<Token, String> {
        let Url { scheme, server, .. } = &self.url;
        let path = self.url.path.split('?').next().unwrap_or_default();
        let from = |why: String| format!("from {scheme}://{server}{path}: {why}");
        let secret = super::read(&self.secret_file).await;
        let secret =
            secret.map_err(|why| from(format!("{}: {why}", uplink.label().key(SECRET_FILE))))?;
        let tls = (scheme == "https").then(|| TlsOptions {
            ca_file: self.ca_file.clone(),
            ..TlsOptions::default()
        });
        let dialer = uplink.with_tls("sasl.token_ca_file", tls);
        self.exchange(&dialer, secret.trim()).await.map_err(from)
    }

    /// Every server must take the secret in a header, but some take it only in the body.
    async fn exchange(&self, dialer: &Dialer, secret: &str) -> Result<Token, String> {
        let mut refusals = Vec::new();
        for is_in_body in [false, true] {
            let response = door::within(TIMEOUT, self.post(dialer, secret, is_in_body)).await;
            let late = || format!("no answer within {} s", TIMEOUT.as_secs());
            let (status, body) = response.ok_or_else(late)??;
            if status.is_success() {
                return Token::parse(&body, wall_ms());
            }
            refusals.push(refusal(status, &body, secret));
            if !matches!(status.as_u16(), 400 | 401 | 403) {
                break;
            }
        }
        refusals.dedup();
        Err(refusals.join("; with the secret in the body: "))
    }

    fn request(&self, secret: &str, is_in_body: bool) -> hyper::http::Result<Request<Full<Bytes>>> {
        let [id, secret, scope] =
            [&*self.client_id, secret, &*self.scope].map(|it| percent_encode(it.as_bytes()));
        let host = self.url.server.to_string();
        let usual_port = if self.url.scheme == "https" {
            ":443"
        } else {
            ":80"
        };
        let mut request = Request::post(&self.url.path)
            .header("host", host.strip_suffix(usual_port).unwrap_or(&host))
            .header("user-agent", "edge-broker")
            .header("accept", "application/json")
            .header("content-type", "application/x-www-form-urlencoded");
        let mut body = "grant_type=client_credentials".to_owned();
        if !scope.is_empty() {
            body += &format!("&scope={scope}");
        }
        for (name, value) in self.parameters.iter().filter_map(|it| it.split_once('=')) {
            let name = percent_encode(name.as_bytes());
            body += &format!("&{name}={}", percent_encode(value.as_bytes()));
        }
        if is_in_body {
            body += &format!("&client_id={id}&client_secret={secret}");
        } else {
            let login = BASE64.encode(format!("{id}:{secret}").as_bytes());
            request = request.header("authorization", format!("Basic {login}"));
        }
        request.body(Full::new(body.into()))
    }

    async fn post(
        &self,
        dialer: &Dialer,
        secret: &str,
        is_in_body: bool,
    ) -> Result<(StatusCode, String), String> {
        let request = self.request(secret, is_in_body).map_err(words)?;
        let dialed = dialer
            .dial(&self.url.server.host, self.url.server.port)
            .await;
        let stream = FuturesIo::new(dialed.map_err(|error| error.reason)?.stream);
        let handshake = hyper::client::conn::http1::handshake(stream).await;
        let (mut sender, connection) = handshake.map_err(words)?;
        // Its end shows in the response, and dropping the task closes the socket.
        let _connection = background::spawn(connection);
        let response = sender.send_request(request).await.map_err(words)?;
        let status = response.status();
        let body = Limited::new(response.into_body(), BYTES_MAX)
            .collect()
            .await;
        let body = body.map_err(words)?.to_bytes();
        Ok((status, String::from_utf8_lossy(&body).into_owned()))
    }
}

fn words(error: impl std::fmt::Display) -> String {
    format!("{error}")
}

/// The status and the server's reason. Some servers repeat the secret in it.
fn refusal(status: StatusCode, body: &str, secret: &str) -> String {
    let json: Value = serde_json::from_str(body).unwrap_or_default();
    let fields = ["error", "error_description", "errorSummary", "message"].into_iter();
    let mut said = vec![status.to_string()];
    said.extend(fields.filter_map(|name| Some(json[name].as_str()?.to_owned())));
    let mut said = said.join(": ");
    for secret in [secret, &percent_encode(secret.as_bytes())] {
        if !secret.is_empty() {
            said = said.replace(secret, "[left out]");
        }
    }
    quote(&said)
}
