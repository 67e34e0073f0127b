//! Checks the documentation against the source code: code samples, the size of the library, and
//! cited tests, functions and error messages.

mod cited_tests;
mod code;
mod guides;
mod operations;
mod optional_enums;
mod paper;
mod repository;
mod size;
mod summary;
mod tour;
