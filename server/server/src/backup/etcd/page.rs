//! The pages of a bbolt file.
//!
//! A page begins with its number (8 bytes), its kind (2), the number of its elements (2), and the number of pages that
//! follow it and belong to it (4). Then come the elements, 16 bytes each, and the keys and values. An element says how far
//! behind its own beginning its key is. Integers are little-endian.
//!
//! The first two pages are meta pages: the one with the higher transaction says where the tree begins.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use bytes::Bytes;

use super::damaged;

pub const HEADER_BYTES: usize = 16;
pub const ELEMENT_BYTES: usize = 16;
pub const META_BYTES: usize = 64;
pub const MAGIC: u32 = 0xED0C_DAED;
pub const VERSION: u32 = 2;
pub const BRANCH: u16 = 1;
pub const LEAF: u16 = 2;
pub const META: u16 = 4;
/// The kinds of a leaf's elements.
pub const ENTRY: u32 = 0;
pub const BUCKET: u32 = 1;

/// The possible sizes of a page in bytes. bbolt takes that of the machine's memory.
const PAGE_SIZES: [u64; 5] = [4 << 10, 8 << 10, 16 << 10, 32 << 10, 64 << 10];
/// The most bytes of a leaf with its keys and values. bbolt puts up to four values of any size into one.
const LEAF_BYTES_MAX: u64 = 256 << 20;
/// The most bytes of a branch. It has keys only, and theirs are short.
const BRANCH_BYTES_MAX: u64 = 1 << 20;

/// The pages of one file.
#[derive(Debug)]
pub struct Pages {
    file: File,
    page_bytes: u64,
    /// The number of pages in use.
    count: u64,
    /// The page at which the tree begins.
    root: u64,
}

impl Pages {
    /// Returns whether a file begins like one of bbolt.
    ///
    /// # Errors
    /// If it can't be read.
    pub fn are_in(file: &File) -> io::Result<bool> {
        let mut magic = [0; 4];
        match file.read_exact_at(&mut magic, HEADER_BYTES as u64) {
            Ok(()) => Ok(u32::from_le_bytes(magic) == MAGIC),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Opens the pages in the first `bytes` of a file.
    ///
    /// # Errors
    /// If it can't be read, has no sound meta page, or is cut off.
    pub fn open(file: File, bytes: u64) -> io::Result<Self> {
        let mut found: Vec<Meta> = Meta::read(&file, 0)?.into_iter().collect();
        // The place of the second one is the size of a page, which only the first one tells, if it is sound.
        for size in PAGE_SIZES {
            let second = Meta::read(&file, size)?;
            found.extend(second.filter(|meta| meta.page_bytes == size));
        }
        let newest = found.into_iter().max_by_key(|meta| meta.transaction);
        let meta = newest.ok_or_else(|| damaged("neither of its first two pages is sound"))?;
        if !PAGE_SIZES.contains(&meta.page_bytes) {
            return Err(damaged("the size of its pages is impossible"));
        }
        let end = meta.count.checked_mul(meta.page_bytes);
        if end.is_none_or(|end| end > bytes) {
            return Err(damaged("it is cut off"));
        }
        Ok(Self {
            file,
            page_bytes: meta.page_bytes,
            count: meta.count,
            root: meta.root,
        })
    }

    /// Returns the page at which the tree begins.
    pub fn root(&self) -> u64 {
        self.root
    }

    /// Reads a page, with those that belong to it.
    ///
    /// # Errors
    /// If the file can't be read, or there is no such page of a tree.
    pub fn page(&self, id: u64) -> io::Result<Page> {
        let wrong = || damaged(format!("page {id} is not what the tree says"));
        if !(2..self.count).contains(&id) {
            return Err(wrong());
        }
        let mut header = [0; HEADER_BYTES];
        self.file.read_exact_at(&mut header, id * self.page_bytes)?;
        let page = Page::new(Bytes::copy_from_slice(&header)).ok_or_else(wrong)?;
        let pages = 1 + u64::from(page.u32(12).ok_or_else(wrong)?);
        let bytes = pages * self.page_bytes;
        let bytes_max = if page.is_leaf {
            LEAF_BYTES_MAX
        } else {
            BRANCH_BYTES_MAX
        };
        if page.u64(0) != Some(id) || pages > self.count - id || bytes > bytes_max {
            return Err(wrong());
        }
        let mut content = vec![0; bytes as usize];
        self.file
            .read_exact_at(&mut content, id * self.page_bytes)?;
        Page::new(content.into()).ok_or_else(wrong)
    }
}

/// A meta page that is sound.
struct Meta {
    page_bytes: u64,
    root: u64,
    count: u64,
    transaction: u64,
}

impl Meta {
    /// Reads the meta page at `offset`, or returns `None` if there is no sound one.
    fn read(file: &File, offset: u64) -> io::Result<Option<Self>> {
        let mut stored = [0; META_BYTES];
        match file.read_exact_at(&mut stored, offset + HEADER_BYTES as u64) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            read => read?,
        }
        let number = |at: usize| {
            let bytes = stored[at..at + 8].try_into();
            u64::from_le_bytes(bytes.expect("it has 8 bytes"))
        };
        let begin = u64::from(MAGIC) | u64::from(VERSION) << 32;
        let is_sound = number(0) == begin && number(56) == fnv_1a(&stored[..56]);
        Ok(is_sound.then(|| Self {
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

/// A page of a tree: a leaf has keys and values, and a branch has other pages.
#[derive(Debug)]
pub struct Page {
    bytes: Bytes,
    /// Whether it has keys and values.
    pub is_leaf: bool,
    /// The number of its elements.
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
    /// Returns the page with this content, unless it is of another kind.
    pub fn new(bytes: Bytes) -> Option<Self> {
        let header = bytes.get(..HEADER_BYTES)?;
        let half = |at| u16::from_le_bytes([header[at], header[at + 1]]);
        let is_leaf = match half(8) {
            BRANCH => false,
            LEAF => true,
            _ => return None,
        };
        let count = half(10).into();
        Some(Self {
            bytes,
            is_leaf,
            count,
        })
    }

    /// Returns a key of a leaf with its value, unless they lie outside of the page.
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

    /// Returns the number of a page below a branch.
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
