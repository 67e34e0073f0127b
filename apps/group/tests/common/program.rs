//! One replica of an app, in a process of its own. The tests of the apps include this file.

// Each test uses only a part of this file.
#![allow(dead_code)]

mod address;

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use tempfile::TempDir;

pub use self::address::free_address;

pub struct Program {
    process: Child,
    pub address: SocketAddr,
    directory: TempDir,
}

impl Program {
    /// Starts the program at this path, alone in its group, and waits until it listens.
    pub fn start(path: &str, flags: &[&str]) -> Self {
        let members = format!("--members=1={}", free_address());
        let directory = tempfile::tempdir().expect("a directory");
        let mut command = Command::new(path);
        command.args(["serve", &members]).args(flags);
        command.arg("--data-dir").arg(directory.path().join("data"));
        Self::serve_in(directory, &mut command)
    }

    /// Runs a command `serve` that lacks only `--listen`, and waits until it listens.
    pub fn serve(command: &mut Command) -> Self {
        Self::serve_in(tempfile::tempdir().expect("a directory"), command)
    }

    fn serve_in(directory: TempDir, command: &mut Command) -> Self {
        let address = free_address();
        let process = command
            .args(["--with-parent", &format!("--listen={address}")])
            .stdin(Stdio::piped())
            .stderr(File::create(directory.path().join("log")).expect("a file"))
            .spawn();
        let mut program = Self {
            process: process.expect("it starts"),
            address,
            directory,
        };
        while TcpStream::connect(address).is_err() {
            assert!(
                matches!(program.process.try_wait(), Ok(None)),
                "it has ended"
            );
            thread::sleep(Duration::from_millis(10));
        }
        program
    }

    /// Returns what the program has written to its log.
    pub fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }

    /// Sends a request with these lines as its headers. Returns the status of the answer, or `None` if the program hangs up.
    pub fn status(&self, method_and_path: &str, headers: &[&str]) -> Option<u16> {
        let mut stream = TcpStream::connect(self.address).expect("it listens");
        let head = format!(
            "{method_and_path} HTTP/1.1\r\n{}\r\n\r\n",
            headers.join("\r\n")
        );
        stream.write_all(head.as_bytes()).ok()?;
        let line = BufReader::new(stream).lines().next()?.ok()?;
        line.split(' ').nth(1)?.parse().ok()
    }

    /// Sends a request with this JSON as its body. Returns the status and the body of the answer.
    pub fn call(&self, method_and_path: &str, body: &str) -> (u16, String) {
        let headers = format!(
            "Content-Type: application/json\r\nContent-Length: {}",
            body.len()
        );
        let answer = self.exchange(&format!(
            "{method_and_path} HTTP/1.0\r\n{headers}\r\n\r\n{body}"
        ));
        let (head, body) = answer.split_once("\r\n\r\n").expect(&answer);
        let status = head.split(' ').nth(1).and_then(|code| code.parse().ok());
        (status.expect(head), body.to_owned())
    }

    /// Sends a text, and returns all that comes until the program hangs up.
    pub fn exchange(&self, text: &str) -> String {
        let mut stream = TcpStream::connect(self.address).expect("it listens");
        stream.write_all(text.as_bytes()).expect("it is sent");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("it answers");
        answer
    }

    /// Sends SIGTERM, and waits until the program has ended.
    pub fn terminate(&mut self) {
        // `wait` would close the input first, and so end it.
        let _input = self.process.stdin.take();
        let kill = format!("kill -TERM {}", self.process.id());
        let sent = Command::new("sh").args(["-c", &kill]).status();
        assert!(sent.is_ok_and(|status| status.success()));
        assert!(self.process.wait().is_ok_and(|status| status.success()));
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // `wait` closes the program's input, and that ends it.
        let _ = self.process.wait();
        eprint!("{}", self.log());
    }
}
