//! The connection settings that S3 and HTTP uplinks share.

use std::sync::Arc;
use std::time::Duration;

use uplink::check::Check;
use uplink::http::{Client, Response};
use uplink::url::Url;
use uplink::{Dialer, Label, Meter, Ms, WrongKey};

uplink::link_settings! {
    /// The connection settings of an `[[uplink]]` with `s3` or `http`.
    pub struct LinkSettings {
        #[serde(with = "settings::size")]
        bytes_per_s_max: u64 = 0, Bytes(0, 1 << 40),
            "The number of bytes that may be sent in a second. 0 means no limit.";
    } with {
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
        let mut wrong = self.wrong_link_keys();
        if !url.is_https() && self.tls != TlsSettings::default() {
            let why = "has no effect: write https:// in the address";
            wrong.push(WrongKey::new("tls", why));
        }
        wrong
    }

    pub(crate) fn client(
        &self,
        label: &Label,
        url: &Url,
        timeout: Duration,
        meter: &Arc<Meter>,
    ) -> Client {
        let tls = url.is_https().then(|| self.tls.for_dialer());
        let dialer = self.configure(Dialer::new(label.clone(), tls, meter.clone()));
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
