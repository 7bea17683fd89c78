//! Computes the bytes that TCP and IP add to a connection's data, from the kernel's count of its
//! segments. That count includes acknowledgements and keepalive probes.

use std::os::fd::AsRawFd;

use smol::net::TcpStream;

const IPV4_BYTES: u64 = 20;
const IPV6_BYTES: u64 = 40;
const TCP_BYTES: u64 = 20;
/// The size of the timestamp option, which every segment has if both sides support it.
const TIMESTAMPS_BYTES: u64 = 12;
/// The segments that pass each way after the last count, which are a FIN and an ACK.
pub(super) const CLOSE_SEGMENTS: u64 = 2;
/// The bytes of a SYN, and of the reset with which a closed port answers it.
pub(super) const REFUSED_BYTES: (u64, u64) = (60, 40);

/// The offsets of fields in Linux's `struct tcp_info`, which are the same on every processor. The
/// crate `libc` lacks the newer ones for glibc.
const OPTIONS_AT: usize = 5;
const SEGS_OUT_AT: usize = 136;
const SEGS_IN_AT: usize = 140;
const BYTES_RETRANS_AT: usize = 208;
const INFO_BYTES: usize = 216;
const TCPI_OPT_TIMESTAMPS: u8 = 1;

/// The kernel's totals for one connection.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Segments {
    sent: u32,
    received: u32,
    retransmitted_bytes: u64,
    /// The size of the headers of one segment.
    pub header_bytes: u64,
}

impl Segments {
    /// Asks the kernel. A field that it is too old to know counts as 0.
    pub fn of(stream: &TcpStream, is_ipv6: bool) -> Option<Segments> {
        let mut info = [0_u8; INFO_BYTES];
        let mut length = INFO_BYTES as libc::socklen_t;
        // SAFETY: The kernel writes at most `length` bytes into `info`, and the socket is open. No
        // safe wrapper offers this option.
        #[allow(unsafe_code)]
        let result = unsafe {
            let (socket, info) = (stream.as_raw_fd(), info.as_mut_ptr().cast());
            libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, info, &mut length)
        };
        if result < 0 {
            return None;
        }
        let ip_bytes = if is_ipv6 { IPV6_BYTES } else { IPV4_BYTES };
        let has_timestamps = info[OPTIONS_AT] & TCPI_OPT_TIMESTAMPS != 0;
        Some(Segments {
            sent: u32::from_ne_bytes(*info[SEGS_OUT_AT..].first_chunk()?),
            received: u32::from_ne_bytes(*info[SEGS_IN_AT..].first_chunk()?),
            retransmitted_bytes: u64::from_ne_bytes(*info[BYTES_RETRANS_AT..].first_chunk()?),
            header_bytes: ip_bytes + TCP_BYTES + TIMESTAMPS_BYTES * u64::from(has_timestamps),
        })
    }

    /// Returns the bytes beyond the data that were sent and received since `before`.
    pub fn overhead_since(&self, before: &Segments) -> (u64, u64) {
        let headers = |now: u32, before| u64::from(now.wrapping_sub(before)) * self.header_bytes;
        let repeated = self
            .retransmitted_bytes
            .saturating_sub(before.retransmitted_bytes);
        (
            headers(self.sent, before.sent) + repeated,
            headers(self.received, before.received),
        )
    }
}
