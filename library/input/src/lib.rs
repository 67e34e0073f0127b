//! Input as people save and type it. The library, the admin tool and the server share this crate,
//! so that all of them accept the same forms.
//!
//! To read the source, start with `text.rs`, through which every text file is read.

#![warn(missing_debug_implementations)]
// Labels the items that need a feature.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod address;
mod list;
#[cfg(feature = "files")]
pub mod pem;
#[cfg(feature = "files")]
mod secrets;
#[cfg(feature = "shell")]
mod shell;
#[cfg(feature = "files")]
mod text;

pub use address::{is_host, is_host_and_port};
pub use list::split_list;
#[cfg(feature = "files")]
pub use secrets::read_secret_file;
#[cfg(feature = "shell")]
pub use shell::quote;
#[cfg(feature = "files")]
pub use text::{read_text, trim};
