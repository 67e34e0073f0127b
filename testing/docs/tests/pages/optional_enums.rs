//! Checks the promise in `docs/reference/stability.md` that an unknown variant is rejected.
//!
//! `minicbor` decodes an `Option` field as `None` if there is an unknown variant anywhere in it,
//! and has no setting to prevent that. Each such field must therefore use `codec::optional`.

use crate::repository::sources;

/// The source code of a type that derives `Decode`, without comments.
struct Definition {
    name: String,
    is_enum: bool,
    /// The attributes and the type of each field.
    fields: Vec<String>,
}

#[test]
fn optional_fields_with_enums_reject_unknown_variants() {
    let definitions = definitions(&sources(&["library"], "rs"));
    let with_enums = types_with_enums(&definitions);
    let mut optional = Vec::new();
    for Definition { name, fields, .. } in &definitions {
        let contains_enum = |field: &&String| words(field).any(|word| with_enums.contains(&word));
        let fields = fields.iter().filter(|field| field.contains("Option<")).filter(contains_enum);
        optional.extend(fields.map(|field| format!("{name}: {}", field.trim())));
    }
    assert!(optional.iter().any(|field| field.contains("Option<Role>")), "{optional:#?}");
    optional.retain(|field| !field.contains("codec::optional\""));
    assert!(optional.is_empty(), "add `decode_with = \"codec::optional\"` to {optional:#?}");
}

fn definitions(source: &str) -> Vec<Definition> {
    let mut lines = source.lines().map(str::trim).filter(|line| !line.starts_with("//"));
    let mut definitions = Vec::new();
    while lines.any(|line| line.starts_with("#[derive(") && words(line).any(|w| w == "Decode")) {
        let mut text = String::new();
        for line in lines.by_ref().skip_while(|line| line.starts_with("#[")) {
            text += line;
            let is_balanced = text.matches('{').count() == text.matches('}').count();
            if is_balanced && line.ends_with(['}', ';']) {
                break;
            }
        }
        let mut header = words(&text).skip_while(|word| !["struct", "enum"].contains(word));
        let is_enum = header.next() == Some("enum");
        let name = header.next().expect("derive should precede a type").to_owned();
        // Each field begins with its number, as `#[n(0)]` or `#[cbor(n(0), ..)]`.
        let text = text.replace("#[cbor(n(", "#[n(");
        let fields = text.split("#[n(").skip(1).map(|field| format!("n({field}")).collect();
        definitions.push(Definition { name, is_enum, fields });
    }
    definitions
}

/// Returns the names of the enums, and of the structs that contain one at any depth.
fn types_with_enums(definitions: &[Definition]) -> Vec<&str> {
    let mut names = Vec::new();
    while let Some(next) = definitions.iter().find(|definition| {
        let mut used = definition.fields.iter().flat_map(|field| words(field));
        !names.contains(&definition.name.as_str())
            && (definition.is_enum || used.any(|word| names.contains(&word)))
    }) {
        names.push(&next.name);
    }
    names
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}
