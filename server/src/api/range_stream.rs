//! Streams a range in chunks. Each chunk is read only after the client has accepted the previous
//! one.

use std::pin::Pin;
use std::sync::Arc;

use futures_util::stream::{Stream, once, unfold};
use littleraft_api::etcdserverpb::{RangeResponse, RangeStreamResponse, ResponseHeader};
use tonic::Status;

use crate::store::RangeStream;
use crate::work::{Origin, WorkQueues};

/// The stream of range chunks.
pub type Chunks = Pin<Box<dyn Stream<Item = Result<RangeStreamResponse, Status>> + Send>>;

/// Returns a stream that contains the entire range in one chunk.
pub fn single_chunk(range: RangeResponse) -> Chunks {
    let range_response = Some(range);
    Box::pin(once(async { Ok(RangeStreamResponse { range_response }) }))
}

/// Returns the chunks of `range`. Only the last one carries the header.
pub fn chunks(
    range: RangeStream,
    header: ResponseHeader,
    work: Arc<WorkQueues>,
    origin: Origin,
) -> Chunks {
    Box::pin(unfold(Some((range, work)), move |rest| async move {
        let (mut range, work) = rest?;
        let is_long = range.is_long();
        let read = move || Ok((range.next().transpose()?, range));
        let read = work.read(origin, is_long, read).await;
        Some(match read {
            Err(status) => (Err(status), None),
            Ok((chunk, range)) => {
                let mut chunk = chunk?;
                let is_last = chunk.header.is_some();
                chunk.header = is_last.then_some(header);
                let range_response = Some(chunk);
                let rest = (!is_last).then_some((range, work));
                (Ok(RangeStreamResponse { range_response }), rest)
            }
        })
    }))
}
