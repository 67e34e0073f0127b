//! The pages of a bbolt file.
//!
//! A page header consists of the page ID (8 bytes), flags (2), element count (2) and overflow page
//! count (4). It is followed by the elements, 16 bytes each, and then by the keys and values. Each
//! element stores the offset of its key relative to the element itself. Integers are little-endian.
//!
//! The first two pages are meta pages. The one with the higher transaction ID points to the root of
//! the tree.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use bytes::Bytes;

use super::corrupt;

pub const HEADER_BYTES: usize = 16;
pub const ELEMENT_BYTES: usize = 16;
pub const META_BYTES: usize = 64;
pub const MAGIC: u32 = 0xED0C_DAED;
pub const VERSION: u32 = 2;
pub const BRANCH: u16 = 1;
pub const LEAF: u16 = 2;
pub const META: u16 = 4;
/// Leaf element flags.
pub const ENTRY: u32 = 0;
pub const BUCKET: u32 = 1;

/// The possible page sizes in bytes. bbolt uses the page size of the operating system.
const PAGE_SIZES: [u64; 5] = [4 << 10, 8 << 10, 16 << 10, 32 << 10, 64 << 10];
/// The maximum size of a leaf, including keys and values. bbolt may put up to four values of any
/// size in one leaf.
const LEAF_BYTES_MAX: u64 = 256 << 20;
/// The maximum size of a branch, which holds only short keys.
const BRANCH_BYTES_MAX: u64 = 1 << 20;

/// The pages of one file.
#[derive(Debug)]
pub struct Pages {
    file: File,
    page_bytes: u64,
    /// The number of pages in use.
    count: u64,
    /// The ID of the root page.
    root: u64,
}

impl Pages {
    /// Returns whether a file has bbolt's magic number.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be read.
    pub fn has_magic(file: &File) -> io::Result<bool> {
        let mut magic = [0; 4];
        match file.read_exact_at(&mut magic, HEADER_BYTES as u64) {
            Ok(()) => Ok(u32::from_le_bytes(magic) == MAGIC),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Opens the database in the first `bytes` bytes of a file.
    ///
    /// # Errors
    ///
    /// Returns an error if the file is unreadable, is truncated or has no valid meta page.
    pub fn open(file: File, bytes: u64) -> io::Result<Self> {
        let mut found: Vec<Meta> = Meta::read(&file, 0)?.into_iter().collect();
        // The offset of the second meta page equals the page size, which is unknown if the first
        // meta page is corrupt. Try every possible page size.
        for size in PAGE_SIZES {
            let second = Meta::read(&file, size)?;
            found.extend(second.filter(|meta| meta.page_bytes == size));
        }
        let newest = found.into_iter().max_by_key(|meta| meta.transaction);
        let meta = newest.ok_or_else(|| corrupt("both meta pages are invalid"))?;
        if !PAGE_SIZES.contains(&meta.page_bytes) {
            return Err(corrupt("invalid page size"));
        }
        let end = meta.count.checked_mul(meta.page_bytes);
        if end.is_none_or(|end| end > bytes) {
            return Err(corrupt("the file is truncated"));
        }
        Ok(Self { file, page_bytes: meta.page_bytes, count: meta.count, root: meta.root })
    }

    /// Returns the ID of the root page.
    pub fn root(&self) -> u64 {
        self.root
    }

    /// Reads a page, including its overflow pages.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be read or `id` is not a valid branch or leaf page.
    pub fn page(&self, id: u64) -> io::Result<Page> {
        let invalid = || corrupt(format!("page {id} is not a valid tree page"));
        if !(2..self.count).contains(&id) {
            return Err(invalid());
        }
        let mut header = [0; HEADER_BYTES];
        self.file.read_exact_at(&mut header, id * self.page_bytes)?;
        let page = Page::new(Bytes::copy_from_slice(&header)).ok_or_else(invalid)?;
        let pages = 1 + u64::from(page.u32(12).ok_or_else(invalid)?);
        let bytes = pages * self.page_bytes;
        let max_bytes = if page.is_leaf { LEAF_BYTES_MAX } else { BRANCH_BYTES_MAX };
        if page.u64(0) != Some(id) || pages > self.count - id || bytes > max_bytes {
            return Err(invalid());
        }
        let mut content = vec![0; bytes as usize];
        self.file.read_exact_at(&mut content, id * self.page_bytes)?;
        Page::new(content.into()).ok_or_else(invalid)
    }
}

/// A validated meta page.
struct Meta {
    page_bytes: u64,
    root: u64,
    count: u64,
    transaction: u64,
}

impl Meta {
    /// Reads the meta page at `offset`. Returns `None` if it is invalid.
    fn read(file: &File, offset: u64) -> io::Result<Option<Self>> {
        let mut stored = [0; META_BYTES];
        match file.read_exact_at(&mut stored, offset + HEADER_BYTES as u64) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            read => read?,
        }
        let number = |at: usize| {
            let bytes = stored[at..at + 8].try_into();
            u64::from_le_bytes(bytes.expect("slice should be 8 bytes long"))
        };
        let signature = u64::from(MAGIC) | u64::from(VERSION) << 32;
        let is_valid = number(0) == signature && number(56) == fnv_1a(&stored[..56]);
        Ok(is_valid.then(|| Self {
            page_bytes: number(8) & u64::from(u32::MAX),
            root: number(16),
            count: number(40),
            transaction: number(48),
        }))
    }
}

/// Returns the checksum of a meta page.
pub fn fnv_1a(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}

/// A tree page: either a leaf with keys and values, or a branch with child pages.
#[derive(Debug)]
pub struct Page {
    bytes: Bytes,
    /// Whether the page is a leaf.
    pub is_leaf: bool,
    /// The number of elements.
    pub count: usize,
}

/// A key and its value.
#[derive(Debug)]
pub struct Entry {
    /// Whether the value is a bucket.
    pub is_bucket: bool,
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
}

impl Page {
    /// Parses a page. Returns `None` if it is neither a branch nor a leaf.
    pub fn new(bytes: Bytes) -> Option<Self> {
        let header = bytes.get(..HEADER_BYTES)?;
        let u16_at = |at| u16::from_le_bytes([header[at], header[at + 1]]);
        let is_leaf = match u16_at(8) {
            BRANCH => false,
            LEAF => true,
            _ => return None,
        };
        let count = u16_at(10).into();
        Some(Self { bytes, is_leaf, count })
    }

    /// Returns the entry at `index` of a leaf, or `None` if it is out of bounds.
    pub fn entry(&self, index: usize) -> Option<Entry> {
        let at = HEADER_BYTES + index * ELEMENT_BYTES;
        let key = at.checked_add(self.u32(at + 4)? as usize)?;
        let value = key.checked_add(self.u32(at + 8)? as usize)?;
        let end = value.checked_add(self.u32(at + 12)? as usize)?;
        (end <= self.bytes.len()).then(|| Entry {
            is_bucket: self.u32(at) == Some(BUCKET),
            key: self.bytes.slice(key..value),
            value: self.bytes.slice(value..end),
        })
    }

    /// Returns the page ID of a branch's child at `index`.
    pub fn child(&self, index: usize) -> Option<u64> {
        self.u64(HEADER_BYTES + index * ELEMENT_BYTES + 8)
    }

    fn u32(&self, at: usize) -> Option<u32> {
        let bytes = self.bytes.get(at..)?.first_chunk()?;
        Some(u32::from_le_bytes(*bytes))
    }

    fn u64(&self, at: usize) -> Option<u64> {
        let bytes = self.bytes.get(at..)?.first_chunk()?;
        Some(u64::from_le_bytes(*bytes))
    }
}
