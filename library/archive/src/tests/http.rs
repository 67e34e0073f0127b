//! Timeouts and retries against an S3 server that is slow or fails.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;

use object_store::aws::AmazonS3Builder;
use object_store::{ObjectStoreExt, RetryConfig};

use super::*;
use crate::bucket::Bucket;
use crate::http::Connector;
use crate::request::Timeouts;
use crate::seal::seal;

const TIMEOUTS: Timeouts = Timeouts {
    idle: Duration::from_secs(1),
    retry: TIMEOUT,
};
/// The number of steps in a slow transfer. Together they take twice the idle timeout.
const STEPS: usize = 100;
const STEP: Duration = Duration::from_millis(20);

type Connection = BufReader<TcpStream>;

/// Starts a server that calls `handle` with the number of each request, after reading its head.
fn serve(handle: fn(usize, &mut Connection) -> io::Result<()>) -> AmazonS3Builder {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
    let address = listener.local_addr().expect("address");
    thread::spawn(move || {
        for (number, stream) in listener.incoming().enumerate() {
            let mut connection = BufReader::new(stream.expect("accept"));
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
    AmazonS3Builder::new()
        .with_endpoint(format!("http://{address}"))
        .with_allow_http(true)
        .with_bucket_name("bucket")
        .with_skip_signature(true)
        .with_retry(retry)
        .with_http_connector(Connector)
}

fn bucket(store: AmazonS3Builder) -> Bucket {
    let store = Arc::new(store.build().expect("build"));
    let mut bucket = Bucket::new(store, "s3://bucket", None).expect("start");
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

#[test]
fn transient_failures_are_retried() {
    let bucket = bucket(serve(|number, connection| match number {
        0 => send_head(connection, 503, 0),
        // The server closes the connection before the first response, and in the middle of the
        // second response.
        1 => Ok(()),
        2 => send_head(connection, 200, 1),
        // The server hangs until the client disconnects.
        3 => io::copy(connection, &mut io::sink()).map(drop),
        _ => send_object(connection),
    }));
    assert_eq!(bucket.get("name").expect("get"), "content");
}

#[test]
fn permanent_failure_is_not_retried() {
    let mut bucket = bucket(serve(|number, connection| match number {
        0 => send_head(connection, 403, 0),
        _ => send_object(connection),
    }));
    bucket.timeouts.idle = TIMEOUT;
    assert!(matches!(
        bucket.get("name"),
        Err(ArchiveError::Store { .. })
    ));
}

#[test]
fn retries_end_at_the_deadline() {
    let mut bucket = bucket(serve(|_, connection| send_head(connection, 503, 0)));
    bucket.timeouts.retry = Duration::from_millis(50);
    assert!(matches!(
        bucket.get("name"),
        Err(ArchiveError::Store { .. })
    ));
}

#[test]
fn slow_download_outlasts_the_idle_timeout() {
    let bucket = bucket(serve(|_, connection| {
        let listing = format!("<ListBucketResult>{}</ListBucketResult>", " ".repeat(STEPS));
        send_head(connection, 200, listing.len())?;
        listing.bytes().try_for_each(|byte| {
            thread::sleep(STEP);
            connection.get_mut().write_all(&[byte])
        })
    }));
    assert!(bucket.list("").expect("list").is_empty());
}

/// Uploads to a server that reads the first `STEPS` chunks slowly.
fn upload_slowly<const BYTES: usize, const STEP_BYTES: usize>() {
    let store = serve(|_, connection| {
        let mut buffer = vec![0; STEP_BYTES];
        for step in 0..BYTES / STEP_BYTES {
            connection.read_exact(&mut buffer)?;
            if step < STEPS {
                thread::sleep(STEP);
            }
        }
        send_head(connection, 200, 0)
    });
    let (client, payload) = (
        store.clone().build().expect("build"),
        Bytes::from(vec![0; BYTES]),
    );
    let upload = async move {
        let path = "name".into();
        TIMEOUTS
            .run(|| client.put(&path, payload.clone().into()), |_| {})
            .await
    };
    bucket(store).wait(upload).expect("run").expect("put");
}

#[test]
fn slow_upload_outlasts_the_idle_timeout() {
    // The payload is larger than the data read in the slow steps plus the capacity of the socket
    // buffers.
    upload_slowly::<{ 48 << 20 }, { 256 << 10 }>();
}

#[test]
fn upload_that_fits_into_socket_buffers_outlasts_the_idle_timeout() {
    upload_slowly::<{ STEPS * (20 << 10) }, { 20 << 10 }>();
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

#[test]
fn redirects_are_not_followed() {
    let bucket = bucket(serve(|number, connection| match number {
        0 => write!(
            connection.get_mut(),
            "HTTP/1.1 307 -\r\nLocation: /elsewhere\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
        ),
        _ => send_object(connection),
    }));
    assert!(matches!(
        bucket.get("name"),
        Err(ArchiveError::Store { .. })
    ));
}
