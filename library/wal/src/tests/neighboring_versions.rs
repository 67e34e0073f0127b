//! Tests that this version shares a log with a next version whose types have additional optional
//! fields, and that it rejects what it cannot decode. The next version follows `FORMAT.md`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use littleraft_core::{Codec, EntryKind, HardState, LogId, SnapshotMeta, Write, codec};
use minicbor::{Decode, Encode};

use super::disk::TestDisk;
use super::harness::*;
use crate::log_state::LogState;
use crate::record::Record;
use crate::segment::{ALIGNMENT, BatchHeader, HEADER_BYTES, segment_number};
use crate::{CorruptDirectory, Error, FORMAT_VERSION, SnapshotStore};

const NOTE: &str = "a new field";

#[derive(Encode, Decode)]
struct NextWriteHeader {
    #[n(0)]
    hard_state: HardState,
    #[cbor(n(1), decode_with = "codec::optional")]
    base: Option<SnapshotMeta>,
    #[n(2)]
    entry_count: usize,
    #[n(3)]
    note: Option<String>,
}

#[derive(Encode, Decode)]
#[cbor(context_bound = "AsRef<Bytes>")]
struct NextEntry {
    #[n(0)]
    position: LogId,
    #[n(1)]
    proposal: u64,
    #[n(2)]
    kind: u8,
    #[n(3)]
    time: u64,
    #[n(4)]
    checksum: u32,
    #[cbor(n(5), with = "codec::payload")]
    payload: Bytes,
    #[n(6)]
    note: Option<String>,
}

/// Returns the encoding of the entry kind of a command.
fn command() -> u8 {
    EntryKind::Command.to_bytes()[0]
}

struct Batch {
    path: PathBuf,
    header: BatchHeader,
    body: Bytes,
    /// The offset of the next batch.
    end: usize,
}

fn batches(disk: &TestDisk) -> Vec<Batch> {
    let is_segment = |path: &Path| segment_number(path.file_name()?.to_str()?);
    let mut paths = disk.paths();
    paths.retain(|path| is_segment(path).is_some());
    paths.sort();
    let mut batches = Vec::new();
    for path in paths {
        let bytes = Bytes::from(disk.bytes(&path));
        let mut end = HEADER_BYTES;
        while let Ok(header) = BatchHeader::from_record(&bytes[end..]) {
            let body = bytes.slice(end + HEADER_BYTES..).split_to(header.length as usize);
            end = (end + HEADER_BYTES + body.len()).next_multiple_of(ALIGNMENT);
            batches.push(Batch { path: path.clone(), header, body, end });
        }
    }
    batches
}

/// Appends a write in which the header and each entry have a note. Returns the segment's path.
fn append_as_next_version(disk: &TestDisk, write: &Write, kind: u8) -> PathBuf {
    let header = NextWriteHeader {
        hard_state: write.hard_state,
        base: None,
        entry_count: write.entries.len(),
        note: Some(NOTE.into()),
    };
    let mut batch = BytesMut::zeroed(HEADER_BYTES);
    batch.put(None::<LogState>.to_bytes());
    batch.put(header.to_bytes());
    for entry in write.entries.iter() {
        let mut next = NextEntry::from_bytes(entry.to_bytes()).expect("decodes");
        next.note = Some(NOTE.into());
        next.kind = kind;
        let encoded = next.to_bytes();
        let note = next.note.to_bytes();
        let before_payload = &encoded[..encoded.len() - note.len() - next.payload.len()];
        batch.put_u32_le(encoded.len() as u32);
        batch.put_u32_le(crc32c::crc32c(&[before_payload, &note].concat()));
        batch.put(encoded);
    }

    let last = batches(disk).pop().expect("log should have a batch");
    let chain = last.header.chain.extended(&last.body);
    BatchHeader::write(&mut batch, identity(), last.header.segment, chain);
    let mut bytes = disk.bytes(&last.path);
    bytes[last.end..][..batch.len()].copy_from_slice(&batch);
    disk.set_bytes(&last.path, bytes);
    last.path
}

/// Returns the index and note of each entry.
fn read_as_next_version(disk: &TestDisk) -> Vec<(u64, Option<String>)> {
    let mut entries = Vec::new();
    for Batch { mut body, .. } in batches(disk) {
        let _opening: Option<LogState> = Codec::decode(&mut body).expect("decodes");
        while !body.is_empty() {
            let header: NextWriteHeader = Codec::decode(&mut body).expect("decodes");
            for _ in 0..header.entry_count {
                let length = body.get_u32_le();
                let _checksum = body.get_u32_le();
                let entry = NextEntry::from_bytes(body.split_to(length as usize)).expect("decodes");
                entries.push((entry.position.index, entry.note));
            }
        }
    }
    entries
}

#[test]
fn log_survives_upgrade_downgrade_and_upgrade() {
    let disk = Arc::new(TestDisk::default());
    let writes = [write(1, 1, 1), write(2, 2, 2), write(4, 1, 3)];
    let (mut wal, _) = open(&disk).expect("opens");
    wal.append(&[&writes[0]]).expect("appends");
    drop(wal);

    assert_eq!(read_as_next_version(&disk), [(1, None)]);
    append_as_next_version(&disk, &writes[1], command());

    let (mut wal, recovered) = open(&disk).expect("opens");
    assert_eq!(recovered.restored, model(&writes[..2]));
    let entries = wal.reader().read(2, 3, usize::MAX).expect("reads");
    assert_eq!(entries[..], writes[1].entries[..]);
    wal.append(&[&writes[2]]).expect("appends");
    drop(wal);

    let note = || Some(NOTE.to_owned());
    let expected = [(1, None), (2, note()), (3, note()), (4, None)];
    assert_eq!(read_as_next_version(&disk), expected);
}

#[test]
fn corruption_of_an_unknown_field_is_detected() {
    let disk = Arc::new(TestDisk::default());
    drop(open(&disk).expect("opens"));
    let path = append_as_next_version(&disk, &write(1, 1, 1), command());
    let (wal, _) = open(&disk).expect("opens");
    assert!(wal.reader().read(1, 1, usize::MAX).is_ok());

    let mut bytes = disk.bytes(&path);
    let note = bytes.windows(NOTE.len()).rposition(|text| text == NOTE.as_bytes());
    bytes[note.expect("entry should have a note")] ^= 1;
    disk.set_bytes(&path, bytes);
    assert!(wal.reader().read(1, 1, usize::MAX).is_err());
}

/// Checks that `open` reports an unknown format in `path`, and modifies no file.
#[track_caller]
fn assert_rejected<T>(disk: &TestDisk, path: &Path, open: impl FnOnce() -> Result<T, Error>) {
    let contents = || disk.paths().iter().map(|path| disk.bytes(path)).collect::<Vec<_>>();
    let before = contents();
    let error = open().err();
    assert!(matches!(&error, Some(Error::UnknownFormat { file, .. }) if file == path), "{error:?}");
    assert!(contents() == before, "files should be unmodified");
}

#[test]
fn unknown_kind_of_entry_is_not_corruption() {
    let disk = Arc::new(TestDisk::default());
    drop(open(&disk).expect("opens"));
    let path = append_as_next_version(&disk, &write(1, 1, 1), 17);
    assert_rejected(&disk, &path, || open(&disk));
}

/// Makes the first record of this kind undecodable, with a valid checksum. Returns its file.
fn change_record(disk: &TestDisk, kind: &[u8]) -> PathBuf {
    let find = |path: PathBuf| {
        let start = disk.bytes(&path).windows(kind.len()).position(|bytes| bytes == kind)?;
        Some((path, start))
    };
    let (path, start) = disk.paths().into_iter().find_map(find).expect("record should exist");
    let mut bytes = disk.bytes(&path);
    let record = &mut bytes[start..];
    let end = 20 + (&record[16..]).get_u32_le() as usize;
    record[20] = true.to_bytes()[0];
    let checksum = crc32c::crc32c(&[&FORMAT_VERSION.to_le_bytes(), &record[16..end]].concat());
    (&mut record[12..]).put_u32_le(checksum);
    disk.set_bytes(&path, bytes);
    path
}

#[test]
fn undecodable_record_of_the_log_is_neither_torn_nor_corrupt() {
    for kind in ["LRIDENT", "LRMANIF", "LRWALSG", "LRBATCH"] {
        let disk = Arc::new(TestDisk::default());
        let (mut wal, _) = open(&disk).expect("opens");
        wal.append(&[&write(1, 1, 1)]).expect("appends");
        drop(wal);
        let path = change_record(&disk, kind.as_bytes());
        assert_rejected(&disk, &path, || open(&disk));
        assert_rejected(&disk, &path, || CorruptDirectory::read(&*disk, Path::new(DIR)));
    }
}

/// A state machine may report its newer files as corrupt before the log is opened.
#[test]
fn directory_of_another_version_cannot_be_repaired() {
    let disk = Arc::new(TestDisk::default());
    drop(open(&disk).expect("opens"));
    let path = Path::new(DIR).join("identity");
    let mut bytes = disk.bytes(&path);
    bytes[8] += 1;
    bytes[12] ^= 1;
    disk.set_bytes(&path, bytes);
    let error = CorruptDirectory::read(&*disk, Path::new(DIR)).err();
    assert!(matches!(error, Some(Error::FormatMismatch { .. })), "{error:?}");
}

#[test]
fn undecodable_snapshot_is_not_skipped() {
    for kind in ["LRSNAPS", "LRSNEND"] {
        let disk = Arc::new(TestDisk::default());
        let store = SnapshotStore::open(disk.clone(), Path::new(DIR), 1).expect("opens");
        let base = write_with_base(5, 1).base.expect("write should have a base");
        store.begin(&base).and_then(|writer| writer.finish()).expect("saves");
        let path = change_record(&disk, kind.as_bytes());
        assert_rejected(&disk, &path, || store.newest(LogId::default()));
    }
}
