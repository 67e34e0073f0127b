//! The templates of `line_format`: the subset of Go templates that inserts labels and the line.

use super::QueryError;
use super::entry::{Entry, OUTPUT_BYTES_MAX, StageError};
use crate::line::label_name;

/// A template such as `{{.level}}: {{ __line__ }}`.
#[derive(Clone, Debug)]
pub struct Template(Vec<Part>);

#[derive(Clone, Debug)]
enum Part {
    Text(String),
    Label(String),
    Line,
}

impl Template {
    /// Parses a template.
    pub fn parse(mut rest: &str) -> Result<Self, QueryError> {
        let mut parts = Vec::new();
        while let Some((mut text, mut action)) = rest.split_once("{{") {
            let unclosed = QueryError::Invalid("a template action must end with }}");
            (action, rest) = action.split_once("}}").ok_or(unclosed)?;
            if let Some(inner) = action.strip_prefix("- ") {
                text = text.trim_end();
                action = inner;
            }
            if let Some(inner) = action.strip_suffix(" -") {
                action = inner;
                rest = rest.trim_start();
            }
            parts.extend([Part::Text(text.to_owned()), Part::action(action.trim())?]);
        }
        parts.push(Part::Text(rest.to_owned()));
        Ok(Self(parts))
    }

    /// Formats an entry. A missing label is treated as an empty string.
    pub fn render(&self, entry: &Entry<'_>) -> Result<String, StageError> {
        let mut out = String::new();
        for part in &self.0 {
            out.push_str(match part {
                Part::Text(text) => text,
                Part::Label(name) => entry.get(name).unwrap_or_default(),
                Part::Line => &entry.text,
            });
            if out.len() > OUTPUT_BYTES_MAX {
                return Err(StageError::TooLarge);
            }
        }
        Ok(out)
    }
}

impl Part {
    fn action(action: &str) -> Result<Self, QueryError> {
        match action.strip_prefix('.') {
            Some(name) if !name.is_empty() && label_name(name) == name => {
                Ok(Self::Label(name.to_owned()))
            }
            None if action == "__line__" => Ok(Self::Line),
            _ => Err(QueryError::Unsupported(action.to_owned())),
        }
    }
}
