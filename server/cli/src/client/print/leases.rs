//! Output of the lease commands.

use std::io::Write;

use littleraft_api::etcdserverpb::{
    LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseTimeToLiveResponse,
    ResponseHeader,
};
use serde_json::{Value, json};

use super::{ClientError, OutputFormat, Printer, json};

impl Printer {
    pub fn lease_granted(&mut self, response: &LeaseGrantResponse) -> Result<(), ClientError> {
        let LeaseGrantResponse { id, ttl, error, .. } = response;
        let text = format!("lease {id:016x} granted with TTL({ttl}s)");
        let fields = json!({"ID": id, "TTL": ttl, "Error": error});
        self.text_or_json(&text, || merge_header(&response.header, fields))
    }

    pub fn lease_time_to_live(
        &mut self,
        response: &LeaseTimeToLiveResponse,
        with_keys: bool,
    ) -> Result<(), ClientError> {
        let id = response.id;
        let ttl = response.ttl;
        let granted = response.granted_ttl;
        let text = match (ttl, granted) {
            (-1, 0) => format!("lease {id:016x} already expired"),
            _ => format!("lease {id:016x} granted with TTL({granted}s), remaining({ttl}s)"),
        };
        let mut text = text.into_bytes();
        if with_keys && ttl != -1 {
            let keys = response.keys.join(&b' ');
            text.extend([b", attached keys([", &keys[..], b"])"].concat());
        }
        self.text_or_json(&text, || {
            let dynamic = json::response("LeaseTimeToLiveResponse", response);
            // Go encodes a nil slice as null.
            let keys = dynamic.get("keys");
            let fields = json!({"id": id, "ttl": ttl, "granted-ttl": granted, "keys": keys});
            merge_header(&response.header, fields)
        })
    }

    pub fn leases(&mut self, response: &LeaseLeasesResponse) -> Result<(), ClientError> {
        let leases = response.leases.iter();
        let mut text = format!("found {} leases", response.leases.len());
        text.extend(leases.clone().map(|lease| format!("\n{:016x}", lease.id)));
        let leases: Value = leases.map(|lease| json!({"id": lease.id})).collect();
        self.text_or_json(&text, || merge_header(&response.header, json!({"leases": leases})))
    }

    pub fn lease_renewed(&mut self, response: &LeaseKeepAliveResponse) -> Result<(), ClientError> {
        let LeaseKeepAliveResponse { id, ttl, .. } = response;
        let text = format!("lease {id:016x} keepalived with TTL({ttl})");
        self.text_or_json(&text, || merge_header(&response.header, json!({"ID": id, "TTL": ttl})))
    }

    /// Reports that a lease has expired or was revoked. Like etcdctl, prints nothing in JSON mode.
    pub fn lease_expired(&mut self, id: i64) -> Result<(), ClientError> {
        match self.format {
            OutputFormat::Simple => Ok(writeln!(self.out, "lease {id:016x} expired or revoked.")?),
            _ => Ok(()),
        }
    }
}

/// Merges the header's fields and `fields` into one object, to match the Go client's lease types.
fn merge_header(header: &Option<ResponseHeader>, fields: Value) -> Value {
    let mut merged = json::header(header);
    if let (Value::Object(merged), Value::Object(fields)) = (&mut merged, fields) {
        merged.extend(fields);
    }
    merged
}
