//! Fuzzes the server's flags, including their URLs.

#![no_main]

use arbitrary::Arbitrary;
use clap::Parser;
use libfuzzer_sys::fuzz_target;
use littleraft_fuzz::{Corruption, with_allocation_limit};
use littleraft_server::config::{Config, ServeArgs};

const MAX_AMPLIFICATION: usize = 512;
const SLACK_BYTES: usize = 1 << 20;
/// The flags to fuzz. The listen flags are omitted, because the server would try to resolve the
/// host names in their values.
const FLAGS: &[(&str, &str)] = &[
    ("--name", "a"),
    ("--data-dir", "/nowhere"),
    ("--advertise-client-urls", "http://h:1,http://größe:2"),
    ("--initial-advertise-peer-urls", "http://h1:2380"),
    ("--initial-cluster", "a=http://h1:2380,b=http://h2:2380/"),
    ("--initial-cluster-state", "existing"),
    ("--initial-cluster-token", "token"),
    ("--heartbeat-interval", "50"),
    ("--election-timeout", "400"),
    ("--snapshot-count", "10000"),
    ("--quota-backend-bytes", "0"),
    ("--max-request-bytes", "1572864"),
    ("--log-level", "info"),
];

#[derive(Parser)]
struct CommandLine {
    #[command(flatten)]
    serve: ServeArgs,
}

/// One of the `FLAGS`, with a corrupted value.
#[derive(Arbitrary, Debug)]
struct Flag {
    index: u8,
    corruption: Corruption,
}

impl Flag {
    fn argument(&self) -> String {
        let (name, value) = FLAGS[usize::from(self.index) % FLAGS.len()];
        let mut value = value.as_bytes().to_vec();
        self.corruption.edit(&mut value);
        format!("{name}={}", String::from_utf8_lossy(&value))
    }
}

fuzz_target!(|flags: Vec<Flag>| run(&flags));

fn run(flags: &[Flag]) {
    let mut arguments =
        vec!["serve".to_owned(), "--initial-advertise-peer-urls=http://h1:2380".to_owned()];
    arguments.extend(flags.iter().map(Flag::argument));
    let limit = MAX_AMPLIFICATION * arguments.concat().len() + SLACK_BYTES;
    with_allocation_limit(limit, || {
        if let Ok(command_line) = CommandLine::try_parse_from(&arguments) {
            drop(Config::new(&command_line.serve));
        }
    });
}
