//! Three replicas in this process, with TCP and the write-ahead log.

use std::collections::VecDeque;
use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use littleraft::error::StartError;
use littleraft::raw::RawStateMachine;
use littleraft::{Builder, Replica};
use littleraft_benches::temp_dir_in;
use tempfile::TempDir;

use crate::bench::Result;

/// The number of commands in flight while a state is filled.
const FILL_CLIENTS: usize = 512;

type Start<M> = fn(Builder<M>) -> std::result::Result<Replica<M>, StartError>;

pub struct Cluster<M: RawStateMachine> {
    pub leader: Replica<M>,
    pub followers: Vec<Replica<M>>,
    members: Members<M>,
}

struct Members<M: RawStateMachine> {
    start: Start<M>,
    addresses: Vec<String>,
    dir: TempDir,
}

impl<M: RawStateMachine> Members<M> {
    fn start(&self, id: u64) -> Result<Replica<M>> {
        let builder = Replica::builder(id).members((1..).zip(&self.addresses));
        Ok((self.start)(builder.data_dir(self.dir.path().join(id.to_string())))?)
    }
}

impl<M: RawStateMachine> Cluster<M> {
    pub fn start(dir: &Path, start: Start<M>) -> Result<Self> {
        let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0"));
        let addresses = listeners.map(|listener| Ok(listener?.local_addr()?.to_string()));
        let addresses = addresses.into_iter().collect::<Result<_>>()?;
        let members = Members { start, addresses, dir: temp_dir_in(dir) };
        let mut followers = (1..=3).map(|id| members.start(id)).collect::<Result<Vec<_>>>()?;
        for replica in &followers {
            replica.started().wait()?;
        }
        let status = followers[0].status_when(|status| status.leader.is_some()).wait()?;
        let leader = followers.remove(status.leader.ok_or("no leader")?.0 as usize - 1);
        Ok(Self { leader, followers, members })
    }

    /// Starts a stopped follower again.
    pub fn restart(&mut self, follower: usize) -> Result<()> {
        self.followers[follower] = self.members.start(self.followers[follower].id().0)?;
        Ok(())
    }

    /// Returns the writes per second of `clients` that have one command in flight each.
    pub fn rate(
        &self,
        clients: usize,
        time: Duration,
        command: impl Fn() -> M::Command,
    ) -> Result<f64> {
        let start = Instant::now();
        let commands = (0..).map_while(|_| (start.elapsed() < time).then(&command));
        Ok(self.propose_all(clients, commands)? as f64 / start.elapsed().as_secs_f64())
    }

    /// Proposes commands, and waits until all running replicas have applied them.
    pub fn fill(&self, commands: impl Iterator<Item = M::Command>) -> Result<()> {
        self.propose_all(FILL_CLIENTS, commands)?;
        for follower in self.followers.iter().filter(|replica| replica.status().stopped.is_none()) {
            self.catch_up(follower)?;
        }
        Ok(())
    }

    pub fn catch_up(&self, follower: &Replica<M>) -> Result<()> {
        let applied = self.leader.status().applied;
        follower.status_when(move |status| status.applied >= applied).wait()?;
        Ok(())
    }

    fn propose_all(
        &self,
        clients: usize,
        commands: impl Iterator<Item = M::Command>,
    ) -> Result<u64> {
        let mut in_flight = VecDeque::new();
        let mut count = 0;
        for command in commands {
            in_flight.push_back(self.leader.propose(command));
            count += 1;
            if in_flight.len() == clients
                && let Some(oldest) = in_flight.pop_front()
            {
                oldest.wait()?;
            }
        }
        in_flight.into_iter().try_for_each(|write| write.wait().map(drop))?;
        Ok(count)
    }
}

impl<M: RawStateMachine> Drop for Cluster<M> {
    fn drop(&mut self) {
        for replica in self.followers.iter().chain([&self.leader]) {
            replica.stop().wait().expect("replica should stop");
        }
    }
}
