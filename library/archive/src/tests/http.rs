//! Timeouts and retries against an S3 server that is slow or fails.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;

use object_store::RetryConfig;
use object_store::aws::AmazonS3Builder;

use super::*;
use crate::bucket::Bucket;
use crate::request::Timeouts;
use crate::seal::seal;
use crate::url::ensure_crypto_provider;

const TIMEOUTS: Timeouts = Timeouts {
    response: Duration::from_secs(1),
    retry: TIMEOUT,
};
/// The number of steps in a slow transfer. Together they take twice the response timeout.
const STEPS: usize = 100;
const STEP: Duration = Duration::from_millis(20);

type Connection = BufReader<TcpStream>;

/// Starts a server that calls `handle` with the number of each request, after reading its head.
fn serve(handle: fn(usize, &mut Connection) -> io::Result<()>) -> AmazonS3Builder {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for (number, stream) in listener.incoming().enumerate() {
            let mut connection = BufReader::new(stream.unwrap());
            thread::spawn(move || {
                while connection.read_line(&mut String::new())? > "\r\n".len() {}
                handle(number, &mut connection)
            });
        }
    });
    let retry = RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    };
    ensure_crypto_provider().unwrap();
    AmazonS3Builder::new()
        .with_endpoint(format!("http://{address}"))
        .with_allow_http(true)
        .with_bucket_name("bucket")
        .with_skip_signature(true)
        .with_retry(retry)
}

fn bucket(store: AmazonS3Builder) -> Bucket {
    let store = Arc::new(store.build().unwrap());
    let mut bucket = Bucket::new(store, "s3://bucket", None).unwrap();
    bucket.part_bytes = super::PART_BYTES;
    bucket.timeouts = TIMEOUTS;
    bucket
}

fn send_head(connection: &mut Connection, status: u16, length: usize) -> io::Result<()> {
    let headers = format!("Content-Length: {length}\r\nETag: 1\r\nConnection: close");
    write!(
        connection.get_mut(),
        "HTTP/1.1 {status} -\r\n{headers}\r\n\r\n"
    )
}

fn send_object(connection: &mut Connection) -> io::Result<()> {
    let object = seal(None, "name", b"content")?;
    send_head(connection, 200, object.len())?;
    connection.get_mut().write_all(&object)
}

/// Blocks until the client disconnects.
fn stall(connection: &mut Connection) -> io::Result<()> {
    io::copy(connection, &mut io::sink()).map(drop)
}

/// Returns a bucket whose first request has succeeded.
fn connected(store: AmazonS3Builder) -> Bucket {
    let mut bucket = bucket(store);
    bucket.timeouts.response = TIMEOUT;
    bucket.get("name").expect("first request should succeed");
    bucket
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, ArchiveError>, cause: &str) {
    assert!(
        matches!(&result, Err(ArchiveError::Store { reason, .. }) if reason.contains(cause)),
        "{result:?}"
    );
}

#[test]
fn transient_failures_are_retried() {
    let mut bucket = connected(serve(|number, connection| match number {
        1 => send_head(connection, 503, 0),
        // The server closes the connection before one response, and in the middle of the next.
        2 => Ok(()),
        3 => send_head(connection, 200, 1),
        4 => stall(connection),
        _ => send_object(connection),
    }));
    bucket.timeouts = TIMEOUTS;
    assert_eq!(bucket.get("name").unwrap(), "content");
}

#[test]
fn permanent_failure_is_not_retried() {
    let bucket = connected(serve(|number, connection| match number {
        1 => send_head(connection, 403, 0),
        _ => send_object(connection),
    }));
    assert_fails(bucket.get("name"), "403");
}

#[test]
fn first_request_is_not_retried() {
    let mut bucket = bucket(serve(|number, connection| match number {
        0 => send_head(connection, 400, 0),
        _ => send_object(connection),
    }));
    bucket.timeouts.response = TIMEOUT;
    assert_fails(bucket.get("name"), "400");
}

#[test]
fn retries_end_at_the_deadline() {
    let mut bucket = connected(serve(|number, connection| match number {
        0 => send_object(connection),
        _ => send_head(connection, 503, 0),
    }));
    bucket.timeouts.retry = Duration::from_millis(50);
    assert_fails(bucket.get("name"), "503");
}

#[test]
fn stalled_store_times_out() {
    let stores = [
        serve(|_, connection| stall(connection)),
        serve(|_, connection| send_head(connection, 200, 1).and_then(|()| stall(connection))),
    ];
    let [silent, truncated] = stores.map(|store| {
        let mut bucket = bucket(store);
        bucket.timeouts.response = Duration::from_millis(100);
        bucket
    });
    assert_fails(silent.put("name", b"content"), "no response");
    for bucket in [silent, truncated] {
        assert_fails(bucket.get("name"), "no response");
        assert_fails(bucket.list(""), "no response");
        assert_fails(bucket.dirs(""), "no response");
    }
}

#[test]
fn slow_download_outlasts_the_response_timeout() {
    let mut bucket = connected(serve(|number, connection| {
        if number == 0 {
            return send_object(connection);
        }
        let object = seal(None, "name", &incompressible(STEPS))?;
        send_head(connection, 200, object.len())?;
        object.iter().try_for_each(|byte| {
            thread::sleep(STEP);
            connection.get_mut().write_all(&[*byte])
        })
    }));
    // The bucket retries if the host stalls. A timeout for the whole response would fail each time.
    bucket.timeouts = TIMEOUTS;
    assert_eq!(bucket.get("name").unwrap(), incompressible(STEPS));
}

#[test]
fn large_upload_gets_more_time() {
    const STEP_BYTES: usize = 80 << 10;
    let bucket = bucket(serve(|_, connection| {
        for _ in 0..STEPS {
            connection.read_exact(&mut [0; STEP_BYTES])?;
            thread::sleep(STEP);
        }
        send_head(connection, 200, 0)?;
        stall(connection)
    }));
    let content = incompressible(STEPS * STEP_BYTES);
    bucket.put("name", &content).unwrap();
}

fn incompressible(bytes: usize) -> Vec<u8> {
    let mut content = vec![0; bytes];
    fastrand::Rng::with_seed(0).fill(&mut content);
    content
}

#[test]
fn panic_of_the_client_is_reported_as_a_store_failure() {
    let store = serve(|_, connection| send_object(connection));
    let store = store.with_skip_signature(false).with_access_key_id("key\n");
    let result = bucket(store.with_secret_access_key("secret")).get("name");
    assert!(
        matches!(result, Err(ArchiveError::Store { .. })),
        "{result:?}"
    );
}
