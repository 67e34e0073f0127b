//! The `status` command, which also works without a quorum.

use std::error::Error;
use std::io::{self, Write, stdout};

use littleraft::membership::{Member, Role};

use super::report::Report;
use super::target::Target;

pub(super) async fn print(target: &Target) -> Result<(), Box<dyn Error>> {
    let client = target.connect().await?;
    let members = &client.report.members;
    // Send all requests first, so that they time out concurrently.
    let connect = |member: &Member| tokio::spawn(client.clone().connect_to(member.clone()));
    let requests = Vec::from_iter(members.iter().map(connect));
    let (mut rows, mut healthy) = (Vec::new(), 0);
    for (member, request) in members.iter().zip(requests) {
        let report = request.await?.map(|client| client.report);
        let problem = match &report {
            Ok(report) => report.problem.clone(),
            Err(error) => Some(error.clone()),
        };
        healthy += usize::from(problem.is_none());
        rows.push(row(member, report.ok(), problem));
    }
    print_table(
        [
            "ID",
            "ADDRESS",
            "ROLE",
            "TERM",
            "COMMITTED",
            "APPLIED",
            "HEALTH",
        ],
        rows,
    )?;
    if members.is_empty() || healthy < members.len() {
        return Err(format!("only {healthy} of {} replicas are healthy", members.len()).into());
    }
    Ok(())
}

fn row(member: &Member, report: Option<Report>, problem: Option<String>) -> [String; 7] {
    let is_leader = report.as_ref().and_then(|report| report.leader) == Some(member.id);
    let role = if is_leader { "leader" } else { role(member) };
    let [term, committed, applied] = match report {
        Some(report) => [report.term, report.committed, report.applied].map(|n| n.to_string()),
        None => ["-"; 3].map(String::from),
    };
    let (id, address) = (member.id.to_string(), member.address.clone());
    let health = problem.unwrap_or_else(|| "ok".into());
    [id, address, role.into(), term, committed, applied, health]
}

pub(super) fn role(member: &Member) -> &'static str {
    match member.role {
        Some(Role::Voter) => "voter",
        _ => "learner",
    }
}

pub(super) fn print_table<const N: usize>(
    header: [&str; N],
    mut rows: Vec<[String; N]>,
) -> io::Result<()> {
    rows.insert(0, header.map(String::from));
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    for row in &rows {
        let pad = |(column, cell)| format!("{cell:0$}  ", width(column));
        let line: String = row.iter().enumerate().map(pad).collect();
        writeln!(stdout(), "{}", line.trim_end())?;
    }
    Ok(())
}
