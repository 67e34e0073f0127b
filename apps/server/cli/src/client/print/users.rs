//! Output of the user and role commands.

use std::io::{self, Write};

use littleraft_api::authpb::{Permission, permission::Type};
use littleraft_api::etcdserverpb::{
    AuthRoleGetResponse, AuthRoleListResponse, AuthStatusResponse, AuthUserGetResponse,
    AuthUserListResponse,
};
use serde_json::Value;

use super::{ClientError, OutputFormat, Printer, json, no_table};
use crate::client::args::prefix_end;

impl Printer {
    pub fn auth_status(&mut self, answer: &AuthStatusResponse) -> Result<(), ClientError> {
        let AuthStatusResponse {
            enabled,
            auth_revision,
            ..
        } = answer;
        let text = format!("Authentication Status: {enabled}\nAuthRevision: {auth_revision}");
        self.text_or_json(text, || json::answer("AuthStatusResponse", answer))
    }

    pub fn users(&mut self, answer: &AuthUserListResponse) -> Result<(), ClientError> {
        self.names(&answer.users, || {
            json::answer("AuthUserListResponse", answer)
        })
    }

    pub fn roles(&mut self, answer: &AuthRoleListResponse) -> Result<(), ClientError> {
        self.names(&answer.roles, || {
            json::answer("AuthRoleListResponse", answer)
        })
    }

    fn names(&mut self, names: &[String], json: impl FnOnce() -> Value) -> Result<(), ClientError> {
        match self.format {
            OutputFormat::Simple if names.is_empty() => Ok(()),
            _ => self.text_or_json(names.join("\n"), json),
        }
    }

    pub fn user(&mut self, name: &str, answer: &AuthUserGetResponse) -> Result<(), ClientError> {
        let roles: String = answer.roles.iter().map(|role| format!(" {role}")).collect();
        let text = format!("User: {name}\nRoles:{roles}");
        self.text_or_json(text, || json::answer("AuthUserGetResponse", answer))
    }

    pub fn role(&mut self, name: &str, answer: &AuthRoleGetResponse) -> Result<(), ClientError> {
        match self.format {
            OutputFormat::Simple => Ok(self.simple_role(name, &answer.perm)?),
            OutputFormat::Json => self.json(&json::answer("AuthRoleGetResponse", answer)),
            OutputFormat::Table => no_table(),
        }
    }

    fn simple_role(&mut self, name: &str, permissions: &[Permission]) -> io::Result<()> {
        writeln!(self.out, "Role {name}")?;
        for (title, right) in [("KV Read:", Type::Read), ("KV Write:", Type::Write)] {
            writeln!(self.out, "{title}")?;
            let has_permission = |permission: &&Permission| {
                [right, Type::Readwrite].contains(&permission.perm_type())
            };
            for Permission { key, range_end, .. } in permissions.iter().filter(has_permission) {
                let mut line = [b"\t", &span(key, range_end)[..]].concat();
                if !key.is_empty() && !range_end.is_empty() && prefix_end(key) == range_end {
                    line.extend([b" (prefix ", &key[..], b")"].concat());
                }
                line.push(b'\n');
                self.out.write_all(&line)?;
            }
        }
        Ok(())
    }
}

/// Formats a single key as is, and a key range as an interval.
pub fn span(key: &[u8], range_end: &[u8]) -> Vec<u8> {
    match range_end {
        b"" => key.into(),
        b"\0" => [b"[", key, b", <open ended>"].concat(),
        _ => [b"[", key, b", ", range_end, b")"].concat(),
    }
}
