//! Output formatting.

mod leases;

use std::io::{self, Write};
use std::iter;
use std::time::Duration;

use littleraft_api::etcdserverpb::{
    AlarmMember, DeleteRangeResponse, HashKvResponse, Member, MemberAddResponse,
    MemberListResponse, PutResponse, RangeResponse, ResponseHeader, StatusResponse, WatchResponse,
};
use littleraft_api::group::TimingResponse;
use littleraft_api::mvccpb::KeyValue;
use serde_json::Value;

use super::watch::event_type;
use super::{ClientError, Connection, OutputFormat, json};

/// Prints responses in the selected output format. Keys and values are printed as raw bytes or in
/// hexadecimal.
pub struct Printer {
    format: OutputFormat,
    hex: bool,
    pub value_only: bool,
    pub count_only: bool,
    out: io::StdoutLock<'static>,
}

/// Prints a single row under `titles`, or `json`, depending on the selected output format.
///
/// # Errors
/// Returns an error if writing to standard output fails.
pub fn print_row(
    connection: &Connection,
    titles: &[&str],
    row: Vec<String>,
    json: &Value,
) -> Result<(), ClientError> {
    let mut printer = Printer::new(connection.write_out, connection.hex);
    printer.rows(titles, iter::once((row, false)), || json.clone())
}

impl Printer {
    pub fn new(format: OutputFormat, hex: bool) -> Self {
        Self { format, hex, value_only: false, count_only: false, out: io::stdout().lock() }
    }

    pub fn put(&mut self, response: &PutResponse) -> Result<(), ClientError> {
        match self.format {
            OutputFormat::Simple => Ok(self.simple_put(response)?),
            OutputFormat::Json => self.json(&json::response("PutResponse", response)),
            OutputFormat::Table => no_table(),
        }
    }

    pub fn get(&mut self, response: &RangeResponse) -> Result<(), ClientError> {
        match self.format {
            OutputFormat::Simple if self.count_only => {
                Ok(writeln!(self.out, "{}", response.count)?)
            }
            OutputFormat::Simple => Ok(self.simple_get(response)?),
            OutputFormat::Json => self.json(&json::response("RangeResponse", response)),
            OutputFormat::Table => no_table(),
        }
    }

    pub fn del(&mut self, response: &DeleteRangeResponse) -> Result<(), ClientError> {
        match self.format {
            OutputFormat::Simple => Ok(self.simple_del(response)?),
            OutputFormat::Json => self.json(&json::response("DeleteRangeResponse", response)),
            OutputFormat::Table => no_table(),
        }
    }

    /// Prints the events of a watch.
    pub fn watch(&mut self, response: &WatchResponse) -> Result<(), ClientError> {
        match self.format {
            OutputFormat::Simple => Ok(self.simple_watch(response)?),
            OutputFormat::Json => self.json(&json::watch(response)),
            OutputFormat::Table => no_table(),
        }
    }

    pub fn watch_progress(&mut self, revision: i64) -> Result<(), ClientError> {
        Ok(writeln!(self.out, "progress notify: {revision}")?)
    }

    pub fn status(&mut self, responses: &[(String, StatusResponse)]) -> Result<(), ClientError> {
        let row = |(endpoint, response): &(String, StatusResponse)| {
            (status_row(endpoint, response), response.is_witness)
        };
        let titles = [
            "ENDPOINT",
            "ID",
            "VERSION",
            "DB SIZE",
            "IS LEADER",
            "IS LEARNER",
            "RAFT TERM",
            "RAFT INDEX",
            "RAFT APPLIED INDEX",
            "ERRORS",
        ];
        self.rows(&titles, responses.iter().map(row), || json::status(responses))
    }

    pub fn health(&mut self, healthy: &[(String, Duration)]) -> Result<(), ClientError> {
        if let OutputFormat::Simple = self.format {
            for (endpoint, took) in healthy {
                writeln!(self.out, "{endpoint} is healthy: responded in {took:?}")?;
            }
            return Ok(());
        }
        let row = |(endpoint, took): &(String, Duration)| {
            let row = vec![endpoint.clone(), "true".into(), format!("{took:?}")];
            (row, false)
        };
        let titles = ["ENDPOINT", "HEALTH", "TOOK"];
        self.rows(&titles, healthy.iter().map(row), || json::health(healthy))
    }

    pub fn hashes(&mut self, responses: &[(String, HashKvResponse)]) -> Result<(), ClientError> {
        let row = |(endpoint, response): &(String, HashKvResponse)| {
            (vec![endpoint.clone(), response.hash.to_string()], false)
        };
        let rows = responses.iter().map(row);
        self.rows(&["ENDPOINT", "HASH"], rows, || json::hashes(responses))
    }

    pub fn alarms(&mut self, alarms: &[AlarmMember]) -> Result<(), ClientError> {
        match self.format {
            OutputFormat::Simple => {
                for alarm in alarms {
                    let id = alarm.member_id;
                    let name = alarm.alarm().as_str_name();
                    writeln!(self.out, "memberID:{id} alarm:{name}")?;
                }
                Ok(())
            }
            OutputFormat::Json => self.json(&json::alarms(alarms)),
            OutputFormat::Table => no_table(),
        }
    }

    pub fn compacted(&mut self, revision: i64) -> Result<(), ClientError> {
        Ok(writeln!(self.out, "compacted revision {revision}")?)
    }

    pub fn defragmented(&mut self, endpoint: &str) -> Result<(), ClientError> {
        let text = "Finished defragmenting etcd member";
        Ok(writeln!(self.out, "{text}[{endpoint}]")?)
    }

    pub fn members(&mut self, response: &MemberListResponse) -> Result<(), ClientError> {
        let row = |member: &Member| {
            let state = if member.name.is_empty() { "unstarted" } else { "started" };
            let row = vec![
                format!("{:x}", member.id),
                state.into(),
                member.name.clone(),
                member.peer_ur_ls.join(","),
                member.client_ur_ls.join(","),
                member.is_learner.to_string(),
            ];
            (row, member.is_witness)
        };
        let titles = ["ID", "STATUS", "NAME", "PEER ADDRS", "CLIENT ADDRS", "IS LEARNER"];
        self.rows(&titles, response.members.iter().map(row), || {
            json::response("MemberListResponse", response)
        })
    }

    /// Prints the new member and its startup settings, as etcdctl does.
    pub fn member_added(
        &mut self,
        name: &str,
        response: &MemberAddResponse,
    ) -> Result<(), ClientError> {
        match self.format {
            OutputFormat::Simple => Ok(self.simple_member_added(name, response)?),
            OutputFormat::Json => self.json(&json::response("MemberAddResponse", response)),
            OutputFormat::Table => no_table(),
        }
    }

    pub fn member_changed(
        &mut self,
        id: u64,
        action: &str,
        header: &Option<ResponseHeader>,
        members: &[Member],
    ) -> Result<(), ClientError> {
        let cluster = header.as_ref().map_or(0, |header| header.cluster_id);
        match self.format {
            OutputFormat::Simple => {
                Ok(writeln!(self.out, "Member {id:16x} {action} cluster {cluster:16x}")?)
            }
            OutputFormat::Json => self.json(&json::response(
                "MemberListResponse",
                &MemberListResponse { header: *header, members: members.to_vec() },
            )),
            OutputFormat::Table => no_table(),
        }
    }

    pub fn leader_moved(&mut self, from: u64, to: u64) -> Result<(), ClientError> {
        Ok(writeln!(self.out, "Leadership transferred from {from:x} to {to:x}")?)
    }

    pub fn timing(&mut self, response: &TimingResponse) -> Result<(), ClientError> {
        let heartbeat = Duration::from_nanos(response.heartbeat_ns);
        let election = Duration::from_nanos(response.election_ns);
        let scope = if response.agreed {
            "all replicas"
        } else {
            "from this replica's flags; no cluster-wide setting"
        };
        match self.format {
            OutputFormat::Simple => {
                Ok(writeln!(self.out, "heartbeat {heartbeat:?}, election {election:?} ({scope})")?)
            }
            OutputFormat::Json => self.json(&json::timing(response)),
            OutputFormat::Table => no_table(),
        }
    }

    fn simple_member_added(&mut self, name: &str, response: &MemberAddResponse) -> io::Result<()> {
        let cluster = response.header.as_ref().map_or(0, |header| header.cluster_id);
        let added = response.member.clone().unwrap_or_default();
        let role = match (added.is_witness, added.is_learner) {
            (true, _) => " as witness",
            (_, true) => " as learner",
            _ => "",
        };
        writeln!(self.out, "Member {:16x} added{role} to cluster {cluster:16x}", added.id)?;
        let name_of = |member: &Member| {
            if member.id == added.id { name.to_owned() } else { member.name.clone() }
        };
        let urls = |member: &Member| {
            let entries = member.peer_ur_ls.iter().map(|url| format!("{}={url}", name_of(member)));
            entries.collect::<Vec<_>>().join(",")
        };
        let initial_cluster: Vec<String> = response.members.iter().map(urls).collect();
        writeln!(self.out, "\nETCD_NAME={}", double_quoted(name))?;
        writeln!(self.out, "ETCD_INITIAL_CLUSTER={}", double_quoted(&initial_cluster.join(",")))?;
        let peer_urls = double_quoted(&added.peer_ur_ls.join(","));
        writeln!(self.out, "ETCD_INITIAL_ADVERTISE_PEER_URLS={peer_urls}")?;
        writeln!(self.out, "ETCD_INITIAL_CLUSTER_STATE=\"existing\"")?;
        if added.is_witness { writeln!(self.out, "LITTLE_RAFT_WITNESS=\"true\"") } else { Ok(()) }
    }

    /// Prints rows as etcdctl does, with an extra column if any member is a witness.
    fn rows(
        &mut self,
        titles: &[&str],
        rows: impl Iterator<Item = (Vec<String>, bool)>,
        json: impl Fn() -> Value,
    ) -> Result<(), ClientError> {
        let (mut rows, is_witness): (Vec<Vec<String>>, Vec<bool>) = rows.unzip();
        let mut titles = titles.to_vec();
        if is_witness.contains(&true) {
            titles.push("IS WITNESS");
            for (row, is_witness) in rows.iter_mut().zip(is_witness) {
                row.push(is_witness.to_string());
            }
        }
        match self.format {
            OutputFormat::Simple => {
                for row in rows {
                    writeln!(self.out, "{}", row.join(", "))?;
                }
                Ok(())
            }
            OutputFormat::Json => self.json(&json()),
            OutputFormat::Table => Ok(self.out.write_all(table(&titles, &rows).as_bytes())?),
        }
    }

    /// Prints a confirmation for a response that contains only a header.
    pub fn done(
        &mut self,
        text: impl AsRef<[u8]>,
        header: &Option<ResponseHeader>,
    ) -> Result<(), ClientError> {
        self.text_or_json(text, || json::only_header(header))
    }

    fn text_or_json(
        &mut self,
        text: impl AsRef<[u8]>,
        json: impl FnOnce() -> Value,
    ) -> Result<(), ClientError> {
        match self.format {
            OutputFormat::Simple => {
                self.out.write_all(text.as_ref())?;
                Ok(writeln!(self.out)?)
            }
            OutputFormat::Json => self.json(&json()),
            OutputFormat::Table => no_table(),
        }
    }

    fn json(&mut self, value: &Value) -> Result<(), ClientError> {
        Ok(writeln!(self.out, "{value}")?)
    }

    fn simple_put(&mut self, response: &PutResponse) -> io::Result<()> {
        writeln!(self.out, "OK")?;
        response.prev_kv.iter().try_for_each(|kv| self.key_value(kv))
    }

    fn simple_get(&mut self, response: &RangeResponse) -> io::Result<()> {
        response.kvs.iter().try_for_each(|kv| self.key_value(kv))
    }

    fn simple_watch(&mut self, response: &WatchResponse) -> io::Result<()> {
        for event in &response.events {
            writeln!(self.out, "{}", event_type(event))?;
            for kv in event.prev_kv.iter().chain(&event.kv) {
                self.key_value(kv)?;
            }
        }
        Ok(())
    }

    fn simple_del(&mut self, response: &DeleteRangeResponse) -> io::Result<()> {
        writeln!(self.out, "{}", response.deleted)?;
        response.prev_kvs.iter().try_for_each(|kv| self.key_value(kv))
    }

    fn key_value(&mut self, kv: &KeyValue) -> io::Result<()> {
        if !self.value_only {
            self.line(&kv.key)?;
        }
        self.line(&kv.value)
    }

    fn line(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.hex {
            write!(self.out, "{}", hexadecimal(bytes))?
        } else {
            self.out.write_all(bytes)?
        }
        self.out.write_all(b"\n")
    }
}

/// Formats bytes in hexadecimal, as etcdctl does.
fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect()
}

fn no_table() -> Result<(), ClientError> {
    Err(ClientError::Usage(
        "-w table is only supported for members and endpoints; use simple or json".into(),
    ))
}

fn status_row(endpoint: &str, response: &StatusResponse) -> Vec<String> {
    let member = response.header.as_ref().map_or(0, |header| header.member_id);
    vec![
        endpoint.into(),
        format!("{member:x}"),
        response.version.clone(),
        size(response.db_size),
        (response.leader == member && member != 0).to_string(),
        response.is_learner.to_string(),
        response.raft_term.to_string(),
        response.raft_index.to_string(),
        response.raft_applied_index.to_string(),
        response.errors.join(", "),
    ]
}

/// Formats a size as etcdctl does: in SI units, with one decimal place for values below ten.
pub fn size(bytes: i64) -> String {
    let mut value = bytes as f64;
    let mut unit = 0;
    while value >= 1000.0 && unit < 4 {
        value /= 1000.0;
        unit += 1;
    }
    let unit = ["B", "kB", "MB", "GB", "TB"][unit];
    if value < 10.0 && bytes >= 10 {
        format!("{value:.1} {unit}")
    } else {
        format!("{value:.0} {unit}")
    }
}

fn table(titles: &[&str], rows: &[Vec<String>]) -> String {
    let width = |column: usize| {
        let cells = rows.iter().map(|row| row[column].chars().count());
        cells.chain([titles[column].len()]).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..titles.len()).map(width).collect();
    let rule: String =
        widths.iter().map(|width| format!("+{}", "-".repeat(width + 2))).collect::<String>()
            + "+\n";
    let mut text = rule.clone();
    for (title, width) in titles.iter().zip(&widths) {
        text += &format!("| {title:^width$} ");
    }
    text += "|\n";
    text += &rule;
    for row in rows {
        for (cell, width) in row.iter().zip(&widths) {
            text += &format!("| {cell:>width$} ");
        }
        text += "|\n";
    }
    text + &rule
}

/// Quotes the value of a variable for a shell or for systemd. Scripts expect etcdctl's double
/// quotes even if the value needs none.
fn double_quoted(value: &str) -> String {
    let escape = |text: String, special| text.replace(special, &format!("\\{special}"));
    format!("\"{}\"", ['\\', '"', '$', '`'].into_iter().fold(value.into(), escape))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_use_si_units() {
        for (bytes, text) in [(0, "0 B"), (999, "999 B"), (74_000, "74 kB"), (1_500_000, "1.5 MB")]
        {
            assert_eq!(size(bytes), text);
        }
    }

    #[test]
    fn table_columns_are_aligned() {
        let rows = [vec!["a".to_owned(), "10".to_owned()], vec!["long".to_owned(), "7".to_owned()]];
        let expected = "\
            +------+----+\n\
            | NAME | N  |\n\
            +------+----+\n\
            |    a | 10 |\n\
            | long |  7 |\n\
            +------+----+\n";
        assert_eq!(table(&["NAME", "N"], &rows), expected);
    }
}
