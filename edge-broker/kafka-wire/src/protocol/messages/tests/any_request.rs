//! The demands on the reader of a request, whatever bytes it gets. The fuzzer uses this file, too.

use crate::protocol::Request;
use crate::{Bytes, BytesMut};

/// The reader does not panic. A request that it takes can be written, and is then read the same.
pub fn check<R: Request>(version: i16, body: &[u8]) {
    let Ok(request) = R::decode(&mut Bytes::copy_from_slice(body), version) else {
        return;
    };
    let mut written = BytesMut::new();
    let result = request.encode(&mut written, version);
    assert_eq!(result, Ok(()), "version {version}: {body:?}");
    assert_eq!(request.encoded_len(version), Ok(written.len()));
    let again = R::decode(&mut written.freeze(), version);
    assert_eq!(again, Ok(request), "version {version}: {body:?}");
}
