//! One replica of an app that speaks HTTP, in a process of its own. The tests of the apps include this file.

// Each test uses only a part of this file.
#![allow(dead_code)]

mod address;

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use tempfile::TempDir;

pub struct Program {
    process: Child,
    pub address: SocketAddr,
    directory: TempDir,
}

impl Program {
    /// Starts the program at this path, and waits until it listens.
    pub fn start(path: &str, flags: &[&str]) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let [address, peers] = [(); 2].map(|()| address::free_address());
        let process = Command::new(path)
            .args(["serve", "--with-parent", "--data-dir"])
            .arg(directory.path().join("data"))
            .args([
                format!("--listen={address}"),
                format!("--members=1={peers}"),
            ])
            .args(flags)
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
}

impl Drop for Program {
    fn drop(&mut self) {
        // `wait` closes the program's input, and that ends it.
        let _ = self.process.wait();
        eprint!("{}", self.log());
    }
}
