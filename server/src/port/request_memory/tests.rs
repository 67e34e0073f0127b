use futures_util::{FutureExt, stream};
use tonic::Code;

use super::*;
use crate::port::anonymous::AnonymousConnections;

const MIB: usize = 1 << 20;
const MESSAGE_BYTES_MAX: usize = 64 * MIB;

async fn user() -> Arc<AuthState> {
    let auth_state = AnonymousConnections::new().add(None).await;
    auth_state.mark_authenticated();
    auth_state
}

/// Returns the prefix of a gRPC message of `length` bytes.
fn header(length: usize) -> Bytes {
    [&[0][..], &(length as u32).to_be_bytes()].concat().into()
}

/// Starts a request whose client sends `parts` and then stalls. Returns its message stream once all
/// parts have been read.
async fn start_request(
    memory: &RequestBudget,
    auth_state: &Arc<AuthState>,
    framing: Framing,
    parts: Vec<Bytes>,
) -> BodyDataStream {
    let (sent, is_sent) = tokio::sync::oneshot::channel::<()>();
    let stall = stream::once(async {
        drop(sent);
        std::future::pending().await
    });
    let parts = stream::iter(parts).chain(stall).map(Ok::<_, !>);
    let (messages, reader) = memory.split(Body::from_stream(parts), framing, auth_state);
    tokio::spawn(reader);
    is_sent.await.expect_err("sender should be dropped without sending");
    messages.into_data_stream()
}

/// Starts a request with an incomplete message of almost 64 MiB.
async fn unfinished(memory: &RequestBudget, auth_state: &Arc<AuthState>) -> BodyDataStream {
    let parts = vec![header(MESSAGE_BYTES_MAX), vec![0; 63 * MIB].into()];
    start_request(memory, auth_state, Framing::Grpc, parts).await
}

/// Returns the status code if the request was rejected.
fn rejection(messages: &mut BodyDataStream) -> Option<Code> {
    let error = messages.next().now_or_never()??.err()?;
    Some(Status::from_error(error.into_inner()).code())
}

#[tokio::test]
async fn messages_are_reassembled_from_any_split() {
    let memory = RequestBudget::new(100);
    let auth_state = user().await;
    let grpc = [&b"\0\0\0\0\x03abc"[..], b"\0\0\0\0\0", b"\0\0\0\0\x01d"];
    let json = [&br#"{"a":{"b":"}"}}"#[..], b"\n{}", br#" {"\"}":"\\"}"#];
    for length in 1..40 {
        for (framing, sent) in [(Framing::Grpc, grpc), (Framing::Json(Json::default()), json)] {
            let all = sent.concat();
            let parts = all.chunks(length).map(Bytes::copy_from_slice).collect();
            let mut messages = start_request(&memory, &auth_state, framing, parts).await;
            for message in sent {
                assert_eq!(messages.next().await.unwrap().unwrap(), message);
            }
            assert_eq!(memory.shared.lock().bytes, 0);
        }
    }
}

#[tokio::test]
async fn connection_limit_rejects_the_newest_request() {
    let memory = RequestBudget::new(MESSAGE_BYTES_MAX);
    let auth_state = user().await;
    let mut requests = Vec::new();
    for _ in 0..3 {
        requests.push(unfinished(&memory, &auth_state).await);
    }
    let rejections: Vec<_> = requests.iter_mut().map(rejection).collect();
    assert_eq!(rejections, [None, None, Some(Code::ResourceExhausted)]);
}

#[tokio::test]
async fn global_limit_rejects_the_oldest_request() {
    let first = RequestBudget::new(MESSAGE_BYTES_MAX);
    let auth_state = user().await;
    let mut requests = Vec::new();
    for _ in 0..=TOTAL_BYTES_MAX / MESSAGE_BYTES_MAX {
        requests.push(unfinished(&first.for_new_connection(), &auth_state).await);
    }
    assert!(first.shared.lock().bytes <= TOTAL_BYTES_MAX);
    assert_eq!(rejection(&mut requests[0]), Some(Code::ResourceExhausted));
    assert!(requests[1..].iter_mut().all(|request| rejection(request).is_none()));
}

#[tokio::test]
async fn unauthenticated_requests_have_tight_limits() {
    let memory = RequestBudget::new(MESSAGE_BYTES_MAX);
    let auth_state = AnonymousConnections::new().add(None).await;
    let large = vec![header(ANONYMOUS_MESSAGE_BYTES_MAX + 1)];
    let many = vec![header(0); ANONYMOUS_REQUEST_BYTES_MAX];
    for parts in [large, many] {
        let mut messages = start_request(&memory, &auth_state, Framing::Grpc, parts).await;
        assert_eq!(rejection(&mut messages), Some(Code::ResourceExhausted));
    }
}

#[tokio::test]
async fn compressed_messages_are_limited_by_their_real_size() {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    let compressed = |length| {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&vec![7; length]).unwrap();
        let body = encoder.finish().unwrap();
        Bytes::from([&[1], &header(body.len())[1..], &body].concat())
    };
    let memory = RequestBudget::new(1000);
    let auth_state = user().await;
    let parts = vec![header(0), compressed(1000), compressed(1001)];
    let mut messages = start_request(&memory, &auth_state, Framing::GrpcGzip, parts).await;
    for length in [0, 1000] {
        let expected = [&header(length)[..], &vec![7; length]].concat();
        assert_eq!(messages.next().await.unwrap().unwrap(), expected);
    }
    assert_eq!(rejection(&mut messages), Some(Code::ResourceExhausted));
}
