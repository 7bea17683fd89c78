//! The `[uplink.tls]` settings that all kinds of uplink share.

/// Wraps `settings!` and adds the shared TLS settings. The caller declares those whose descriptions
/// depend on the kind of server: `server_name`, `pinned_cert_file` and `legacy_certificates`.
#[macro_export]
macro_rules! tls_settings {
    ($(#[$doc:meta])* pub struct $name:ident $({ $($first:tt)* })? with files { $($own:tt)* }) => {
        use door::pki::TlsVersion;

        settings::settings! {
            $(#[$doc])*
            pub struct $name {
                $($($first)*)?
                ca_file: String = String::new(), Text,
                    "The PEM file with the certificate authorities to trust. If it is empty, those \
                     of the operating system are trusted.";
                cert_file: String = String::new(), Text,
                    "The PEM file with the client certificate that this gateway presents. It needs \
                     key_file too.";
                key_file: String = String::new(), Text,
                    "The file with the private key of cert_file. The file must be readable only by \
                     its owner (chmod 600).";
                $($own)*
                #[serde(with = "settings::text")]
                version_min: TlsVersion = TlsVersion::Tls12, Choice(TlsVersion::NAMES),
                    "The oldest version of TLS that the gateway accepts: \"1.2\" or \"1.3\".";
            }
        }

        impl $name {
            /// The paths of the certificates and of the key. Those that are not set are empty.
            pub fn files(&self) -> [&str; 4] {
                [&self.ca_file, &self.cert_file, &self.key_file, &self.pinned_cert_file]
            }

            /// The settings for the dialer, without ALPN.
            pub(crate) fn for_dialer(&self) -> $crate::TlsOptions {
                $crate::TlsOptions {
                    ca_file: self.ca_file.clone(),
                    cert_file: self.cert_file.clone(),
                    key_file: self.key_file.clone(),
                    server_name: self.server_name.clone(),
                    alpn: Vec::new(),
                    pinned_cert_file: self.pinned_cert_file.clone(),
                    legacy_certificates: self.legacy_certificates,
                    version_min: self.version_min,
                }
            }
        }
    };
}
