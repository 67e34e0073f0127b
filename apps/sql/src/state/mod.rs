//! The replicated state, and the commands that change it.

pub mod machine;
pub mod staged;
#[cfg(test)]
pub mod tests;
