//! Timeouts for tests, so that a hung test fails with a useful message.

use std::io::Read;
use std::process::{Child, Command, Output, Stdio};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::common::TIMEOUT;

/// The timeout for a test, which is longer than any test takes on a busy host. The heaviest tests
/// need 15 s of CPU time, and may get only a twentieth of a core.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(600);

/// Runs a test's future, and panics if it takes longer than `TEST_TIMEOUT`.
pub fn block_on<T>(scenario: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Runtime::new().expect("runtime should start");
    let result = runtime.block_on(async { tokio::time::timeout(TEST_TIMEOUT, scenario).await });
    // Do not wait for the remaining tasks, because they may be hung if the test timed out.
    runtime.shutdown_background();
    result.unwrap_or_else(|_| panic!("test timed out after {TEST_TIMEOUT:?}"))
}

/// Like `until`, but with a fixed interval instead of a backoff, to observe a state that lasts
/// only briefly.
pub fn poll(what: &str, interval: Duration, mut condition: impl FnMut() -> bool) {
    let started_at = Instant::now();
    while !condition() {
        assert!(started_at.elapsed() < TIMEOUT, "timed out waiting for {what}");
        std::thread::sleep(interval);
    }
}

/// Runs a command to completion and returns its output.
pub fn output(command: &mut Command) -> Output {
    let child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("process should start");
    wait_with_timeout(child, TEST_TIMEOUT)
}

/// Waits for a process with piped output to exit, and returns its output.
pub fn wait_with_timeout(mut child: Child, timeout: Duration) -> Output {
    let stdout = collect(child.stdout.take());
    let stderr = collect(child.stderr.take());
    let started_at = Instant::now();
    let status = loop {
        if let Some(status) = child.try_wait().expect("failed to poll the process") {
            break status;
        }
        if started_at.elapsed() > timeout {
            drop(child.kill());
            drop(child.wait());
            let logged =
                String::from_utf8_lossy(&stderr.join().expect("reader thread should not panic"))
                    .into_owned();
            panic!("process is still running after {timeout:?}; stderr: {logged}");
        }
        std::thread::sleep(Duration::from_millis(10));
    };
    Output {
        status,
        stdout: stdout.join().expect("reader thread should not panic"),
        stderr: stderr.join().expect("reader thread should not panic"),
    }
}

/// Drains a pipe on a separate thread, so that the process never blocks on it.
fn collect(pipe: Option<impl Read + Send + 'static>) -> JoinHandle<Vec<u8>> {
    std::thread::spawn(move || {
        let mut logged = Vec::new();
        if let Some(mut pipe) = pipe {
            drop(pipe.read_to_end(&mut logged));
        }
        logged
    })
}
