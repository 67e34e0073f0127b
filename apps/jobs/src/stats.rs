//! The YAML responses to the `stats` and `list` commands.

use std::env::consts::{ARCH, OS};
use std::fmt::Display;
use std::fs;

use crate::job::{JobState, SECOND, Time};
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
        Request::Release(..) => "cmd-release",
        Request::Use(_) => "cmd-use",
        Request::Watch(_) => "cmd-watch",
        Request::Ignore(_) => "cmd-ignore",
        Request::Bury(..) => "cmd-bury",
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
    let mut page = Yaml::new();
    names
        .into_iter()
        .for_each(|name| page.0 += &format!("- {name}\n"));
    page.0
}

/// Lists the tubes that have jobs or are used by this replica's clients.
///
/// # Errors
/// Returns an error if the cluster is unavailable.
pub async fn tubes(service: &Service) -> Result<String, Failure> {
    let mut tubes = service.clients.tubes();
    tubes.extend(
        service
            .read(|jobs| {
                jobs.tubes()
                    .map(|(name, _)| name.clone())
                    .collect::<Vec<_>>()
            })
            .await?,
    );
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
    let state = match job.place {
        JobState::Ready => "ready",
        JobState::Delayed(_) => "delayed",
        JobState::Reserved(..) => "reserved",
        JobState::Buried(_) => "buried",
    };
    let mut page = Yaml::new();
    page.add("id", id);
    page.add("tube", &job.tube);
    page.add("state", state);
    page.add("pri", job.order.priority);
    page.add("age", seconds(now, job.created));
    page.add("delay", job.order.delay);
    page.add("ttr", job.order.time_to_run);
    page.add(
        "time-left",
        job.place.deadline().map_or(0, |end| seconds(end, now)),
    );
    page.add("file", 0);
    page.add("reserves", job.history.reserves);
    page.add("timeouts", job.history.timeouts);
    page.add("releases", job.history.releases);
    page.add("buries", job.history.buries);
    page.add("kicks", job.history.kicks);
    Ok(Some(page.0))
}

fn seconds(end: Time, begin: Time) -> Time {
    end.saturating_sub(begin) / SECOND
}

fn add_jobs(page: &mut Yaml, tubes: &[&Tube]) {
    let sum = |count: fn(&Tube) -> usize| -> usize { tubes.iter().map(|tube| count(tube)).sum() };
    page.add("current-jobs-urgent", sum(|tube| tube.urgent as usize));
    page.add("current-jobs-ready", sum(|tube| tube.ready.len()));
    page.add("current-jobs-reserved", sum(|tube| tube.reserved as usize));
    page.add("current-jobs-delayed", sum(|tube| tube.delayed.len()));
    page.add("current-jobs-buried", sum(|tube| tube.buried.len()));
}

/// Returns the statistics of a tube.
///
/// # Errors
/// Returns an error if the cluster is unavailable.
pub async fn tube(service: &Service, name: String) -> Result<Option<String>, Failure> {
    if !tube_exists(service, &name).await? {
        return Ok(None);
    }
    let looked = name.clone();
    let tube = service
        .read(move |jobs| jobs.tube(&looked).cloned())
        .await?
        .unwrap_or_default();
    let (using, watching) = {
        let clients = service.clients.all();
        let using = clients.values().filter(|tubes| tubes.used == name).count();
        (
            using,
            clients
                .values()
                .filter(|tubes| tubes.watched.contains(&name))
                .count(),
        )
    };
    let mut page = Yaml::new();
    page.add("name", &name);
    add_jobs(&mut page, &[&tube]);
    page.add("total-jobs", tube.total_jobs);
    page.add("current-using", using);
    page.add("current-watching", watching);
    page.add("current-waiting", service.line.count(Some(&name)));
    page.add("cmd-delete", tube.deletes);
    page.add("cmd-pause-tube", tube.pauses);
    page.add("pause", tube.pause.map_or(0, |(_, seconds)| seconds));
    page.add(
        "pause-time-left",
        tube.pause
            .map_or(0, |(end, _)| seconds(end, service.time())),
    );
    Ok(Some(page.0))
}

/// Returns the statistics of the cluster and of this replica.
///
/// # Errors
/// Returns an error if the cluster is unavailable.
pub async fn all(service: &Service) -> Result<String, Failure> {
    let names = service.clients.tubes();
    let page = move |jobs: &crate::jobs::Jobs| {
        let mut page = Yaml::new();
        let tubes: Vec<&Tube> = jobs.tubes().map(|(_, tube)| tube).collect();
        add_jobs(&mut page, &tubes);
        let others = names
            .iter()
            .filter(|name| jobs.tube(name).is_none_or(Tube::is_idle));
        (
            page,
            jobs.timeouts,
            jobs.total(),
            tubes.len() + others.count(),
        )
    };
    let (mut page, timeouts, total, tubes) = service.read(page).await?;
    {
        let requests = service.requests.lock();
        for counter in COUNTERS {
            page.add(counter, requests.get(counter).unwrap_or(&0));
        }
    }
    page.add("job-timeouts", timeouts);
    page.add("total-jobs", total);
    page.add("max-job-size", service.max_job_bytes);
    page.add("current-tubes", tubes);
    let (connections, producers, workers) = {
        let clients = service.clients.all();
        let producers = clients.values().filter(|tubes| tubes.is_producer).count();
        (
            clients.len(),
            producers,
            clients.values().filter(|tubes| tubes.is_worker).count(),
        )
    };
    page.add("current-connections", connections);
    page.add("current-producers", producers);
    page.add("current-workers", workers);
    page.add("current-waiting", service.line.count(None));
    page.add("total-connections", service.clients.total());
    add_process(&mut page);
    page.add("uptime", service.started_at.elapsed().as_secs());
    let status = service.replica.status();
    page.add("id", status.id);
    page.add(
        "leader",
        status
            .leader
            .map_or_else(|| "none".to_owned(), |id| id.to_string()),
    );
    for (name, value) in service.archiving.metric_values() {
        let name = name.trim_start_matches("little_raft_");
        page.add(&name.replace('_', "-"), value);
    }
    Ok(page.0)
}

/// Adds the statistics of the process and its host. Without procfs, the CPU times are zero and the
/// host name is empty.
fn add_process(page: &mut Yaml) {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let stat = read("/proc/self/stat");
    // The times are in hundredths of a second, and follow the command name, which may have spaces.
    let fields = stat.rsplit(')').next().unwrap_or_default();
    let mut times = fields.split_whitespace().skip(11);
    for name in ["rusage-utime", "rusage-stime"] {
        let time: u64 = times.next().and_then(|time| time.parse().ok()).unwrap_or(0);
        page.add(name, format_args!("{}.{:02}0000", time / 100, time % 100));
    }
    page.add("pid", std::process::id());
    page.add("draining", false);
    for name in BINLOG {
        page.add(name, 0);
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
        page.add(name, format_args!("{text:?}"));
    }
}
