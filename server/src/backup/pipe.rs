//! Streams a snapshot of a store through a pipe, so that it needs no temporary file.

use std::io::{self, BufReader, BufWriter, Read, Write};
use std::thread;

use littleraft::raw::{RawStateMachine, Snapshot};

use crate::store::Store;

const BUFFER_BYTES: usize = 256 << 10;

/// Streams a snapshot of `source` to `read`.
pub(super) fn read_snapshot<T>(
    source: &Store,
    read: impl FnOnce(&mut dyn Read) -> io::Result<T>,
) -> io::Result<T> {
    let mut view = source.snapshot()?;
    let (from, to) = io::pipe()?;
    thread::scope(|scope| {
        let writer = scope.spawn(move || {
            let mut to = BufWriter::with_capacity(BUFFER_BYTES, to);
            view.write_to(&mut to).and_then(|()| to.flush())
        });
        let result = read(&mut BufReader::with_capacity(BUFFER_BYTES, from));
        // A failure at one end of the pipe also breaks the other end, so report the root cause.
        match writer.join().expect("snapshot writer should not panic") {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
            _ => result,
        }
    })
}
