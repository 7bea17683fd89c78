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
                    "The file with the private key of cert_file. The file must be readable only by \
                     its owner (chmod 600).";
                client_ca_file: String = String::new(), Text,
                    "The PEM file with the authorities that sign client certificates. A client \
                     with such a certificate needs no password. If it is empty, clients are not \
                     asked for a certificate.";
                #[serde(with = "settings::text")]
                client_certificate: ClientCertificate = ClientCertificate::Required,
                    Choice(ClientCertificate::NAMES),
                    "Whether clients must have a certificate when client_ca_file is set. With \
                     \"required\", they must. With \"optional\", clients without one may connect \
                     too.";
                #[serde(with = "settings::text")]
                client_identity: ClientIdentity = ClientIdentity::CommonName,
                    Choice(ClientIdentity::NAMES),
                    "Which part of a client's certificate becomes its user name. \"cn\" takes the \
                     common name. \"san\" takes the first DNS name, e-mail address or URI among \
                     the alternative names.";
                legacy_certificates: bool = false, Bool,
                    "With true, client certificates of X.509 version 1 are accepted too. The \
                     command openssl x509 -req makes such certificates.";
                chain_file: String = String::new(), Text,
                    "A PEM file with intermediate certificates to send to clients. Leave it empty \
                     if cert_file already contains them, or if there are none.";
                #[serde(with = "settings::text")]
                tls_version_min: TlsVersion = TlsVersion::Tls12, Choice(TlsVersion::NAMES),
                    "The oldest version of TLS that clients may use: \"1.2\" or \"1.3\".";
                tls_record_bytes_max: Option<usize> = None, Int(256, 16_384),
                    "The largest TLS record that the gateway sends. Set it for devices with small \
                     buffers. Without it, the gateway uses the size that the client asks for, or \
                     else the largest that TLS allows.", unset "1024";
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
