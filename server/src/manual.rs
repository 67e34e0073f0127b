//! Manual pages and shell completions, generated from the clap definitions.

use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;

use clap::{Args, Command};
use clap_complete::Shell;

/// Print shell completions. For bash: source <(little-raft completion bash)
#[derive(Args, Debug)]
pub struct CompletionArgs {
    /// Shell to generate completions for.
    shell: Shell,
}

/// Write a manual page for each command.
#[derive(Args, Debug)]
pub struct ManualArgs {
    /// Output directory.
    directory: PathBuf,
}

/// Prints the completions of `command`.
pub fn print_completions(mut command: Command, args: &CompletionArgs) -> io::Result<()> {
    let name = command.get_name().to_owned();
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, name, &mut script);
    io::stdout().write_all(&script)
}

/// Writes the manual pages of `command`.
pub fn write_manual(command: Command, args: &ManualArgs) -> io::Result<()> {
    fs::create_dir_all(&args.directory)?;
    clap_mangen::generate_to(command, &args.directory)
}
