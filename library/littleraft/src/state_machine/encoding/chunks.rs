//! A buffer that frees its memory as it is read.

use std::collections::VecDeque;
use std::io::{self, Cursor, Read, Write};

/// The size of a chunk. Allocators return blocks of this size to the operating system when they are
/// freed, whereas glibc may keep those of up to 32 MiB for the thread that allocated them.
const CHUNK_BYTES: usize = 40 << 20;
/// The size of one write, which limits what the destination has to buffer.
const WRITE_BYTES: usize = 64 << 10;

#[derive(Debug, Default)]
pub(super) struct Chunks(VecDeque<Cursor<Vec<u8>>>);

impl Chunks {
    /// Returns the size of a buffer that has not been read.
    pub(super) fn len(&self) -> usize {
        self.0.iter().map(|chunk| chunk.get_ref().len()).sum()
    }

    /// Writes a buffer that has not been read, without consuming it.
    pub(super) fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        self.0
            .iter()
            .flat_map(|chunk| chunk.get_ref().chunks(WRITE_BYTES))
            .try_for_each(|bytes| out.write_all(bytes))
    }
}

impl Write for Chunks {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let data = &data[..data.len().min(WRITE_BYTES)];
        match self.0.back_mut().map(Cursor::get_mut) {
            Some(last) if last.len() < CHUNK_BYTES => last.extend_from_slice(data),
            _ => self.0.push_back(Cursor::new(data.to_vec())),
        }
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for Chunks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(first) = self.0.front_mut() else {
            return Ok(0);
        };
        let count = first.read(buffer)?;
        if first.position() == first.get_ref().len() as u64 {
            self.0.pop_front();
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunk_is_freed_once_it_is_read() {
        let data = b"seven b".repeat(CHUNK_BYTES / 6);
        let mut chunks = Chunks::default();
        chunks.write_all(&data).unwrap();
        let mut copy = Vec::new();
        chunks.write_to(&mut copy).unwrap();
        assert!(copy == data);
        assert_eq!(chunks.0.len(), 2);

        let mut copy = vec![0; CHUNK_BYTES];
        chunks.read_exact(&mut copy).unwrap();
        assert_eq!(chunks.0.len(), 1);
        chunks.read_to_end(&mut copy).unwrap();
        assert!(copy == data);
    }
}
