//! The simulated link to central. It delays all bytes as a mobile network does, and can be cut
//! through `Uplink`.
//!
//! Bytes that are in flight when the gateway is killed still arrive, but their responses are lost.
//! That is the situation in which an uplink could duplicate a message.

use std::io;
use std::net::{Shutdown, SocketAddr};
use std::time::{Duration, Instant};

use smol::Timer;
use smol::channel::bounded;
use smol::future::{or, pending, zip};
use smol::io::{AsyncReadExt, AsyncWriteExt};
use smol::net::TcpStream;

use super::wire::serve;
use crate::uplink::{State, Uplink};

/// The time from a request to its answer.
pub const ROUND_TRIP: Duration = Duration::from_millis(150);

const PIECE_BYTES: usize = 64 << 10;

/// The maximum number of chunks in flight per connection and direction. Beyond that, the sender
/// waits.
const PIECES_MAX: usize = 1_024;

/// Starts a link to a server, and returns the address of its near end.
pub fn start(server: SocketAddr, uplink: Uplink) -> io::Result<SocketAddr> {
    serve(move |near| connect(near, server, uplink.clone()))
}

async fn connect(near: TcpStream, server: SocketAddr, uplink: Uplink) -> io::Result<()> {
    let breaks = uplink.breaks();
    if uplink.state() == State::Refused {
        return Ok(());
    }
    let far = TcpStream::connect(server).await?;
    far.set_nodelay(true)?;
    let outbound = copy_delayed(near.clone(), far.clone(), &uplink, breaks);
    let inbound = copy_delayed(far, near, &uplink, breaks);
    let both = async {
        zip(outbound, inbound).await;
    };
    or(uplink.broken(breaks), both).await;
    Ok(())
}

/// Copies one direction with a delay, until the sender has closed and all data has arrived, or the
/// receiver is gone.
async fn copy_delayed(mut from: TcpStream, mut to: TcpStream, uplink: &Uplink, breaks: u64) {
    let (sender, pieces) = bounded(PIECES_MAX);
    let read = async move {
        let mut buffer = vec![0; PIECE_BYTES];
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            let due = Instant::now() + ROUND_TRIP / 2;
            let _ = sender.send((due, buffer[..count].to_vec())).await;
        }
        sender.close();
        pending().await
    };
    let write = async {
        while let Ok((due, piece)) = pieces.recv().await {
            Timer::at(due).await;
            uplink.passes(breaks).await;
            if to.write_all(&piece).await.is_err() {
                break;
            }
        }
    };
    or(write, read).await;
    // The other end may have closed already.
    let _ = to.shutdown(Shutdown::Write);
}
