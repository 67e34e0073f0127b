//! Writes a store as an etcd snapshot.
//!
//! Pages are written once, in file order: first the leaves of a bucket, then its branches. The meta
//! pages are written last, because they point to the root.

use std::fs::File;
use std::io::{self, BufWriter, Read, Seek, Write};
use std::mem;

use digest_io::IoWrapper;
use sha2::{Digest, Sha256};

use super::page::{
    BRANCH, BUCKET, ELEMENT_BYTES, ENTRY, HEADER_BYTES, LEAF, MAGIC, META as META_PAGE, META_BYTES,
    VERSION, fnv_1a,
};
use super::registry::Bucket;
use super::snapshot::COMPACTED;
use super::{KEY, META, registry, version};
use crate::store::{Revision, SnapshotReader};

const PAGE_BYTES: usize = 4096;
/// The maximum number of children of a branch.
const CHILDREN_MAX: usize = 100;
/// Buckets that etcd expects but that hold no store data.
const EMPTY: [&str; 4] = ["alarm", "cluster", "members", "members_removed"];
/// The page ID that marks the absence of a freelist.
const NO_FREE_LIST: u64 = u64::MAX;

/// Converts the store snapshot read from `store` and writes it to the empty file `out`, followed by
/// a SHA-256 checksum.
///
/// # Errors
///
/// Returns an error if the snapshot is corrupt or an I/O operation fails.
pub fn write(store: &mut dyn Read, out: &mut File) -> io::Result<()> {
    let mut store = SnapshotReader::new(store)?;
    let checkpoint = store.checkpoint().clone();
    let mut tree = Tree::new(out)?;
    let versions = store.by_ref().map(|stored| {
        let (revision, record) = stored?;
        Ok(version::encode(revision, record))
    });
    let mut roots = Bucket::new();
    let mut add = |name: &str, root: u64| {
        let no_sequence = 0u64;
        let value = [root.to_le_bytes(), no_sequence.to_le_bytes()].concat();
        roots.insert(name.into(), value);
    };
    add(KEY, tree.bucket(versions)?);
    let mut buckets = registry::encode(checkpoint.registry).to_vec();
    buckets.push((META, meta(checkpoint.compacted)));
    buckets.extend(EMPTY.map(|name| (name, Bucket::new())));
    for (name, bucket) in buckets {
        add(name, tree.bucket(bucket.into_iter().map(Ok))?);
    }
    tree.finish(roots)?;
    seal(out)
}

fn meta(compacted: i64) -> Bucket {
    let compacted = (compacted >= 0).then_some(Revision { main: compacted, sub: 0 });
    let entry = |revision| COMPACTED.map(|name| (name.into(), version::encode_revision(revision)));
    compacted.into_iter().flat_map(entry).collect()
}

/// Appends the file's SHA-256 checksum to it.
fn seal(file: &mut File) -> io::Result<()> {
    let mut hash = IoWrapper(Sha256::new());
    file.rewind()?;
    io::copy(file, &mut hash)?;
    file.write_all(&hash.0.finalize())
}

/// A bbolt file that is being written.
struct Tree<'a> {
    out: BufWriter<&'a mut File>,
    /// The ID of the next page.
    next: u64,
}

/// A written page and its first key.
struct Child {
    key: Vec<u8>,
    page: u64,
}

impl<'a> Tree<'a> {
    fn new(out: &'a mut File) -> io::Result<Self> {
        let mut out = BufWriter::new(out);
        out.write_all(&[0; 2 * PAGE_BYTES])?;
        Ok(Self { out, next: 2 })
    }

    /// Writes a bucket and returns the ID of its root page. The entries must be sorted by key.
    fn bucket(
        &mut self,
        entries: impl Iterator<Item = io::Result<(Vec<u8>, Vec<u8>)>>,
    ) -> io::Result<u64> {
        let mut children = Vec::new();
        let mut leaf = Vec::new();
        let mut bytes = HEADER_BYTES;
        for entry in entries {
            let (key, value) = entry?;
            let added = ELEMENT_BYTES + key.len() + value.len();
            if bytes + added > PAGE_BYTES && !leaf.is_empty() {
                children.push(self.leaf(&mem::take(&mut leaf), ENTRY)?);
                bytes = HEADER_BYTES;
            }
            bytes += added;
            leaf.push((key, value));
        }
        children.push(self.leaf(&leaf, ENTRY)?);
        while children.len() > 1 {
            children = self.branches(children)?;
        }
        Ok(children[0].page)
    }

    fn leaf(&mut self, entries: &[(Vec<u8>, Vec<u8>)], kind: u32) -> io::Result<Child> {
        let mut page = NewPage::new(entries.len());
        for (key, value) in entries {
            let offset = page.add(&[key, value]);
            let element = [kind, offset, key.len() as u32, value.len() as u32];
            page.elements.extend(element.map(u32::to_le_bytes).concat());
        }
        Ok(Child {
            key: entries.first().map_or(Vec::new(), |(key, _)| key.clone()),
            page: self.page(LEAF, page)?,
        })
    }

    /// Writes one level of branches above `children`. The children are distributed evenly, because
    /// etcd cannot modify a branch with only one child.
    fn branches(&mut self, children: Vec<Child>) -> io::Result<Vec<Child>> {
        let pages = children.len();
        let branches = children.len().div_ceil(CHILDREN_MAX);
        let mut children = children.into_iter();
        let sizes = (0..branches).map(|at| (at + 1) * pages / branches - at * pages / branches);
        sizes.map(|size| self.branch(children.by_ref().take(size).collect())).collect()
    }

    fn branch(&mut self, children: Vec<Child>) -> io::Result<Child> {
        let mut page = NewPage::new(children.len());
        for child in &children {
            let offset = page.add(&[&child.key]);
            let element = [offset, child.key.len() as u32].map(u32::to_le_bytes);
            page.elements.extend(element.concat());
            page.elements.extend(child.page.to_le_bytes());
        }
        let first = children.into_iter().next();
        Ok(Child {
            key: first.expect("branch should have children").key,
            page: self.page(BRANCH, page)?,
        })
    }

    fn page(&mut self, kind: u16, page: NewPage) -> io::Result<u64> {
        let id = self.next;
        let bytes = HEADER_BYTES + page.elements.len() + page.content.len();
        let pages = bytes.div_ceil(PAGE_BYTES);
        self.out.write_all(&header(id, kind, page.count, pages - 1))?;
        self.out.write_all(&page.elements)?;
        self.out.write_all(&page.content)?;
        self.out.write_all(&vec![0; pages * PAGE_BYTES - bytes])?;
        self.next += pages as u64;
        Ok(id)
    }

    /// Writes the root bucket and the meta pages.
    fn finish(mut self, buckets: Bucket) -> io::Result<()> {
        let buckets: Vec<_> = buckets.into_iter().collect();
        let root = self.leaf(&buckets, BUCKET)?.page;
        self.out.rewind()?;
        for id in [0, 1] {
            // The first meta page has the higher transaction ID, as in etcd's snapshots.
            let transaction = 2 - id;
            let mut meta = [MAGIC, VERSION, PAGE_BYTES as u32, 0].map(u32::to_le_bytes).concat();
            let numbers = [root, 0, NO_FREE_LIST, self.next, transaction];
            meta.extend(numbers.map(u64::to_le_bytes).concat());
            meta.extend(fnv_1a(&meta).to_le_bytes());
            self.out.write_all(&header(id, META_PAGE, 0, 0))?;
            self.out.write_all(&meta)?;
            self.out.write_all(&[0; PAGE_BYTES - HEADER_BYTES - META_BYTES])?;
        }
        self.out.flush()
    }
}

fn header(id: u64, kind: u16, count: usize, overflow: usize) -> Vec<u8> {
    let mut header = id.to_le_bytes().to_vec();
    header.extend(kind.to_le_bytes());
    header.extend((count as u16).to_le_bytes());
    header.extend((overflow as u32).to_le_bytes());
    header
}

/// A page that is being filled.
struct NewPage {
    count: usize,
    elements: Vec<u8>,
    /// The keys and values.
    content: Vec<u8>,
}

impl NewPage {
    fn new(count: usize) -> Self {
        Self { count, elements: Vec::with_capacity(count * ELEMENT_BYTES), content: Vec::new() }
    }

    /// Appends the data of the next element and returns its offset relative to that element.
    fn add(&mut self, parts: &[&[u8]]) -> u32 {
        let offset = self.count * ELEMENT_BYTES - self.elements.len() + self.content.len();
        for part in parts {
            self.content.extend_from_slice(part);
        }
        offset as u32
    }
}
