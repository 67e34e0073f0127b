//! Prints entries as JSON Lines.

use std::io::{self, Write};

use jiff::Timestamp;
use littleraft::internal::SessionCommand;
use littleraft::membership::Membership;
use littleraft_core::{Codec, Entry, EntryKind};

use super::message_pack::{Place, Reader};
use super::text::write_json;

#[derive(Default)]
pub(super) struct EntryPrinter {
    /// The last timestamp and its text, because the entries of a batch share one.
    time: Option<(u64, String)>,
    /// A command is converted here, because it may turn out to have another encoding.
    command: Vec<u8>,
}

impl EntryPrinter {
    pub(super) fn print(&mut self, entry: &Entry, out: &mut impl Write) -> io::Result<()> {
        self.time.take_if(|(time, _)| *time != entry.time);
        let (_, time) = self.time.get_or_insert_with(|| {
            let time = Timestamp::from_nanosecond(entry.time.into());
            (entry.time, time.expect("64 bits should be in range").to_string())
        });
        let (index, term) = (entry.position.index, entry.position.term);
        write!(out, r#"{{"index":{index},"term":{term},"time":"{time}","kind":"#)?;
        match entry.kind {
            EntryKind::Command => self.print_command(&entry.payload, out)?,
            EntryKind::Session => self.print_session(entry, out)?,
            EntryKind::Membership => print_membership(entry, out)?,
            EntryKind::Noop => out.write_all(br#""noop""#)?,
            EntryKind::Digest => out.write_all(br#""digest""#)?,
            EntryKind::Wake => out.write_all(br#""timer""#)?,
        }
        out.write_all(b"}\n")
    }

    fn print_command(&mut self, payload: &[u8], out: &mut impl Write) -> io::Result<()> {
        out.write_all(br#""command""#)?;
        self.command.clear();
        let mut reader = Reader::new(payload);
        let converted = reader.write_next(Place::default(), &mut self.command);
        if converted.and_then(|()| reader.finish()).is_err() {
            return print_bytes(payload, out);
        }
        out.write_all(br#","command":"#)?;
        out.write_all(&self.command)?;
        // Most single bytes are MessagePack, even if they have another encoding.
        if payload.len() == 1 { print_bytes(payload, out) } else { Ok(()) }
    }

    fn print_session(&mut self, entry: &Entry, out: &mut impl Write) -> io::Result<()> {
        let decoded = SessionCommand::from_bytes(entry.payload.clone());
        let Ok(SessionCommand::RequestId(id, command)) = decoded else {
            out.write_all(br#""session""#)?;
            return if decoded.is_ok() { Ok(()) } else { print_bytes(&entry.payload, out) };
        };
        self.print_command(&command, out)?;
        out.write_all(br#","request_id":"#)?;
        Ok(serde_json::to_writer(out, &id)?)
    }
}

fn print_membership(entry: &Entry, out: &mut impl Write) -> io::Result<()> {
    out.write_all(br#""membership""#)?;
    let Some(stored) = entry.membership() else { return print_bytes(&entry.payload, out) };
    out.write_all(br#","membership":"#)?;
    write_json(&serde_json::to_string(&Membership::from(&stored))?, out)
}

fn print_bytes(bytes: &[u8], out: &mut impl Write) -> io::Result<()> {
    out.write_all(br#","bytes":"#)?;
    Reader::new(bytes).write_bytes(bytes.len() as u64, out)
}
