//! Runs one replica of an app as a child process.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};

use littleraft_test_support::{eventually, free_address};
use tempfile::TempDir;

use crate::ensure;

/// A running replica. Dropping it ends the process without a graceful shutdown.
pub struct Process {
    child: Child,
    /// The address of the client port.
    pub address: SocketAddr,
    directory: TempDir,
}

impl Process {
    /// Starts the binary at `path` as a single-replica cluster, and waits until it is listening.
    pub fn start(path: &str, flags: &[&str]) -> Self {
        let members = format!("--members=1={}", free_address());
        let directory = tempfile::tempdir().expect("temp dir should be created");
        let mut command = Command::new(path);
        command.args(["serve", &members]).args(flags);
        command.arg("--data-dir").arg(directory.path().join("data"));
        Self::serve_in(directory, &mut command)
    }

    /// Adds `--listen` to a `serve` command, runs it, and waits until it is listening.
    pub fn serve(command: &mut Command) -> Self {
        Self::serve_in(
            tempfile::tempdir().expect("temp dir should be created"),
            command,
        )
    }

    fn serve_in(directory: TempDir, command: &mut Command) -> Self {
        let address = free_address();
        let child = command
            .args(["--with-parent", &format!("--listen={address}")])
            .stdin(Stdio::piped())
            .stderr(File::create(directory.path().join("log")).expect("log file should be created"))
            .spawn();
        let mut process = Self {
            child: child.expect("process should start"),
            address,
            directory,
        };
        eventually(|| {
            let is_running = matches!(process.child.try_wait(), Ok(None));
            assert!(is_running, "process exited during startup");
            TcpStream::connect(address)
        });
        process
    }

    /// Returns the process's log output.
    pub fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }

    /// Waits until the process has logged `text`.
    pub fn await_log(&self, text: &str) {
        eventually(|| {
            let log = self.log();
            ensure(log.contains(text), log)
        });
    }

    /// Connects once the replica has started, because it closes connections during a slow start.
    pub fn connect(&self) -> TcpStream {
        self.await_log("has started");
        TcpStream::connect(self.address).expect("server should be listening")
    }

    /// Sends a request with the given header lines. Returns the response status, or `None` if the
    /// server closes the connection.
    pub fn status(&self, method_and_path: &str, headers: &[&str]) -> Option<u16> {
        let mut stream = self.connect();
        let head = format!(
            "{method_and_path} HTTP/1.1\r\n{}\r\n\r\n",
            headers.join("\r\n")
        );
        stream.write_all(head.as_bytes()).ok()?;
        let line = BufReader::new(stream).lines().next()?.ok()?;
        line.split(' ').nth(1)?.parse().ok()
    }

    /// Sends a request with a JSON body. Returns the response status and body.
    pub fn request(&self, method_and_path: &str, body: &str) -> (u16, String) {
        let headers = format!(
            "Content-Type: application/json\r\nContent-Length: {}",
            body.len()
        );
        let response = self.exchange(&format!(
            "{method_and_path} HTTP/1.0\r\n{headers}\r\n\r\n{body}"
        ));
        let (head, body) = response.split_once("\r\n\r\n").expect(&response);
        let status = head.split(' ').nth(1).and_then(|code| code.parse().ok());
        (status.expect(head), body.to_owned())
    }

    /// Sends `text` and reads the response until the server closes the connection.
    pub fn exchange(&self, text: &str) -> String {
        let mut stream = self.connect();
        stream
            .write_all(text.as_bytes())
            .expect("request should be sent");
        let mut response = String::new();
        stream
            .read_to_string(&mut response)
            .expect("response should be readable");
        response
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub fn terminate(&mut self) {
        self.terminate_during(|_| {});
    }

    /// Like [`terminate`](Self::terminate), but calls `draining` once the client port is closed.
    pub fn terminate_during(&mut self, draining: impl FnOnce(&Self)) {
        self.stop_with("TERM", draining);
    }

    /// Like [`terminate_during`](Self::terminate_during), with the name of another signal.
    pub fn stop_with(&mut self, signal: &str, draining: impl FnOnce(&Self)) {
        let kill = format!("kill -{signal} {}", self.child.id());
        let status = Command::new("sh").args(["-c", &kill]).status();
        assert!(status.is_ok_and(|status| status.success()));
        eventually(|| match TcpStream::connect(self.address) {
            Ok(_) => Err("the client port is still open".to_owned()),
            Err(_) => Ok(()),
        });
        draining(self);
        let status = eventually(|| {
            let status = self.child.try_wait().expect("process should exist");
            status.ok_or_else(|| "the process is still running".to_owned())
        });
        assert!(status.success(), "{status}");
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // `wait` closes the child's stdin, which makes the child exit.
        let _ = self.child.wait();
        eprint!("{}", self.log());
    }
}
