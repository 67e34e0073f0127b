//! A child process that can be signaled, reconfigured and restarted.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

/// A child process that is killed on drop. Its stdin is a pipe, so that a server with
/// `--exit-with-stdin` exits even if its parent is killed.
pub struct Process {
    program: PathBuf,
    args: Vec<String>,
    log: Option<PathBuf>,
    child: Option<Child>,
    status: Option<ExitStatus>,
}

impl Process {
    /// Configures a process without starting it. Its stderr is appended to `log`, or inherited.
    pub fn new(program: impl Into<PathBuf>, args: Vec<String>, log: Option<PathBuf>) -> Self {
        Self { program: program.into(), args, log, child: None, status: None }
    }

    /// Starts the process, after killing the previous one if it is still running.
    pub fn start(&mut self) {
        self.start_with(|command| command);
    }

    /// Like [`start`](Self::start), but modifies the command for this start only.
    pub fn start_with(&mut self, modify: impl FnOnce(&mut Command) -> &mut Command) {
        self.kill();
        let mut command = Command::new(&self.program);
        command.args(&self.args);
        command.stdin(Stdio::piped()).stdout(Stdio::null());
        if let Some(log) = &self.log {
            let log = File::options().create(true).append(true).open(log);
            command.stderr(log.expect("log should be writable"));
        }
        let child = modify(&mut command).spawn();
        let child = child.unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
        self.child = Some(child);
        self.status = None;
    }

    /// Returns whether the process was started, and its exit has not been observed yet.
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// Returns the ID of the running process.
    pub fn pid(&self) -> Pid {
        Pid::from_child(self.child.as_ref().expect("process should be running"))
    }

    /// Returns the resident memory of the running process in bytes. Requires Linux.
    pub fn memory(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid()));
        let status = status.expect("process should be running");
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
        kib.expect("status should contain VmRSS") << 10
    }

    /// Returns the CPU time that the running process has used. Requires Linux.
    pub fn cpu_time(&self) -> Duration {
        const TICK: Duration = Duration::from_millis(10);
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid()));
        let stat = stat.expect("process should be running");
        // Skip the process name, which is in parentheses and may contain spaces.
        let (_, fields) = stat.rsplit_once(')').expect("stat should contain the process name");
        let ticks = fields.split_whitespace().skip(11).take(2);
        let ticks = ticks.map(|field| field.parse::<u32>().expect("CPU time should be a number"));
        TICK * ticks.sum::<u32>()
    }

    /// Pauses the process with SIGSTOP. Its sockets stay open.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Resumes a paused process.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Sends SIGTERM without waiting for the process to exit.
    pub fn request_stop(&self) {
        self.signal(Signal::TERM);
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("process should be running");
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub fn stop(&mut self) -> ExitStatus {
        self.request_stop();
        self.wait()
    }

    /// Kills the process with SIGKILL if it is running, and waits for it to exit.
    pub fn kill(&mut self) {
        if let Some(child) = &mut self.child {
            child.kill().expect("failed to kill the process");
            self.wait();
        }
    }

    /// Closes the process's stdin and waits for it to exit.
    pub fn wait(&mut self) -> ExitStatus {
        if let Some(mut child) = self.child.take() {
            self.status = Some(child.wait().expect("failed to wait for the process"));
        }
        self.status.expect("process should have been started")
    }

    /// Returns the exit status if the process has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        if let Some(child) = &mut self.child {
            self.status = Some(child.try_wait().expect("failed to poll the process")?);
            self.child = None;
        }
        self.status
    }

    /// Returns the contents of the log, which include the output of earlier starts.
    pub fn logged(&self) -> String {
        let log = self.log.as_ref().expect("process should have a log");
        fs::read_to_string(log).unwrap_or_default()
    }

    /// Returns the command-line arguments.
    pub fn args(&self) -> Vec<String> {
        self.args.clone()
    }

    /// Returns the value of a flag.
    pub fn flag(&self, flag: &str) -> String {
        let at = self.args.iter().position(|arg| arg == flag);
        self.args[at.expect("flag should be set") + 1].clone()
    }

    /// Sets a flag for the next start.
    pub fn set_flag(&mut self, flag: &str, value: &str) {
        match self.args.iter().position(|arg| arg == flag) {
            Some(at) => self.args[at + 1] = value.into(),
            None => self.args.extend([flag.to_owned(), value.to_owned()]),
        }
    }

    /// Removes a flag for the next start.
    pub fn drop_flag(&mut self, flag: &str) {
        let at = self.args.iter().position(|arg| arg == flag);
        let at = at.expect("flag should be set");
        self.args.drain(at..at + 2);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}
