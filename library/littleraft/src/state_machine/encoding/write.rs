//! Writes MessagePack. Our two extensions are described in `docs/reference/stability.md`.

use std::io::{self, Write};
use std::ops::Range;

use littleraft_core::Membership;
use rmp::decode::{read_bin_len, read_int};
use rmp::{Marker, encode};
use serde::Serialize;
use serde::de::Error as _;
use serde::de::value::Error;

use super::depth::DEPTH_MAX_0_4;
use super::path::Path;
use super::walk::{Group, Leaf, Sink, walk};

/// The type of our extensions, followed by a name that distinguishes them from an application's.
pub const SOME: &[u8; 5] = b"RSome";
/// The extension for a `Vec<u8>`.
pub const PACKED: &[u8; 5] = b"RVec8";
/// The advice for a value that 0.4.0 cannot decode.
pub(crate) const UPGRADE_HINT: &str = "needs Little Raft 0.5 on all members; upgrade them, and \
    then call `finish_upgrade` or run `littleraft-admin finish-upgrade`";

/// The lengths at which packing a `Vec<u8>` is worthwhile and possible.
const PACKED_BYTES: Range<usize> = 28..1 << 31;
/// The size at which the buffer is passed to the output.
const BUFFER_BYTES: usize = 64 << 10;
/// The capacity with which a small command or response needs only one allocation.
const INITIAL_CAPACITY: usize = 256;

/// What an encoding may contain. Each format includes the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// What 0.4.0 can decode.
    V0_4,
    /// Adds nil inside `Some`, `RawValue`, a `tag` on a struct, and deep states.
    V0_5,
    /// Also copies a `Vec<u8>`, instead of encoding each number.
    Packed,
}

impl Format {
    /// Returns the format of a cluster's states and responses.
    pub(crate) fn of(membership: &Membership) -> Self {
        if membership.min_release >= Some((0, 5)) { Self::V0_5 } else { Self::V0_4 }
    }

    pub(super) fn require_0_5(self, value: &str) -> io::Result<()> {
        if self == Self::V0_4 {
            return Err(io::Error::other(format!("{value} {UPGRADE_HINT}")));
        }
        Ok(())
    }
}

/// Encodes `value`, and returns the bytes that it has not passed to `out`.
#[inline]
pub(super) fn write(
    value: &impl Serialize,
    out: Option<&mut dyn Write>,
    format: Format,
    depth_max: usize,
) -> io::Result<Vec<u8>> {
    let buffer = Vec::with_capacity(INITIAL_CAPACITY);
    Ok(walk(value, Writer { buffer, out, format, unfinished: 0 }, depth_max)?.buffer)
}

struct Writer<'a> {
    buffer: Vec<u8>,
    out: Option<&'a mut dyn Write>,
    format: Format,
    /// The number of open groups that have no header yet, and therefore stay in the buffer.
    unfinished: usize,
}

/// A group of unknown length.
struct Unfinished {
    group: Group,
    start: usize,
    length: usize,
}

impl Writer<'_> {
    /// Appends `bytes`, unless it can pass them and a full buffer to the output.
    #[inline(always)]
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.buffer.len() + bytes.len() >= BUFFER_BYTES
            && let (Some(out), 0) = (&mut self.out, self.unfinished)
        {
            out.write_all(&self.buffer)?;
            self.buffer.clear();
            return bytes.chunks(BUFFER_BYTES).try_for_each(|chunk| out.write_all(chunk));
        }
        self.buffer.extend_from_slice(bytes);
        Ok(())
    }

    /// Writes an extension for each `Some`, which contains the next one or nil.
    fn nil(&mut self, somes: u8) -> io::Result<()> {
        for inner in (0..somes).rev() {
            self.format.require_0_5("`Some(None)`, `Some(())` or a JSON `null` in an `Option`")?;
            let length = SOME.len() as u8 + inner * (2 + SOME.len() as u8);
            self.buffer.extend([Marker::Ext8.to_u8(), length].iter().chain(SOME));
        }
        encode::write_nil(&mut self.buffer)
    }

    #[inline(always)]
    fn write_leaf(&mut self, leaf: Leaf<'_>) -> io::Result<()> {
        let buffer = &mut self.buffer;
        let mut contents: &[u8] = &[];
        match leaf {
            Leaf::Nil(somes) => self.nil(somes)?,
            Leaf::Bool(value) => encode::write_bool(buffer, value)?,
            Leaf::Signed(value) => _ = encode::write_sint(buffer, value)?,
            Leaf::Unsigned(value @ ..128) => buffer.push(value as u8),
            Leaf::Unsigned(value) => _ = encode::write_uint(buffer, value)?,
            Leaf::F32(value) => encode::write_f32(buffer, value)?,
            Leaf::F64(value) => encode::write_f64(buffer, value)?,
            Leaf::Text(text) => {
                contents = text.as_bytes();
                match text.len() {
                    length @ ..32 => buffer.push(0xa0 | length as u8),
                    length => _ = encode::write_str_len(buffer, to_u32(length)?)?,
                }
            }
            Leaf::Bytes(bytes) => {
                contents = bytes;
                encode::write_bin_len(buffer, to_u32(bytes.len())?)?;
            }
        }
        self.append(contents)
    }

    /// Inserts the header of a group whose length is now known.
    fn finish(&mut self, Unfinished { group, start, length }: Unfinished) -> io::Result<()> {
        let contents = self.buffer.split_off(start);
        let mut contents = &contents[..];
        if group == Group::Extension {
            let kind = read_int(&mut contents).map_err(io::Error::other)?;
            let length = read_bin_len(&mut contents).map_err(io::Error::other)?;
            encode::write_ext_meta(&mut self.buffer, length, kind)?;
        } else {
            self.header(group, length)?;
        }
        self.unfinished -= 1;
        self.append(contents)
    }

    #[inline]
    fn header(&mut self, group: Group, length: usize) -> io::Result<()> {
        let write = if group.has_keys() { encode::write_map_len } else { encode::write_array_len };
        write(&mut self.buffer, to_u32(length)?)?;
        self.append(&[])
    }
}

#[inline]
fn to_u32(length: usize) -> io::Result<u32> {
    length.try_into().map_err(|_| io::Error::other("a length exceeds the limit of 2^32 - 1"))
}

impl Sink for Writer<'_> {
    type Open = Option<Unfinished>;

    #[inline(always)]
    fn leaf(&mut self, leaf: Leaf<'_>, _: &Path) -> Result<(), Error> {
        self.write_leaf(leaf).map_err(Error::custom)
    }

    #[inline]
    fn open(
        &mut self,
        group: Group,
        length: Option<usize>,
        path: &mut Path,
    ) -> Result<Self::Open, Error> {
        if path.depth() > DEPTH_MAX_0_4 {
            self.format.require_0_5("a state with more than 256 levels").map_err(Error::custom)?;
        } else if group == Group::RawJson {
            self.format.require_0_5("a `RawValue`").map_err(Error::custom)?;
        }
        let Some(length) = length else {
            self.unfinished += 1;
            return Ok(Some(Unfinished { group, start: self.buffer.len(), length: 0 }));
        };
        self.header(group, length).map(|()| None).map_err(Error::custom)
    }

    #[inline]
    fn end_value(&mut self, open: &mut Self::Open) {
        if let Some(unfinished) = open {
            unfinished.length += 1;
        }
    }

    #[inline]
    fn close(&mut self, open: Self::Open, _: &Path) -> Result<(), Error> {
        open.map_or(Ok(()), |unfinished| self.finish(unfinished).map_err(Error::custom))
    }

    #[inline]
    fn packs(&self, length: usize) -> bool {
        self.format == Format::Packed && PACKED_BYTES.contains(&length)
    }

    #[inline]
    fn pack(&mut self, bytes: impl Iterator<Item = u8>) {
        // The length does not include the type.
        let length = (PACKED.len() - 1 + bytes.size_hint().0) as u32;
        self.buffer.push(Marker::Ext32.to_u8());
        self.buffer.extend(length.to_be_bytes().iter().chain(PACKED));
        self.buffer.extend(bytes);
    }
}
