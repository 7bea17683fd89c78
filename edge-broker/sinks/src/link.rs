//! The connection settings that S3 and HTTP uplinks share.

use std::sync::Arc;
use std::time::Duration;

use uplink::check::Check;
use uplink::http::{Client, Response};
use uplink::url::Url;
use uplink::{
    Credential, Dialer, FileProblem, Label, Meter, Ms, Proxy, check_secret_file, check_tls_files,
};

use crate::WrongKey;

settings::settings! {
    /// The connection settings of an `[[uplink]]` with `s3` or `http`.
    pub struct LinkSettings {
        #[serde(with = "settings::size")]
        bytes_per_s_max: u64 = 0, Bytes(0, 1 << 40),
            "The number of bytes that may be sent in a second. 0 means no limit.";
        #[serde(with = "settings::number")]
        link_gb_per_month_max: f64 = 0.0, Number(0.0, 1_000_000.0),
            "An alarm is raised when this uplink sends and receives more than this many gigabytes \
             in a month. Sending does not stop. 0 turns the alarm off.";
        tcp_keep_alive_s: u64 = uplink::TCP_KEEP_ALIVE_S, Int(10, 7200),
            "After this time without traffic, TCP sends a probe of about 100 bytes with its \
             answer. Set it below the time after which your router or mobile network forgets an \
             idle connection.";
        proxy: String = String::new(), Text,
            "The proxy to connect through, such as \"http://proxy.example.com:3128\" or \
             \"socks5://…\". To log in, put USER@ before the host. If it is empty, no proxy is \
             used, even if an environment variable names one.",
            holds Address;
        proxy_password_file: String = String::new(), Text,
            "The file that contains the password for the proxy. The file must be readable only by \
             its owner (chmod 600).";
        ..
        /// `[uplink.tls]`.
        tls: TlsSettings = TlsSettings::default();
    }
}

uplink::tls_settings! {
    /// The `[uplink.tls]` section of an S3 or HTTP uplink. It applies to an `https://` address.
    pub struct TlsSettings with files {
        server_name: String = String::new(), Text,
            "The name that the server's certificate must have. If it is empty, the host name in \
             the URL is expected.";
        pinned_cert_file: String = String::new(), Text,
            "A PEM file with the server's own certificate, to use instead of ca_file. Only its \
             public key is compared, and the issuer, name and dates are not checked.";
        legacy_certificates: bool = false, Bool,
            "With true, the server's certificate may be of X.509 version 1, or may have the \
             server's name only as its common name. This needs ca_file.";
    }
}

impl LinkSettings {
    /// Returns the settings that conflict with each other or with the server's URL.
    pub(crate) fn wrong_keys(&self, url: &Url) -> Vec<WrongKey> {
        let mut wrong = Vec::new();
        let mut add = |key: &str, why: &str| wrong.push((key.to_owned(), why.to_owned()));
        if let Err((key, why)) = Proxy::of(&self.proxy, &self.proxy_password_file) {
            add(key, &why);
        }
        if let Some((key, why)) = self.tls.for_dialer().contradiction() {
            add(&format!("tls.{key}"), why);
        }
        match (self.tls.cert_file.is_empty(), self.tls.key_file.is_empty()) {
            (false, true) => add("tls.cert_file", "needs key_file"),
            (true, false) => add("tls.key_file", "needs cert_file"),
            _ => {}
        }
        if !url.is_https() && self.tls != TlsSettings::default() {
            add("tls", "has no effect: write https:// in the address");
        }
        wrong
    }

    /// Reads the configured files and returns those that cannot be used. This blocks on I/O.
    pub(crate) fn check_files(&self, label: &Label) -> Vec<FileProblem> {
        let mut problems = check_tls_files(label, &self.tls.for_dialer());
        let path = &self.proxy_password_file;
        problems.extend(check_secret_file(label, Proxy::PASSWORD_FILE, path));
        problems
    }

    /// Reads the expiry dates of the configured certificates. This blocks on I/O.
    pub fn credentials(&self) -> Vec<Credential> {
        let own = Credential::of_chain("tls.cert_file", &self.tls.cert_file);
        let trusted = Credential::of_authorities("tls.ca_file", &self.tls.ca_file);
        own.into_iter().chain(trusted).collect()
    }

    /// The paths of the certificates and secrets, and `secret_file` of the uplink itself.
    pub fn files<'a>(&'a self, secret_file: &'a str) -> Vec<&'a str> {
        [
            &self.tls.files()[..],
            &[&self.proxy_password_file, secret_file],
        ]
        .concat()
    }

    pub(crate) fn month_bytes_max(&self) -> Option<u64> {
        Some((self.link_gb_per_month_max * 1e9) as u64).filter(|bytes| *bytes > 0)
    }

    pub(crate) fn client(
        &self,
        label: &Label,
        url: &Url,
        timeout: Duration,
        meter: &Arc<Meter>,
    ) -> Client {
        // An invalid proxy setting was already rejected when the configuration was validated.
        let proxy = Proxy::of(&self.proxy, &self.proxy_password_file).unwrap_or_default();
        let tls = url.is_https().then(|| self.tls.for_dialer());
        let dialer = Dialer::new(label.clone(), tls, meter.clone()).through(proxy);
        let dialer = dialer.probing_after(self.tcp_keep_alive_s);
        let mut client = Client::new(dialer, url.clone(), timeout);
        client.bytes_per_s_max = self.bytes_per_s_max;
        client
    }
}

/// Runs the steps of `uplink check` up to an open connection. The login step is omitted, because
/// credentials are only sent with the first request.
pub(crate) async fn check_connection(client: &mut Client, url: &Url) -> Check {
    let mut check = Check::default();
    let error = client.connect().await.err();
    let server = (&*url.server.host, url.server.port);
    check.push_dial(client.dialer(), server, None, error.as_ref());
    if error.is_none() {
        check.steps.pop();
    }
    check
}

/// The delay in a response's `Retry-After` header, capped at ten minutes.
pub(crate) fn retry_after_ms(response: &Response) -> Ms {
    response.retry_after_s().unwrap_or(0).min(600) * 1000
}
