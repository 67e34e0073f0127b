//! The three durable examples, each as three processes, through their HTTP APIs.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command};
use std::thread;
use std::time::{Duration, Instant};

use littleraft_benches::{Cluster, temp_dir_in};
use rusqlite::Connection;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::bench::{Bench, Result};
use crate::http::{self, Request};

const START_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const CREATE: &str = "CREATE TABLE t (id INTEGER PRIMARY KEY, v TEXT)";
const INSERT: &str = "INSERT INTO t (v) VALUES (?)";

pub fn run(bench: &mut Bench, binaries: &Path) -> Result<()> {
    let [database, log, kv] = start_services(&bench.dir, binaries)?;
    let mut counter = Cluster::start(&bench.dir);
    let mut counter = |time| {
        let leader = counter.leader();
        Ok(counter.member(leader).write(1, time).rate)
    };
    let dir = temp_dir_in(&bench.dir);
    let sqlite = Connection::open(dir.path().join("plain.db"))?;
    sqlite.execute_batch("PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL")?;
    sqlite.execute_batch(CREATE)?;

    for size in [100, 1_000] {
        let value: &str = "x".repeat(size).leak();
        let insert = sql("/execute", INSERT, json!([value]));
        bench.compare(
            (&format!("database, writes of {size} B, 64 clients"), "writes/s"),
            Some(2.5),
            |time| database.repeat(64, time, &insert),
            |time| single_commits(&sqlite, value, time),
        )?;
        let replace = "REPLACE INTO t VALUES (1, ?)";
        database.repeat(1, Duration::ZERO, &sql("/execute", replace, json!([value])))?;
        kv.repeat(1, Duration::ZERO, &("PUT /keys/1".into(), value.into()))?;
        let select = sql("/query", "SELECT v FROM t WHERE id = ?", json!([1]));
        bench.compare(
            (&format!("database, reads of {size} B, 64 clients"), "reads/s"),
            Some(0.7),
            |time| database.repeat(64, time, &select),
            |time| kv.repeat(64, time, &("GET /keys/1".into(), String::new())),
        )?;
        let append = |id, number| (format!("POST /producers/{id}/{number}"), value.into());
        let name = format!("log, writes of {size} B, 1 client");
        let rate = |time| http::rate(log.leader()?, 1, time, append);
        bench.compare((&name, "writes/s"), Some(0.5), rate, &mut counter)?;
        let put = |_, _| (format!("PUT /keys/{}", fastrand::u64(..)), value.into());
        let name = format!("kv, writes of {size} B, 1 client");
        let rate = |time| http::rate(kv.leader()?, 1, time, put);
        bench.compare((&name, "writes/s"), Some(0.4), rate, &mut counter)?;
    }
    Ok(())
}

fn start_services(dir: &Path, binaries: &Path) -> Result<[Service; 3]> {
    let by_id = |id: u16| vec![id.to_string()];
    let database = Service::start(dir, &binaries.join("database"), 8300, by_id)?;
    let log = Service::start(dir, &binaries.join("log"), 8400, by_id)?;
    let address = |id| format!("127.0.0.1:{}", 8500 + id);
    let serve = |id: u16| vec!["serve".into(), format!("kv-{id}"), id.to_string(), address(id)];
    let kv = Service::start(dir, &binaries.join("kv"), 8500, serve)?;

    let members = json!({ "1": address(1), "2": address(2), "3": address(3) });
    let initialize = move |_, _| ("POST /initialize".into(), members.to_string());
    retry(|| http::rate(8501, 1, Duration::ZERO, initialize.clone()))?;
    for service in [&database, &log, &kv] {
        retry(|| service.leader())?;
    }
    database.repeat(1, Duration::ZERO, &sql("/execute", CREATE, json!([])))?;
    Ok([database, log, kv])
}

fn retry<T>(attempt: impl Fn() -> Result<T>) -> Result<T> {
    let start = Instant::now();
    loop {
        match attempt() {
            Err(_) if start.elapsed() < START_TIMEOUT => thread::sleep(POLL_INTERVAL),
            result => return result,
        }
    }
}

fn sql(path: &str, sql: &str, params: Value) -> Request {
    (format!("POST {path}"), json!([{ "sql": sql, "params": params }]).to_string())
}

/// Returns the rate of SQLite alone, with one synced transaction for each row.
fn single_commits(sqlite: &Connection, value: &str, time: Duration) -> Result<f64> {
    let mut insert = sqlite.prepare(INSERT)?;
    let start = Instant::now();
    let mut count = 0;
    while start.elapsed() < time {
        count += insert.execute((value,))?;
    }
    Ok(count as f64 / start.elapsed().as_secs_f64())
}

/// The replicas of an example, whose HTTP ports follow `base_port`.
struct Service {
    processes: Vec<Child>,
    base_port: u16,
    dir: TempDir,
}

impl Service {
    fn start(
        dir: &Path,
        binary: &Path,
        base_port: u16,
        arguments: impl Fn(u16) -> Vec<String>,
    ) -> Result<Self> {
        let missing = |error| format!("cannot find the example {}: {error}", binary.display());
        let binary = binary.canonicalize().map_err(missing)?;
        let mut service = Self { processes: Vec::new(), base_port, dir: temp_dir_in(dir) };
        for id in 1..=3 {
            let dir = service.dir.path();
            let output = File::create(dir.join(format!("{id}.out")))?;
            let mut command = Command::new(&binary);
            command.args(arguments(id)).current_dir(dir).stdout(output);
            service.processes.push(command.spawn()?);
        }
        Ok(service)
    }

    /// Returns the port of the replica that has logged the latest election.
    fn leader(&self) -> Result<u16> {
        let mut elections = Vec::new();
        for id in 1..=3 {
            let output = fs::read_to_string(self.dir.path().join(format!("{id}.out")))?;
            if let Some((_, rest)) = output.rsplit_once("became leader in term ") {
                let term = rest.split(|c: char| !c.is_ascii_digit()).next().unwrap_or_default();
                elections.push((term.parse::<u64>()?, id));
            }
        }
        Ok(self.base_port + elections.into_iter().max().ok_or("there is no leader")?.1)
    }

    fn repeat(&self, clients: usize, time: Duration, request: &Request) -> Result<f64> {
        let request = request.clone();
        http::rate(self.leader()?, clients, time, move |_, _| request.clone())
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        for process in &mut self.processes {
            process.kill().and_then(|()| process.wait()).expect("process should end");
        }
    }
}
