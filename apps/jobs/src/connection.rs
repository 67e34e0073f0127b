//! Handles a client connection.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use apps_common::{Io, LogThrottle, shutdown, until_isolated};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncWriteExt, BufReader, BufWriter, ReadHalf};
use tokio::time::{Instant, sleep, sleep_until};

use crate::clients::Tubes;
use crate::job::{Client, SECOND};
use crate::jobs::Jobs;
use crate::machine::Command;
use crate::request::{self, Malformed, Request};
use crate::service::{Failure, Service};
use crate::stats;

/// The size of the read and write buffers. The buffers are small because most clients are idle and
/// large jobs bypass the buffers.
const BUFFER_BYTES: usize = 1 << 10;

/// How long a response may remain unacknowledged before the connection is closed and the client's
/// jobs are released. The Linux default is about 15 minutes.
#[cfg(target_os = "linux")]
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(60);

/// Throttles the logging of failed requests, because every request may fail, for example while a
/// disk is full.
static FAILED: LogThrottle = LogThrottle::every(Duration::from_secs(60));

/// An encoded response.
type EncodedResponse = Vec<u8>;

struct Connection {
    service: Arc<Service>,
    client: Client,
    input: BufReader<ReadHalf<Box<dyn Io>>>,
    /// Whether a reservation may have been proposed for this client.
    has_reserved: bool,
    /// Whether a request failed because of the replica. The connection is then closed, so that the
    /// client fails over, and a reservation with an unknown outcome is released.
    has_failed: bool,
}

/// Serves a client until it disconnects, then releases its reserved jobs.
pub async fn serve(service: Arc<Service>, accepted: apps_common::Connection) {
    #[cfg(target_os = "linux")]
    accepted.set_send_timeout(TCP_USER_TIMEOUT);
    let (input, output) = tokio::io::split(accepted.stream);
    let client = service.clients.register();
    let mut connection = Connection {
        service,
        client,
        input: BufReader::with_capacity(BUFFER_BYTES, input),
        has_reserved: false,
        has_failed: false,
    };
    // A broken client connection is not a server error.
    let _ = connection
        .handle_requests(BufWriter::with_capacity(BUFFER_BYTES, output))
        .await;
    connection.close().await;
}

impl Connection {
    /// Closes the connection and releases the client's jobs.
    async fn close(self) {
        // The proposal may take long, and must not hold a file descriptor.
        drop(self.input);
        let service = self.service;
        let client = self.client;
        service.clients.lock().remove(&client);
        let leave = Command::Leave {
            client,
            is_replica_failure: self.has_failed || shutdown::is_draining(),
        };
        // A shutdown waits for the first attempt, but not for the retries.
        if self.has_reserved && service.propose(leave.clone()).await.is_err() {
            tokio::spawn(service.propose_until_applied(leave));
        }
    }

    async fn handle_requests(&mut self, mut output: impl AsyncWriteExt + Unpin) -> io::Result<()> {
        while let Some(request) = self.next_request().await? {
            let is_reserve = matches!(request, Ok(Request::Reserve(_)));
            if is_reserve {
                // `reserve` may block for a long time, so send the earlier responses first.
                output.flush().await?;
            }
            let response = match request {
                Ok(Request::Quit) => break,
                Ok(request) => self.handle_and_record(request).await,
                Err(malformed) => {
                    self.service
                        .metrics
                        .count_error("other", malformed.response());
                    line(malformed.response())
                }
            };
            if is_reserve && shutdown::is_draining() {
                // The worker could not finish a job on this connection, so let it fail over.
                break;
            }
            output.write_all(&response).await?;
            if self.has_failed {
                break;
            }
            // Batch the responses to pipelined requests.
            if self.input.buffer().is_empty() {
                output.flush().await?;
            }
        }
        // If the input ended with a truncated request, the responses to earlier requests are still
        // in the buffer.
        output.shutdown().await
    }

    /// Returns `None` at the end of the input, or if the shutdown begins before the next request.
    async fn next_request(&mut self) -> io::Result<Option<Result<Request, Malformed>>> {
        let Some(arrived) = shutdown::unless_draining(self.input.fill_buf()).await else {
            return Ok(None);
        };
        arrived?;
        request::read(&mut self.input, self.service.max_job_bytes).await
    }

    async fn handle_and_record(&mut self, request: Request) -> EncodedResponse {
        let counter = stats::counter(&request);
        let start = Instant::now();
        self.service.count(counter);
        let response = self.handle(request).await;
        let metrics = &self.service.metrics;
        let name = counter.trim_start_matches("cmd-");
        metrics.observe(name, start.elapsed());
        response.unwrap_or_else(|failure| {
            FAILED.emit(format_args!("request failed: {failure}"));
            metrics.count_error(name, failure.response());
            self.has_failed = !failure.is_backpressure();
            line(failure.response())
        })
    }

    async fn handle(&mut self, request: Request) -> Result<EncodedResponse, Failure> {
        let client = self.client;
        Ok(match request {
            Request::Put(schedule, body) => {
                self.service.disk.admit()?;
                let tube = self.with_tubes(|tubes| {
                    tubes.is_producer = true;
                    tubes.used.clone()
                });
                let id = self
                    .service
                    .propose(Command::Put {
                        tube,
                        schedule,
                        body,
                    })
                    .await?;
                line(&format!("INSERTED {}", id.unwrap_or_default()))
            }
            Request::Use(tube) => {
                self.with_tubes(|tubes| tubes.used.clone_from(&tube));
                line(&format!("USING {tube}"))
            }
            Request::Reserve(seconds) => self.reserve(seconds).await?,
            Request::ReserveJob(id) => {
                self.has_reserved = true;
                let reserved = self
                    .service
                    .propose(Command::ReserveJob { client, id })
                    .await?;
                let job = if reserved.is_some() {
                    self.job("RESERVED", id).await?
                } else {
                    None
                };
                job.unwrap_or_else(not_found)
            }
            Request::Delete(id) => {
                self.execute(Command::Delete { client, id }, "DELETED")
                    .await?
            }
            Request::Release {
                id,
                priority,
                delay,
            } => {
                let release = Command::Release {
                    client,
                    id,
                    priority,
                    delay,
                };
                self.execute(release, "RELEASED").await?
            }
            Request::Bury { id, priority } => {
                self.execute(
                    Command::Bury {
                        client,
                        id,
                        priority,
                    },
                    "BURIED",
                )
                .await?
            }
            Request::Touch(id) => {
                self.execute(Command::Touch { client, id }, "TOUCHED")
                    .await?
            }
            Request::Watch(tube) => self.with_tubes(|tubes| {
                if !tubes.watched.contains(&tube) {
                    tubes.watched.push(tube);
                }
                line(&format!("WATCHING {}", tubes.watched.len()))
            }),
            Request::Ignore(tube) => self.with_tubes(|tubes| {
                if tubes.watched == [tube.as_str()] {
                    return line("NOT_IGNORED");
                }
                tubes.watched.retain(|watched| *watched != tube);
                line(&format!("WATCHING {}", tubes.watched.len()))
            }),
            Request::Peek(id) => self.job("FOUND", id).await?.unwrap_or_else(not_found),
            Request::PeekReady => {
                self.peek(|tube| tube.ready.get_min().map(|(_, id)| *id))
                    .await?
            }
            Request::PeekDelayed => {
                self.peek(|tube| tube.delayed.get_min().map(|(_, id)| *id))
                    .await?
            }
            Request::PeekBuried => {
                self.peek(|tube| tube.buried.get_min().map(|(_, id)| *id))
                    .await?
            }
            Request::Kick(bound) => {
                let tube = self.with_tubes(|tubes| tubes.used.clone());
                let count = self.service.propose(Command::Kick { tube, bound }).await?;
                line(&format!("KICKED {}", count.unwrap_or_default()))
            }
            Request::KickJob(id) => self.execute(Command::KickJob { id }, "KICKED").await?,
            Request::PauseTube(tube, seconds) => {
                if !stats::tube_exists(&self.service, &tube).await? {
                    return Ok(not_found());
                }
                self.service
                    .propose(Command::Pause { tube, seconds })
                    .await?;
                line("PAUSED")
            }
            Request::StatsJob(id) => list(stats::job(&self.service, id).await?),
            Request::StatsTube(tube) => list(stats::tube(&self.service, tube).await?),
            Request::Stats => list(Some(stats::all(&self.service).await?)),
            Request::ListTubes => list(Some(stats::tubes(&self.service).await?)),
            Request::ListTubeUsed => {
                self.with_tubes(|tubes| line(&format!("USING {}", tubes.used)))
            }
            Request::ListTubesWatched => {
                let watched = self.with_tubes(|tubes| tubes.watched.clone());
                list(Some(stats::names(&watched)))
            }
            Request::Quit => Vec::new(),
        })
    }

    /// Calls `update` with this client's tubes.
    fn with_tubes<T>(&self, update: impl FnOnce(&mut Tubes) -> T) -> T {
        let mut clients = self.service.clients.lock();
        update(
            clients
                .get_mut(&self.client)
                .expect("client should be registered"),
        )
    }

    /// Proposes a command for one job. Responds with `success`, or with `NOT_FOUND` if the job is
    /// not available to this client.
    async fn execute(&self, command: Command, success: &str) -> Result<EncodedResponse, Failure> {
        let found = self.service.propose(command).await?;
        Ok(found.map_or_else(not_found, |_| line(success)))
    }

    async fn job(&self, status: &'static str, id: u64) -> Result<Option<EncodedResponse>, Failure> {
        self.service
            .read(move |jobs| encode_job(jobs, status, id))
            .await
    }

    async fn peek(
        &self,
        first: impl Fn(&crate::tube::Tube) -> Option<u64> + Send + 'static,
    ) -> Result<EncodedResponse, Failure> {
        let name = self.with_tubes(|tubes| tubes.used.clone());
        let inspect = move |jobs: &Jobs| encode_job(jobs, "FOUND", first(jobs.tube(&name)?)?);
        Ok(self.service.read(inspect).await?.unwrap_or_else(not_found))
    }

    /// Waits for a job from the watched tubes, with an optional timeout in seconds.
    async fn reserve(&mut self, seconds: Option<u32>) -> Result<EncodedResponse, Failure> {
        let deadline = seconds.map(|seconds| Instant::now() + Duration::from_secs(seconds.into()));
        let tubes: Arc<[String]> = self.with_tubes(|tubes| {
            tubes.is_worker = true;
            tubes.watched.clone().into()
        });
        loop {
            let id = match self.next_job(&tubes, deadline).await? {
                Ok(id) => id,
                Err(reason) => return Ok(line(reason)),
            };
            let job = self
                .service
                .replica
                .read_stale(move |machine| encode_job(&machine.jobs, "RESERVED", id));
            // The job may no longer exist if its time to run (TTR) has expired.
            if let Some(response) = job.await?.value {
                return Ok(response);
            }
        }
    }

    /// Reserves a job. If no job was reserved, returns the protocol response that gives the reason.
    async fn next_job(
        &mut self,
        tubes: &Arc<[String]>,
        deadline: Option<Instant>,
    ) -> Result<Result<u64, &'static str>, Failure> {
        let client = self.client;
        let service = Arc::clone(&self.service);
        let watched = [Arc::clone(tubes)];
        // This read is linearizable, so it sees every job whose `put` was acknowledged by any
        // replica.
        let inspect = move |jobs: &Jobs| {
            (
                !jobs.matches(&watched).is_empty(),
                jobs.earliest_deadline(client),
            )
        };
        let (has_job, earliest_deadline) = service.read(inspect).await?;
        self.has_reserved = true;
        if has_job {
            let reserve = Command::Reserve {
                client,
                tubes: tubes.to_vec(),
            };
            if let Some(id) = service.propose(reserve).await? {
                return Ok(Ok(id));
            }
        }
        // A waiting worker gets `DEADLINE_SOON` when one of its reserved jobs is about to time out.
        let deadline_soon = async {
            match earliest_deadline {
                Some(time) => {
                    let remaining = time.saturating_sub(service.time() + SECOND);
                    sleep(Duration::from_nanos(remaining)).await;
                }
                None => std::future::pending().await,
            }
        };
        let timeout = async {
            match deadline {
                Some(deadline) => sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        let mut ticket = service.wait_queue.join(client, Arc::clone(tubes));
        let reason = tokio::select! {
            biased;
            id = ticket.job() => return Ok(Ok(id?)),
            isolated = until_isolated(&service.replica) => return Err(isolated.into()),
            () = deadline_soon => "DEADLINE_SOON",
            () = timeout => "TIMED_OUT",
            // The connection is closing, so the response is irrelevant.
            _ = shutdown::unless_draining(disconnected(&mut self.input)) => "TIMED_OUT",
        };
        Ok(ticket.cancel().await?.ok_or(reason))
    }
}

/// Completes when the client closes the connection.
async fn disconnected(input: &mut (impl AsyncBufRead + Unpin)) {
    if input
        .fill_buf()
        .await
        .is_ok_and(|buffer| !buffer.is_empty())
    {
        std::future::pending().await
    }
}

fn line(text: &str) -> EncodedResponse {
    format!("{text}\r\n").into_bytes()
}

fn not_found() -> EncodedResponse {
    line("NOT_FOUND")
}

fn encode_job(jobs: &Jobs, status: &str, id: u64) -> Option<EncodedResponse> {
    let body = &jobs.get(id)?.body;
    let mut response = line(&format!("{status} {id} {}", body.len()));
    response.extend_from_slice(body);
    response.extend_from_slice(b"\r\n");
    Some(response)
}

/// Encodes a YAML response.
fn list(text: Option<String>) -> EncodedResponse {
    let Some(text) = text else {
        return not_found();
    };
    line(&format!("OK {}\r\n{text}", text.len()))
}
