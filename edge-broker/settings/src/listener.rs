//! The TLS settings that the MQTT and Kafka listeners share.

/// Invokes [`settings!`](crate::settings!) with the TLS rows inserted between the listener's own
/// rows, which must include `cert_file`. The caller must import the types of the TLS rows from
/// `door`.
#[doc(hidden)]
#[macro_export]
macro_rules! listener {
    (
        $(#[$doc:meta])*
        pub struct $name:ident { $($before:tt)* } with TLS of $section:literal { $($after:tt)* }
    ) => {
        $crate::settings! {
            $(#[$doc])*
            pub struct $name {
                $($before)*
                key_file: String = String::new(), Text,
                    "its private key; only its owner may read the file (chmod 600)";
                client_ca_file: String = String::new(), Text,
                    "clients with a certificate from these authorities (PEM) need no password; \
                     \"\" = no client is asked for one";
                #[serde(with = "settings::text")]
                client_certificate: ClientCertificate = ClientCertificate::Required,
                    Choice(ClientCertificate::NAMES),
                    "required | optional = clients without a certificate may connect, too";
                #[serde(with = "settings::text")]
                client_identity: ClientIdentity = ClientIdentity::CommonName,
                    Choice(ClientIdentity::NAMES),
                    "user name of a client: cn = the common name in its certificate | san = the \
                     first DNS name, e-mail address or URI there";
                legacy_certificates: bool = false, Bool,
                    "also accept client certificates of X.509 version 1, as openssl x509 -req \
                     makes them";
                chain_file: String = String::new(), Text,
                    "intermediate certificates (PEM) to send, if cert_file lacks them; \"\" = none";
                #[serde(with = "settings::text")]
                tls_version_min: TlsVersion = TlsVersion::Tls12, Choice(TlsVersion::NAMES),
                    "oldest version of TLS that clients may use: 1.2 | 1.3";
                tls_record_bytes_max: Option<usize> = None, Int(256, 16_384),
                    "largest TLS record that is sent, for devices with small buffers. Left out, it \
                     is what the client asks for, or else the most that TLS allows", unset "1024";
                $($after)*
            }
        }

        impl $name {
            /// Returns the listener's TLS settings.
            fn tls(&self) -> door::TlsKeys<'_> {
                door::TlsKeys {
                    cert_file: &self.cert_file,
                    key_file: &self.key_file,
                    client_ca_file: &self.client_ca_file,
                    client_certificate: self.client_certificate,
                    client_identity: self.client_identity,
                }
            }

            /// Returns the listener's TLS configuration. `at` is its index in the list of
            /// listeners.
            pub fn tls_files(&self, at: usize) -> door::TlsFiles {
                let mut files = self.tls().files(format!("{}[{at}]", $section));
                files.chain_file.clone_from(&self.chain_file);
                files.legacy_certificates = self.legacy_certificates;
                files.version_min = self.tls_version_min;
                files.record_bytes_max = self.tls_record_bytes_max;
                files
            }
        }
    };
}
