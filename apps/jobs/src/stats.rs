//! The YAML responses to the `stats` and `list` commands.

use std::env::consts::{ARCH, OS};
use std::fmt::Display;
use std::fs;

use crate::job::{JobState, SECOND, Time};
use crate::jobs::Jobs;
use crate::request::Request;
use crate::service::{Failure, Service};
use crate::tube::Tube;

/// The request counters, in beanstalkd's order.
const COUNTERS: [&str; 22] = [
    "cmd-put",
    "cmd-peek",
    "cmd-peek-ready",
    "cmd-peek-delayed",
    "cmd-peek-buried",
    "cmd-reserve",
    "cmd-reserve-with-timeout",
    "cmd-delete",
    "cmd-release",
    "cmd-use",
    "cmd-watch",
    "cmd-ignore",
    "cmd-bury",
    "cmd-kick",
    "cmd-touch",
    "cmd-stats",
    "cmd-stats-job",
    "cmd-stats-tube",
    "cmd-list-tubes",
    "cmd-list-tube-used",
    "cmd-list-tubes-watched",
    "cmd-pause-tube",
];

/// The statistics of beanstalkd's write-ahead log, which are zero as if it were disabled.
const BINLOG: [&str; 5] = [
    "binlog-oldest-index",
    "binlog-current-index",
    "binlog-records-migrated",
    "binlog-records-written",
    "binlog-max-size",
];

/// Returns the name of the counter for a request.
pub fn counter(request: &Request) -> &'static str {
    match request {
        Request::Put(..) => "cmd-put",
        Request::Peek(_) => "cmd-peek",
        Request::PeekReady => "cmd-peek-ready",
        Request::PeekDelayed => "cmd-peek-delayed",
        Request::PeekBuried => "cmd-peek-buried",
        Request::Reserve(None) => "cmd-reserve",
        Request::Reserve(Some(_)) => "cmd-reserve-with-timeout",
        Request::ReserveJob(_) => "cmd-reserve-job",
        Request::Delete(_) => "cmd-delete",
        Request::Release { .. } => "cmd-release",
        Request::Use(_) => "cmd-use",
        Request::Watch(_) => "cmd-watch",
        Request::Ignore(_) => "cmd-ignore",
        Request::Bury { .. } => "cmd-bury",
        Request::Kick(_) => "cmd-kick",
        Request::KickJob(_) => "cmd-kick-job",
        Request::Touch(_) => "cmd-touch",
        Request::Stats => "cmd-stats",
        Request::StatsJob(_) => "cmd-stats-job",
        Request::StatsTube(_) => "cmd-stats-tube",
        Request::ListTubes => "cmd-list-tubes",
        Request::ListTubeUsed => "cmd-list-tube-used",
        Request::ListTubesWatched => "cmd-list-tubes-watched",
        Request::PauseTube(..) => "cmd-pause-tube",
        Request::Quit => "cmd-quit",
    }
}

/// A YAML document under construction.
struct Yaml(String);

impl Yaml {
    fn new() -> Self {
        Self("---\n".to_owned())
    }

    fn add(&mut self, name: &str, value: impl Display) {
        self.0 += &format!("{name}: {value}\n");
    }
}

/// Formats names as a YAML list.
pub fn names<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let mut yaml = Yaml::new();
    for name in names {
        yaml.0 += &format!("- {name}\n");
    }
    yaml.0
}

/// Lists the tubes that have jobs or are used by this replica's clients.
///
/// # Errors
/// Returns an error if the cluster is unavailable.
pub async fn tubes(service: &Service) -> Result<String, Failure> {
    let mut tubes = service.clients.tubes();
    let list =
        |jobs: &Jobs| -> Vec<String> { jobs.tubes().map(|(name, _)| name.clone()).collect() };
    tubes.extend(service.read(list).await?);
    Ok(names(&tubes))
}

/// Returns whether [`tubes`] lists this tube.
///
/// # Errors
/// Returns an error if the cluster is unavailable.
pub async fn tube_exists(service: &Service, name: &str) -> Result<bool, Failure> {
    if service.clients.tubes().contains(name) {
        return Ok(true);
    }
    let name = name.to_owned();
    service
        .read(move |jobs| jobs.tube(&name).is_some_and(|tube| !tube.is_idle()))
        .await
}

/// Returns the statistics of a job.
///
/// # Errors
/// Returns an error if the cluster is unavailable.
pub async fn job(service: &Service, id: u64) -> Result<Option<String>, Failure> {
    let Some(job) = service.read(move |jobs| jobs.get(id).cloned()).await? else {
        return Ok(None);
    };
    let now = service.time();
    let state = match job.state {
        JobState::Ready => "ready",
        JobState::Delayed(_) => "delayed",
        JobState::Reserved(..) => "reserved",
        JobState::Buried(_) => "buried",
    };
    let mut yaml = Yaml::new();
    yaml.add("id", id);
    yaml.add("tube", &job.tube);
    yaml.add("state", state);
    yaml.add("pri", job.schedule.priority);
    yaml.add("age", seconds(now, job.created));
    yaml.add("delay", job.schedule.delay);
    yaml.add("ttr", job.schedule.time_to_run);
    yaml.add(
        "time-left",
        job.state.deadline().map_or(0, |end| seconds(end, now)),
    );
    yaml.add("file", 0);
    yaml.add("reserves", job.counters.reserves);
    yaml.add("timeouts", job.counters.timeouts);
    yaml.add("releases", job.counters.releases);
    yaml.add("buries", job.counters.buries);
    yaml.add("kicks", job.counters.kicks);
    Ok(Some(yaml.0))
}

fn seconds(end: Time, start: Time) -> Time {
    end.saturating_sub(start) / SECOND
}

fn add_jobs(yaml: &mut Yaml, tubes: &[&Tube]) {
    let sum = |count: fn(&Tube) -> usize| -> usize { tubes.iter().map(|tube| count(tube)).sum() };
    yaml.add("current-jobs-urgent", sum(|tube| tube.urgent as usize));
    yaml.add("current-jobs-ready", sum(|tube| tube.ready.len()));
    yaml.add("current-jobs-reserved", sum(|tube| tube.reserved as usize));
    yaml.add("current-jobs-delayed", sum(|tube| tube.delayed.len()));
    yaml.add("current-jobs-buried", sum(|tube| tube.buried.len()));
}

/// Returns the statistics of a tube.
///
/// # Errors
/// Returns an error if the cluster is unavailable.
pub async fn tube(service: &Service, name: String) -> Result<Option<String>, Failure> {
    if !tube_exists(service, &name).await? {
        return Ok(None);
    }
    let key = name.clone();
    let tube = service
        .read(move |jobs| jobs.tube(&key).cloned())
        .await?
        .unwrap_or_default();
    let (using, watching) = {
        let clients = service.clients.lock();
        let using = clients.values().filter(|tubes| tubes.used == name).count();
        (
            using,
            clients
                .values()
                .filter(|tubes| tubes.watched.contains(&name))
                .count(),
        )
    };
    let mut yaml = Yaml::new();
    yaml.add("name", &name);
    add_jobs(&mut yaml, &[&tube]);
    yaml.add("total-jobs", tube.total_jobs);
    yaml.add("current-using", using);
    yaml.add("current-watching", watching);
    yaml.add("current-waiting", service.wait_queue.count(Some(&name)));
    yaml.add("cmd-delete", tube.deletes);
    yaml.add("cmd-pause-tube", tube.pauses);
    yaml.add("pause", tube.pause.map_or(0, |(_, seconds)| seconds));
    yaml.add(
        "pause-time-left",
        tube.pause
            .map_or(0, |(end, _)| seconds(end, service.time())),
    );
    Ok(Some(yaml.0))
}

/// Returns the statistics of the cluster and of this replica.
///
/// # Errors
/// Returns an error if the cluster is unavailable.
pub async fn all(service: &Service) -> Result<String, Failure> {
    let names = service.clients.tubes();
    let inspect = move |jobs: &Jobs| {
        let mut yaml = Yaml::new();
        let tubes: Vec<&Tube> = jobs.tubes().map(|(_, tube)| tube).collect();
        add_jobs(&mut yaml, &tubes);
        let others = names
            .iter()
            .filter(|name| jobs.tube(name).is_none_or(Tube::is_idle));
        (
            yaml,
            jobs.timeouts,
            jobs.total(),
            tubes.len() + others.count(),
        )
    };
    let (mut yaml, timeouts, total, tubes) = service.read(inspect).await?;
    {
        let requests = service.requests.lock();
        for counter in COUNTERS {
            yaml.add(counter, requests.get(counter).unwrap_or(&0));
        }
    }
    yaml.add("job-timeouts", timeouts);
    yaml.add("total-jobs", total);
    yaml.add("max-job-size", service.max_job_bytes);
    yaml.add("current-tubes", tubes);
    let (connections, producers, workers) = {
        let clients = service.clients.lock();
        let producers = clients.values().filter(|tubes| tubes.is_producer).count();
        (
            clients.len(),
            producers,
            clients.values().filter(|tubes| tubes.is_worker).count(),
        )
    };
    yaml.add("current-connections", connections);
    yaml.add("current-producers", producers);
    yaml.add("current-workers", workers);
    yaml.add("current-waiting", service.wait_queue.count(None));
    yaml.add("total-connections", service.clients.total());
    add_process(&mut yaml);
    yaml.add("uptime", service.started_at.elapsed().as_secs());
    let status = service.replica.status();
    yaml.add("id", status.id);
    yaml.add(
        "leader",
        status
            .leader
            .map_or_else(|| "none".to_owned(), |id| id.to_string()),
    );
    for (name, value) in service.archiving.metric_values() {
        let name = name.trim_start_matches("little_raft_");
        yaml.add(&name.replace('_', "-"), value);
    }
    Ok(yaml.0)
}

/// Adds the statistics of the process and its host. Without procfs, the CPU times are zero and the
/// host name is empty.
fn add_process(yaml: &mut Yaml) {
    /// The number of fields between the command name and `utime`; see `proc_pid_stat(5)`.
    const FIELDS_BEFORE_UTIME: usize = 11;
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let stat = read("/proc/self/stat");
    // The times are in hundredths of a second, and follow the command name, which may have spaces.
    let fields = stat.rsplit(')').next().unwrap_or_default();
    let mut times = fields.split_whitespace().skip(FIELDS_BEFORE_UTIME);
    for name in ["rusage-utime", "rusage-stime"] {
        let time: u64 = times.next().and_then(|time| time.parse().ok()).unwrap_or(0);
        yaml.add(name, format_args!("{}.{:02}0000", time / 100, time % 100));
    }
    yaml.add("pid", std::process::id());
    yaml.add("draining", false);
    for name in BINLOG {
        yaml.add(name, 0);
    }
    for (name, text) in [
        (
            "version",
            concat!("little-raft ", env!("CARGO_PKG_VERSION")),
        ),
        ("hostname", read("/proc/sys/kernel/hostname").trim()),
        ("os", OS),
        ("platform", ARCH),
    ] {
        yaml.add(name, format_args!("{text:?}"));
    }
}
