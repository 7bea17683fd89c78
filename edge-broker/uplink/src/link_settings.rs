//! The settings of the connection, which all kinds of uplink share.

/// Wraps `settings!` and adds the keys of the link, and with `with retries` those of its backoff.
/// The sections must include `tls`.
#[macro_export]
macro_rules! link_settings {
    ($(#[$doc:meta])* pub struct $name:ident { $($own:tt)* } with retries { $($sections:tt)* }) => {
        $crate::link_settings! {
            $(#[$doc])*
            pub struct $name {
                $($own)*
                retry_ms_min: u64 = $crate::RETRY_MS_MIN, Int(10, 60_000),
                    "How long the uplink waits after a first failure before it tries again.";
                retry_ms_max: u64 = $crate::RETRY_MS_MAX, Int(10, 3_600_000),
                    "The wait between tries grows up to this time. While the server does not \
                     answer at all, it grows only to a sixth of this time.";
                refused_retry_ms_max: u64 = $crate::DENIED_MS_MAX, Int(10, 3_600_000),
                    "While a login, a right or a certificate is refused, the wait grows further, \
                     to a tenth of the time that this has lasted, and at most to this time. If \
                     only retry_ms_max is set, that is the limit.";
            } with { $($sections)* }
        }

        impl $name {
            pub(crate) fn configured_backoff(&self, seed: u64) -> $crate::Backoff {
                $crate::Backoff::new(self.retry_ms_min, self.retry_ms_max, seed)
                    .denied_up_to(self.refused_retry_ms_max)
            }

            pub(crate) fn wrong_retry_key(&self) -> Option<$crate::WrongKey> {
                let (min, max) = (self.retry_ms_min, self.retry_ms_max);
                let reason = format!("must not be below retry_ms_min, {min}: {max}");
                (max < min).then(|| $crate::WrongKey::new("retry_ms_max", reason))
            }
        }
    };
    ($(#[$doc:meta])* pub struct $name:ident { $($own:tt)* } with { $($sections:tt)* }) => {
        settings::settings! {
            $(#[$doc])*
            pub struct $name {
                $($own)*
                #[serde(with = "settings::number")]
                link_gb_per_month_max: f64 = 0.0, Number(0.0, 1_000_000.0),
                    "An alarm is raised when this uplink sends and receives more than this many \
                     gigabytes in a month. Sending does not stop. 0 turns the alarm off.";
                tcp_keep_alive_s: u64 = $crate::TCP_KEEP_ALIVE_S, Int(10, 7200),
                    "After this time without traffic, TCP sends a probe of about 100 bytes with \
                     its answer. Set it below the time after which your router or mobile network \
                     forgets an idle connection.";
                proxy: String = String::new(), Text,
                    "The proxy to connect through, such as \"http://proxy.example.com:3128\" or \
                     \"socks5://…\". To log in, put USER@ before the host. If it is empty, no \
                     proxy is used, even if an environment variable names one.",
                    holds Address;
                proxy_password_file: String = String::new(), Text,
                    "The file that contains the password for the proxy. The file must be readable \
                     only by its owner (chmod 600).";
                $($sections)*
            }
        }

        impl $name {
            /// Returns the mistakes in the keys of the proxy and of TLS.
            pub(crate) fn wrong_link_keys(&self) -> Vec<$crate::WrongKey> {
                let proxy = $crate::Proxy::of(&self.proxy, &self.proxy_password_file).err();
                let proxy = proxy.map(|(key, why)| $crate::WrongKey::new(key, why));
                proxy.into_iter().chain(self.tls.for_dialer().contradiction()).collect()
            }

            /// The files of the link, together with the `secrets` of the login.
            pub(crate) fn files_with<'a>(
                &'a self,
                secrets: &[(&'static str, &'a str)],
            ) -> $crate::Files<'a> {
                let proxy = ($crate::Proxy::PASSWORD_FILE, &*self.proxy_password_file);
                $crate::Files {
                    tls: self.tls.for_dialer(),
                    secrets: [secrets, &[proxy]].concat(),
                    others: Vec::new(),
                }
            }

            /// Applies the keys of the link, which have been validated, to a dialer.
            pub(crate) fn configure(&self, dialer: $crate::Dialer) -> $crate::Dialer {
                let proxy = $crate::Proxy::of(&self.proxy, &self.proxy_password_file);
                dialer.through(proxy.unwrap_or_default()).probing_after(self.tcp_keep_alive_s)
            }
        }
    };
}

/// Wraps `settings!` and adds the shared TLS settings. The caller declares those whose descriptions
/// depend on the kind of server: `server_name`, `pinned_cert_file` and `legacy_certificates`.
#[macro_export]
macro_rules! tls_settings {
    ($(#[$doc:meta])* pub struct $name:ident $({ $($first:tt)* })? with files { $($own:tt)* }) => {
        use base::pki::TlsVersion;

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
