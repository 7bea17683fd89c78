//! The login settings of `[central.sasl]` and their validation.

use base::is_loopback;
use uplink::WrongKey;
use uplink::token::{ClientCredentials, TokenSource, msk};

use super::{CentralConfig, split_host_port};

settings::settings! {
    /// `[central.sasl]`.
    pub struct SaslConfig {
        #[serde(with = "settings::text")]
        mechanism: Mechanism = Mechanism::None, Choice(Mechanism::NAMES),
            "How the gateway logs in: \"PLAIN\", \"SCRAM-SHA-256\", \"SCRAM-SHA-512\" or \
             \"OAUTHBEARER\". The last one needs one of token_url, aws_credentials_file, \
             token_file and token_command. If it is empty, the gateway does not log in.";
        user: String = String::new(), Text,
            "The user name with which the gateway logs in to the cluster.",
            holds User;
        password_file: String = String::new(), Text,
            "The file that contains the password. The file must be readable only by its owner \
             (chmod 600).";
        token_url: String = String::new(), Text,
            "The token endpoint of an OAuth server. The gateway asks it for a token, using \
             client_id and secret_file.",
            holds Address;
        token_ca_file: String = String::new(), Text,
            "The PEM file with the certificate authorities to trust for token_url. If it is empty, \
             those of the operating system are trusted.";
        client_id: String = String::new(), Text,
            "The client id of this gateway at the OAuth server.";
        secret_file: String = String::new(), Text,
            "The file that contains the OAuth client secret. The file must be readable only by its \
             owner (chmod 600).";
        scope: String = String::new(), Text,
            "The OAuth scopes to ask for, separated by spaces. If it is empty, the server's \
             default applies.";
        token_parameters: Vec<String> = Vec::new(), Texts,
            "Further parameters for the request to token_url, such as [\"audience=kafka\"].",
            holds Parameters;
        aws_credentials_file: String = String::new(), Text,
            "The file with the access keys for Amazon MSK with IAM, in the format of \
             ~/.aws/credentials. The file must be readable only by its owner (chmod 600).";
        aws_profile: String = "default".into(), Text,
            "The profile to use from aws_credentials_file.";
        aws_region: String = String::new(), Text,
            "The AWS region of the cluster. If it is empty, it is taken from the host names of the \
             brokers.";
        token_file: String = String::new(), Text,
            "A file with a token that another program keeps renewing. It is read again for each \
             connection. The file must be readable only by its owner (chmod 600).";
        token_command: Vec<String> = Vec::new(), Texts,
            "A program that prints a token, followed by its arguments. It is run without a shell.",
            holds Command;
        extensions: Vec<String> = Vec::new(), Texts,
            "SASL extensions to send with the token, such as [\"logicalCluster=lkc-1\", \
             \"identityPoolId=pool-1\"].",
            holds Parameters;
    }
}

impl Eq for SaslConfig {}

settings::choice! {
    /// The SASL mechanism to authenticate with.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum Mechanism {
        /// No SASL.
        None = "",
        /// User name and password in clear text. Allowed only over TLS or to this machine.
        Plain = "PLAIN",
        /// RFC 5802 with SHA-256.
        ScramSha256 = "SCRAM-SHA-256",
        /// RFC 5802 with SHA-512.
        ScramSha512 = "SCRAM-SHA-512",
        /// A bearer token (RFC 7628). Allowed only over TLS or to this machine.
        OAuthBearer = "OAUTHBEARER",
    }
}

impl Mechanism {
    /// Returns why this mechanism must not be used on an unencrypted connection, or `None` if it
    /// may. The uplink's keys start with `prefix`.
    pub(crate) fn plaintext_risk(self, prefix: &str) -> Option<String> {
        match self {
            Mechanism::Plain => Some(format!(
                "PLAIN would send the password readable over the network: set \
                 {prefix}tls.enabled = true, or use SCRAM-SHA-256 or SCRAM-SHA-512",
            )),
            Mechanism::OAuthBearer => Some(format!(
                "OAUTHBEARER would send the token readable over the network: set \
                 {prefix}tls.enabled = true",
            )),
            _ => None,
        }
    }
}

const TOKEN_SOURCES: [&str; 4] = [
    "token_url",
    "aws_credentials_file",
    "token_file",
    "token_command",
];

fn invalid<T>(key: &str, reason: impl Into<String>) -> Result<T, WrongKey> {
    Err(WrongKey::new(format!("sasl.{key}"), reason.into()))
}

impl SaslConfig {
    /// Describes the login for `uplink check`, or returns `None` if there is no login.
    pub(crate) fn describe(&self) -> Option<String> {
        match self.mechanism {
            Mechanism::None => None,
            Mechanism::OAuthBearer => Some("with a token".into()),
            _ => Some(format!("as {}", self.user)),
        }
    }

    /// Returns the token-related keys that are set, each with the token source that it belongs to.
    fn token_keys(&self) -> Vec<(&'static str, Option<&'static str>)> {
        let [server, aws, file, command] = TOKEN_SOURCES.map(Some);
        let keys = [
            ("token_url", server, self.token_url.is_empty()),
            (
                "aws_credentials_file",
                aws,
                self.aws_credentials_file.is_empty(),
            ),
            ("token_file", file, self.token_file.is_empty()),
            ("token_command", command, self.token_command.is_empty()),
            ("token_ca_file", server, self.token_ca_file.is_empty()),
            ("client_id", server, self.client_id.is_empty()),
            ("secret_file", server, self.secret_file.is_empty()),
            ("scope", server, self.scope.is_empty()),
            ("token_parameters", server, self.token_parameters.is_empty()),
            ("aws_profile", aws, self.aws_profile == "default"),
            ("aws_region", aws, self.aws_region.is_empty()),
            ("extensions", None, self.extensions.is_empty()),
        ];
        let set = keys.into_iter().filter(|(.., is_unset)| !is_unset);
        set.map(|(key, source, _)| (key, source)).collect()
    }

    fn validate_password(&self, prefix: &str) -> Result<(), WrongKey> {
        if let Some((key, _)) = self.token_keys().first() {
            return invalid(
                key,
                format!("is for tokens: set {prefix}sasl.mechanism = \"OAUTHBEARER\""),
            );
        }
        match (
            self.mechanism,
            self.user.is_empty(),
            self.password_file.is_empty(),
        ) {
            (Mechanism::None, true, true) => Ok(()),
            (Mechanism::None, ..) => invalid(
                "mechanism",
                "is empty, but user or password_file is set: PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512",
            ),
            (_, true, _) => invalid("user", "is empty: set the user name"),
            (.., true) => invalid(
                "password_file",
                "is empty: name a file that holds the password, mode 0600",
            ),
            _ => Ok(()),
        }
    }

    fn validate_token_keys(&self) -> Result<(), WrongKey> {
        for (key, value) in [("user", &self.user), ("password_file", &self.password_file)] {
            if !value.is_empty() {
                let why = "is not used by OAUTHBEARER: use client_id and secret_file";
                return invalid(key, why);
            }
        }
        let keys = self.token_keys();
        let Some((source, _)) = keys.first().filter(|(key, _)| TOKEN_SOURCES.contains(key)) else {
            let why = format!(
                "is OAUTHBEARER, which needs one of {}",
                TOKEN_SOURCES.join(", ")
            );
            return invalid("mechanism", why);
        };
        if let Some((key, _)) = keys.iter().find(|it| it.1.is_some_and(|it| it != *source)) {
            let why = format!("does not go with {source}: remove one of them");
            return invalid(key, why);
        }
        match self.extensions.iter().position(|it| !is_extension(it)) {
            Some(at) => invalid(
                "extensions",
                format!(
                    "needs NAME=VALUE as item {}, with a name of letters only",
                    at + 1
                ),
            ),
            None => Ok(()),
        }
    }

    fn client_credentials(&self, has_proxy: bool) -> Result<ClientCredentials, WrongKey> {
        let client = ClientCredentials::new(&self.token_url, has_proxy);
        let mut client = client.or_else(|why| invalid("token_url", why))?;
        if self.client_id.is_empty() {
            return invalid("client_id", "is empty: name the client at the token server");
        }
        if self.secret_file.is_empty() {
            return invalid(
                "secret_file",
                "is empty: name a file that holds the secret, mode 0600",
            );
        }
        if let Some(at) = self
            .token_parameters
            .iter()
            .position(|it| !is_parameter(it))
        {
            let why = format!(
                "needs NAME=VALUE as item {}, as in \"audience=kafka\", and none of the names {}",
                at + 1,
                RESERVED_PARAMETERS.join(", ")
            );
            return invalid("token_parameters", why);
        }
        client.parameters.clone_from(&self.token_parameters);
        client.ca_file.clone_from(&self.token_ca_file);
        client.client_id.clone_from(&self.client_id);
        client.secret_file.clone_from(&self.secret_file);
        client.scope.clone_from(&self.scope);
        Ok(client)
    }
}

/// The parameters of a token request that follow from other keys.
const RESERVED_PARAMETERS: [&str; 4] = ["grant_type", "client_id", "client_secret", "scope"];

fn is_parameter(text: &str) -> bool {
    let name = text.split_once('=').map_or("", |(name, _)| name);
    !name.is_empty() && !name.contains(' ') && !RESERVED_PARAMETERS.contains(&name)
}

/// Whether `text` is a valid extension according to RFC 7628, which reserves the name `auth`.
fn is_extension(text: &str) -> bool {
    text.split_once('=').is_some_and(|(name, value)| {
        let is_name = name.bytes().all(|byte| byte.is_ascii_alphabetic());
        let is_value = value.bytes().all(|byte| (b' '..=b'~').contains(&byte));
        is_name && is_value && !["", "auth"].contains(&name) && !value.is_empty()
    })
}

impl CentralConfig {
    pub(super) fn validate_login(&self, prefix: &str) -> Result<(), WrongKey> {
        match self.sasl.mechanism {
            Mechanism::OAuthBearer => self.token_source().map(drop)?,
            _ => self.sasl.validate_password(prefix)?,
        }
        match self.sasl.mechanism.plaintext_risk(prefix) {
            Some(why) if !self.tls.enabled && !self.is_on_this_machine() => {
                invalid("mechanism", why)
            }
            _ => Ok(()),
        }
    }

    /// Returns the source of tokens, or `None` unless the mechanism is OAUTHBEARER.
    pub(crate) fn token_source(&self) -> Result<Option<TokenSource>, WrongKey> {
        let sasl = &self.sasl;
        if sasl.mechanism != Mechanism::OAuthBearer {
            return Ok(None);
        }
        sasl.validate_token_keys()?;
        Ok(Some(if !sasl.token_url.is_empty() {
            TokenSource::Server(sasl.client_credentials(!self.proxy.is_empty())?)
        } else if !sasl.aws_credentials_file.is_empty() {
            TokenSource::Msk(self.msk_signer()?)
        } else if !sasl.token_file.is_empty() {
            TokenSource::File(sasl.token_file.clone())
        } else {
            TokenSource::Command(sasl.token_command.clone())
        }))
    }

    fn msk_signer(&self) -> Result<msk::Signer, WrongKey> {
        let inferred = self.bootstrap.iter().find_map(|it| msk::region_of(it));
        let region = Some(&*self.sasl.aws_region).filter(|it| !it.is_empty());
        let Some(region) = region.or(inferred) else {
            let why =
                "is empty, and no broker's address names a region: set it, as in \"eu-west-1\"";
            return invalid("aws_region", why);
        };
        Ok(msk::Signer {
            credentials_file: self.sasl.aws_credentials_file.clone(),
            profile: self.sasl.aws_profile.clone(),
            region: region.to_owned(),
        })
    }

    /// Whether all bootstrap addresses are loopback addresses without a proxy, as for a test
    /// cluster or a tunnel.
    fn is_on_this_machine(&self) -> bool {
        let is_local = |at: &String| split_host_port(at).is_ok_and(|(host, _)| is_loopback(&host));
        self.proxy.is_empty() && self.bootstrap.iter().all(is_local)
    }
}
