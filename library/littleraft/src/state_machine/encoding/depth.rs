//! The nesting limit, which keeps encoding, decoding and hashing within a thread's stack.

/// The limit of `Some`s and newtypes around one value. They add no level to the encoding, so the
/// limit of levels does not end a type that consists only of them.
const WRAPPERS_MAX: u8 = 32;

/// The nesting that a value may still have.
#[derive(Clone, Copy)]
pub(super) struct Depth {
    levels: u16,
    wrappers: u8,
}

impl Depth {
    pub(super) const fn new(levels: u16) -> Self {
        Self { levels, wrappers: WRAPPERS_MAX }
    }

    /// Returns the depth of the elements of an array or a map, unless they exceed the limit.
    #[inline]
    pub(super) fn nested(self) -> Option<Self> {
        self.levels.checked_sub(1).map(Self::new)
    }

    /// Returns the depth of the value in a `Some` or a newtype, unless it exceeds the limit.
    #[inline]
    pub(super) fn wrapped(self) -> Option<Self> {
        Some(Self { wrappers: self.wrappers.checked_sub(1)?, ..self })
    }
}
