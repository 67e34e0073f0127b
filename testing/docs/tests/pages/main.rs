//! Checks that the pages match the repository: their links, their code, and the tests, functions and messages that they name.

mod code;
mod links;
mod operations;
mod paper;
mod proofs;
mod repository;
