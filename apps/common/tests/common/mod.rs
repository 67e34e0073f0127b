//! Test helpers that all apps share.

// Not every app uses every helper.
#![allow(dead_code)]

pub mod archived;
pub mod data_dir;
#[cfg(target_os = "linux")]
pub mod full_disk;
pub mod program;
pub mod tls;
