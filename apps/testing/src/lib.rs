//! Fixtures and scenarios for the end-to-end tests of the apps.

pub mod archived;
pub mod data_dir;
#[cfg(target_os = "linux")]
pub mod full_disk;
pub mod program;
pub mod tls;
