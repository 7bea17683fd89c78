//! The referee: a small server that decides which gateway of a pair may continue alone. Its current
//! decision for a site is that site's *line*.
//!
//! ```text
//!  gateway ── site id, change ─▶ Lines: one file for each site ─▶ the line, once it is on disk
//! ```
//! It runs on any machine with a power supply of its own, for any number of sites. The rule is
//! `edge_site::referee::Line::asked`. A site is known by its id, which is a secret of its gateways.

mod lines;

use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base::background;
use bytes::Bytes;
use edge_site::referee::{Line, RefereeRequest};
use smol::Task;

use self::lines::Lines;
use crate::port::Port;
use crate::requests::{self, RequestHandler};
use crate::{Identity, Key, OpenError, RequestError};

/// Protocol of the referee (ALPN).
const PROTOCOL: &[u8] = b"edge-referee/1";
/// The requests allowed per second from one address. Both gateways may share an address through
/// NAT.
const REQUESTS_PER_S: u64 = 10;
/// The timeout of a request to the referee.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The request: site id, and the change that is asked for, if any.
type Request = (u128, Option<RefereeRequest>);
/// The response: the site's line, or an error message.
type Answer = Result<Line, String>;

/// A running referee. It stops when dropped.
pub struct Referee {
    port: Port,
    listen: SocketAddr,
    serving: Task<()>,
}

// No field is ever pinned, although the channels are not `Unpin`.
impl Unpin for Referee {}

impl Referee {
    /// Starts a referee that stores its lines in `folder`. `identity` should be stored in the same
    /// folder, because the gateways pin its key.
    pub fn open(
        listen: SocketAddr,
        identity: &Identity,
        folder: &Path,
    ) -> Result<Referee, OpenError> {
        let lines = Lines::open(folder).map_err(OpenError::of(&folder.display()))?;
        let failed = || OpenError::of(&format!("UDP {listen}"));
        let port = Port::open(listen, identity, &[PROTOCOL]).map_err(failed())?;
        let listen = port.listen_addr().map_err(failed())?;
        let lines = Arc::new(Mutex::new(lines));
        let handler = Arc::new(RequestHandler::new(
            REQUESTS_PER_S,
            move |_, from, request| {
                let lines = lines.clone();
                background::unblock(move || answer(&lines, from, &request))
            },
        ));
        let serving = port.clone();
        let serving = background::spawn(async move {
            let handle = move |caller| {
                let handler = handler.clone();
                async move { handler.serve(caller).await }
            };
            serving.serve(handle).await;
        });
        Ok(Referee {
            port,
            listen,
            serving,
        })
    }

    /// The address of its socket, with its real port.
    pub fn listen_addr(&self) -> SocketAddr {
        self.listen
    }

    /// Stops. The address is free when this returns.
    pub async fn close(self) {
        self.serving.cancel().await;
        self.port.close().await;
    }
}

impl fmt::Debug for Referee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Referee({})", self.listen)
    }
}

/// Handles one request, blocking on the disk. The lock serialises all requests.
fn answer(lines: &Mutex<Lines>, from: SocketAddr, request: &[u8]) -> Bytes {
    let answer: Answer = match postcard::from_bytes::<Request>(request) {
        Ok((site_id, change)) => base::lock(lines).ask(site_id, change),
        Err(error) => Err(format!("the request is not understood: {error}")),
    };
    if let Err(why) = &answer {
        log::error!("no line for {}: {why}", from.ip());
    }
    let answer = postcard::to_vec(&answer);
    answer.map(Bytes::from).unwrap_or_default()
}

/// Asks the referee at `HOST:PORT` for the line of a site. Without a change it only reads.
///
/// After an error it is unknown whether the line has changed. Read the line, or repeat the request.
pub async fn ask(
    address: &str,
    expected: Option<Key>,
    identity: &Identity,
    site_id: u128,
    change: Option<RefereeRequest>,
) -> Result<(Key, Line), RequestError> {
    let request: Request = (site_id, change);
    let request = postcard::to_vec(&request);
    let request = request.map_err(|error| RequestError::Refused(error.to_string()))?;
    let response = requests::ask(
        address,
        expected,
        identity,
        PROTOCOL,
        request.into(),
        RESPONSE_TIMEOUT,
    );
    let (key, answer) = response.await?;
    match postcard::from_bytes::<Answer>(&answer) {
        Ok(Ok(line)) => Ok((key, line)),
        Ok(Err(why)) => Err(RequestError::Refused(why)),
        Err(error) => Err(RequestError::Refused(format!("unknown answer: {error}"))),
    }
}

#[cfg(test)]
mod tests;
