//! The stages of a log pipeline.

use super::QueryError;
use super::cursor::Cursor;
use super::entry::{ERROR, ERROR_DETAILS, Entry, Extracted, StageError};
use super::filter::Filter;
use super::json;
use super::logfmt::Logfmt;
use super::matcher::Matcher;
use super::number::Conversion;
use super::pattern::Pattern;
use super::template::Template;

/// A step that filters or changes entries.
#[derive(Clone, Debug)]
pub enum Stage {
    /// A line filter, which matches anywhere in the text.
    LineFilter(Matcher),
    /// A label filter.
    LabelFilter(Filter),
    /// `json`
    Json(Vec<json::Field>),
    /// `logfmt`
    Logfmt(Logfmt),
    /// `pattern`
    Pattern(Pattern),
    /// `line_format`
    LineFormat(Template),
    /// `drop`, which supports only the error labels.
    Drop(&'static [&'static str]),
    /// `unwrap`
    Unwrap(String, Conversion),
}

impl Stage {
    /// Parses the next stage. Returns `None` at the end of the pipeline.
    pub fn take(rest: &mut Cursor<'_>) -> Result<Option<Self>, QueryError> {
        if let Some(matcher) = Matcher::take_line(rest)? {
            return Ok(Some(Self::LineFilter(matcher)));
        }
        let before = *rest;
        if !rest.skip("|") {
            return Ok(None);
        }
        if is_label_filter(*rest) {
            return Ok(Some(Self::LabelFilter(Filter::take(rest)?)));
        }
        Ok(Some(match rest.name().as_deref() {
            Ok("json") => {
                let fields = rest.parameters()?.into_iter();
                let fields = fields.map(|(name, path)| Ok((name, json::path(&path)?)));
                Self::Json(fields.collect::<Result<_, QueryError>>()?)
            }
            Ok("logfmt") => Self::Logfmt(Logfmt::take(rest)?),
            Ok("pattern") => Self::Pattern(Pattern::parse(&rest.string()?)?),
            Ok("line_format") => Self::LineFormat(Template::parse(&rest.string()?)?),
            Ok("drop") => Self::take_drop(rest)?,
            Ok("unwrap") => Self::take_unwrap(rest)?,
            _ => return Err(before.unsupported()),
        }))
    }

    fn take_drop(rest: &mut Cursor<'_>) -> Result<Self, QueryError> {
        let mut names: &[&str] = &[ERROR_DETAILS];
        loop {
            if rest.skip_word(ERROR) {
                names = &[ERROR, ERROR_DETAILS];
            } else if !rest.skip_word(ERROR_DETAILS) {
                return Err(rest.unsupported());
            }
            if !rest.skip(",") {
                return Ok(Self::Drop(names));
            }
        }
    }

    fn take_unwrap(rest: &mut Cursor<'_>) -> Result<Self, QueryError> {
        let before = *rest;
        let name = rest.name()?;
        if !rest.is_at("(") {
            Ok(Self::Unwrap(name, Conversion::Number))
        } else if name == "duration" || name == "duration_seconds" {
            Ok(Self::Unwrap(
                rest.parenthesized(Cursor::name)?,
                Conversion::Duration,
            ))
        } else {
            Err(before.unsupported())
        }
    }

    /// Returns whether this is a parser or `line_format`.
    pub fn is_transform(&self) -> bool {
        matches!(
            self,
            Self::Json(_) | Self::Logfmt(_) | Self::Pattern(_) | Self::LineFormat(_)
        )
    }

    /// Returns whether the stage can discard entries.
    pub fn is_filter(&self) -> bool {
        matches!(
            self,
            Self::LineFilter(_) | Self::LabelFilter(_) | Self::Unwrap(..)
        )
    }

    /// Applies the stage to an entry, and returns whether to keep the entry.
    pub fn apply(&self, entry: &mut Entry<'_>) -> bool {
        match self {
            Self::LineFilter(matcher) => return matcher.matches(&entry.text),
            Self::LabelFilter(filter) => return filter.apply(entry),
            Self::Json(fields) => parse(entry, "JSONParserErr", |text, out| {
                json::extract(text, fields, out)
            }),
            Self::Logfmt(parser) => parse(entry, "LogfmtParserErr", |text, out| {
                parser.extract(text, out)
            }),
            Self::Pattern(parser) => parse(entry, "PatternParserErr", |text, out| {
                parser.extract(text, out)
            }),
            Self::LineFormat(template) => match template.render(entry) {
                Ok(text) => entry.text = text.into(),
                Err(error) => entry.fail("TemplateFormatErr", error),
            },
            Self::Drop(names) => {
                for name in *names {
                    entry.parsed.remove(*name);
                }
            }
            Self::Unwrap(name, conversion) => {
                let Some(value) = entry.get(name).filter(|value| !value.is_empty()) else {
                    return false;
                };
                entry.sample = conversion.apply(value);
                if entry.sample.is_none() {
                    entry.fail("SampleExtractionErr", conversion.failure(name));
                }
            }
        }
        true
    }
}

fn is_label_filter(mut rest: Cursor<'_>) -> bool {
    match rest.name().as_deref() {
        // `| json != "a"` is a parser and a line filter.
        Ok("json" | "logfmt") if rest.is_at("!") => false,
        Ok(_) => ["=", "!", "<", ">"].iter().any(|text| rest.is_at(text)),
        Err(_) => rest.is_at("("),
    }
}

/// Runs a parser. The labels that it extracts before an error are kept.
fn parse(
    entry: &mut Entry<'_>,
    error_kind: &str,
    parser: impl FnOnce(&str, &mut Extracted) -> Result<(), StageError>,
) {
    let mut extracted = Extracted::default();
    if let Err(error) = parser(&entry.text, &mut extracted) {
        entry.fail(error_kind, error);
    }
    entry.extend(extracted);
}
