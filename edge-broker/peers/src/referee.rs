//! The referee: a small server that says which gateway of a pair may go on alone.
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

use bytes::Bytes;
use door::background;
use edge_site::referee::{Line, Question};
use smol::Task;

use self::lines::Lines;
use crate::port::Port;
use crate::requests::{self, RequestHandler};
use crate::{AskError, Identity, Key, OpenError};

/// Protocol of the referee (ALPN).
const PROTOCOL: &[u8] = b"edge-referee/1";
/// Requests that may come from one address in a second: both gateways may be behind one.
const REQUESTS_PER_S: u64 = 10;
/// A referee that did not answer by then is asked again.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// The request: site id, and the change that is asked for, if any.
type Request = (u128, Option<Question>);
/// The answer: the line, or why there is none.
type Answer = Result<Line, String>;

/// A running referee. Dropped, it stops.
pub struct Referee {
    port: Port,
    listen: SocketAddr,
    serving: Task<()>,
}

// Nothing in it is ever pinned, though its channels are not `Unpin`.
impl Unpin for Referee {}

impl Referee {
    /// Serves the lines that `folder` keeps. `identity` is best kept in the same folder: the
    /// gateways remember its key.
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
            let take = move |caller| {
                let handler = handler.clone();
                async move { handler.serve(caller).await }
            };
            serving.serve(take).await;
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

/// Blocks as long as the disk does. One request at a time changes lines.
fn answer(lines: &Mutex<Lines>, from: SocketAddr, request: &[u8]) -> Bytes {
    let answer: Answer = match postcard::from_bytes::<Request>(request) {
        Ok((site_id, change)) => door::lock(lines).ask(site_id, change),
        Err(error) => Err(format!("the request is not understood: {error}")),
    };
    if let Err(why) = &answer {
        log::error!("no line for {}: {why}", from.ip());
    }
    let answer = postcard::to_stdvec(&answer);
    answer.map(Bytes::from).unwrap_or_default()
}

/// Asks the referee at `HOST:PORT` for the line of a site. Without a change it only reads.
///
/// If there is an error, nobody knows whether the line has changed: read the line, or ask again.
pub async fn ask(
    address: &str,
    expected: Option<Key>,
    identity: &Identity,
    site_id: u128,
    change: Option<Question>,
) -> Result<(Key, Line), AskError> {
    let request: Request = (site_id, change);
    let request = postcard::to_stdvec(&request);
    let request = request.map_err(|error| AskError::Refused(error.to_string()))?;
    let asked = requests::ask(
        address,
        expected,
        identity,
        PROTOCOL,
        request.into(),
        ANSWER_LIMIT,
    );
    let (key, answer) = asked.await?;
    match postcard::from_bytes::<Answer>(&answer) {
        Ok(Ok(line)) => Ok((key, line)),
        Ok(Err(why)) => Err(AskError::Refused(why)),
        Err(error) => Err(AskError::Refused(format!("unknown answer: {error}"))),
    }
}

#[cfg(test)]
mod tests;
