//! Measures the hardware's lower bound on write latency. Each of three processes repeatedly makes a
//! round trip to the next process and syncs its own file.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use littleraft_benches::{median, temp_dir_in};
use tempfile::TempDir;

const SUBCOMMAND: &str = "be-floor";
const PROCESSES: usize = 3;
const TRIP_BYTES: usize = 64;
const WRITE_BYTES: usize = 4096;
const FILE_BYTES: u64 = 16 << 20;

/// The medians of one round, in microseconds.
#[derive(Clone, Copy)]
pub struct Round {
    pub trip_us: f64,
    pub sync_us: f64,
    pub both_us: f64,
}

/// Three processes that are ready to measure.
pub struct Floor {
    probes: Vec<Probe>,
    _dir: TempDir,
}

struct Probe {
    process: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Floor {
    pub fn prepare(dir: Option<PathBuf>) -> Self {
        let dir = temp_dir_in(dir);
        let mut probes: Vec<Probe> =
            (0..PROCESSES).map(|index| Probe::start(dir.path(), index)).collect();
        let addresses: Vec<String> = probes.iter_mut().map(Probe::receive).collect();
        for (index, probe) in probes.iter_mut().enumerate() {
            probe.send(&addresses[(index + 1) % PROCESSES]);
        }
        Self { probes, _dir: dir }
    }

    /// Runs the measurement in all three processes concurrently, and returns the median of the
    /// three per-process medians.
    pub fn measure(&mut self, time: Duration) -> Round {
        for probe in &mut self.probes {
            probe.send(&time.as_millis().to_string());
        }
        let results: Vec<Vec<f64>> = self.probes.iter_mut().map(Probe::read_figures).collect();
        let median_of =
            |figure: usize| median(results.iter().map(|figures| figures[figure]).collect());
        Round { trip_us: median_of(0), sync_us: median_of(1), both_us: median_of(2) }
    }
}

impl Drop for Floor {
    fn drop(&mut self) {
        for probe in &mut self.probes {
            let _ = probe.process.kill();
            let _ = probe.process.wait();
        }
    }
}

impl Probe {
    fn start(dir: &Path, index: usize) -> Self {
        let program = std::env::current_exe().expect("current executable should have a path");
        let mut process = Command::new(program)
            .arg(SUBCOMMAND)
            .arg(dir.join(index.to_string()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("failed to spawn a probe");
        let input = process.stdin.take().expect("stdio should be piped");
        let output = BufReader::new(process.stdout.take().expect("stdio should be piped"));
        Self { process, input, output }
    }

    fn send(&mut self, line: &str) {
        writeln!(self.input, "{line}").expect("probe should be running");
    }

    fn receive(&mut self) -> String {
        let mut line = String::new();
        self.output.read_line(&mut line).expect("probe should reply");
        line.trim().to_owned()
    }

    fn read_figures(&mut self) -> Vec<f64> {
        let line = self.receive();
        line.split(' ').map(|word| word.parse().expect("probe should print numbers")).collect()
    }
}

/// If this process was started as a probe, runs the probe until stdin is closed and then exits.
/// Otherwise, returns immediately.
pub fn run_probe_if_child() {
    let words: Vec<String> = std::env::args().skip(1).collect();
    if let [command, path] = &words[..]
        && command == SUBCOMMAND
    {
        probe(Path::new(path)).expect("probe failed");
        std::process::exit(0);
    }
}

fn probe(path: &Path) -> io::Result<()> {
    let file = create_zeroed_file(path)?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("{}", listener.local_addr()?);
    thread::spawn(move || echo(listener));
    let mut lines = io::stdin().lock().lines();
    let next = lines.next().expect("parent should send the next probe's address")?;
    let mut stream = TcpStream::connect(next)?;
    stream.set_nodelay(true)?;
    for line in lines {
        let millis = line?.parse().expect("parent should send a duration");
        let [trip, sync, both] = run(&mut stream, &file, Duration::from_millis(millis))?;
        println!("{trip} {sync} {both}");
    }
    Ok(())
}

/// Creates a preallocated, zero-filled file, so that syncs do not have to update its metadata.
fn create_zeroed_file(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    let file = options.read(true).write(true).create(true).truncate(true).open(path)?;
    let zeros = vec![0; 1 << 20];
    for offset in (0..FILE_BYTES).step_by(zeros.len()) {
        file.write_all_at(&zeros, offset)?;
    }
    file.sync_all()?;
    Ok(file)
}

fn echo(listener: TcpListener) {
    let (mut stream, _) = listener.accept().expect("previous probe should connect");
    stream.set_nodelay(true).expect("failed to set TCP_NODELAY");
    let mut bytes = [0; TRIP_BYTES];
    // Echo each message until the previous probe disconnects.
    while stream.read_exact(&mut bytes).is_ok() && stream.write_all(&bytes).is_ok() {}
}

/// Returns three median latencies in microseconds: for the round trip, for the write and sync, and
/// for the two steps combined.
fn run(stream: &mut TcpStream, file: &File, time: Duration) -> io::Result<[f64; 3]> {
    let mut trips = Vec::new();
    let mut syncs = Vec::new();
    let mut totals = Vec::new();
    let mut message = [1; TRIP_BYTES];
    let page = [2; WRITE_BYTES];
    let mut offset = 0;
    let until = Instant::now() + time;
    while Instant::now() < until {
        let started_at = Instant::now();
        stream.write_all(&message)?;
        stream.read_exact(&mut message)?;
        let between = Instant::now();
        file.write_all_at(&page, offset)?;
        file.sync_data()?;
        let ended = Instant::now();
        trips.push(micros(between - started_at));
        syncs.push(micros(ended - between));
        totals.push(micros(ended - started_at));
        offset = (offset + WRITE_BYTES as u64) % FILE_BYTES;
    }
    Ok([median(trips), median(syncs), median(totals)])
}

fn micros(time: Duration) -> f64 {
    time.as_secs_f64() * 1e6
}
