//! An independent HPACK implementation serves as the oracle: it encodes the clients' requests and
//! decodes the filtered output.

use std::future::poll_fn;

use arbtest::arbitrary::{Result, Unstructured};
use arbtest::arbtest;
use httlib_hpack::{Decoder, Encoder};
use tokio::io::AsyncWriteExt;

use super::*;

type Field = (Vec<u8>, Vec<u8>);

const NAME: &[u8] = b":authority";
const VALID: &[&[u8]] = &[b"127.0.0.1:2379", b"localhost", b"[::1]:2379", b"etcd-0.etcd"];
const REJECTED: &[&[u8]] = &[
    b"http://127.0.0.1:2379",
    b"#initially=[127.0.0.1:2379]",
    b"#initially=[https://etcd-0.etcd:2379;https://etcd-1.etcd:2379;https://etcd-2.etcd:2379;https://etcd-3.etcd:2379;https://etcd-4.etcd:2379]",
];
/// Enough requests to overflow the dynamic table.
const REQUESTS: usize = 300;
/// The minimum amount of random input needed to generate the requests of one connection.
const INPUT_BYTES_MIN: u64 = 16 << 10;

/// Tests the same 50 arbitrary inputs in every run.
fn for_all(property: fn(&mut Unstructured<'_>) -> Result<()>) {
    for number in 1..=50 {
        // The lower half of a seed is the size of the input.
        let bytes = INPUT_BYTES_MIN * (1 + number % 4);
        arbtest(property).seed((number << 32) | bytes).run();
    }
}

/// Returns the filtered form of `sent` when it arrives in chunks of `chunk_bytes` and is read
/// `read_bytes` at a time.
fn overwritten(sent: &[u8], chunk_bytes: usize, read_bytes: usize) -> Vec<u8> {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime.expect("runtime should start").block_on(async {
        let (mut client, mut server) = tokio::io::duplex(chunk_bytes);
        let send = async move { client.write_all(sent).await.expect("write should succeed") };
        let receive = async {
            let mut filter = AuthorityFilter::new();
            let mut received = Vec::new();
            loop {
                let mut bytes = vec![0; read_bytes];
                let mut buffer = ReadBuf::new(&mut bytes);
                let read = poll_fn(|context| {
                    filter.poll_read(Pin::new(&mut server), context, &mut buffer)
                });
                read.await.expect("read should succeed");
                match buffer.filled() {
                    [] => return received,
                    bytes => received.extend_from_slice(bytes),
                }
            }
        };
        tokio::join!(send, receive).1
    })
}

fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("payload length should fit in u32");
    let header = [&length.to_be_bytes()[1..], &[kind, 4, 0, 0, 0, 1]].concat();
    [&header[..], payload].concat()
}

/// Returns the payloads of the HEADERS frames.
fn blocks(mut connection: &[u8]) -> Vec<Vec<u8>> {
    connection = &connection[PREFACE.len()..];
    let mut blocks = Vec::new();
    while let [high, middle, low, kind, _, _, _, _, _, rest @ ..] = connection {
        let length = u32::from_be_bytes([0, *high, *middle, *low]) as usize;
        if *kind == HEADERS {
            blocks.push(rest[..length].to_vec());
        }
        connection = &rest[length..];
    }
    blocks
}

/// The requests of one client and their wire encoding.
struct Requests {
    fields: Vec<Vec<Field>>,
    sent: Vec<u8>,
}

/// Generates a random connection that uses one of `names` as its authority.
fn requests(draw: &mut Unstructured<'_>, names: &[&[u8]]) -> Result<Requests> {
    let mut encoder = Encoder::default();
    let name = *draw.choose(names)?;
    let mut all = Vec::new();
    let mut sent = [PREFACE, &frame(4, &[])].concat();
    for request in 0..REQUESTS {
        let mut block = Vec::new();
        if draw.ratio(1, 200)? {
            let size = draw.int_in_range(0..=4096)?;
            let resized = encoder.update_max_dynamic_size(size, &mut block);
            resized.expect("table size should be valid");
        }
        let mut fields: Vec<Field> = vec![
            (b":method".into(), b"POST".into()),
            (b":scheme".into(), b"http".into()),
            (
                b":path".into(),
                draw.choose(&["/etcdserverpb.KV/Range", "/etcdserverpb.KV/Txn"])?.as_bytes().into(),
            ),
            (NAME.into(), name.into()),
            (b"grpc-timeout".into(), format!("{request}m").into()),
        ];
        for number in 0..draw.int_in_range(0..=3)? {
            let length = if draw.ratio(1, 50)? {
                draw.int_in_range(0..=200)?
            } else {
                draw.int_in_range(0..=3)?
            };
            let value = vec![draw.int_in_range(b' '..=b'~')?; length];
            fields.push((format!("x-{number}").into(), value));
        }
        for (name, value) in &fields {
            let mut flags = *draw.choose(&[
                0,
                Encoder::WITH_INDEXING,
                Encoder::WITH_INDEXING,
                Encoder::NEVER_INDEXED,
            ])?;
            if draw.ratio(49, 50)? {
                flags |= Encoder::BEST_FORMAT;
            }
            if draw.ratio(1, 2)? {
                flags |= Encoder::HUFFMAN_NAME | Encoder::HUFFMAN_VALUE;
            }
            let encoded = encoder.encode((name.clone(), value.clone(), flags), &mut block);
            encoded.expect("field should encode");
        }
        all.push(fields);
        sent.extend(frame(HEADERS, &block));
        // Other frames must not be modified, even if they look like an invalid authority.
        sent.extend(frame(0, b"\x41\x03a/b"));
    }
    Ok(Requests { fields: all, sent })
}

#[test]
fn valid_connection_is_unchanged() {
    for_all(|draw| {
        let requests = requests(draw, VALID)?;
        let chunk = draw.int_in_range(1..=500)?;
        let read = draw.int_in_range(1..=500)?;
        assert!(overwritten(&requests.sent, chunk, read) == requests.sent);
        Ok(())
    });
}

#[test]
fn only_invalid_authority_is_overwritten() {
    for_all(|draw| {
        let requests = requests(draw, REJECTED)?;
        let chunk = draw.int_in_range(1..=500)?;
        let read = draw.int_in_range(1..=500)?;
        let received = overwritten(&requests.sent, chunk, read);
        assert_eq!(received.len(), requests.sent.len());
        let mut decoder = Decoder::default();
        for (mut block, sent) in blocks(&received).into_iter().zip(requests.fields) {
            let mut fields = Vec::new();
            decoder.decode(&mut block, &mut fields).expect("header block should decode");
            assert_eq!(fields.len(), sent.len());
            for ((name, value, _), (sent_name, sent_value)) in fields.into_iter().zip(sent) {
                assert_eq!(name, sent_name);
                if name == NAME {
                    assert!(value.iter().all(|byte| *byte == b'x'), "{value:?}")
                } else {
                    assert_eq!(value, sent_value)
                }
            }
        }
        Ok(())
    });
}

#[test]
fn garbage_frames_pass_through() {
    for_all(|draw| {
        let mut sent = PREFACE.to_vec();
        while !draw.is_empty() {
            let payload = draw.bytes(draw.len().min(40))?;
            sent.extend(frame(draw.int_in_range(0..=9)?, payload));
        }
        assert_eq!(overwritten(&sent, 100, 100).len(), sent.len());
        Ok(())
    });
}

#[test]
fn http1_is_unchanged() {
    let request = [&b"PRI"[..], &frame(HEADERS, b"\x41\x03a/b").repeat(9)].concat();
    assert_eq!(overwritten(&request, 7, 100), request);
}
