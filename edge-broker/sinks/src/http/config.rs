//! The settings of an HTTP uplink, which is an `[[uplink]]` with `http`.

use base::is_loopback;
use edge_site::CursorKind;
use uplink::url::Url;
use uplink::{FileProblem, Files, Kind, Label, WrongKey};

use super::headers::{self, HEADERS_FILE};
use super::influx;
use super::secrets::without_webhook_path;
use crate::LinkSettings;

const EXAMPLE: &str = "https://influx.example.com/api/v2/write?org=plant&bucket=raw";

settings::settings! {
    /// The settings specific to an HTTP uplink.
    pub struct HttpSettings {
        http: String = String::new(), Text,
            "The URL to which messages are posted, such as \
             \"https://influx.example.com/write?db=raw\". Its query is never logged, and neither \
             is the path of a webhook.",
            holds Address;
        #[serde(with = "settings::text")]
        format: Format = Format::Json, Choice(Format::NAMES),
            "The format of a request's body. \"json\" is a list of messages, \"jsonl\" has one \
             message on each line, and \"influx\" is InfluxDB's line protocol. \"raw\" sends each \
             payload in a request of its own.";
        headers_file: String = String::new(), Text,
            "A file with HTTP headers to send, one on each line, such as \"Authorization: Token \
             …\". The file must be readable only by its owner (chmod 600).",
            holds SecretFile;
        allow_plaintext: bool = false, Bool,
            "With true, the headers in headers_file may be sent to another machine without TLS.";
        measurement: String = "{topic}".into(), Text,
            "The name of the measurement, for the format \"influx\". {topic} stands for the topic \
             in which the message is stored, and {site} for site.name.";
        tags: Vec<String> = Vec::new(), Texts,
            "Tags whose values are levels of the MQTT topic, for the format \"influx\". For \
             example, { machine = 2 } makes the second level the tag machine. The tags site and \
             topic are always added.";
        linger_ms: u64 = 1000, Int(0, 3_600_000),
            "How long a message waits so that others can be sent in the same request.";
        #[serde(with = "settings::size")]
        request_bytes_max: usize = 512 << 10, Bytes(4 << 10, 8 << 20),
            "The largest size of a request, before compression. A larger message gets a request of \
             its own.";
        timeout_s: u64 = 30, Int(1, 3600),
            "A request is given up when no data has been sent or received for this long.";
        compression: String = "auto".into(), Choice(&["auto", "gzip", "none"]),
            "How requests are compressed: \"gzip\" or \"none\". \"auto\" uses gzip only for the \
             format \"influx\".";
        bad_message_statuses: Vec<u16> = Vec::new(), Numbers(400, 599),
            "Further HTTP status codes with which this server rejects a bad message. The codes \
             400, 409, 413 and 422 are always understood in that way.";
    }
}

settings::choice! {
    /// The format of a request body.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Format {
        /// A JSON array with one object per record.
        Json = "json",
        /// One JSON object per line.
        Jsonl = "jsonl",
        /// InfluxDB's line protocol.
        Influx = "influx",
        /// The unchanged payload of a single record.
        Raw = "raw",
    }
}

/// The configuration of an HTTP uplink.
#[derive(Debug, Clone, PartialEq)]
pub struct HttpConfig {
    /// The settings specific to an HTTP uplink.
    pub http: HttpSettings,
    /// The settings for the connection to the server.
    pub link: LinkSettings,
}

impl HttpConfig {
    /// Whether its server is InfluxDB.
    pub fn is_influx(&self) -> bool {
        self.http.format == Format::Influx
    }

    pub(super) fn url(&self) -> Result<Url, String> {
        Url::of_http(&self.http.http, EXAMPLE)
    }

    /// The URL without its query, and for a webhook also without its path.
    pub fn address(&self) -> String {
        let shown = self.url().map(|url| url.shown()).unwrap_or_default();
        if self.is_influx() {
            shown
        } else {
            without_webhook_path(&shown)
        }
    }

    /// Whether secret headers may be sent, which requires TLS, a local server or `allow_plaintext`.
    pub(super) fn may_send_secrets(&self) -> bool {
        let is_local = |url: &Url| self.link.proxy.is_empty() && is_loopback(&url.server.host);
        self.http.allow_plaintext || self.url().is_ok_and(|url| url.is_https() || is_local(&url))
    }
}

impl Kind for HttpConfig {
    fn protocol(&self) -> CursorKind {
        CursorKind::Http
    }

    fn addresses(&self) -> Vec<String> {
        vec![self.address()]
    }

    fn linger_ms(&self) -> u64 {
        match self.http.format {
            Format::Raw => 0,
            _ => self.http.linger_ms,
        }
    }

    fn wrong_keys(&self) -> Vec<WrongKey> {
        let (http, defaults) = (&self.http, HttpSettings::default());
        let mut wrong = Vec::new();
        let mut add = |key: &str, why: &str| wrong.push(WrongKey::new(key, why));
        let is_influx = http.format == Format::Influx;
        for (key, is_set, mistake) in [
            (
                "measurement",
                http.measurement != defaults.measurement,
                influx::check_measurement(&http.measurement).err(),
            ),
            (
                "tags",
                !http.tags.is_empty(),
                influx::tags(&http.tags).err(),
            ),
        ] {
            match mistake {
                _ if is_set && !is_influx => add(key, "has no effect: set format = \"influx\""),
                Some(why) => add(key, &why),
                None => {}
            }
        }
        let url = match self.url() {
            Ok(url) => url,
            Err(why) => {
                add("http", &why);
                return wrong;
            }
        };
        if !url.user.is_empty() {
            add(
                "http",
                "has a user: write an Authorization header into headers_file",
            );
        }
        let mut parameters = url.path.split(['?', '&']).skip(1);
        let precision = parameters.find_map(|it| it.strip_prefix("precision="));
        if is_influx && precision.is_some_and(|it| !["n", "ns", "nanosecond"].contains(&it)) {
            add(
                "http",
                "names a precision, but the times are in nanoseconds: remove it",
            );
        }
        wrong.extend(self.link.wrong_keys(&url));
        wrong
    }

    fn files(&self) -> Files<'_> {
        let mut files = self.link.files_with(&[]);
        files.others.push(&self.http.headers_file);
        files
    }

    fn check_files(&self, label: &Label) -> Vec<FileProblem> {
        let mut problems = self.files().check(label);
        if let Err(why) = headers::read(label, &self.http.headers_file, self.may_send_secrets()) {
            problems.push(FileProblem::of_secret(HEADERS_FILE, why));
        }
        problems
    }
}
