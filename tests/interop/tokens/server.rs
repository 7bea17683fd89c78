//! A small OAuth server: it gives signed tokens for client credentials, over TLS.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use data_encoding::{BASE64, BASE64URL_NOPAD};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;
use test_support::clock::wall_ms;
use test_support::gateway::make_certificates;

pub const CLIENT: &str = "plant-north";
pub const SECRET: &str = "open-sesame-4711";

pub struct TokenServer {
    pub url: String,
    /// The authority of its certificate.
    pub ca_file: PathBuf,
    /// The number of tokens that it has given.
    pub issued: AtomicU64,
    life_s: i64,
    key: EcdsaKeyPair,
    tls: Arc<ServerConfig>,
}

impl TokenServer {
    /// Serves until the tests end.
    pub fn start(dir: &Path, life_s: i64) -> Arc<TokenServer> {
        make_certificates(dir, &[]);
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let random = SystemRandom::new();
        let key = EcdsaKeyPair::generate_pkcs8(&ES256, &random).unwrap();
        let server = Arc::new(TokenServer {
            url: format!("https://{}/token", listener.local_addr().unwrap()),
            ca_file: dir.join("tls/ca.crt"),
            issued: AtomicU64::new(0),
            life_s,
            key: EcdsaKeyPair::from_pkcs8(&ES256, key.as_ref(), &random).unwrap(),
            tls: tls(dir),
        });
        let serving = server.clone();
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let _ = serving.serve(socket);
            }
        });
        server
    }

    /// Its public key as a JSON Web Key Set.
    pub fn key_set(&self) -> String {
        let (x, y) = self.key.public_key().as_ref()[1..].split_at(32);
        let [x, y] = [x, y].map(|number| BASE64URL_NOPAD.encode(number));
        json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": "1", "x": x, "y": y}]}).to_string()
    }

    /// A signed token that lasts at least so long.
    pub fn token(&self, audience: &str, life_s: i64) -> String {
        let now_s = wall_ms() / 1000;
        let claims = json!({"iss": "tests", "sub": CLIENT, "aud": audience, "iat": now_s,
                            "exp": now_s + life_s + 1});
        let parts = [json!({"alg": "ES256", "kid": "1"}), claims];
        let signed = parts
            .map(|it| BASE64URL_NOPAD.encode(it.to_string().as_bytes()))
            .join(".");
        let signature = self
            .key
            .sign(&SystemRandom::new(), signed.as_bytes())
            .unwrap();
        format!("{signed}.{}", BASE64URL_NOPAD.encode(signature.as_ref()))
    }

    fn serve(&self, socket: TcpStream) -> std::io::Result<()> {
        let connection = ServerConnection::new(self.tls.clone()).unwrap();
        let mut stream = BufReader::new(StreamOwned::new(connection, socket));
        let mut request = String::new();
        while stream.read_line(&mut request)? > 2 {}
        let length = request
            .lines()
            .find_map(|it| it.strip_prefix("content-length: "));
        let length = length.map_or(0, |it| it.parse().unwrap());
        (&mut stream).take(length).read_to_string(&mut request)?;
        let (status, body) = self.respond(&request);
        let length = body.len();
        write!(
            stream.get_mut(),
            "HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n{body}"
        )?;
        stream.get_mut().flush()
    }

    /// Like Auth0, it wants the audience as a parameter.
    fn respond(&self, request: &str) -> (&'static str, String) {
        if !request.contains(&BASE64.encode(format!("{CLIENT}:{SECRET}").as_bytes())) {
            let body = json!({"error": "invalid_client", "error_description": "wrong secret"});
            return ("401 Unauthorized", body.to_string());
        }
        self.issued.fetch_add(1, Ordering::Relaxed);
        let audience = request
            .split_once("&scope=write&audience=")
            .map_or("nobody", |it| it.1);
        let token = self.token(audience, self.life_s);
        (
            "200 OK",
            json!({"access_token": token, "expires_in": self.life_s}).to_string(),
        )
    }
}

fn tls(dir: &Path) -> Arc<ServerConfig> {
    let chain = CertificateDer::pem_file_iter(dir.join("tls/server.crt")).unwrap();
    let key = PrivateKeyDer::from_pem_file(dir.join("tls/server.key")).unwrap();
    let provider = base::ciphers::provider();
    let builder = ServerConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let config = builder
        .with_no_client_auth()
        .with_single_cert(chain.flatten().collect(), key);
    Arc::new(config.unwrap())
}
