//! A target for user input: flags and URLs.

use arbtest::arbitrary::{Result, Unstructured};
use clap::Parser;
use littleraft_fuzz::{list, mutate, within};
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
struct Line {
    #[command(flatten)]
    serve: ServeArgs,
}

pub fn run(u: &mut Unstructured<'_>) -> Result<()> {
    let chosen = list(u, |u| u.choose_index(FLAGS.len()))?;
    let mut line = vec![
        "serve".to_owned(),
        "--initial-advertise-peer-urls=http://h1:2380".into(),
    ];
    for index in chosen {
        let (flag, value) = FLAGS[index];
        line.push(format!("{flag}={}", corrupt_text(u, value)?));
    }
    let bound = MAX_AMPLIFICATION * line.concat().len() + SLACK_BYTES;
    within(bound, || {
        if let Ok(line) = Line::try_parse_from(&line) {
            drop(Config::new(&line.serve));
        }
    });
    Ok(())
}

fn corrupt_text(u: &mut Unstructured<'_>, text: &str) -> Result<String> {
    let mut bytes = text.as_bytes().to_vec();
    mutate(u, &mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
