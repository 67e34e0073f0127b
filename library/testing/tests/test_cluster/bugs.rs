//! Typical bugs.
