//! Time limits for tests: a test that hangs fails and reports what it waited for.

#![allow(dead_code)] // each test uses its part

use std::io::Read;
use std::process::{Child, Command, Output, Stdio};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The time limit of a test. It is longer than any test takes on a busy machine.
pub const BOUND: Duration = Duration::from_secs(150);

/// Runs a test's future. Panics if it takes longer than `BOUND`.
pub fn block_on<T>(story: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime starts");
    let told = runtime.block_on(async { tokio::time::timeout(BOUND, story).await });
    // Waiting for the remaining tasks could hang as well.
    runtime.shutdown_background();
    told.unwrap_or_else(|_| panic!("it hangs: the story is not over after {BOUND:?}"))
}

/// Runs a program to its end.
pub fn output(command: &mut Command) -> Output {
    let child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program starts");
    ended(child, BOUND)
}

/// Waits until a program with piped output ends by itself, and returns its output.
pub fn ended(mut child: Child, bound: Duration) -> Output {
    let stdout = collect(child.stdout.take());
    let stderr = collect(child.stderr.take());
    let begun = Instant::now();
    let status = loop {
        if let Some(status) = child.try_wait().expect("it can be waited for") {
            break status;
        }
        if begun.elapsed() > bound {
            drop(child.kill());
            drop(child.wait());
            let said = String::from_utf8_lossy(&stderr.join().expect("no panic")).into_owned();
            panic!("it hangs: the program runs on after {bound:?}; it said: {said}");
        }
        std::thread::sleep(Duration::from_millis(10));
    };
    Output {
        status,
        stdout: stdout.join().expect("no panic"),
        stderr: stderr.join().expect("no panic"),
    }
}

/// Reads the output in a thread, so that the program never blocks on a full pipe.
fn collect(pipe: Option<impl Read + Send + 'static>) -> JoinHandle<Vec<u8>> {
    std::thread::spawn(move || {
        let mut said = Vec::new();
        if let Some(mut pipe) = pipe {
            drop(pipe.read_to_end(&mut said));
        }
        said
    })
}
