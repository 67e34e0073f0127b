//! Manual pages and completions for shells. Both are made from the command line itself, so they are always complete.

use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;

use clap::{Args, Command};
use clap_complete::Shell;

/// Print the completions for a shell. For bash: source <(little-raft completion bash)
#[derive(Args, Debug)]
pub struct CompletionArgs {
    /// The shell.
    shell: Shell,
}

/// Write the manual pages, one for each command.
#[derive(Args, Debug)]
pub struct ManualArgs {
    /// The directory for the files.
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
