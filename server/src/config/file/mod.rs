//! The YAML configuration file for `serve`. It is converted to a command line, so that the same
//! code validates both. A setting that cannot be converted is an error.

mod keys;
mod values;

use std::path::Path;

use clap::{Arg, Args, Command, FromArgMatches};
use littleraft_input::read_text;
use serde_json::{Value, json};

use self::keys::Setting;
use super::environment::nearest;
use super::{ConfigError, ServeArgs};

/// Reads a configuration file.
///
/// # Errors
///
/// Returns an error if the file cannot be read, is empty, or has an unknown, repeated or invalid
/// setting.
pub(crate) fn read(path: &Path) -> Result<ServeArgs, ConfigError> {
    parse(path).map_err(|reason| ConfigError::File { path: path.into(), reason })
}

fn parse(path: &Path) -> Result<ServeArgs, String> {
    let text = read_text(path).map_err(|error| error.to_string())?;
    let serve = ServeArgs::augment_args(Command::new("serve"));
    let mut line = vec!["serve".to_owned()];
    for setting in keys::settings(document(&text)?)? {
        let arg = flags(&serve).find(|arg| arg.get_long() == Some(&setting.flag));
        let arg = arg.ok_or_else(|| unknown(&serve, &setting))?;
        let value = values::text(arg, &setting.value);
        let value = value.map_err(|error| format!("{} {error}", setting.key))?;
        if !value.is_empty() {
            line.push(format!("--{}={value}", setting.flag));
        }
    }
    let matches = serve.try_get_matches_from(line);
    let args = matches.and_then(|matches| ServeArgs::from_arg_matches(&matches));
    args.map_err(|error| short_message(&error))
}

fn document(text: &str) -> Result<Value, String> {
    let options = serde_saphyr::options! {
        legacy_octal_numbers: true,
        // The flag decides whether `no` is a boolean or a name.
        strict_booleans: true,
        with_snippet: false,
    };
    let documents = serde_saphyr::from_multiple_with_options(text, options);
    let mut documents: Vec<Value> = documents.map_err(|error| error.to_string())?;
    if documents.len() > 1 {
        return Err("it has several documents; remove each `---` between them".into());
    }
    // The defaults would serve a new, empty store.
    let document = documents.pop().filter(|all| !all.is_null() && *all != json!({}));
    document.ok_or("it has no settings; check that it was written completely".into())
}

/// Returns the flags that a file can set.
fn flags(serve: &Command) -> impl Iterator<Item = &Arg> {
    serve.get_arguments().filter(|arg| arg.get_long() != Some("config-file"))
}

fn unknown(serve: &Command, setting: &Setting) -> String {
    let listed = flags(serve).filter(|arg| !arg.is_hide_set());
    let listed: Vec<String> = listed.filter_map(|arg| Some(arg.get_long()?.into())).collect();
    let hint = nearest(&setting.flag, &listed).map(|flag| format!("did you mean {flag}?"));
    format!("unknown setting {:?}; {}", setting.key, hint.as_deref().unwrap_or("remove it"))
}

/// Returns clap's error message without the usage hints.
fn short_message(error: &clap::Error) -> String {
    let text = error.to_string();
    let first = text.split("\n\n").next().unwrap_or_default();
    let first = first.strip_prefix("error: ").unwrap_or(first);
    first.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests;
