//! Gets a token from a token server, by the client credentials grant (RFC 6749, section 4.4).

use std::time::Duration;

use base::{percent_encode, wall_ms};
use data_encoding::BASE64;
use serde_json::Value;

use super::response::{BYTES_MAX, Token};
use super::{NoToken, SECRET_FILE};
use crate::http::{Client, Request, Response};
use crate::url::Url;
use crate::{Dialer, TlsOptions, quote};

const EXAMPLE: &str = "https://login.example.com/oauth2/token";
const TIMEOUT: Duration = Duration::from_secs(30);

/// A client of a token server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCredentials {
    url: Url,
    /// The CA file for the token server, or empty to use the system's CAs.
    pub ca_file: String,
    /// The OAuth client id.
    pub client_id: String,
    /// The file that holds the client secret.
    pub secret_file: String,
    /// The scopes to ask for, with spaces between them.
    pub scope: String,
    /// Further parameters of the request, each as `NAME=VALUE` and not yet encoded.
    pub parameters: Vec<String>,
}

impl ClientCredentials {
    /// Creates a client with only its URL set. An error message is phrased to follow the key name
    /// `token_url`.
    pub fn new(url: &str, has_proxy: bool) -> Result<Self, String> {
        let url = Url::of_http(url, EXAMPLE)?;
        if url.scheme == "http" && (has_proxy || !base::is_loopback(&url.server.host)) {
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

    pub(super) async fn fetch(&self, uplink: &Dialer) -> Result<Token, NoToken> {
        let from = |why: String| format!("from {}: {why}", self.url.shown());
        let secret = super::read(&self.secret_file).await;
        let secret =
            secret.map_err(|why| from(format!("{}: {why}", uplink.label().key(SECRET_FILE))))?;
        let tls = self.url.is_https().then(|| TlsOptions {
            ca_file: self.ca_file.clone(),
            ..TlsOptions::default()
        });
        let dialer = uplink.with_tls("sasl.token_ca_file", tls);
        let client = Client::new(dialer, self.url.clone(), TIMEOUT);
        let token = self.exchange(client, secret.trim()).await;
        token.map_err(|failed| NoToken {
            why: from(failed.why),
            is_denied: failed.is_denied,
        })
    }

    /// Requests a token, first with the secret in a header and then with it in the body. RFC 6749
    /// requires servers to accept the header, but some do not.
    async fn exchange(&self, mut client: Client, secret: &str) -> Result<Token, NoToken> {
        let (mut refusals, mut is_denied) = (Vec::new(), false);
        for is_in_body in [false, true] {
            let request = self.request(secret, is_in_body);
            let response = base::within(TIMEOUT, client.send(&request)).await;
            let timed_out = || format!("no answer within {} s", TIMEOUT.as_secs());
            let response = response.ok_or_else(timed_out)?.map_err(|it| NoToken {
                why: it.error.reason,
                is_denied: it.error.is_denied,
            })?;
            if !response.is_whole {
                return Err(format!("the answer exceeds the limit of {BYTES_MAX} bytes").into());
            }
            if response.is_success() {
                return Ok(Token::parse(&response.text(), wall_ms())?);
            }
            refusals.push(refusal(&response, secret));
            is_denied = matches!(response.status(), 400 | 401 | 403);
            if !is_denied {
                break;
            }
        }
        refusals.dedup();
        let why = refusals.join("; with the secret in the body: ");
        Err(NoToken { why, is_denied })
    }

    fn request(&self, secret: &str, is_in_body: bool) -> Request {
        let [id, secret, scope] =
            [&*self.client_id, secret, &*self.scope].map(|it| percent_encode(it.as_bytes()));
        let mut request = Request::new("POST", &self.url.path)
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
        request.body = body.into();
        request.response_bytes_max = BYTES_MAX;
        request
    }
}

/// Formats an error response. The secret is redacted, because some servers echo it.
fn refusal(response: &Response, secret: &str) -> String {
    let json: Value = serde_json::from_str(&response.text()).unwrap_or_default();
    let fields = ["error", "error_description", "errorSummary", "message"].into_iter();
    let mut message = vec![response.status_line()];
    message.extend(fields.filter_map(|name| Some(json[name].as_str()?.to_owned())));
    let mut message = message.join(": ");
    for secret in [secret, &percent_encode(secret.as_bytes())] {
        if !secret.is_empty() {
            message = message.replace(secret, "[left out]");
        }
    }
    quote(&message)
}
